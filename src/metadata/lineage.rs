//! Tells whether one cluster was recovered from another, from their ids alone.
//!
//! Nodes of different clusters exchange nothing but a handshake, which carries the cluster id. So a
//! recovered cluster keeps the first 80 bits of its predecessor's id and adds one to the next 16.
//! The last 32 bits are random, so that two recoveries of one cluster yield two clusters.

use uuid::Uuid;

/// The bits that all recoveries keep, and the counter that each of them increments.
fn split(cluster: Uuid) -> (u128, u16) {
    let bits = cluster.as_u128();
    (bits >> 48, (bits >> 32) as u16)
}

/// Generates the id of a cluster that is recovered from `origin`.
pub(super) fn recovered_id(origin: Uuid) -> Uuid {
    let (family, counter) = split(origin);
    let counter = u128::from(counter.wrapping_add(1));
    let random = Uuid::new_v4().as_u128() & u128::from(u32::MAX);
    Uuid::from_u128((family << 48) | (counter << 32) | random)
}

/// Whether `cluster` was recovered from `origin`, in one step or several.
pub(crate) fn is_recovered_from(cluster: Uuid, origin: Uuid) -> bool {
    let ((family, counter), (origin_family, origin_counter)) = (split(cluster), split(origin));
    // The counter starts at a random value, so it may wrap.
    family == origin_family && 0 < counter.wrapping_sub(origin_counter).cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_descendants_count_as_recovered() {
        for origin in [Uuid::new_v4(), Uuid::max()] {
            let (child, sibling) = (recovered_id(origin), recovered_id(origin));
            assert_ne!(child, sibling);
            assert!(is_recovered_from(child, origin));
            assert!(is_recovered_from(recovered_id(child), origin));
            for other in [origin, child, sibling, Uuid::new_v4()] {
                assert!(!is_recovered_from(other, child), "{other} from {child}");
            }
        }
    }
}

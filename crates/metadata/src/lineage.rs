//! Tells whether one cluster was recovered from another, from their ids alone.
//!
//! Nodes of different clusters exchange nothing but a handshake, which carries the cluster id. So a
//! recovered cluster's id is 80 bits of a hash of its parent's whole id, followed by the 48 random bits
//! that salt the hash. Two recoveries of one cluster yield two clusters. An id proves only its direct parent.

use sha2::{Digest, Sha256};
use uuid::Uuid;

const HASH_BYTES: usize = 10;

/// The id of the child of `parent` that ends in the same random bits as `salt`.
fn child(parent: Uuid, salt: Uuid) -> Uuid {
    let mut id = salt.into_bytes();
    let hash = Sha256::new()
        .chain_update(parent.as_bytes())
        .chain_update(&id[HASH_BYTES..])
        .finalize();
    id[..HASH_BYTES].copy_from_slice(&hash[..HASH_BYTES]);
    Uuid::from_bytes(id)
}

/// Generates the id of a cluster that is recovered from `origin`.
pub(super) fn recovered_id(origin: Uuid) -> Uuid {
    child(origin, Uuid::new_v4())
}

/// Whether `cluster` was recovered directly from `origin`.
pub fn is_recovered_from(cluster: Uuid, origin: Uuid) -> bool {
    child(origin, cluster) == cluster
}

/// A pending `cluster recover --follow`. The marker file holds its text form.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowRequest {
    /// The node's own cluster.
    pub origin: Uuid,
    /// The cluster that the operator named with `--cluster`.
    pub target: Option<Uuid>,
}

impl FollowRequest {
    /// Reads the text form: the origin, then the target if there is one.
    pub fn parse(text: &str) -> Option<Self> {
        let mut ids = text.split_whitespace().map(Uuid::parse_str);
        let origin = ids.next()?.ok()?;
        let target = ids.next().transpose().ok()?;
        Some(Self { origin, target })
    }

    /// Whether the node may discard its metadata for `cluster`. Never for its own, where it may have voted.
    pub fn accepts(self, cluster: Uuid) -> bool {
        match self.target {
            Some(target) => cluster == target && cluster != self.origin,
            None => is_recovered_from(cluster, self.origin),
        }
    }
}

impl std::fmt::Display for FollowRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.target {
            Some(target) => write!(f, "{} {target}", self.origin),
            None => write!(f, "{}", self.origin),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_direct_child_counts_as_recovered() {
        let origin = Uuid::new_v4();
        let (own, sibling) = (recovered_id(origin), recovered_id(origin));
        assert_ne!(own, sibling);
        assert!(is_recovered_from(own, origin));
        assert!(is_recovered_from(recovered_id(own), own));
        let nephew = recovered_id(sibling);
        let grandchild = recovered_id(recovered_id(own));
        for other in [origin, own, sibling, nephew, grandchild, Uuid::new_v4()] {
            assert!(!is_recovered_from(other, own), "{other} from {own}");
        }
    }

    #[test]
    fn a_named_cluster_is_the_only_one_accepted() {
        let (origin, named) = (Uuid::new_v4(), Uuid::new_v4());
        let recovered = recovered_id(origin);
        for (target, accepted) in [
            (None, [true, false, false]),
            (Some(named), [false, true, false]),
            (Some(origin), [false, false, false]),
        ] {
            let request = FollowRequest { origin, target };
            assert_eq!(FollowRequest::parse(&request.to_string()), Some(request));
            let clusters = [recovered, named, origin];
            assert_eq!(clusters.map(|cluster| request.accepts(cluster)), accepted);
        }
        assert_eq!(FollowRequest::parse(""), None);
        assert_eq!(FollowRequest::parse(&format!("{origin} torn")), None);
    }
}

//! Kafka's `range` assignor. Members with the same subscription get the same partition numbers of topics of the same size.

use std::collections::BTreeSet;

use pilgrimage_core::types::TopicId;

use super::MemberId;
use super::balance::Takers;

/// Divides each topic into consecutive ranges, one for each member that wants it, in the order of `wants`.
pub(super) fn assign_ranges(wants: &[(MemberId, &BTreeSet<TopicId>)], takers: &mut Takers) {
    for (topic, takers) in takers {
        let members = wants.iter().filter(|(_, topics)| topics.contains(topic));
        let members: Vec<MemberId> = members.map(|(id, _)| *id).collect();
        let (partitions, count) = (takers.len(), members.len());
        let mut owners = members.iter().enumerate().flat_map(|(rank, id)| {
            std::iter::repeat_n(
                *id,
                partitions / count + usize::from(rank < partitions % count),
            )
        });
        takers.fill_with(|| owners.next());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_members_get_the_remainder_and_an_unwanted_topic_has_no_taker() {
        let [a, b, c] = [1, 2, 3].map(|it| TopicId(uuid::Uuid::from_u128(it)));
        let (both, one) = (BTreeSet::from([a, b]), BTreeSet::from([b]));
        let (x, y, z) = (MemberId(9), MemberId(8), MemberId(7));
        let before = [(a, vec![None; 3]), (b, vec![None; 2]), (c, vec![Some(x)])];
        let mut takers = Takers::from(before);
        assign_ranges(&[(x, &both), (y, &one), (z, &both)], &mut takers);
        let expected = [
            (a, vec![Some(x), Some(x), Some(z)]),
            (b, vec![Some(x), Some(y)]),
            (c, vec![None]),
        ];
        assert_eq!(takers, Takers::from(expected));
    }
}

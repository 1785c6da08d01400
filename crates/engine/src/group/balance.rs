//! Who shall have which partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use pilgrimage_core::types::TopicId;

use super::MemberId;

/// Who takes each partition, by topic.
pub(super) type Takers = BTreeMap<TopicId, Vec<Option<MemberId>>>;
/// The partitions that somebody has, by topic.
type Has = BTreeMap<TopicId, Vec<usize>>;

/// Topics that are weighed against each other before one loses a partition. Beyond that, evenness
/// within each topic is left to chance.
const WEIGHED: usize = 16;

/// Evens out how many partitions each member has. `wants` says which topics each one takes; nobody
/// has what they do not want.
///
/// Nothing moves that need not: a partition goes only to a member that has at least two fewer than
/// who loses it. So members that want the same end up within one of each other.
pub(super) fn balance(wants: &BTreeMap<MemberId, &BTreeSet<TopicId>>, takers: &mut Takers) {
    // What nobody has, stands under none.
    let mut has: BTreeMap<Option<MemberId>, Has> = BTreeMap::new();
    for (topic, takers) in takers.iter() {
        for (partition, taker) in takers.iter().enumerate() {
            let topics = has.entry(*taker).or_default();
            topics.entry(*topic).or_default().push(partition);
        }
    }
    let load = |id| {
        let topics = has.get(&Some(id)).into_iter().flat_map(BTreeMap::values);
        (topics.map(Vec::len).sum(), id)
    };
    let mut order: BTreeSet<(usize, MemberId)> = wants.keys().copied().map(load).collect();
    loop {
        let mut moved = false;
        // Who has least takes first. Who finds nothing is passed over until the next round.
        let mut passed = Bound::Unbounded;
        while let Some(&(least, taker)) = order.range((passed, Bound::Unbounded)).next() {
            let richer = order.iter().rev();
            let richer = richer.take_while(|(more, _)| least + 2 <= *more);
            let mut givers = std::iter::once(None).chain(richer.map(|giver| Some(*giver)));
            let found = givers.find_map(|giver| {
                let from = giver.map(|(_, id)| id);
                Some((giver, give(&mut has, from, taker, wants.get(&taker)?)?))
            });
            let Some((giver, (topic, partition))) = found else {
                passed = Bound::Excluded((least, taker));
                continue;
            };
            if let Some(had) = takers.get_mut(&topic).and_then(|t| t.get_mut(partition)) {
                *had = Some(taker);
            }
            if let Some((more, id)) = giver {
                order.remove(&(more, id));
                order.insert((more - 1, id));
            }
            order.remove(&(least, taker));
            order.insert((least + 1, taker));
            moved = true;
        }
        if !moved {
            return;
        }
    }
}

/// Moves a partition that `to` wants: of the topic of which `from` has the most more.
fn give(
    has: &mut BTreeMap<Option<MemberId>, Has>,
    from: Option<MemberId>,
    to: MemberId,
    wants: &BTreeSet<TopicId>,
) -> Option<(TopicId, usize)> {
    let own = has.get(&Some(to));
    let more = |topic: &TopicId, left: &Vec<usize>| {
        let own = own.and_then(|own| own.get(topic)).map_or(0, Vec::len);
        left.len() as i64 - own as i64
    };
    let wanted = has.get(&from)?.iter();
    let wanted = wanted
        .filter(|(topic, _)| wants.contains(topic))
        .take(WEIGHED);
    let topic = *wanted.max_by_key(|(topic, left)| more(topic, left))?.0;
    let left = has.get_mut(&from)?;
    let partitions = left.get_mut(&topic)?;
    let partition = partitions.pop()?;
    if partitions.is_empty() {
        left.remove(&topic);
    }
    has.entry(Some(to))
        .or_default()
        .entry(topic)
        .or_default()
        .push(partition);
    Some((topic, partition))
}

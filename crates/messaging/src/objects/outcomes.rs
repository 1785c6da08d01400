//! Decides which queues forget outcomes when those of a node exceed their part. Pure.

use std::collections::BTreeMap;

use super::Creator;

/// The most that each may keep so that all fit into `size`. Those below it keep everything.
fn fair_share(mut amounts: Vec<usize>, mut size: usize) -> usize {
    amounts.sort_unstable();
    for (index, amount) in amounts.iter().enumerate() {
        let share = size / (amounts.len() - index);
        if share < *amount {
            return share;
        }
        size -= amount;
    }
    usize::MAX
}

/// The most bytes that a queue of each user may keep. Users share `size` fairly, and so do the queues of each.
pub(super) fn queue_limits<'a>(
    queues: impl IntoIterator<Item = &'a (Creator, usize)>,
    size: usize,
) -> BTreeMap<Creator, usize> {
    let mut by_user = BTreeMap::<_, Vec<usize>>::new();
    for (creator, bytes) in queues {
        by_user.entry(creator.clone()).or_default().push(*bytes);
    }
    let totals = by_user.values().map(|it| it.iter().sum());
    let of_user = fair_share(totals.collect(), size);
    let users = by_user.into_iter();
    users
        .map(|(user, queues)| (user, fair_share(queues, of_user)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_many_small_queues_of_one_user_cost_the_large_queue_of_another_nothing() {
        let [ada, bob]: [Creator; 2] = ["ada", "bob"].map(|name| Some(name.into()));
        let mut queues = vec![(ada.clone(), 100); 10];
        queues.extend([(ada.clone(), 10), (bob.clone(), 400)]);
        assert_eq!(
            queue_limits(&queues, 1000),
            [(ada, 59), (bob, usize::MAX)].into()
        );
    }
}

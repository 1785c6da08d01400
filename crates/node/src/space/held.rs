//! Bounds the disk space of records that only their consumers keep from retention and compaction (PROTOCOL Q7). Pure.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use super::Claim;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{GroupName, TopicId, TopicName};

/// Health names only so many topics.
const NAMED: usize = 3;

/// The queue or subscription for which records are kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Holder {
    /// They are its unfinished messages.
    Messages(GroupName),
    /// They are its pending dead letters.
    Letters(GroupName),
}

impl Holder {
    /// Such as `queue mails`.
    fn name(&self) -> String {
        let (Self::Messages(queue) | Self::Letters(queue)) = self;
        match queue.subscription() {
            Some(name) => format!("subscription {name}"),
            None => format!("queue {queue}"),
        }
    }

    /// Says who it is, and what frees the records in this topic.
    pub fn advice(&self, topic: &TopicName) -> String {
        let (Self::Messages(queue) | Self::Letters(queue)) = self;
        match (self, queue.subscription()) {
            (Self::Letters(_), Some(name)) => format!(
                "subscription {name} has pending dead letters there; send them again with `pilgrimage subscription \
                 redrive {name}`, or delete those below an offset with `pilgrimage topic trim {topic} --partition 0 \
                 --before OFFSET`"
            ),
            (Self::Letters(_), None) => format!(
                "queue {queue} has pending dead letters there; send them again with `pilgrimage queue redrive {queue}`, \
                 or give them up with `pilgrimage job discard-all {queue}`"
            ),
            (Self::Messages(_), Some(name)) => format!(
                "subscription {name} has undelivered records there; repair its endpoint and run `pilgrimage subscription \
                 resume {name}`, or give them up with `pilgrimage subscription delete {name}`"
            ),
            (Self::Messages(_), None) => format!(
                "queue {queue} has unfinished messages there; let its workers finish them, or let them and its dead \
                 letters expire with `pilgrimage queue set {queue} --keep-unfinished false`"
            ),
        }
    }
}

/// What the replicas of one topic on this node keep for its consumers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldTopic {
    /// The topic's id.
    pub id: TopicId,
    /// Its name.
    pub name: TopicName,
    /// The bytes that retention would delete, or that compaction cannot look at.
    pub bytes: u64,
    /// The consumer that is furthest behind in the largest of those parts.
    pub holder: Holder,
    /// The next consumers that keep much of that part, whose work must end too.
    pub others: Vec<Holder>,
}

impl HeldTopic {
    fn advice(&self) -> String {
        let (advice, others) = (self.holder.advice(&self.name), self.others.iter());
        match Vec::from_iter(others.map(Holder::name)).join(", ") {
            names if names.is_empty() => advice,
            names => format!("{advice}. Next in line with unfinished work there: {names}"),
        }
    }
}

/// What all topics on this node keep for their consumers.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Held {
    /// The sum over the topics.
    pub bytes: u64,
    /// The sum beyond which those topics refuse new records: half of what producers could take without them.
    pub limit: u64,
    /// The same for what finishes work, which may use the disk's reserve.
    finishing_limit: u64,
    /// The topics that make up nearly all of the sum, largest first.
    large: Vec<HeldTopic>,
    /// Whether only the reserve is left. Other nodes then go on without this one.
    is_short: bool,
    /// The other nodes that [are at their limit](Self::binds_leaders) and have replicas of those topics, by name.
    #[serde(skip)]
    elsewhere: Vec<(String, Self)>,
}

impl Held {
    /// `free` is the free space of the disk, of which producers must leave `reserve`.
    pub fn new(
        mut topics: Vec<HeldTopic>,
        (free, reserve): (u64, u64),
        elsewhere: Vec<(String, Self)>,
    ) -> Self {
        let bytes = topics.iter().map(|it| it.bytes).sum();
        let half_of = |room: u64| {
            let half = usize::try_from(room / 2).unwrap_or(usize::MAX);
            tuning::chosen("held_bytes", half) as u64
        };
        let room = free.saturating_add(bytes);
        let (half, limit) = (half_of(room), half_of(room.saturating_sub(reserve)));
        // One forgotten letter must not stop its topic because another topic has filled the disk.
        topics.sort_by_key(|it| Reverse(it.bytes));
        let mut spared = 0;
        while let Some(smallest) = topics.last()
            && spared + smallest.bytes <= half / 16
        {
            spared += smallest.bytes;
            topics.pop();
        }
        Self {
            bytes,
            limit,
            finishing_limit: half + half / 4,
            large: topics,
            is_short: free < reserve,
            elsewhere,
        }
    }

    /// Whether the leaders of its large topics must refuse writes for this node's sake.
    pub fn binds_leaders(&self) -> bool {
        self.limit < self.bytes && !self.is_short
    }

    /// Why the topic refuses such a write, if it does.
    pub fn refusal(&self, topic: TopicId, claim: Claim) -> Option<String> {
        self.own_refusal(topic, claim).or_else(|| {
            self.elsewhere.iter().find_map(|(node, held)| {
                let why = held.own_refusal(topic, claim)?;
                Some(format!("on node {node}, {why}"))
            })
        })
    }

    fn own_refusal(&self, topic: TopicId, claim: Claim) -> Option<String> {
        let most = match claim {
            Claim::NewWork => self.limit,
            Claim::Finishing => self.finishing_limit,
            Claim::Redrive => return None,
        };
        if self.bytes <= most {
            return None;
        }
        let topic = self.large.iter().find(|it| it.id == topic)?;
        let mut why = self.describe(topic);
        // Its own remedy may not help, as when its messages only wait for room among the dead letters.
        if let Some(largest) = self.large.first().filter(|it| it.id != topic.id) {
            let (name, advice) = (&largest.name, largest.advice());
            why += &format!(". The most is kept in topic {name}: {advice}");
        }
        Some(why)
    }

    /// The warnings for health, from a quarter of the limit on.
    pub fn problems(&self) -> Vec<String> {
        let named = if self.limit / 4 < self.bytes {
            NAMED
        } else {
            0
        };
        let topics = self.large.iter().take(named);
        topics.map(|it| self.describe(it)).collect()
    }

    fn describe(&self, topic: &HeldTopic) -> String {
        let (name, advice) = (&topic.name, topic.advice());
        let [own, all, limit] =
            [topic.bytes, self.bytes, self.limit].map(|it| it.div_ceil(1 << 20));
        if self.is_short {
            return format!(
                "unfinished work keeps {own} MiB of topic {name} from retention or compaction: {advice}"
            );
        }
        let verb = match self.limit < self.bytes {
            true => "refuses",
            false => "will refuse",
        };
        format!(
            "topic {name} {verb} writes, because unfinished work keeps {own} MiB of it from retention or compaction (all \
             topics keep {all} MiB, and the limit is {limit} MiB, which is half of the usable free disk space): {advice}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn id(index: usize) -> TopicId {
        TopicId(uuid::Uuid::from_u128(index as u128))
    }

    /// Topics of these sizes on a disk that has 1,600 MiB for them.
    fn held(sizes: &[u64]) -> Held {
        held_beside(sizes, 0)
    }

    fn held_beside(sizes: &[u64], reserve: u64) -> Held {
        let topics = sizes.iter().enumerate().map(|(index, size)| HeldTopic {
            id: id(index),
            name: format!("t{index}").parse().unwrap(),
            bytes: size * MIB,
            holder: Holder::Messages("mails".parse().unwrap()),
            others: Vec::new(),
        });
        let free = 1600 - sizes.iter().sum::<u64>();
        Held::new(topics.collect(), (free * MIB, reserve * MIB), Vec::new())
    }

    fn refused(sizes: &[u64], claim: Claim) -> Vec<usize> {
        let held = held(sizes);
        let all = 0..=sizes.len();
        all.filter(|it| held.refusal(id(*it), claim).is_some())
            .collect()
    }

    #[test]
    fn beyond_half_of_the_free_space_only_the_topics_that_fill_it_refuse_writes() {
        assert_eq!(refused(&[800], Claim::NewWork), [0; 0]);
        assert_eq!(refused(&[801], Claim::NewWork), [0]);
        assert_eq!(refused(&[1, 400, 30, 400], Claim::NewWork), [1, 3]);
    }

    #[test]
    fn many_small_topics_are_bounded_in_sum() {
        assert_eq!(refused(&[10; 81], Claim::NewWork).len(), 76);
    }

    #[test]
    fn what_finishes_work_has_more_room_but_is_bounded_too() {
        assert_eq!(refused(&[1000], Claim::Finishing), [0; 0]);
        assert_eq!(refused(&[1001], Claim::Finishing), [0]);
    }

    #[test]
    fn a_topic_is_refused_before_it_takes_the_disk_down_to_its_reserve() {
        let held = held_beside(&[1, 301], 1000);
        let is_refused = |topic, claim| held.refusal(id(topic), claim).is_some();
        assert!(is_refused(1, Claim::NewWork));
        assert!(!is_refused(0, Claim::NewWork) && !is_refused(1, Claim::Finishing));
    }

    #[test]
    fn a_node_whose_disk_is_full_neither_stops_the_leaders_nor_says_that_it_does() {
        assert!(held_beside(&[400], 1200).binds_leaders());
        let full = held_beside(&[400], 1201);
        assert!(!full.binds_leaders());
        assert!(full.problems()[0].starts_with("unfinished work keeps 400 MiB of topic t0"));
    }

    #[test]
    fn the_refusal_of_a_smaller_topic_names_the_largest_too() {
        let held = held(&[100, 800]);
        let [small, large] = [0, 1].map(|it| held.refusal(id(it), Claim::NewWork).unwrap());
        assert!(small.contains("The most is kept in topic t1: queue mails"));
        assert!(!large.contains("The most"));
    }

    #[test]
    fn health_names_the_topic_and_its_consumer_from_a_quarter_of_the_limit_on() {
        assert_eq!(held(&[200]).problems(), [""; 0]);
        assert_eq!(
            held(&[1, 200]).problems(),
            [
                "topic t1 will refuse writes, because unfinished work keeps 200 MiB of it from retention or compaction \
              (all topics keep 201 MiB, and the limit is 800 MiB, which is half of the usable free disk space): queue \
              mails has unfinished messages there; let its workers finish them, or let them and its dead letters expire \
              with `pilgrimage queue set mails --keep-unfinished false`"
            ]
        );
    }
}

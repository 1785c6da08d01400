//! Bounds the disk space of records that only their consumers keep from retention and compaction (PROTOCOL Q7). Pure.

use std::cmp::Reverse;

use super::Claim;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{GroupName, TopicId, TopicName};

/// Health names only so many topics.
const NAMED: usize = 3;

/// The queue or subscription for which records are kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Holder {
    /// They are its unfinished messages.
    Messages(GroupName),
    /// They are its pending dead letters.
    Letters(GroupName),
}

impl Holder {
    /// Says who it is, and what frees the records.
    pub fn advice(&self) -> String {
        let (Self::Messages(queue) | Self::Letters(queue)) = self;
        let (noun, name) = match queue.subscription() {
            Some(name) => ("subscription", name),
            None => ("queue", queue.as_str()),
        };
        match self {
            Self::Letters(_) => format!(
                "{noun} {name} has pending dead letters there; send them again with `pilgrimage {noun} redrive {name}`, \
                 or give them up with `pilgrimage {noun} discard` or `pilgrimage topic trim`"
            ),
            Self::Messages(_) if queue.subscription().is_some() => format!(
                "subscription {name} has undelivered records there; repair its endpoint and run `pilgrimage subscription \
                 resume {name}`, or give them up with `pilgrimage subscription delete {name}`"
            ),
            Self::Messages(_) => format!(
                "queue {name} has unfinished messages there; let its workers finish them, or give them up with \
                 `pilgrimage queue set {name} --keep-unfinished false`"
            ),
        }
    }
}

/// What the replicas of one topic on this node keep for its consumers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldTopic {
    /// The topic's id.
    pub id: TopicId,
    /// Its name.
    pub name: TopicName,
    /// The bytes that retention would delete, or that compaction cannot look at.
    pub bytes: u64,
    /// The consumer that is furthest behind in the largest of those parts.
    pub holder: Holder,
}

/// What all topics on this node keep for their consumers.
#[derive(Debug, Default)]
pub struct Held {
    /// The sum over the topics.
    pub bytes: u64,
    /// The sum beyond which those topics refuse new records: half of what would be free without them.
    pub limit: u64,
    /// The topics that make up nearly all of the sum, largest first.
    large: Vec<HeldTopic>,
}

impl Held {
    /// `free` is the free space of the disk.
    pub fn new(mut topics: Vec<HeldTopic>, free: u64) -> Self {
        let bytes = topics.iter().map(|it| it.bytes).sum();
        let half = usize::try_from(free.saturating_add(bytes) / 2).unwrap_or(usize::MAX);
        let limit = tuning::chosen("held_bytes", half) as u64;
        // One forgotten letter must not stop its topic because another topic has filled the disk.
        topics.sort_by_key(|it| Reverse(it.bytes));
        let mut spared = 0;
        while let Some(smallest) = topics.last()
            && spared + smallest.bytes <= limit / 16
        {
            spared += smallest.bytes;
            topics.pop();
        }
        Self {
            bytes,
            limit,
            large: topics,
        }
    }

    /// Why the topic refuses such a write, if it does. What finishes work may exceed the limit by a quarter.
    pub fn refusal(&self, topic: TopicId, claim: Claim) -> Option<String> {
        let most = match claim {
            Claim::NewWork => self.limit,
            Claim::Finishing => self.limit + self.limit / 4,
        };
        if self.bytes <= most {
            return None;
        }
        let topic = self.large.iter().find(|it| it.id == topic)?;
        Some(self.describe(topic))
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
        let verb = match self.limit < self.bytes {
            true => "refuses",
            false => "will refuse",
        };
        let [own, all, limit] =
            [topic.bytes, self.bytes, self.limit].map(|it| it.div_ceil(1 << 20));
        format!(
            "topic {} {verb} writes, because unfinished work keeps {own} MiB of it from retention or compaction (all \
             topics keep {all} MiB, and the limit is {limit} MiB, which is half of the free disk space): {}",
            topic.name,
            topic.holder.advice()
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
        let topics = sizes.iter().enumerate().map(|(index, size)| HeldTopic {
            id: id(index),
            name: format!("t{index}").parse().unwrap(),
            bytes: size * MIB,
            holder: Holder::Messages("mails".parse().unwrap()),
        });
        Held::new(topics.collect(), (1600 - sizes.iter().sum::<u64>()) * MIB)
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
    fn health_names_the_topic_and_its_consumer_from_a_quarter_of_the_limit_on() {
        assert_eq!(held(&[200]).problems(), [""; 0]);
        assert_eq!(
            held(&[1, 200]).problems(),
            [
                "topic t1 will refuse writes, because unfinished work keeps 200 MiB of it from retention or compaction \
              (all topics keep 201 MiB, and the limit is 800 MiB, which is half of the free disk space): queue mails \
              has unfinished messages there; let its workers finish them, or give them up with `pilgrimage queue set \
              mails --keep-unfinished false`"
            ]
        );
    }
}

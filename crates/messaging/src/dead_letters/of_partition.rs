//! Finds the messages of a partition that have pending letters, for a queue that has forgotten their deaths.

use std::collections::BTreeSet;
use std::ops::Range;

use super::DeadLetters;
use super::by_origin::BLOCK_OFFSETS;
use super::handled::HandledLetters;
use super::headers::origin_of;
use crate::GroupError;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, Offset, Partition, TopicName};
use pilgrimage_node::node::Topic;

const READ_BYTES: usize = 256 * 1024;

/// Some offsets of a dead-letter topic, and the highest offset of a message that has its letter there.
struct Stretch {
    highest: Offset,
    partition: Partition,
    offsets: Range<Offset>,
}

impl DeadLetters {
    /// The `most` highest of these offsets whose messages have a pending letter in `letter_topic`.
    #[boxed]
    pub(crate) async fn pending_among(
        &self,
        (queue, letter_topic): (&GroupName, &TopicName),
        (source, partition): (&TopicName, Partition),
        offsets: Range<Offset>,
        most: usize,
    ) -> Result<BTreeSet<Offset>, GroupError> {
        let mut found = BTreeSet::new();
        let Some(topic) = self.node.known_topic(letter_topic).await? else {
            return Ok(found);
        };
        let handled = self.handled(queue, topic.entry.id).await?;
        for stretch in self.stretches(&topic, &handled, &offsets).await? {
            if most <= found.len() && Some(&stretch.highest) < found.first() {
                break;
            }
            let mut at = stretch.offsets.start;
            while at < stretch.offsets.end {
                let read = (self.reader).records_from(
                    letter_topic,
                    stretch.partition,
                    at.into(),
                    READ_BYTES,
                );
                let (letters, next) = match read.await {
                    Ok((letters, next)) => (letters, next.offset),
                    Err(error) => (Vec::new(), error.goes_on().ok_or(error)?),
                };
                found.extend(letters.iter().filter_map(|letter| {
                    let (owner, topic, origin) = origin_of(&letter.record)?;
                    let is_wanted = (owner, topic, origin.0)
                        == (queue.as_str(), source.as_str(), partition)
                        && offsets.contains(&origin.1)
                        && !handled.contains(stretch.partition, letter.offset);
                    is_wanted.then_some(origin.1)
                }));
                while most < found.len() {
                    found.pop_first();
                }
                at = if at < next { next } else { stretch.offsets.end };
            }
        }
        Ok(found)
    }

    /// Where messages with these offsets may have pending letters, the highest messages first.
    async fn stretches(
        &self,
        topic: &Topic,
        handled: &HandledLetters,
        wanted: &Range<Offset>,
    ) -> Result<Vec<Stretch>, GroupError> {
        let (name, mut stretches) = (&topic.entry.name, Vec::new());
        for partition in (0..topic.partitions.len() as u32).map(Partition) {
            let (start, mut to) = self.reader.bounds(name, partition).await?;
            // Only now, because that request may have waited for a new leader epoch.
            let topic = self.node.existing_topic(name).await?;
            let first = handled.first_open(partition, start);
            while first < to {
                let from = Offset((to.0 - 1) / BLOCK_OFFSETS * BLOCK_OFFSETS);
                let open = handled.removed.next_remaining(partition, from.max(first));
                if open < to
                    && let (block, _) = self.block((&*topic, partition), from..to).await?
                    && let Some((lowest, highest)) = block.origins
                    && wanted.start <= highest
                    && lowest < wanted.end
                {
                    stretches.push(Stretch {
                        highest,
                        partition,
                        offsets: open..to,
                    });
                }
                to = from;
            }
        }
        stretches.sort_unstable_by_key(|it| std::cmp::Reverse(it.highest));
        Ok(stretches)
    }
}

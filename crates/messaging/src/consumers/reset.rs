//! Resets the offsets of groups and queues, on request or after an unclean election.

use futures_util::future::join_all;

use super::{Consumers, ListGroups, ListQueues};
use crate::coordinators::error::Denial;
use crate::groups::requests::Reset;
use crate::queues::exits::CutQueue;
use crate::{FetchError, From, GroupDescription, GroupError, Place};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{
    GroupName, Offset, Partition, TopicId, TopicName, TopicPartition, epoch_hint,
};
use pilgrimage_engine::group::Offsets;
use pilgrimage_engine::queue::Position;
use pilgrimage_node::node::TopicError;

/// Which offsets are set, and to what.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResetOffsets {
    /// Those in this topic; none: in every one that the group has read.
    pub topic: Option<TopicName>,
    /// Those in the partition of this number; none: in all.
    pub partition: Option<Partition>,
    /// To this place; none: from where each is.
    pub to: Option<From>,
    /// From there on by so many records, not out of the partition.
    pub shift: i64,
    /// Only says what would be.
    pub dry_run: bool,
}

/// An offset that is set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetReset {
    /// Where it was; none if nothing was ever committed there.
    pub before: Option<Offset>,
    /// Where it is now.
    pub after: Place,
}

type Known = Vec<((TopicName, Partition), Option<Offset>)>;

fn known(group: &GroupDescription) -> Known {
    let partitions = group.partitions.iter();
    partitions
        .map(|at| ((at.topic.clone(), at.partition), at.offset))
        .collect()
}

fn places(resets: &[OffsetReset]) -> Vec<Place> {
    resets.iter().map(|reset| reset.after.clone()).collect()
}

impl Consumers {
    /// Sets a group's offsets, forward or back, also while members read: they go on from there.
    pub async fn reset_group(
        &self,
        group: &GroupName,
        reset: &ResetOffsets,
    ) -> Result<Vec<OffsetReset>, GroupError> {
        let known = match self.groups.describe_group(group).await {
            Err(GroupError::Denied(Denial::NotFound(_))) if reset.topic.is_some() => Known::new(),
            described => known(&described?),
        };
        self.reset_known(group, known, reset, None).await
    }

    /// As [`reset_group`](Self::reset_group), if the group's offsets are still what they were when it was described so.
    pub async fn reset_group_as_seen(
        &self,
        group: &GroupName,
        seen: &GroupDescription,
        reset: &ResetOffsets,
    ) -> Result<Vec<OffsetReset>, GroupError> {
        self.reset_known(group, known(seen), reset, Some(seen))
            .await
    }

    async fn reset_known(
        &self,
        group: &GroupName,
        known: Known,
        reset: &ResetOffsets,
        seen: Option<&GroupDescription>,
    ) -> Result<Vec<OffsetReset>, GroupError> {
        let resets = self.plan(known, reset).await?;
        if !reset.dry_run && !resets.is_empty() {
            let reset = Reset {
                group: group.clone(),
                offsets: self.groups.offsets_of(&places(&resets)).await?,
                seen: seen.map(|seen| seen.group.offsets.clone()),
                truncated: false,
            };
            self.coordinators.request(group, reset).await?;
        }
        Ok(resets)
    }

    /// Moves a queue to another position, which invalidates the tokens in flight, and settles the letters of the messages
    /// that it delivers again.
    #[boxed]
    pub async fn reset_queue(
        &self,
        queue: &GroupName,
        reset: &ResetOffsets,
    ) -> Result<Vec<OffsetReset>, GroupError> {
        let described = self.queues.describe_queue(queue).await?;
        if let Some(topic) = &reset.topic
            && !(self
                .queues
                .with_priorities(queue, described.settings.topics))
            .contains(topic)
        {
            return Err(GroupError::NotItsTopic {
                queue: queue.clone(),
                topic: topic.clone(),
            });
        }
        let partitions = described.partitions.into_iter();
        let known =
            partitions.map(|at| ((at.topic, at.standing.partition), Some(at.standing.done)));
        let resets = self.plan(known.collect(), reset).await?;
        if !reset.dry_run && !resets.is_empty() {
            let mut positions = Vec::with_capacity(resets.len());
            for place in places(&resets) {
                let topic = self.node.existing_topic(&place.topic).await?;
                positions.push(Position {
                    topic: topic.entry.id,
                    partition: topic
                        .check_partition(place.partition)
                        .map_err(TopicError::from)?,
                    offset: place.offset,
                });
            }
            // Before the reset, so that the letters of later deaths stay pending.
            let letters = match (reset.to, reset.shift) {
                (Some(From::Latest), 0..) => None,
                _ => self.dead_letters.scan(queue).await?,
            };
            self.queues.reset(queue, positions).await?;
            if let Some(letters) = letters {
                letters.settle_repeated(&places(&resets)).await?;
            }
        }
        Ok(resets)
    }

    /// What a reset does to those partitions that it is about.
    async fn plan(
        &self,
        mut known: Known,
        reset: &ResetOffsets,
    ) -> Result<Vec<OffsetReset>, GroupError> {
        if let Some(topic) = &reset.topic {
            known.retain(|((name, _), _)| name == topic);
            for partition in (0..self.reader.partition_count(topic)?).map(Partition) {
                if !known.iter().any(|((_, other), _)| *other == partition) {
                    known.push(((topic.clone(), partition), None));
                }
            }
            known.sort();
        }
        if let Some(partition) = reset.partition {
            known.retain(|((_, other), _)| *other == partition);
        }
        let mut resets = Vec::with_capacity(known.len());
        for ((topic, partition), before) in known {
            let from = reset.to.or(before.map(From::Offset));
            let (start, end) = self.reader.confirmed_bounds(&topic, partition).await?;
            // Clamping a time that was given as an offset would skip the whole backlog.
            if let Some(From::Offset(asked)) = reset.to
                && end < asked
                && epoch_hint(asked).is_some()
            {
                return Err(GroupError::Fetch(FetchError::OutOfRange {
                    partition: TopicPartition { topic, partition },
                    asked,
                    end,
                }));
            }
            let at = match from.unwrap_or(From::Earliest) {
                From::Offset(offset) => offset,
                from => self.reader.resolve(&topic, partition, from).await?,
            };
            let offset = Offset(at.0.saturating_add_signed(reset.shift)).clamp(start, end);
            resets.push(OffsetReset {
                before,
                after: Place {
                    topic,
                    partition,
                    offset,
                    from: None,
                },
            });
        }
        Ok(resets)
    }

    /// The partition will end at `end`, before places that groups and queues have reached: they go back
    /// there, or they would pass over what comes next. Whoever cannot be told now is left as it is; answers
    /// whether there is nobody.
    pub async fn set_back(&self, topic: &TopicName, partition: Partition, end: Offset) -> bool {
        let Some(id) = self.node.find_topic(topic).map(|topic| topic.entry.id) else {
            return true;
        };
        self.set_back_all(&Offsets::from([(id, [(partition, end)].into())]))
            .await
    }

    /// As [`set_back`](Self::set_back), for many partitions.
    #[boxed]
    pub async fn set_back_all(&self, ends: &Offsets) -> bool {
        let (groups, queues) = tokio::join!(
            self.coordinators.request_all(ListGroups::default()),
            self.coordinators.request_all(ListQueues::all())
        );
        let missing = groups.missing.as_ref().or(queues.missing.as_ref());
        if let Some(error) = missing {
            tracing::error!(%error, "some groups and queues could not be reset to the log end: reset them manually");
        }
        let mut all = missing.is_none();
        if let Err(error) = self.queues.cut_detached(ends).await {
            all = false;
            tracing::error!(%error, "new records may be taken for cancelled ones if their topic returns to a queue");
        }
        let end_before = |topic: TopicId, partition: Partition, at: Offset| {
            let offset = *ends.get(&topic)?.get(&partition)?;
            (offset < at).then_some(Position {
                topic,
                partition,
                offset,
            })
        };
        for (group, described) in &groups.all {
            if let Err(error) = self.dead_letters.cut(group, &described.offsets, ends).await {
                all = false;
                tracing::error!(%group, %error, "new dead letters may be taken for discarded ones");
            }
        }
        let groups = groups.all.into_iter().filter_map(|(group, described)| {
            let mut offsets = Offsets::new();
            for (topic, partitions) in &described.offsets {
                let ends = partitions
                    .iter()
                    .filter_map(|(partition, at)| end_before(*topic, *partition, *at));
                for end in ends {
                    offsets
                        .entry(*topic)
                        .or_default()
                        .insert(end.partition, end.offset);
                }
            }
            (!offsets.is_empty()).then_some(async move {
                let reset = Reset {
                    group: group.clone(),
                    offsets,
                    seen: None,
                    truncated: true,
                };
                (
                    group.clone(),
                    self.coordinators.request(&group, reset).await,
                )
            })
        });
        let queues = queues.all.into_iter().filter_map(|(queue, standings)| {
            let ends = standings
                .iter()
                .filter_map(|at| end_before(at.topic, at.partition, at.seen));
            let positions: Vec<_> = ends.collect();
            (!positions.is_empty()).then_some(async move {
                let cut = CutQueue {
                    queue: queue.clone(),
                    positions,
                };
                (queue.clone(), self.coordinators.request(&queue, cut).await)
            })
        });
        let (groups, queues): (Vec<_>, Vec<_>) = (groups.collect(), queues.collect());
        let mut told = join_all(groups).await;
        told.extend(join_all(queues).await);
        for (name, told) in told {
            match told {
                Ok(()) => tracing::warn!(group = %name, "offsets reset to the log end"),
                Err(error) => {
                    all = false;
                    tracing::error!(group = %name, %error, "cannot reset offsets to the log end: reset them manually")
                }
            }
        }
        all
    }
}

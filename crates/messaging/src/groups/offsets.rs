//! How far groups are: committing, resetting, and telling people.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use futures_util::{StreamExt, stream};
use tokio::sync::watch;

use super::Groups;
use super::requests::{Commit, DescribeGroup, Forget, Leave};
use crate::coordinators::error::Denial;
use crate::{FetchError, From, GroupError};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{GroupName, Offset, Partition, Timestamp, TopicId, TopicName};
use pilgrimage_engine::group::{self, MemberId, Offsets};
use pilgrimage_metadata::View;
use pilgrimage_node::node::TopicError;

/// An offset in a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// The topic.
    pub topic: TopicName,
    /// The partition.
    pub partition: Partition,
    /// The offset of the next record that is not finished.
    pub offset: Offset,
    /// Where the records began that end here, if that is known: a transaction that finishes them is refused when
    /// the group has finished some of them since.
    pub from: Option<Offset>,
}

/// Offsets of a consumer group that a transaction commits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FinishedOffsets {
    /// The group.
    pub group: GroupName,
    /// Who commits; none = somebody who reads for a group without members.
    pub member: Option<(MemberId, u64)>,
    /// Everything before these places is finished.
    pub places: Vec<Place>,
}

/// How far a group is in one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionOffset {
    /// The topic.
    pub topic: TopicName,
    /// The partition.
    pub partition: Partition,
    /// The offset of the next record that is not finished; none if nothing was ever committed.
    pub offset: Option<Offset>,
    /// First offset that is left, and the end of what readers see; none if the leader does not say.
    pub bounds: Option<(Offset, Offset)>,
    /// How long ago the first record that is not finished was appended; none if all are finished, or
    /// nobody can say.
    pub waits: Option<Duration>,
    /// Who has it.
    pub member: Option<MemberId>,
}

impl PartitionOffset {
    /// Records that the group has not finished; none if that is not known.
    pub fn lag(&self) -> Option<u64> {
        lag(self.offset, self.bounds)
    }
}

/// Records from `offset` to the end of a partition with these bounds.
pub(crate) fn lag(offset: Option<Offset>, bounds: Option<(Offset, Offset)>) -> Option<u64> {
    let (start, end) = bounds?;
    let at = offset.unwrap_or(start).max(start);
    Some(end.0.saturating_sub(at.0))
}

/// A consumer group.
#[derive(Debug, Clone, PartialEq)]
pub struct GroupDescription {
    /// What the coordinator knows.
    pub group: group::Description,
    /// How far it is in each partition of the topics that it reads.
    pub partitions: Vec<PartitionOffset>,
}

/// How long a commit waits to hear where a partition ends.
const END: Duration = Duration::from_millis(500);
/// Leaders that are asked at once.
pub(crate) const AT_ONCE: usize = 16;

/// All partitions of the topics in which somebody has partitions or the group has an offset, with the
/// offset and who has them: what it has not begun it has still to read.
pub(crate) fn places(
    group: &group::Description,
    view: &View,
) -> BTreeMap<(TopicId, Partition), (Option<Offset>, Option<MemberId>)> {
    let mut places = BTreeMap::<_, (Option<Offset>, Option<MemberId>)>::new();
    for (topic, offsets) in &group.offsets {
        for (partition, offset) in offsets {
            places.entry((*topic, *partition)).or_default().0 = Some(*offset);
        }
    }
    for member in &group.members {
        for (topic, partitions) in &member.partitions {
            for partition in partitions {
                places.entry((*topic, *partition)).or_default().1 = Some(member.id);
            }
        }
    }
    let topics: BTreeSet<TopicId> = places.keys().map(|(topic, _)| *topic).collect();
    for topic in topics.iter().filter_map(|id| view.topic_by_id(*id)) {
        for partition in (0..topic.settings.partitions).map(Partition) {
            places.entry((topic.id, partition)).or_default();
        }
    }
    places
}

impl Groups {
    /// Keeps that everything before these places is finished: as a member, or for a group without members.
    #[boxed]
    pub async fn commit(
        &self,
        group: &GroupName,
        member: Option<(MemberId, u64)>,
        places: &[Place],
    ) -> Result<(), GroupError> {
        let offsets = self.offsets_of(places).await?;
        self.check_ends(places).await?;
        let group = group.clone();
        self.coordinators
            .request(
                &group.clone(),
                Commit {
                    group,
                    member,
                    offsets,
                    begins: Offsets::new(),
                },
            )
            .await
    }

    /// Shows that a member lives, as often as `every` says, until the sender of `who` is dropped: its client may take
    /// long to read what the last poll gave.
    pub fn keep_alive(
        self: &Arc<Self>,
        group: &GroupName,
        every: Duration,
        mut who: watch::Receiver<Option<(MemberId, u64)>>,
    ) {
        let (groups, group) = (self.clone(), group.clone());
        let stop = self.node.tasks().stopping();
        self.node.tasks().spawn_for_request("member", async move {
            loop {
                let gone = who.wait_for(|_| false);
                tokio::select! {
                    () = stop.cancelled() => return,
                    _ = gone => return,
                    () = tokio::time::sleep(every) => {}
                }
                let member = *who.borrow();
                if member.is_some() {
                    // One that is no member any more hears so from its next poll.
                    let _ = groups.commit(&group, member, &[]).await;
                }
            }
        });
    }

    /// Places by the identity of their topics.
    ///
    /// # Errors
    /// When there is no such topic or partition.
    pub(crate) async fn offsets_of(&self, places: &[Place]) -> Result<Offsets, GroupError> {
        let mut offsets = Offsets::new();
        for place in places {
            let topic = self.node.existing_topic(&place.topic).await?;
            let partition = topic
                .check_partition(place.partition)
                .map_err(TopicError::from)?;
            let of_topic = offsets.entry(topic.entry.id).or_default();
            let offset = of_topic.entry(partition).or_default();
            *offset = place.offset.max(*offset);
        }
        Ok(offsets)
    }

    /// Where the records began that end at these places.
    pub(crate) async fn begins_of(&self, places: &[Place]) -> Result<Offsets, GroupError> {
        let begins = places.iter().filter_map(|place| {
            let offset = place.from?;
            Some(Place {
                offset,
                ..place.clone()
            })
        });
        self.offsets_of(&begins.collect::<Vec<_>>()).await
    }

    /// Refuses places behind the end of their partition: what comes there later would never be read.
    pub(crate) async fn check_ends(&self, places: &[Place]) -> Result<(), GroupError> {
        let checks = places.iter().map(|place| async move {
            let topic = self.node.existing_topic(&place.topic).await?;
            let here = topic.leading(place.partition).map_err(TopicError::from)?;
            if here.is_some_and(|here| place.offset <= here.reader().high_watermark()) {
                return Ok(());
            }
            let there =
                self.reader
                    .resolve(&place.topic, place.partition, From::Offset(place.offset));
            match tokio::time::timeout(tuning::deadline(END), there).await {
                Ok(Err(error @ FetchError::OutOfRange { .. })) => Err(GroupError::Fetch(error)),
                // What nobody can tell now is no reason to lose what was finished.
                _ => Ok(()),
            }
        });
        try_join_all(checks).await.map(drop)
    }

    /// Takes a member out of its group at once, instead of at the end of its session.
    pub async fn leave_group(&self, group: &GroupName, member: MemberId) -> Result<(), GroupError> {
        let group = group.clone();
        self.coordinators
            .request(&group.clone(), Leave { group, member })
            .await
    }

    /// As [`leave_group`](Self::leave_group), for callers that cannot wait. If it fails, the session expires.
    pub fn leave_in_background(self: &Arc<Self>, group: &GroupName, member: MemberId) {
        let (groups, group, tasks) = (self.clone(), group.clone(), self.node.tasks());
        let stop = tasks.stopping();
        tasks.spawn_for_request("leave", async move {
            stop.run_until_cancelled(groups.leave_group(&group, member))
                .await;
        });
    }

    /// Who is in the group, who has what, and how far it is.
    #[boxed]
    pub async fn describe_group(&self, group: &GroupName) -> Result<GroupDescription, GroupError> {
        if !self.coordinators.has_groups() {
            return Err(GroupError::Denied(Denial::NotFound(group.clone())));
        }
        let described = self
            .coordinators
            .request(group, DescribeGroup(group.clone()))
            .await?;
        let view = self.node.view();
        let all = places(&described, &view);
        let names = self.node.names(all.keys().map(|(topic, _)| *topic));
        let now = self.node.now();
        let ago = |since: Timestamp| {
            let ms = now.0.saturating_sub(since.0);
            Duration::from_millis(ms.try_into().unwrap_or(0))
        };
        let partitions = all.into_iter().filter_map(|(key, (offset, member))| {
            let topic = names.get(&key.0)?.clone();
            Some(async move {
                let next = Some(offset.unwrap_or(Offset::ZERO));
                let found = self.reader.bounds_and_age(&topic, key.1, next).await.ok();
                PartitionOffset {
                    bounds: found.map(|(start, end, _)| (start, end)),
                    waits: found.and_then(|(_, _, since)| Some(ago(since?))),
                    topic,
                    partition: key.1,
                    offset,
                    member,
                }
            })
        });
        let mut partitions: Vec<PartitionOffset> =
            stream::iter(partitions).buffered(AT_ONCE).collect().await;
        partitions.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        Ok(GroupDescription {
            group: described,
            partitions,
        })
    }

    /// Forgets how far a group is in a topic; without a topic, forgets the group.
    #[boxed]
    pub async fn delete_group(
        &self,
        group: &GroupName,
        topic: Option<&TopicName>,
    ) -> Result<(), GroupError> {
        let topic = match topic {
            Some(name) => Some(self.node.existing_topic(name).await?.entry.id),
            None => None,
        };
        let group = group.clone();
        self.coordinators
            .request(&group.clone(), Forget { group, topic })
            .await
    }
}

//! Consumer groups and queues: finding the coordinator of one, wherever it is, and asking it.

#[path = "../queues/acquire.rs"]
mod acquire;
#[path = "../groups/consumer.rs"]
mod consumer;
#[path = "../queues/dead_letters.rs"]
mod dead_letters;
#[path = "../transactions/requests.rs"]
mod decisions;
#[path = "error.rs"]
mod error;
#[path = "../queues/dead_letter_list.rs"]
mod letters;
#[path = "../admin/consumers.rs"]
mod list;
#[path = "../groups/offsets.rs"]
mod offsets;
#[path = "stable_offset.rs"]
pub(super) mod parts;
#[path = "../groups/poll.rs"]
mod poll;
#[path = "../groups/poll_response.rs"]
mod polled;
#[path = "../transactions/two_phase.rs"]
mod prepare;
#[path = "../groups/requests.rs"]
mod questions;
#[path = "../queues/mod.rs"]
mod queues;
#[path = "../groups/read_budget.rs"]
mod reading;
#[path = "../admin/reset.rs"]
mod reset;
#[cfg(test)]
#[path = "../tests/consumers.rs"]
mod tests;
#[path = "../transactions/mod.rs"]
mod transactions;
#[path = "../queues/worker.rs"]
mod worker;

pub use crate::record::{DELIVER_AFTER, DELIVER_AT};
pub use acquire::{Acquire, Message};
pub use consumer::{Consumer, ConsumerError, GroupRecord};
pub use dead_letters::DEAD_LETTER_HEADERS;
use error::Denial;
pub use error::GroupError;
pub use list::{Lags, Listed, ListedGroup, ListedQueue, Page};
pub use offsets::{GroupDescription, PartitionOffset, Place};
pub use poll::{Poll, SESSION};
pub use polled::{Polled, Portion, Skipped};
pub use queues::{QueueDescription, QueuePartition};
pub(super) use reading::{Looking, Reading};
pub use reset::{OffsetReset, ResetOffsets};
pub use transactions::{FinishedMessages, FinishedOffsets, Transacted, TransactionRequest};
pub use worker::Worker;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use uuid::Uuid;

use super::confirm::Round;
use super::lifecycle::Inner;
use super::peer::answer::{bare, on};
use super::peer::wire::{Ask, NotLeader, PartitionKey};
use super::topics::Topic;
use super::{Broker, TopicError};
use crate::cluster::{Body, Lane};
use crate::coordinator::{self, Coordinator, DeletesBy, Desk, Keeping, Lost};
use crate::metadata::{ApplyError, Command, NodeStatus, Rejected};
use crate::partition::{PartitionHandle, Role};
use crate::record::partition_for_key;
use crate::types::{
    COPIES, GroupName, Partition, TopicId, TopicName, TopicPatch, TopicSettings, limits,
};

/// The coordinators of this node, by the partition of [`coordinator::TOPIC`] that they own.
pub(super) type Coordinators = BTreeMap<Partition, (PartitionHandle, Coordinator)>;

/// What is asked of a coordinator, and answered by the owner of its state.
pub(super) trait Question:
    Carried + Clone + Serialize + DeserializeOwned + Send + Sync + 'static
{
    /// Path on the plane between nodes.
    const PATH: &'static str;
    /// The answer counts only if this node still leads afterwards: one that was cut off, or slept, knows
    /// nothing of what others have decided since. What changes something is confirmed by being kept.
    const CONFIRMED: bool;
    type Answer: Serialize + DeserializeOwned + Send + 'static;
    fn answer(self, desk: &mut Desk<'_>) -> Result<Self::Answer, Denial>;
}

/// Nodes answer one another such a question: only the list that they answer by gives it to a [`Question`].
pub(super) trait Carried {}

/// What an answer that was given ahead counts by.
struct Standing {
    keeping: Keeping,
    /// Where and when this node must still have led.
    confirms: Option<(Round, PartitionHandle, Role, Coordinator)>,
}

/// How long the metadata is waited for before the coordinator's own log has to say who leads.
const CONFIRM: Duration = Duration::from_secs(1);

/// A question on its way to the node that leads the coordinator's partition.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ToCoordinator<Q> {
    pub(super) key: PartitionKey,
    pub(super) question: Q,
}

impl<Q: Question> Ask for ToCoordinator<Q> {
    const PATH: &'static str = Q::PATH;
    const LANE: Lane = Lane::Waits;
    const REPEATABLE: bool = false;
    type Answer = Result<Result<Q::Answer, Denial>, NotLeader>;
}

impl Broker {
    /// Asks the coordinator of `group`, wherever it is.
    async fn consult<Q: Question>(
        &self,
        group: &GroupName,
        question: Q,
    ) -> Result<Q::Answer, GroupError> {
        let (topic, partition) = self.coordinator_of(group).await?;
        self.consult_at(&topic, partition, question).await
    }

    /// As [`consult`](Self::consult); if `early` and the coordinator is on this node, the answer comes
    /// ahead of what it counts by.
    async fn consult_ahead<Q: Question>(
        &self,
        group: &GroupName,
        question: Q,
        early: bool,
    ) -> Result<(Q::Answer, Option<Standing>), GroupError> {
        let (topic, partition) = self.coordinator_of(group).await?;
        let here = self.inner.coordinators.load().get(&partition).cloned();
        if let Some((handle, coordinator)) = here.filter(|(handle, _)| early && handle.role().leads)
        {
            let lost = match self.begin(&handle, &coordinator, question.clone()).await {
                Ok((Ok(answer), standing)) => return Ok((answer, Some(standing))),
                // A refusal, too, may be for something that is never kept.
                Ok((Err(denial), standing)) => match self.stands(Some(standing)).await {
                    Ok(()) => return Err(self.explain(denial)),
                    Err(lost) => lost,
                },
                Err(lost) => lost,
            };
            if !matches!(lost, Lost::NotHere) {
                return Err(GroupError::Denied(lost.into()));
            }
        }
        Ok((self.consult_at(&topic, partition, question).await?, None))
    }

    /// Asks a coordinator of this node. The answer counts once [`stands`](Self::stands) says so.
    async fn begin<Q: Question>(
        &self,
        handle: &PartitionHandle,
        coordinator: &Coordinator,
        question: Q,
    ) -> Result<(Result<Q::Answer, Denial>, Standing), Lost> {
        let role = handle.role();
        let asked = coordinator.begin(move |desk| question.answer(desk));
        let (answer, keeping) = asked.await?;
        let confirms = match Q::CONFIRMED && !keeping.changes() {
            true => {
                let round = self.next_round().await;
                Some((round, handle.clone(), role, coordinator.clone()))
            }
            false => None,
        };
        Ok((answer, Standing { keeping, confirms }))
    }

    /// Returns once an answer counts that was given ahead, if there is one.
    ///
    /// # Errors
    /// See [`Lost`]: it does not.
    async fn stands(&self, standing: Option<Standing>) -> Result<(), Lost> {
        let Some(Standing { keeping, confirms }) = standing else {
            return Ok(());
        };
        keeping.kept().await?;
        let Some((round, handle, role, coordinator)) = confirms else {
            return Ok(());
        };
        let confirmed = self.confirm_by(round, &handle, role);
        match tokio::time::timeout(CONFIRM, confirmed).await {
            Ok(Ok(Ok(()))) => return Ok(()),
            Ok(Err(_)) => return Err(Lost::NotHere),
            // Nobody leads the metadata, or whoever does is slow.
            Ok(Ok(Err(_))) | Err(_) => coordinator.prove().await?,
        }
        match handle.role() {
            now if now.leads && now.epoch == role.epoch => Ok(()),
            _ => Err(Lost::NotHere),
        }
    }

    /// The partition whose leader coordinates `group`.
    async fn coordinator_of(
        &self,
        group: &GroupName,
    ) -> Result<(Arc<Topic>, Partition), GroupError> {
        let topic = self.groups_topic().await?;
        let partitions = topic.entry.settings.partitions;
        let partition = Partition(partition_for_key(group.as_str().as_bytes(), partitions));
        Ok((topic, partition))
    }

    async fn consult_at<Q: Question>(
        &self,
        topic: &Arc<Topic>,
        partition: Partition,
        question: Q,
    ) -> Result<Q::Answer, GroupError> {
        let asked = self.at_leader(
            topic,
            partition,
            |key| ToCoordinator {
                key,
                question: question.clone(),
            },
            &[],
            |_| async {
                let answer = self.consult_here(partition, question.clone()).await?;
                Ok((answer, Bytes::new()))
            },
        );
        asked.await?.0.map_err(|denial| self.explain(denial))
    }

    /// As [`consult`](Self::consult), on the node that leads the group's partition.
    pub(super) async fn consult_here<Q: Question>(
        &self,
        partition: Partition,
        question: Q,
    ) -> Result<Result<Q::Answer, Denial>, NotLeader> {
        let here = self.inner.coordinators.load();
        let Some((handle, coordinator)) = here.get(&partition) else {
            return Err(NotLeader::default());
        };
        let answered = match self.begin(handle, coordinator, question).await {
            Ok((answer, standing)) => self.stands(Some(standing)).await.map(|()| answer),
            Err(lost) => Err(lost),
        };
        match answered {
            Ok(answer) => Ok(answer),
            Err(Lost::NotHere) => Err(NotLeader {
                leader: None,
                epoch: handle.role().epoch,
            }),
            Err(lost) => Ok(Err(lost.into())),
        }
    }

    /// Word of what others do to the group, if its coordinator is on this node.
    fn stirred(&self, group: &GroupName) -> Option<watch::Receiver<u64>> {
        let here = self.inner.coordinators.load();
        let name = TopicName::try_from(coordinator::TOPIC).ok()?;
        let partitions = self.find_topic(&name)?.entry.settings.partitions;
        let partition = Partition(partition_for_key(group.as_str().as_bytes(), partitions));
        let (handle, coordinator) = here.get(&partition)?;
        handle.role().leads.then(|| coordinator.stirred())
    }

    /// Whether anybody has ever made a group or a queue.
    fn has_groups(&self) -> bool {
        let name = TopicName::try_from(coordinator::TOPIC);
        name.is_ok_and(|name| self.find_topic(&name).is_some())
    }

    /// The topic that holds the state of groups, made when it is first needed.
    async fn groups_topic(&self) -> Result<Arc<Topic>, GroupError> {
        let name = TopicName::try_from(coordinator::TOPIC).map_err(TopicError::from)?;
        if let Some(topic) = self.find_topic(&name) {
            return Ok(topic);
        }
        let patch = TopicPatch {
            partitions: Some(limits::GROUPS_PARTITIONS),
            replication_factor: Some(COPIES),
            min_insync_replicas: Some(self.majority().unwrap_or(1)),
            retention_ms: Some(None),
            retention_bytes: Some(None),
            segment_bytes: Some(SEGMENT_BYTES),
            max_record_bytes: Some(limits::RECORD_BYTES_MAX),
            ..TopicPatch::default()
        };
        let create = Command::CreateTopic {
            name: name.clone(),
            id: TopicId(Uuid::now_v7()),
            settings: TopicSettings::default()
                .with(&patch)
                .map_err(TopicError::from)?,
            at: self.inner.clock.now(),
        };
        match self.change(create).await {
            // Somebody else was faster.
            Ok(_) | Err(ApplyError::Rejected(Rejected::TopicExists { .. })) => {}
            Err(error) => return Err(TopicError::from_apply(&name, &error).into()),
        }
        Ok(self.existing_topic(&name).await?)
    }

    /// How many copies must have a change of a group before it counts: two as soon as there are
    /// three nodes to hold them, one once fewer are to stay. None while some of three are away.
    fn majority(&self) -> Option<u32> {
        let view = self.inner.store.view().borrow().clone();
        let stay = || view.nodes().filter(|node| !node.draining);
        let active = stay().filter(|node| node.status == NodeStatus::Active);
        match COPIES as usize {
            copies if copies <= active.count() => Some(2),
            copies if stay().count() < copies => Some(1),
            _ => None,
        }
    }

    /// Asks for as many copies as the cluster has grown or shrunk to.
    async fn keep_majority(&self, topic: &Topic) {
        let leads_first = matches!(topic.leading(Partition(0)), Ok(Some(_)));
        let asked = topic.entry.settings.min_insync_replicas;
        // More than that is an operator's wish.
        let own = (1..=2).contains(&asked);
        let Some(least) = self.majority().filter(|least| *least != asked && own) else {
            return;
        };
        if !leads_first {
            return;
        }
        let patch = TopicPatch {
            min_insync_replicas: Some(least),
            ..TopicPatch::default()
        };
        let alter = Command::AlterTopic {
            name: topic.entry.name.clone(),
            patch,
            at: self.inner.clock.now(),
        };
        if let Err(error) = self.inner.store.apply(alter).await {
            tracing::warn!(%error, "the groups' topic asks for another number of copies than it should");
        }
    }
}

macro_rules! carried {
    ($($question:ty),* $(,)?) => {
        $(impl Carried for $question {})*

        impl Broker {
            /// Answers what another node asks a coordinator of this one; none if nothing goes by that path.
            pub(super) async fn consulted(
                &self,
                path: &str,
                bytes: Bytes,
            ) -> Option<Result<Body, String>> {
                Some(match path {
                    $(<$question as Question>::PATH => {
                        on(bytes, |asked: ToCoordinator<$question>, _| async move {
                            bare(self.consult_here(asked.key.partition, asked.question).await)
                        })
                        .await
                    })*
                    _ => return None,
                })
            }
        }
    };
}
carried!(
    questions::PollGroup,
    questions::Commit,
    questions::Leave,
    questions::Reset,
    questions::DescribeGroup,
    questions::Forget,
    list::ListGroups,
    list::ListQueues,
    queues::Configure,
    queues::Reserve,
    queues::Take,
    queues::Acknowledge,
    queues::CutQueue,
    queues::ResetQueue,
    queues::DescribeQueue,
    queues::DeleteQueue,
    queues::Needs,
    parts::Incomplete,
    decisions::Judge,
    decisions::Decide,
    decisions::Finish,
    prepare::Prepare,
    prepare::Settle,
    prepare::Told,
);

/// Small, so that what was trimmed soon leaves the disk.
const SEGMENT_BYTES: u64 = 16 * 1024 * 1024;
/// How long the owners of groups are left alone between two looks at what this node hosts.
const LOOK: Duration = Duration::from_secs(5);

/// Gives every partition of [`coordinator::TOPIC`] that this node hosts a coordinator.
pub(super) async fn run(broker: Weak<Inner>) {
    let Some(inner) = broker.upgrade() else {
        return;
    };
    let (stop, mut settled) = (inner.tasks.stopping(), inner.settled.clone());
    drop(inner);
    loop {
        settled.borrow_and_update();
        let Some(inner) = broker.upgrade() else {
            return;
        };
        let broker = Broker { inner };
        if let Ok(name) = TopicName::try_from(coordinator::TOPIC)
            && let Some(topic) = broker.find_topic(&name)
        {
            broker.host_coordinators(&topic);
            broker.keep_majority(&topic).await;
        }
        drop(broker);
        tokio::select! {
            () = stop.cancelled() => return,
            changed = settled.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(LOOK) => {}
        }
    }
}

impl Broker {
    fn host_coordinators(&self, topic: &Topic) {
        let inner = &self.inner;
        let before = inner.coordinators.load_full();
        let hosted = topic.hosted().map(|handle| {
            let partition = handle.name().partition;
            let known = before
                .get(&partition)
                .filter(|(known, _)| known.is_same(handle));
            let coordinator = known.map(|(_, coordinator)| coordinator.clone());
            let coordinator = coordinator.unwrap_or_else(|| {
                let views = inner.store.view();
                let clock = inner.cluster_time.clone();
                let table = inner.consumers.clone();
                let tasks = &inner.tasks;
                let time = inner.cluster_time.clone();
                let deletes_by: DeletesBy = Arc::new(move || time.deletes_by());
                let coordinator =
                    coordinator::spawn(handle.clone(), views, clock, deletes_by, table, tasks);
                let burying = dead_letters::run(Arc::downgrade(inner), coordinator.clone());
                inner.tasks.spawn("dead-letters", burying);
                let finishing = transactions::run(Arc::downgrade(inner), coordinator.clone());
                inner.tasks.spawn("transactions", finishing);
                let settling = prepare::run(Arc::downgrade(inner), coordinator.clone());
                inner.tasks.spawn("undecided", settling);
                coordinator
            });
            (partition, (handle.clone(), coordinator))
        });
        let hosted: Coordinators = hosted.collect();
        let same = |partition: &Partition| {
            let (now, then) = (hosted.get(partition), before.get(partition));
            now.zip(then)
                .is_some_and(|(now, then)| now.1.is_same(&then.1))
        };
        if hosted.len() != before.len() || !hosted.keys().all(same) {
            inner.coordinators.store(Arc::new(hosted));
        }
    }
}

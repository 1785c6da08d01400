//! The write path: validates records, builds batches and appends them at their leaders.

pub(crate) mod batching;
mod client_batches;
pub(super) mod conditional;
pub(super) mod copies;
mod each_once;
mod finishing;
pub(super) mod forward;
mod idempotence;
pub(super) mod peer;
pub(super) mod rehearse;
pub(super) mod retry_check;
mod retry_lookup;
pub(super) mod sifting;
mod space;
mod sqs;
mod staged;
mod streamed;
pub(super) mod streamed_leader;
pub(super) mod validate;

pub use forward::{Elsewhere, Passed, PassedAnswer, PassedRequest};
pub use idempotence::{Once, Produce};
pub use staged::{Fate, Settled, Staged};
pub use streamed::RecordList;

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use self::forward::Passing;
use self::idempotence::Marking;
use self::retry_check::RetryCheck;
use self::validate::RecordLimit;
use super::ProduceError;
use super::enforcement::{Checked, missing_key};
use crate::budget::{ReadBudget, UNAWAITED_BYTES};
use crate::enforcement::Enforcement;
use crate::topics::Topics;
use pilgrimage_core::record::{Batch, Record};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{
    Acks, Offset, Partition, Timestamp, TimestampType, TopicName, TopicPatch,
};
use pilgrimage_node::node::rpc::{Append, NotLeader};
use pilgrimage_node::node::{Claim, Node, RouteError, Topic, TopicError};
use pilgrimage_node::partition::{
    AppendError, AppendRequest, Appended, Enqueued, PartitionHandle, Reservation,
};
use pilgrimage_node::replica::Replicas;

/// The place of one record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Placed {
    /// Partition.
    pub partition: Partition,
    /// Offset within it.
    pub offset: Offset,
    /// Time of the record.
    pub timestamp: Timestamp,
}

impl Placed {
    /// Of the record that has `before` others in front of it in a batch; it brought the time `own`, and came at `now`.
    pub(super) fn of(
        topic: &Topic,
        partition: Partition,
        batch: &Appended,
        before: usize,
        (own, now): (Option<Timestamp>, Timestamp),
    ) -> Self {
        Self {
            partition,
            offset: Offset(batch.base_offset.0 + before as u64),
            timestamp: match topic.entry.settings.timestamp_type {
                TimestampType::Append => batch.append_time,
                TimestampType::Create => own.or(batch.replayed).unwrap_or(now),
            },
        }
    }
}

/// Where records went.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Produced {
    /// One place per record, in the order given; none with [`Acks::None`].
    pub places: Vec<Placed>,
    /// They had been appended before: nothing was appended now.
    pub replayed: bool,
}

/// A write whose records can be encoded.
struct Prepared {
    topic: Arc<Topic>,
    marking: Marking,
    retry: RetryCheck,
    now: Timestamp,
}

/// Writes records, wherever their partitions are led.
pub struct Writer {
    node: Arc<Node>,
    replicas: Arc<Replicas>,
    topics: Arc<Topics>,
    enforcement: Arc<Enforcement>,
    pub(crate) passing: Passing,
    reads: ReadBudget,
    probed: space::Probed,
}

impl Writer {
    pub(crate) fn new(
        node: &Arc<Node>,
        replicas: &Arc<Replicas>,
        topics: &Arc<Topics>,
        enforcement: &Arc<Enforcement>,
        reads: &ReadBudget,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            replicas: replicas.clone(),
            topics: topics.clone(),
            enforcement: enforcement.clone(),
            passing: Passing::new(node.memory()),
            reads: reads.clone(),
            probed: space::Probed::default(),
        })
    }

    /// As `Broker::produce`, and recognises what is sent again if [`Produce::once`] says how.
    pub async fn produce_once(
        &self,
        topic: &TopicName,
        records: Vec<(Option<Partition>, Record)>,
        how: &Produce,
    ) -> Result<Produced, ProduceError> {
        let checked = self.check_well_formed(topic, records).await?;
        self.produce_checked(topic, checked, how, None).await
    }

    async fn check_well_formed(
        &self,
        topic: &TopicName,
        mut records: Vec<(Option<Partition>, Record)>,
    ) -> Result<Checked, ProduceError> {
        records.iter_mut().for_each(|it| it.1.make_well_formed());
        self.enforcement.check_records(topic, records, false).await
    }

    /// Appends records after the schema check; `limit` replaces that of an existing topic.
    pub async fn produce_checked(
        &self,
        topic: &TopicName,
        checked: Checked,
        how: &Produce,
        limit: Option<RecordLimit>,
    ) -> Result<Produced, ProduceError> {
        self.produce_placing(topic, checked, how, limit, None, &mut Vec::new())
            .await
    }

    /// The same. If only some partitions store their records, `placed` has the place of each record that is stored.
    /// Once one has, the others have only the `partial_wait`.
    pub async fn produce_placing(
        &self,
        topic: &TopicName,
        mut checked: Checked,
        how: &Produce,
        limit: Option<RecordLimit>,
        partial_wait: Option<Duration>,
        placed: &mut Vec<Option<Placed>>,
    ) -> Result<Produced, ProduceError> {
        let (acks, expected, claim) = (how.acks, how.expected, checked.claim);
        let Prepared {
            topic,
            marking,
            retry,
            now,
        } = self.prepare(topic, &mut checked, how, limit, claim).await?;
        let (records, key) = (checked.records, marking.extension.key.as_ref());
        let mut single = batching::single(&topic, &records, now, &marking)?;
        let mut built = match single {
            Some(_) => Vec::new(),
            None => batching::batches(&topic, &records, now, &marking)?,
        };
        if built.len() == 1 {
            single = built.pop().map(|(partition, batch, _)| (partition, batch));
        }
        if expected.is_some() && 1 < built.len() {
            return Err(ProduceError::ExpectedSpansPartitions);
        }
        // A single batch has the records in the request's order, so nothing needs to be sorted back.
        if let Some((partition, batch)) = single {
            let (batches, expected) = (vec![owned(batch)], retry.expected(expected));
            let request = AppendRequest { batches, expected };
            let appended = match claim {
                Claim::NewWork => self.append(&topic, partition, request, acks).await,
                _ => (self.append_routed(&topic, partition, request, acks, claim)).await,
            };
            let appended = retry.conclude(appended.map_err(ProduceError::from));
            self.note_key(&topic, key, appended.as_ref().err());
            let Some(batch) = appended?.pop().filter(|_| acks != Acks::None) else {
                return Ok(Produced::default());
            };
            let places = records.iter().enumerate().map(|(before, (_, record))| {
                Placed::of(&topic, partition, &batch, before, (record.timestamp, now))
            });
            return Ok(Produced {
                places: places.collect(),
                replayed: batch.replayed.is_some(),
            });
        }
        placed.resize(records.len(), None);
        let mut replayed = true;
        let (requests, indexes): (Vec<_>, Vec<_>) = built
            .into_iter()
            .map(|(partition, batch, indexes)| {
                let (batches, expected) = (vec![owned(batch)], retry.expected(expected));
                ((partition, AppendRequest { batches, expected }), indexes)
            })
            .unzip();
        let done = self.append_each(&topic, requests, acks, partial_wait).await;
        for ((partition, appended), indexes) in done.iter().zip(indexes) {
            let Some(batch) = appended.as_ref().ok().and_then(|it| it.first()) else {
                continue;
            };
            replayed &= batch.replayed.is_some();
            for (delta, index) in indexes.into_iter().enumerate() {
                let time = (records[index].1.timestamp, now);
                placed[index] = Some(Placed::of(&topic, *partition, batch, delta, time));
            }
        }
        let appended = retry.conclude(outcome(done));
        self.note_key(&topic, key, appended.as_ref().err());
        appended?;
        let places: Vec<Placed> = placed.drain(..).flatten().collect();
        Ok(Produced {
            replayed: replayed && !places.is_empty(),
            places,
        })
    }

    /// Checks all that concerns the write as a whole, and finds or creates its topic.
    async fn prepare(
        &self,
        topic: &TopicName,
        checked: &mut Checked,
        how: &Produce,
        limit: Option<RecordLimit>,
        claim: Claim,
    ) -> Result<Prepared, ProduceError> {
        let retry = RetryCheck::new(checked.refusal.take(), how.once != Once::No, how.acks)?;
        let (records, fingerprint) = (&checked.records, checked.fingerprint);
        how.once.check()?;
        how.once
            .check_named(records.iter().map(|(named, _)| *named))?;
        self.check_space_anywhere(claim)?;
        let known = self.node.known_topic(topic).await?;
        if known.is_none() {
            self.check_first_write(topic, records, how).await?;
        }
        let topic = match known {
            Some(known) if !topic.is_internal() => known,
            _ => self.topics.topic_for_produce(topic).await?,
        };
        topic.check_writable()?;
        if checked.was_missing
            && let Some(refusal) = missing_key(&topic, records)
        {
            return Err(refusal);
        }
        let now = self.node.now();
        let mark = |spread| match fingerprint {
            Some(fingerprint) => how.once.marking_by(|| fingerprint, now, spread),
            None => how.once.marking(records, now, spread),
        };
        let spread = self.spread_of(&topic, records, &how.once, now, mark);
        let mut marking = mark(spread.await?);
        (marking.limit, marking.trace) = (limit, checked.trace.take());
        marking.compress = checked.compress;
        self.check_key(&topic, marking.extension.key.as_ref())
            .await?;
        Ok(Prepared {
            topic,
            marking,
            retry,
            now,
        })
    }

    /// Appends the broker's own records to an internal topic, which the public methods refuse. A missing one is created
    /// with `settings`.
    #[boxed]
    pub async fn append_internal(
        &self,
        topic: &TopicName,
        settings: TopicPatch,
        records: &[(Option<Partition>, Record)],
    ) -> Result<(), ProduceError> {
        if self.node.find_topic(topic).is_none() {
            match self.topics.put_any_topic(topic, &settings).await {
                Ok(_) | Err(TopicError::Exists(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let (topic, now) = (self.node.existing_topic(topic).await?, self.node.now());
        let mark = |spread| Once::No.marking(records, now, spread);
        let spread = self.spread_of(&topic, records, &Once::No, now, mark);
        let built = batching::batches(&topic, records, now, &mark(spread.await?))?;
        let requests = built.into_iter().map(|(partition, batch, _)| {
            let (batches, expected) = (vec![owned(batch)], None);
            (partition, AppendRequest { batches, expected })
        });
        self.append_all(&topic, requests.collect(), Acks::All)
            .await
            .map(drop)
    }
}

/// The batch's bytes to write into: copied only if somebody else still holds them.
pub(super) fn owned(batch: Batch) -> BytesMut {
    Bytes::from(batch)
        .try_into_mut()
        .unwrap_or_else(|shared| BytesMut::from(shared.as_ref()))
}

type PartitionAppended = (Partition, Vec<Appended>);

impl Writer {
    async fn append_all(
        &self,
        topic: &Arc<Topic>,
        requests: Vec<(Partition, AppendRequest)>,
        acks: Acks,
    ) -> Result<Vec<PartitionAppended>, ProduceError> {
        outcome(self.append_each(topic, requests, acks, None).await)
    }

    /// Appends to several partitions at once. With [`Acks::None`], none returns a batch.
    #[boxed]
    async fn append_each(
        &self,
        topic: &Arc<Topic>,
        requests: Vec<(Partition, AppendRequest)>,
        acks: Acks,
        partial_wait: Option<Duration>,
    ) -> Vec<(Partition, Result<Vec<Appended>, AppendFailed>)> {
        let one_is_stored = &watch::Sender::new(false);
        let is_late = async || match partial_wait {
            Some(wait) => {
                drop(one_is_stored.subscribe().wait_for(|it| *it).await);
                tokio::time::sleep(wait).await;
            }
            None => std::future::pending().await,
        };
        let appends = requests.into_iter().map(|(partition, request)| async move {
            let mut appended = tokio::select! {
                biased;
                appended = self.append(topic, partition, request, acks) => appended,
                () = is_late() => Err(self.given_up_on(topic, partition).into()),
            };
            one_is_stored.send_if_modified(|it| appended.is_ok() && !std::mem::replace(it, true));
            if let (Ok(batches), Acks::None) = (&mut appended, acks) {
                batches.clear();
            }
            (partition, appended)
        });
        join_all(appends).await
    }

    /// Why a partition has not stored its records within the partial wait.
    fn given_up_on(&self, topic: &Topic, partition: Partition) -> RouteError {
        let leader = topic.place(partition).ok().and_then(|it| it.record.leader);
        let partition = topic.name_of(partition);
        match leader {
            Some(leader) => RouteError::ConnectionLost {
                partition,
                node: self.node.name_of(leader),
                reason: "the partial wait has ended".into(),
            },
            None => RouteError::NoLeader { partition },
        }
    }

    /// Appends to one partition, wherever it is led.
    pub(super) async fn append(
        &self,
        topic: &Arc<Topic>,
        partition: Partition,
        request: AppendRequest,
        acks: Acks,
    ) -> Result<Vec<Appended>, AppendFailed> {
        // A new leader refuses conditional appends for a moment, so those keep their batches for a retry.
        if let Ok(Some(handle)) = topic.leading(partition)
            && request.expected.is_none()
            && let Some(reservation) = handle.reserve(&request)?
        {
            return Ok(self
                .append_reserved(handle, reservation, request, acks)
                .await?);
        }
        // Boxed, like the other rare branches: the future of every request is as large as its largest branch.
        self.append_routed(topic, partition, request, acks, Claim::NewWork)
            .await
    }

    /// Waits for the partition's leader, and forwards to it unless it is this node.
    #[boxed]
    async fn append_routed(
        &self,
        topic: &Arc<Topic>,
        partition: Partition,
        request: AppendRequest,
        acks: Acks,
        claim: Claim,
    ) -> Result<Vec<Appended>, AppendFailed> {
        let AppendRequest { batches, expected } = request;
        let lengths: Vec<u32> = batches.iter().map(|batch| batch.len() as u32).collect();
        let batches: Vec<Bytes> = batches.into_iter().map(BytesMut::freeze).collect();
        let appended = self.node.at_leader(
            topic,
            partition,
            |key| Append {
                key,
                acks,
                expected,
                lengths: lengths.clone(),
                claim: self.forwarded(claim),
            },
            &batches,
            |handle| {
                let batches = batches.iter().map(|batch| BytesMut::from(batch.as_ref()));
                let batches = batches.collect();
                async move {
                    let request = AppendRequest { batches, expected };
                    Ok((
                        self.append_here(&handle, request, acks, claim).await?,
                        Bytes::new(),
                    ))
                }
            },
        );
        Ok(appended.await?.0?)
    }

    /// Appends to a partition that this node leads. The outer error says that the request is to be routed again.
    async fn append_here(
        &self,
        handle: &PartitionHandle,
        request: AppendRequest,
        acks: Acks,
        claim: Claim,
    ) -> Result<Result<Vec<Appended>, AppendError>, NotLeader> {
        let not_leader = || NotLeader {
            leader: None,
            epoch: handle.role().epoch,
        };
        let reservation = match handle.reserve(&request) {
            Ok(reservation) => reservation.ok_or_else(not_leader)?,
            Err(error) => return Ok(Err(error)),
        };
        match self
            .append_claiming(handle, reservation, request, acks, claim)
            .await
        {
            Err(AppendError::NotLeader { .. }) => Err(not_leader()),
            appended => Ok(appended),
        }
    }

    pub(crate) async fn append_reserved(
        &self,
        handle: &PartitionHandle,
        reservation: Reservation<'_>,
        request: AppendRequest,
        acks: Acks,
    ) -> Result<Vec<Appended>, AppendError> {
        self.append_claiming(handle, reservation, request, acks, Claim::NewWork)
            .await
    }

    async fn append_claiming(
        &self,
        handle: &PartitionHandle,
        reservation: Reservation<'_>,
        request: AppendRequest,
        acks: Acks,
        claim: Claim,
    ) -> Result<Vec<Appended>, AppendError> {
        self.check_room(handle, &request, claim)?;
        if acks == Acks::None
            && self.reads.is_counted()
            && UNAWAITED_BYTES < request.batches.iter().map(BytesMut::len).sum()
        {
            let enqueued = self.enqueue_admitted(reservation, request, Acks::Leader)?;
            let _ = enqueued.wait(handle.name()).await;
            return Ok(Vec::new());
        }
        let enqueued = self.enqueue_admitted(reservation, request, acks)?;
        match acks {
            Acks::None => Ok(Vec::new()),
            Acks::All | Acks::Leader => self.acknowledged(handle, enqueued).await,
        }
    }

    pub(crate) fn enqueue_reserved(
        &self,
        handle: &PartitionHandle,
        reservation: Reservation<'_>,
        request: AppendRequest,
        acks: Acks,
    ) -> Result<Enqueued, AppendError> {
        self.check_room(handle, &request, Claim::NewWork)?;
        self.enqueue_admitted(reservation, request, acks)
    }

    fn enqueue_admitted(
        &self,
        reservation: Reservation<'_>,
        request: AppendRequest,
        acks: Acks,
    ) -> Result<Enqueued, AppendError> {
        let batches = request.batches.iter();
        self.node.space().spend(batches.map(BytesMut::len).sum());
        request
            .batches
            .iter()
            .for_each(|it| self.reads.observe_write(it));
        reservation.enqueue(request, acks)
    }

    pub(crate) async fn acknowledged(
        &self,
        handle: &PartitionHandle,
        enqueued: Enqueued,
    ) -> Result<Vec<Appended>, AppendError> {
        let appended = enqueued.wait(handle.name()).await;
        if let Err(AppendError::OffsetMismatch { .. }) = &appended
            && !matches!(self.node.confirm_end(handle).await, Ok(Ok(())))
        {
            // R2: where a log ends that another node leads by now says nothing of the partition.
            let partition = handle.name().clone();
            return Err(AppendError::NotLeader { partition });
        }
        appended
    }
}

/// Why one partition did not take its records, or may not have.
#[derive(Debug, Clone, thiserror::Error, Serialize, Deserialize)]
pub(super) enum AppendFailed {
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error(transparent)]
    Route(#[from] RouteError),
}

impl AppendFailed {
    fn is_uncertain(&self) -> bool {
        match self {
            Self::Append(error) => error.is_uncertain(),
            Self::Route(error) => matches!(error, RouteError::ConnectionLost { .. }),
        }
    }
}

impl From<AppendFailed> for ProduceError {
    fn from(failed: AppendFailed) -> Self {
        match failed {
            AppendFailed::Append(error) => Self::Append(error),
            AppendFailed::Route(error) => Self::Route(error),
        }
    }
}

/// One answer for several partitions. It says "refused" only if no partition took anything, nor
/// may have taken anything.
fn outcome(
    done: Vec<(Partition, Result<Vec<Appended>, AppendFailed>)>,
) -> Result<Vec<PartitionAppended>, ProduceError> {
    let some_appended = done.iter().any(|(_, result)| result.is_ok());
    let (mut appended, mut failed) = (Vec::with_capacity(done.len()), None);
    for (partition, result) in done {
        match result {
            Ok(batches) => appended.push((partition, batches)),
            Err(error) => match &failed {
                Some(worse) if !error.is_uncertain() || AppendFailed::is_uncertain(worse) => {}
                _ => failed = Some(error),
            },
        }
    }
    match failed {
        None => Ok(appended),
        Some(error) if some_appended => Err(ProduceError::Partial(Box::new(error.into()))),
        Some(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::types::{Outcome, TopicPartition};

    #[test]
    fn a_request_is_refused_only_if_no_partition_may_have_taken_anything() {
        let partition = TopicPartition {
            topic: "t".parse().unwrap(),
            partition: Partition(0),
        };
        let no_space = AppendError::NoSpace {
            partition: partition.clone(),
        };
        let sync = AppendError::Sync {
            partition,
            reason: "fsync".into(),
        };
        let of = |results: [Result<(), &AppendError>; 2]| {
            let done = results.map(|result| {
                let result = result
                    .map(|()| Vec::new())
                    .map_err(|error| error.clone().into());
                (Partition(0), result)
            });
            outcome(done.into()).map_err(|error| error.outcome())
        };
        assert_eq!(of([Ok(()), Ok(())]).unwrap().len(), 2);
        for (results, expected) in [
            ([Err(&no_space), Err(&no_space)], Outcome::Refused),
            ([Err(&no_space), Err(&sync)], Outcome::Unknown),
            ([Err(&sync), Err(&no_space)], Outcome::Unknown),
            ([Ok(()), Err(&no_space)], Outcome::Unknown),
            ([Err(&no_space), Ok(())], Outcome::Unknown),
        ] {
            assert_eq!(of(results).unwrap_err(), expected, "{results:?}");
        }
    }
}

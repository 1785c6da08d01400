//! Appends in two steps, for streams. Records are first validated and encoded. Several such groups are then appended
//! together, and only if every partition is ready for them.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::{Either, join_all};

use super::batching::{self, Built};
use super::retry_check::RetryCheck;
use super::{AppendFailed, Placed, Prepared, Produce, Writer, outcome, owned};
use crate::ProduceError;
use crate::enforcement::Checked;
use pilgrimage_core::record::Key;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Acks, Offset, Outcome, Partition, Timestamp, TopicName};
use pilgrimage_node::node::{Claim, RouteError, Topic};
use pilgrimage_node::partition::{ASKS, AppendError, AppendRequest, Appended};

/// Valid records in batches for their partitions. None of them is appended yet.
pub struct Staged {
    topic: Arc<Topic>,
    batches: Vec<Built>,
    /// The time that each record has brought.
    times: Vec<Option<Timestamp>>,
    now: Timestamp,
    key: Option<Key>,
    expected: Option<Offset>,
    retry: RetryCheck,
}

/// What has become of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    Stored {
        /// The place of its last record; none with [`Acks::None`].
        last: Option<Placed>,
        /// An earlier request with the same key had stored it.
        replayed: bool,
    },
    Refused,
    Unknown,
}

/// The result of [`Writer::append_staged`].
#[derive(Debug)]
pub struct Settled {
    /// For each [`Staged`], its batches with the indexes of their records.
    pub fates: Vec<Vec<(Vec<usize>, Fate)>>,
    /// Why a batch is not stored, or may not be.
    pub failure: Option<ProduceError>,
}

/// A partition that gets records, and their idempotency key.
struct Target {
    topic: Arc<Topic>,
    partition: Partition,
    key: Option<Key>,
}

/// Where a batch stands among the requests.
struct Slot {
    target: usize,
    batch: usize,
    records: Vec<usize>,
    /// The time that its last record has brought, and that of its arrival.
    time: (Option<Timestamp>, Timestamp),
}

type Response = Result<Vec<Appended>, AppendFailed>;

impl Slot {
    fn fate(&self, target: &Target, response: &Response, acks: Acks) -> Fate {
        match response {
            Ok(batches) => {
                let batch = batches.get(self.batch).filter(|_| acks != Acks::None);
                let before = self.records.len().saturating_sub(1);
                let place = |it| Placed::of(&target.topic, target.partition, it, before, self.time);
                Fate::Stored {
                    last: batch.map(place),
                    replayed: batch.is_some_and(|it| it.replayed.is_some()),
                }
            }
            Err(error) if error.is_uncertain() => Fate::Unknown,
            Err(error) => match ProduceError::from(error.clone()).outcome() {
                Outcome::Refused => Fate::Refused,
                _ => Fate::Unknown,
            },
        }
    }
}

impl Writer {
    /// Validates and encodes the records. A missing topic is created if they are valid.
    #[boxed]
    pub async fn stage(
        &self,
        topic: &TopicName,
        checked: &mut Checked,
        how: &Produce,
    ) -> Result<Staged, ProduceError> {
        let Prepared {
            topic,
            marking,
            retry,
            now,
        } = self
            .prepare(topic, checked, how, None, Claim::NewWork)
            .await?;
        let batches = batching::batches(&topic, &checked.records, now, &marking)?;
        if how.expected.is_some() && 1 < batches.len() {
            return Err(ProduceError::ExpectedSpansPartitions);
        }
        Ok(Staged {
            topic,
            batches,
            times: checked.records.iter().map(|it| it.1.timestamp).collect(),
            now,
            key: marking.extension.key,
            expected: retry.expected(how.expected),
            retry,
        })
    }

    /// Appends them in order, with one request for each partition. Groups with an idempotency key or a condition must
    /// be the only ones of their topic.
    #[boxed]
    pub async fn append_staged(&self, groups: Vec<Staged>, acks: Acks) -> Settled {
        let (mut targets, mut requests) = (Vec::new(), Vec::new());
        let (mut known, mut slots, mut retry) = (BTreeMap::new(), Vec::new(), None);
        for group in groups {
            let (topic, key, expected) = (&group.topic, group.key, group.expected);
            let mut own = Vec::with_capacity(group.batches.len());
            for (partition, batch, records) in group.batches {
                let target = *known.entry((topic.entry.id, partition)).or_insert_with(|| {
                    let (topic, batches) = (topic.clone(), Vec::new());
                    targets.push(Target {
                        topic,
                        partition,
                        key,
                    });
                    requests.push(AppendRequest { batches, expected });
                    targets.len() - 1
                });
                let last = records.last().and_then(|index| group.times[*index]);
                own.push(Slot {
                    target,
                    batch: requests[target].batches.len(),
                    records,
                    time: (last, group.now),
                });
                requests[target].batches.push(owned(batch));
            }
            slots.push(own);
            retry = retry.or(Some(group.retry));
        }
        let responses = self.append_together(&targets, requests, acks).await;
        let with_fate = |slot: Slot| {
            let fate = slot.fate(&targets[slot.target], &responses[slot.target], acks);
            (slot.records, fate)
        };
        let fates = (slots.into_iter())
            .map(|own| own.into_iter().map(with_fate).collect())
            .collect();
        let partitions = targets.iter().map(|it| it.partition);
        let mut result = outcome(partitions.zip(responses).collect());
        if let Some(retry) = retry {
            result = retry.conclude(result);
        }
        let failure = result.err();
        for target in &targets {
            self.note_key(&target.topic, target.key.as_ref(), failure.as_ref());
        }
        Settled { fates, failure }
    }

    /// Gives no partition its records unless all of them would take theirs now.
    async fn append_together(
        &self,
        targets: &[Target],
        requests: Vec<AppendRequest>,
        acks: Acks,
    ) -> Vec<Response> {
        let is_conditional = requests.iter().any(|it| it.expected.is_some());
        if targets.len() < 2 || acks == Acks::None || is_conditional {
            let appends = targets.iter().zip(requests);
            let appends =
                appends.map(|(it, request)| self.append(&it.topic, it.partition, request, acks));
            return join_all(appends).await;
        }
        let probes = join_all(targets.iter().map(|it| self.probe(it, acks))).await;
        if let Some(Err(error)) = probes.iter().find(|it| it.is_err()) {
            let refusals = targets.iter().zip(&probes);
            return join_all(refusals.map(|(it, own)| self.withheld(it, own, error))).await;
        }
        match self.begin_appends(targets, requests, acks) {
            Ok(appends) => join_all(appends).await,
            Err(error) => {
                let (error, own) = (error.into(), Ok(()));
                join_all(targets.iter().map(|it| self.withheld(it, &own, &error))).await
            }
        }
    }

    /// Fails if the partition refuses appends. In doubt it sends the leader one without records.
    async fn probe(&self, target: &Target, acks: Acks) -> Result<(), AppendFailed> {
        let (topic, partition) = (&target.topic, target.partition);
        let min = topic.entry.settings.min_insync_replicas as usize;
        let has_replicas = (topic.place(partition)).is_ok_and(|it| min <= it.record.isr.len());
        if has_replicas && matches!(topic.leading(partition), Ok(Some(it)) if !it.is_paused()) {
            return Ok(());
        }
        let (batches, expected) = (Vec::new(), None);
        let request = AppendRequest { batches, expected };
        match self.append(topic, partition, request, acks).await {
            Ok(_) => Ok(()),
            // No record was sent, so nothing is in doubt.
            Err(error) if error.is_uncertain() => {
                let leader = topic.place(partition).ok().and_then(|it| it.record.leader);
                Err(AppendFailed::Route(RouteError::Unreachable {
                    partition: topic.name_of(partition),
                    node: leader.map_or_else(|| "unknown".into(), |it| self.node.name_of(it)),
                    reason: error.to_string(),
                }))
            }
            Err(error) => Err(error),
        }
    }

    /// The response for records that are not sent because of `refusal`. An earlier request with their key may have
    /// stored them, and to call them refused would have them sent as new ones.
    async fn withheld(
        &self,
        target: &Target,
        probe: &Result<(), AppendFailed>,
        refusal: &AppendFailed,
    ) -> Response {
        let (topic, partition) = (&target.topic, target.partition);
        if target.key.is_none() || matches!(probe, Err(AppendFailed::Route(_))) {
            return Err(refusal.clone());
        }
        match self.find(topic, partition, target.key, ASKS).await {
            Ok(Some(original)) => Ok(original),
            _ => Err(refusal.clone()),
        }
    }

    /// Enqueues the requests of all partitions that this node leads, or none. The others are sent when they are polled.
    fn begin_appends<'a>(
        &'a self,
        targets: &'a [Target],
        requests: Vec<AppendRequest>,
        acks: Acks,
    ) -> Result<Vec<impl Future<Output = Response> + 'a>, AppendError> {
        let mut reserved = Vec::with_capacity(targets.len());
        for (target, request) in targets.iter().zip(&requests) {
            reserved.push(match target.topic.leading(target.partition) {
                Ok(Some(handle)) => {
                    self.check_room(handle, request, Claim::NewWork)?;
                    handle.reserve(request)?.map(|it| (handle, it))
                }
                _ => None,
            });
        }
        let all = targets.iter().zip(requests).zip(reserved);
        let appends = all.map(|((it, request), reserved)| match reserved {
            Some((handle, reservation)) => {
                let enqueued = self.enqueue_admitted(reservation, request, acks);
                Either::Left(async move {
                    let appended = self.acknowledged(handle, enqueued?).await;
                    appended.map_err(AppendFailed::from)
                })
            }
            None => Either::Right(self.append_routed(
                &it.topic,
                it.partition,
                request,
                acks,
                Claim::NewWork,
            )),
        });
        Ok(appends.collect())
    }
}

//! Finishes jobs with their results, each of which is stored or refused by itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::value::RawValue;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::locate::Located;
use super::workers::shorten_reason;
use super::{JobError, JobLabels, Jobs};
use crate::GroupError;
use crate::queues::results::records::{Delivery, ShownKey, error_of, result_key, results_topic};
use crate::queues::results::successors::Successor;
use crate::queues::results::{NewResult, ResultOutcome, StoreResults};
use crate::queues::{Acquire, Exchanged, JobTerms};
use crate::write::validate;
use pilgrimage_api::v1::JobId;
use pilgrimage_core::record::partition_for_key;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{Capability, Code, GroupName, Partition, TopicName};
use pilgrimage_engine::queue::{Action, Token};
use pilgrimage_node::node::{Claim, Topic};

/// How long a request waits for results to be copied to their topic.
pub(super) const COPY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a result waits for a leader of its partition, while the rest of its request waits too.
const LEADER_TIMEOUT: Duration = Duration::from_millis(250);

/// A job that its worker has finished with a result.
#[derive(Debug)]
#[expect(missing_docs, reason = "their names describe them")]
pub struct Completion {
    pub id: JobId,
    pub token: Token,
    /// Its result, or why its worker has none to store.
    pub value: Result<Box<RawValue>, String>,
    /// False if the worker knows that this delivery has reported no progress, which saves its callers a lookup.
    pub has_progress: bool,
}

impl Completion {
    /// The size of its result or reason.
    pub fn bytes(&self) -> usize {
        self.value
            .as_ref()
            .map_or_else(String::len, |it| it.get().len())
    }
}

/// What happens to a result whose partition has no leader, or too few replicas.
#[derive(Clone, Copy)]
enum Outage {
    /// Its worker learns that at once, and so takes no further jobs.
    Refuses,
    /// It waits in the outbox, so that it outlasts its worker.
    Keeps,
}

/// Whether a result is stored. Several may share one cause.
pub type Completed = Result<(), Arc<JobError>>;

/// The completions of one request, after the checks that need no coordinator.
struct Checked {
    /// Those that have not failed yet are `Ok`.
    outcomes: Vec<Completed>,
    /// Those, in their order. None if there are none.
    request: Option<StoreResults>,
}

fn shared(error: impl Into<GroupError>) -> Arc<JobError> {
    Arc::new(JobError::Queue(error.into()))
}

impl Jobs {
    /// Stores results and accepts their jobs, each both or neither. A retry with the same value succeeds again.
    #[boxed]
    pub async fn complete(
        &self,
        queue: &GroupName,
        completions: Vec<Completion>,
    ) -> Result<Vec<Completed>, GroupError> {
        self.complete_within(queue, completions, Outage::Refuses)
            .await
    }

    async fn complete_within(
        &self,
        queue: &GroupName,
        completions: Vec<Completion>,
        outage: Outage,
    ) -> Result<Vec<Completed>, GroupError> {
        let checked = self.check_completions(queue, completions, outage).await;
        let outcomes = match checked.request.clone() {
            Some(request) => self.coordinators.request(queue, request).await?,
            None => Vec::new(),
        };
        Ok(self.conclude(checked, outcomes).await)
    }

    /// As [`complete`](Self::complete) for one job, and returns once its result can be read in its topic. During an
    /// outage of that topic it fails, but the result is kept.
    #[boxed]
    pub async fn store_result(&self, queue: &GroupName, completion: Completion) -> Completed {
        let keys = [result_key(&completion.id)];
        let completed = self
            .complete_within(queue, vec![completion], Outage::Keeps)
            .await;
        completed
            .map_err(shared)?
            .into_iter()
            .collect::<Completed>()?;
        let results = results_topic(queue).map_err(shared)?;
        self.await_copies((queue, &results), Some(&keys), COPY_TIMEOUT)
            .await?;
        Ok(())
    }

    /// As [`Deliveries::exchange`](crate::queues::Deliveries::exchange), with results that share its commit. It does not
    /// wait for messages if one of them is refused.
    #[boxed]
    pub async fn exchange(
        &self,
        queue: &GroupName,
        (completions, actions): (Vec<Completion>, Vec<(Token, Action)>),
        mut acquire: Acquire,
        terms: Option<&mut JobTerms>,
        stop: &CancellationToken,
    ) -> Result<(Vec<Completed>, Exchanged), GroupError> {
        let checked = self
            .check_completions(queue, completions, Outage::Refuses)
            .await;
        if checked.outcomes.iter().any(Result::is_err) {
            acquire.wait = Duration::ZERO;
        }
        let results = checked.request.clone();
        let exchanging =
            (self.deliveries).exchange_with(queue, results, actions, &acquire, terms, stop);
        let (outcomes, exchanged) = exchanging.await?;
        Ok((self.conclude(checked, outcomes).await, exchanged))
    }

    async fn check_completions(
        &self,
        queue: &GroupName,
        completions: Vec<Completion>,
        outage: Outage,
    ) -> Checked {
        let (tokens, request) = (Vec::from_iter(completions.iter().map(|it| it.token)), None);
        let checked = if tokens.is_empty() {
            Checked {
                outcomes: Vec::new(),
                request,
            }
        } else {
            (self.check_results(queue, completions, outage).await).unwrap_or_else(|error| Checked {
                outcomes: vec![Err(error); tokens.len()],
                request,
            })
        };
        let is_lost = |it: &Completed| it.as_ref().is_err_and(|it| it.code() == Code::LockLost);
        let lost = tokens
            .into_iter()
            .zip(&checked.outcomes)
            .filter(|it| is_lost(it.1));
        let releases = Vec::from_iter(lost.map(|it| (it.0, Action::Release { delay_ms: None })));
        if !releases.is_empty() {
            // That frees the slots of cancelled jobs, which otherwise wait for their locks to expire.
            let _ = self.deliveries.acknowledge(queue, releases).await;
        }
        checked
    }

    /// The error is one that all results would meet.
    async fn check_results(
        &self,
        queue: &GroupName,
        completions: Vec<Completion>,
        outage: Outage,
    ) -> Result<Checked, Arc<JobError>> {
        let name = results_topic(queue).map_err(shared)?;
        self.writer
            .check_space_anywhere(Claim::Finishing)
            .map_err(shared)?;
        self.writer.check_memory().map_err(shared)?;
        let ids = Vec::from_iter(completions.iter().map(|it| &it.id));
        // The read of the job shows that the result gets the key under which callers will look for it.
        let mut memory = self.reader.budget.reserve(0).await;
        let located = memory.run(self.locate_all(queue, &ids)).await;
        drop(memory);
        let mut topic = self.node.known_topic(&name).await.map_err(shared)?;
        let mut results = Vec::with_capacity(completions.len());
        for (completion, located) in completions.into_iter().zip(located) {
            let mut result = located.and_then(|it| new_result(queue, completion, it));
            if result.as_ref().is_ok_and(|it| it.error.is_some()) {
                result = self
                    .require_result_errors()
                    .await
                    .map_err(Arc::new)
                    .and(result);
            }
            if let (Ok(first), None) = (&result, &topic) {
                match self.check_first(queue, &name, first).await {
                    Ok(()) => {
                        let creating = self.create_results_topic(queue, &first.id.topic, &name);
                        topic = Some(creating.await.map_err(shared)?);
                    }
                    Err(error) => result = Err(Arc::new(error)),
                }
            }
            results.push(match (result, &topic) {
                (Ok(result), Some(topic)) => self.place(topic, result).await.map_err(shared),
                (refused, _) => refused,
            });
        }
        let mut request = None;
        if let Some(topic) = topic {
            self.refuse_unavailable(&topic, &mut results, outage).await;
            let to =
                (self.queues.message_reader.destination(queue, &topic).await).map_err(shared)?;
            let results: Arc<[NewResult]> = results.iter().flatten().cloned().collect();
            let sources = results.iter().map(|it| it.id.topic.clone()).collect();
            let noting = self.dead_letters.note_job_sources(sources, &topic);
            noting.await.map_err(shared)?;
            let queue = queue.clone();
            request = (!results.is_empty()).then_some(StoreResults { queue, to, results });
        }
        let outcomes = results.into_iter().map(|it| it.map(drop)).collect();
        Ok(Checked { outcomes, request })
    }

    async fn require_result_errors(&self) -> Result<(), JobError> {
        let allowed = self
            .node
            .require(Capability::ResultErrors, "an error in place of a result");
        allowed.await.map_err(|it| JobError::Queue(it.into()))
    }

    /// Checks a result whose topic does not exist yet, so that a refusal leaves no topic behind.
    async fn check_first(
        &self,
        queue: &GroupName,
        name: &TopicName,
        result: &NewResult,
    ) -> Result<(), JobError> {
        let (defaults, records) = (&self.node.options().defaults, [(None, result.record())]);
        validate::for_new_topic(name, defaults, &records, self.node.now())
            .map_err(GroupError::Produce)?;
        match self
            .check_token(queue, &result.id, result.at, result.token)
            .await?
        {
            (_, true) => Ok(()),
            (_, false) => Err(JobError::LockLost(result.id.clone())),
        }
    }

    /// Validates a result as a record of the topic, and gives it its partition.
    async fn place(&self, topic: &Topic, mut result: NewResult) -> Result<NewResult, GroupError> {
        let (name, record) = (&topic.entry.name, (None, result.record()));
        validate::record(topic, 0, &record, self.node.now(), None)?;
        if !self.may_hold_keys(topic, result.at.topic) {
            result.key = ShownKey::default();
        }
        let key = record.1.key.as_deref().unwrap_or_default();
        result.partition = Partition(partition_for_key(key, topic.entry.settings.partitions));
        // An error has no value that a schema could describe, and must be able to say that one did not fit.
        if result.error.is_some() {
            return Ok(result);
        }
        let checked = self.enforcement.check_records(name, vec![record], false);
        (checked.await?.refusal).map_or(Ok(result), |refusal| Err(refusal.into()))
    }

    /// What the coordinator stores must be appended, so it never gets a result for a full disk.
    async fn refuse_unavailable(
        &self,
        topic: &Arc<Topic>,
        results: &mut [Result<NewResult, Arc<JobError>>],
        outage: Outage,
    ) {
        let partitions = BTreeSet::from_iter(results.iter().flatten().map(|it| it.partition));
        let checks = partitions.into_iter().map(|partition| async move {
            let claim = Claim::Finishing;
            let error = match outage {
                Outage::Refuses => {
                    let check = self.transactions.check_takes(topic, partition, claim);
                    match timeout(tuning::deadline(LEADER_TIMEOUT), check).await {
                        Ok(checked) => shared(checked.err()?),
                        Err(_) => Arc::new(JobError::NoLeader(topic.name_of(partition))),
                    }
                }
                Outage::Keeps => {
                    let check = self.writer.check_space_at_leader(topic, partition, claim);
                    shared(check.await.err()?)
                }
            };
            Some((partition, error))
        });
        let errors = BTreeMap::from_iter(join_all(checks).await.into_iter().flatten());
        for result in results {
            if let Some(error) = result
                .as_ref()
                .ok()
                .and_then(|it| errors.get(&it.partition))
            {
                *result = Err(error.clone());
            }
        }
    }

    /// Adds what the coordinator has said of the results that it got.
    async fn conclude(&self, checked: Checked, outcomes: Vec<ResultOutcome>) -> Vec<Completed> {
        let Checked {
            outcomes: mut completed,
            request: Some(request),
        } = checked
        else {
            return checked.outcomes;
        };
        let sent = completed.iter_mut().filter(|it| it.is_ok());
        match self.retry_while_full(&request, outcomes).await {
            Ok(outcomes) => {
                for (slot, (result, outcome)) in sent.zip(request.results.iter().zip(outcomes)) {
                    if let (ResultOutcome::Stored, Some(task)) = (outcome, &result.task) {
                        let metrics = &self.queues.message_reader.task_metrics;
                        metrics.on_done((&request.queue, task), result.token, self.node.now());
                    }
                    *slot = self
                        .explain(&request.queue, result, outcome)
                        .await
                        .map_err(Arc::new);
                }
            }
            Err(error) => {
                let error = Arc::new(error);
                sent.for_each(|slot| *slot = Err(error.clone()));
            }
        }
        completed
    }

    /// Sends the results again once the outbox has room, which it lacks for all of them or for none.
    async fn retry_while_full(
        &self,
        request: &StoreResults,
        mut outcomes: Vec<ResultOutcome>,
    ) -> Result<Vec<ResultOutcome>, JobError> {
        let (queue, deadline) = (&request.queue, Instant::now() + COPY_TIMEOUT);
        while outcomes.first() == Some(&ResultOutcome::OutboxFull) && Instant::now() < deadline {
            let results = results_topic(queue).map_err(GroupError::from)?;
            let left = deadline.saturating_duration_since(Instant::now());
            let keys = Vec::from_iter(request.results.iter().map(|it| result_key(&it.id)));
            if self
                .await_copies((queue, &results), Some(&keys), left)
                .await
                .is_err()
            {
                break;
            }
            outcomes = self.coordinators.request(queue, request.clone()).await?;
        }
        Ok(outcomes)
    }

    async fn explain(
        &self,
        queue: &GroupName,
        result: &NewResult,
        outcome: ResultOutcome,
    ) -> Result<(), JobError> {
        let topic = || results_topic(queue).map_err(GroupError::from);
        match outcome {
            ResultOutcome::Stored => Ok(()),
            ResultOutcome::AlreadyAccepted if self.is_stored(queue, &topic()?, result).await? => {
                Ok(())
            }
            ResultOutcome::AlreadyAccepted | ResultOutcome::LockLost => {
                Err(JobError::LockLost(result.id.clone()))
            }
            ResultOutcome::ForeignToken => Err(JobError::ForeignToken(result.id.clone())),
            ResultOutcome::Consumed => Err(JobError::ConsumesResults(topic()?)),
            ResultOutcome::OutboxFull => Err(JobError::OutboxFull(topic()?)),
        }
    }

    /// Whether the job has this very result, so that the request is a retry.
    #[boxed]
    async fn is_stored(
        &self,
        queue: &GroupName,
        topic: &TopicName,
        result: &NewResult,
    ) -> Result<bool, JobError> {
        let keys = [result_key(&result.id)];
        self.await_copies((queue, topic), Some(&keys), COPY_TIMEOUT)
            .await?;
        let mut memory = self.reader.budget.reserve(0).await;
        let stored = memory.run(self.last_record(topic, &keys[0])).await?;
        Ok(stored.map(|it| it.record).is_some_and(|it| {
            Successor::of(&it).is_none()
                && Delivery::that_wrote(&it) == Some(Delivery::of(result.token))
                && it.value.as_deref() == Some(result.value.as_bytes())
                && error_of(&it) == result.error
        }))
    }
}

fn new_result(
    queue: &GroupName,
    completion: Completion,
    located: Located,
) -> Result<NewResult, Arc<JobError>> {
    let (at, labels) = match located {
        Located::Job(at, origin) => (at, origin.labels),
        Located::Removed(at) => (at, JobLabels::default()),
        Located::Nothing => return Err(Arc::new(JobError::NotFound(queue.clone(), completion.id))),
    };
    let (value, error) = match completion.value {
        Ok(value) => (value.get().into(), None),
        Err(reason) => ("null".into(), Some(shorten_reason(&reason))),
    };
    Ok(NewResult {
        id: completion.id,
        at,
        key: ShownKey::new(labels.key.as_deref()),
        task: labels.task,
        token: completion.token,
        value,
        error,
        has_progress: completion.has_progress,
        partition: Partition::default(),
    })
}

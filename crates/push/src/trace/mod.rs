//! Completes a trace with what only subscriptions know: their filters, their pauses and their requests.

mod evidence;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use self::evidence::Evidence;
use crate::open_requests::OpenRecords;
use crate::selection::Selection;
use crate::{Definition, SubscriptionError, Subscriptions};
use pilgrimage_api::v1::{ConsumerKind, ConsumerTrace, MessageState};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Code, GroupName, Timestamp};
use pilgrimage_engine::queue::Status;
use pilgrimage_messaging::auth::Authenticated;
use pilgrimage_messaging::consumers::Admits;
use pilgrimage_messaging::consumers::trace::{TraceRequest, Traced};
use pilgrimage_messaging::definitions::Owned;

/// How long the filters of all subscriptions may take.
const FILTER_TIMEOUT: Duration = Duration::from_secs(5);

/// What is known of the subscriptions' requests, besides their attempts.
struct Requests {
    /// When the queues had reported their statuses.
    asked_at: Timestamp,
    open: OpenRecords,
    /// The time from which the attempts are complete. None if they could not be read.
    kept_from: Option<Timestamp>,
}

impl Subscriptions {
    /// Traces records through the groups, queues and subscriptions that the caller may describe. The caller must have
    /// checked the right to read the topic.
    #[boxed]
    pub async fn trace(
        self: &Arc<Self>,
        user: Option<&Authenticated>,
        request: &TraceRequest,
    ) -> Result<Traced, SubscriptionError> {
        let mut traced = self.trace_states(user, request).await?;
        let may_read_ahead = |queue: &GroupName| self.may_read_ahead(queue);
        self.consumers
            .add_limits(&mut traced, &may_read_ahead)
            .await;
        Ok(traced)
    }

    #[boxed]
    async fn trace_states(
        self: &Arc<Self>,
        user: Option<&Authenticated>,
        request: &TraceRequest,
    ) -> Result<Traced, SubscriptionError> {
        let may = |operation: Operation, resource: Resource| {
            user.is_none_or(|it| it.may(operation, &resource))
        };
        let mut traced = self.consumers.trace(request, &may).await?;
        let asked_at = self.node.now();
        // A deleted subscription's queue may still exist.
        let all = std::mem::take(&mut traced.consumers).into_iter();
        let (queues, others) = all.partition(|(name, _)| name.subscription().is_some());
        let mut queues: BTreeMap<_, _> = queues;
        traced.consumers = others;
        if traced.records.is_empty() {
            return Ok(traced);
        }
        let (catalog, mut definitions) = (self.node.latest_catalog().await, Vec::new());
        for (name, text) in Definition::entries(&catalog) {
            if text.contains(request.topic.as_str())
                && may(Operation::Describe, Resource::Group(name.parse()?))
            {
                definitions.push(Definition::parse(name, text)?);
            }
        }
        definitions.retain(|it| it.settings.topics.contains(&request.topic));
        for of in &definitions {
            let traces = queues.remove(&of.queue).unwrap_or_else(|| {
                let mut unknown = ConsumerTrace::new(
                    ConsumerKind::Subscription,
                    of.name.as_str(),
                    MessageState::Unknown,
                );
                unknown.detail =
                    Some("its queue is unavailable, or does not read the topic yet".into());
                vec![unknown; traced.records.len()]
            });
            traced.consumers.insert(of.queue.clone(), traces);
        }
        if definitions.is_empty() {
            return Ok(traced);
        }
        // In this order, a request that has begun by now is either open or among the attempts.
        let open = self.open_among(&traced).await;
        let kept_from = self.add_attempts(&mut traced, &definitions).await;
        let requests = Requests {
            asked_at,
            open,
            kept_from,
        };
        let this = self.clone();
        let refining = tokio::task::spawn_blocking(move || {
            this.refine_all(&mut traced, &definitions, &requests);
            traced
        });
        let failed = |_| {
            SubscriptionError::Failed(Code::Internal, "the filters could not be applied".into())
        };
        refining.await.map_err(failed)
    }

    /// Asks the runners that have acquired any of the records.
    async fn open_among(&self, traced: &Traced) -> OpenRecords {
        let (mut queues, mut records) = (Vec::new(), BTreeSet::new());
        for (queue, statuses) in &traced.statuses {
            let was_acquired =
                |it: &Status| matches!(it, Status::InFlight(_) | Status::Retrying(..));
            if queue.subscription().is_some() && statuses.iter().any(was_acquired) {
                queues.push(queue.clone());
            }
        }
        for record in &traced.records {
            records.insert((traced.topic, record.partition, record.stored.offset));
        }
        self.open_records(&queues, &records).await
    }

    /// Returns the time from which the attempts are complete, unless they could not be read.
    #[boxed]
    async fn add_attempts(
        &self,
        traced: &mut Traced,
        definitions: &[Definition],
    ) -> Option<Timestamp> {
        let positions = Vec::from_iter(
            traced
                .records
                .iter()
                .map(|it| (it.partition, it.stored.offset)),
        );
        let queues = Vec::from_iter(definitions.iter().map(|it| it.queue.clone()));
        let since = traced
            .records
            .iter()
            .map(|it| it.appended)
            .min()
            .unwrap_or_default();
        let kept = match self
            .kept_attempts(traced.topic, &positions, &queues, since)
            .await
        {
            Ok(kept) => kept,
            Err(error) => {
                traced.warnings.push(format!(
                    "the attempts of subscriptions are missing: {error}"
                ));
                return None;
            }
        };
        traced.search.attempts_since = kept
            .kept_from
            .filter(|time| since < *time)
            .map(|time| time.0);
        for ((queue, partition, offset), attempts) in kept.by_record {
            let index = positions.iter().position(|it| *it == (partition, offset));
            if let Some((traces, index)) = traced.consumers.get_mut(&queue).zip(index) {
                traces[index].attempts = attempts;
            }
        }
        Some(kept.kept_from.unwrap_or_default())
    }

    /// Blocking, because filters may read whole values.
    fn refine_all(&self, traced: &mut Traced, definitions: &[Definition], requests: &Requests) {
        let (deadline, topic) = (Instant::now() + FILTER_TIMEOUT, traced.topic);
        for of in definitions {
            let (filter, open) = (self.filter_of(of).ok(), requests.open.get(&of.queue));
            let traces = traced.consumers.get_mut(&of.queue).into_iter().flatten();
            let statuses = traced.statuses.get(&of.queue).into_iter().flatten();
            let mut replays = traced.replayed_at.get(&of.queue).into_iter().flatten();
            let filtered = traced.filtered.entry(of.queue.clone()).or_default();
            let records = traced.records.iter().zip(&traced.may_be_compacted);
            for ((trace, status), (record, &may_be_compacted)) in traces.zip(statuses).zip(records)
            {
                let replayed_at = replays.next().copied().flatten();
                let pending_from = replayed_at.unwrap_or(record.appended).max(of.created_at);
                let filter = filter.as_ref().filter(|_| Instant::now() < deadline);
                let place = (topic, record.partition, record.stored.offset);
                let evidence = Evidence {
                    status: *status,
                    asked_at: requests.asked_at,
                    appended: record.appended,
                    replayed_at,
                    may_be_compacted,
                    is_admitted: filter
                        .map(|it| it.admits(topic, record.partition, &record.stored)),
                    filter_changed_at: of.filter_changed_at,
                    is_open: open.map(|it| it.contains(&place)),
                    has_all_attempts: requests.kept_from.is_some_and(|from| from <= pending_from),
                };
                evidence.refine(trace);
                filtered.push(evidence.is_filtered(trace));
                if trace.state.is_unfinished() {
                    trace.detail = hindrance(of).or(trace.detail.take());
                }
            }
        }
    }

    /// The present and earlier filters of a subscription.
    pub(crate) fn filter_of(&self, of: &Definition) -> Result<Arc<dyn Admits>, SubscriptionError> {
        let view = self.node.view();
        let selection = Selection::new(of, &self.load_secrets(&view.catalog, of)?)?;
        Ok(Arc::new(selection.in_view(view)))
    }
}

/// What holds up all records of a subscription.
pub(crate) fn hindrance(of: &Definition) -> Option<String> {
    match &of.paused {
        Some(why) => Some(format!("the subscription is paused: {why}")),
        None if of.is_down => Some("the endpoint is down, and gets one request at a time".into()),
        None => None,
    }
}

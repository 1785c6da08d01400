//! Completes the trace of a key with what only subscriptions know: their filters, their pauses and their attempts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::selection::Selection;
use crate::{Definition, SubscriptionError, Subscriptions, store};
use pilgrimage_api::v1::{ConsumerKind, ConsumerTrace, MessageState};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Capability, Code};
use pilgrimage_messaging::auth::Authenticated;
use pilgrimage_messaging::consumers::Admits;
use pilgrimage_messaging::consumers::trace::{KeyRecord, TraceRequest, Traced};

/// How long the filters of all subscriptions may take.
const FILTER_TIMEOUT: Duration = Duration::from_secs(5);

impl Subscriptions {
    /// Traces a key through the groups, queues and subscriptions that the caller may describe. The caller must have
    /// checked the right to read the topic.
    #[boxed]
    pub async fn trace(
        self: &Arc<Self>,
        user: Option<&Authenticated>,
        request: &TraceRequest,
    ) -> Result<Traced, SubscriptionError> {
        if !self.node.allows_by_now(Capability::MessageTraces).await {
            let detail = "a trace needs cluster level 6: run `pilgrimage cluster finalize`";
            return Err(SubscriptionError::Failed(Code::Conflict, detail.into()));
        }
        let may = |operation: Operation, resource: Resource| {
            user.is_none_or(|it| it.may(operation, &resource))
        };
        let mut traced = self.consumers.trace(request, &may).await?;
        // A deleted subscription's queue may still exist.
        let all = std::mem::take(&mut traced.consumers).into_iter();
        let (queues, others) = all.partition(|(name, _)| name.subscription().is_some());
        let mut queues: BTreeMap<_, _> = queues;
        traced.consumers = others;
        if traced.records.is_empty() {
            return Ok(traced);
        }
        let (catalog, mut definitions) = (self.node.latest_catalog().await, Vec::new());
        for (name, text) in store::entries(&catalog) {
            if text.contains(request.topic.as_str())
                && may(Operation::Describe, Resource::Group(name.parse()?))
            {
                definitions.push(store::parse(name, text)?);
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
        if !definitions.is_empty() {
            self.add_attempts(&mut traced, &definitions).await;
        }
        let this = self.clone();
        let refining = tokio::task::spawn_blocking(move || {
            this.refine_all(&mut traced, &definitions);
            traced
        });
        let failed = |_| {
            SubscriptionError::Failed(Code::Internal, "the filters could not be applied".into())
        };
        refining.await.map_err(failed)
    }

    #[boxed]
    async fn add_attempts(&self, traced: &mut Traced, definitions: &[Definition]) {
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
                return traced.warnings.push(format!(
                    "the attempts of subscriptions are missing: {error}"
                ));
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
    }

    /// Blocking, because filters may read whole values.
    fn refine_all(&self, traced: &mut Traced, definitions: &[Definition]) {
        let deadline = Instant::now() + FILTER_TIMEOUT;
        for of in definitions {
            let filter = self.filter_of(of).ok();
            let traces = traced.consumers.get_mut(&of.queue).into_iter().flatten();
            for (trace, record) in traces.zip(&traced.records) {
                let filter = filter.as_ref().filter(|_| Instant::now() < deadline);
                let is_admitted =
                    filter.map(|it| it.admits(traced.topic, record.partition, &record.stored));
                refine(trace, of, record, is_admitted);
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

/// Corrects the state that a subscription's queue has reported. To the queue, an excluded record is like an accepted one.
fn refine(
    trace: &mut ConsumerTrace,
    of: &Definition,
    record: &KeyRecord,
    is_admitted: Option<bool>,
) {
    use MessageState as State;
    // Leases that sent nothing count there too.
    trace.deliveries = None;
    let has_succeeded = trace.attempts.last().map(|it| it.error.is_none());
    let is_unfinished = trace.state.is_unfinished();
    let is_ambiguous = matches!(trace.state, State::Done | State::Replaced);
    // A replaced filter is kept only while it has unfinished records.
    let has_changed = of.filter_changed_at.is_some_and(|at| record.appended <= at);
    match (is_admitted, has_succeeded) {
        (_, Some(true)) if trace.state == State::Done => {}
        (None, _) if is_unfinished || is_ambiguous => {
            trace.set(State::Unknown, Some("its filter could not be applied"));
        }
        _ if is_ambiguous && has_changed => {
            let why = "it is finished, but the filter has changed since and may have excluded it";
            trace.set(State::Unknown, Some(why));
        }
        (Some(false), _) if is_unfinished || is_ambiguous => {
            trace.set(State::Excluded, Some("the filter does not admit it"));
        }
        // The runner holds the records that it retries during an outage.
        (_, Some(false)) if trace.state == State::InFlight => trace.state = State::Retrying,
        _ => {}
    }
    if trace.state.is_unfinished() {
        let paused = of
            .paused
            .as_ref()
            .map(|why| format!("the subscription is paused: {why}"));
        let down = of
            .is_down
            .then(|| "the endpoint is down, and gets one request at a time".to_owned());
        trace.detail = paused.or(down).or(trace.detail.take());
    }
}

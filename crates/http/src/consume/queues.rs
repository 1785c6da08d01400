//! Queues: consumers acquire and acknowledge messages; operators describe and configure.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::{FromRequest, Request};
use axum::http::header::{self, HeaderMap, HeaderValue};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use serde::Deserialize;
use utoipa::IntoParams;

use super::actions::{actions, snooze, snoozes, take_traced};
use super::completions::Completions;
use super::exchange::{acknowledged, explain, head, job_terms};
use super::groups::{PageParams, default_topic, known, start, visible};
use super::offsets::{result, wanted};
use super::params::AcquireParams;
use super::reminders::ReminderTopics;
use crate::AdmittedApp;
use crate::admin::topics::DETAILS_AT_ONCE;
use crate::auth::caller::Caller;
use crate::codec::decoded::{DecodeParams, decoded_list};
use crate::codec::raw_values::layout_of;
use crate::codec::{query, settings};
use crate::conditions::YetToBeCreated;
use crate::conn::response_budget::ResponseBudget;
use crate::dry_run::{ChangeParams, PreviewParams, Step};
use crate::error::{ApiError, in_field};
use crate::extract::{
    DeleteParams, Group, Json, OptionalJson, Params, duration, json_body, wait, within,
};
use crate::jobs::level_header;
use crate::schemas::{Binary, ValuesHeader};
use crate::warnings::{KEYS_BY_TOPIC, TIMEOUT_IN_QUERY, Warning};
use pilgrimage_api::v1::{
    self, AcknowledgeRequest, Acknowledged, AcquireRequest, Acquired, DeadLetters, DryRunAction,
    Problem, QueueCounts, QueueExits, QueueList, QueuePartition, QueuePatch, QueueSettings,
    QueueSummary, RedriveRequest, Redriven, ResetRequest, ResetResult,
};
use pilgrimage_broker::dead_letters::{Portion, RedrivenPortion};
use pilgrimage_broker::{
    Acquire, Authenticated, GroupError, ListedQueue, Message, QueueChange, TopicError,
};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::{Code, GroupName, Priority, TopicName, limits};
use pilgrimage_engine::queue::{Action, Settings, Token};
use pilgrimage_render::Decoded;
use pilgrimage_render::json_out::{Layout, put, put_stored};

const LOCK_MAX: Duration = Duration::from_millis(limits::QUEUE_LOCK_MS_MAX as u64);
/// Dead letters that are sent back unless the request says how many.
pub(crate) const REDRIVEN: usize = 1_000;
/// There has to be room for such an answer before messages are looked for.
pub(crate) const ROOM: usize = 1024 * 1024;

pub(super) fn millis(name: &str, text: &str) -> Result<u32, ApiError> {
    let span = duration(name, text, LOCK_MAX).map_err(|it| it.with_field(Some(name)))?;
    Ok(span.as_millis() as u32)
}

/// What a queue of that name does unless it is told otherwise.
pub(crate) fn defaults(queue: &GroupName) -> Result<Settings, ApiError> {
    default_topic(queue)?;
    Ok(Settings::of(queue))
}

fn names(topics: &[String]) -> Result<BTreeSet<TopicName>, ApiError> {
    let names = topics.iter().map(|name| TopicName::try_from(name.as_str()));
    Ok(names.collect::<Result<_, _>>()?)
}

fn patched(mut settings: Settings, patch: &QueuePatch) -> Result<Settings, ApiError> {
    if let Some(topics) = &patch.topics {
        settings.topics = names(topics).map_err(in_field("topics"))?;
    }
    if let Some(lock) = &patch.lock {
        settings.lock_ms = millis("lock", lock)?;
    }
    if let Some(backoff) = &patch.backoff {
        settings.backoff_ms = millis("backoff", backoff)?;
    }
    if let Some(backoff) = &patch.max_backoff {
        settings.backoff_max_ms = millis("max_backoff", backoff)?;
    }
    if let Some(topic) = &patch.dead_letter {
        settings.dead_letter = match topic.as_str() {
            "" => None,
            name => Some(TopicName::try_from(name).map_err(in_field("dead_letter"))?),
        };
    }
    settings.max_deliveries = patch.max_deliveries.unwrap_or(settings.max_deliveries);
    settings.key_ordered = patch.key_ordered.unwrap_or(settings.key_ordered);
    settings.max_in_flight = patch.max_in_flight.unwrap_or(settings.max_in_flight);
    settings.keep_unfinished = patch.keep_unfinished.unwrap_or(settings.keep_unfinished);
    Ok(settings)
}

/// Creates a queue or changes its settings; omitted settings keep their values.
#[utoipa::path(put, path = "/v1/queues/{group}", tag = "Queues",
    params(("group" = String, Path, description = "Name of the queue"), ChangeParams),
    request_body(content = QueuePatch, description = "Optional"),
    responses(
        (status = 200, description = "The queue has these settings now", body = v1::Queue),
        (status = 201, description = "The queue is created", body = v1::Queue),
        (status = 409, description = "The name belongs to a consumer group, or the change leaves unfinished messages or pending letters behind and `force` is not set", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn put_queue(
    app: AdmittedApp,
    Params(params): Params<ChangeParams>,
    Group(queue): Group,
    caller: Caller,
    request: Request,
) -> Result<(StatusCode, Warning, axum::Json<v1::Queue>), ApiError> {
    let body = json_body(request, &app.shared).await?;
    let body = body.as_deref().unwrap_or(b"{}");
    let patch = settings::queue_patch(body)?;
    let step = Step::new(DryRunAction::Put, "queue", queue.as_str()).with(body);
    step.check_preview(&app, &caller, params.if_preview).await?;
    for _ in 0..PUT_ATTEMPTS {
        let status = match try_put(&app, &queue, &caller, &patch, params.force).await? {
            Some(true) => StatusCode::CREATED,
            Some(false) => StatusCode::OK,
            None => continue,
        };
        let described = details(&app, &queue).await?;
        let has_priorities = !described.urgent.is_empty() || described.ready_by_priority.is_some();
        let warning = Warning::when(described.latest_per_key && has_priorities, KEYS_BY_TOPIC);
        return Ok((status, warning, axum::Json(described)));
    }
    Err(ApiError::new(
        Code::Overloaded,
        format!("too many requests are changing queue {queue}; retry"),
    ))
}

/// How often a patch is applied to settings that another request then changes first.
const PUT_ATTEMPTS: usize = 16;

/// The present settings and the change that a patch asks for, if the caller may make it.
pub(crate) async fn authorized_change(
    app: &AdmittedApp,
    queue: &GroupName,
    caller: &Caller,
    patch: &QueuePatch,
) -> Result<(Option<Settings>, QueueChange, ReminderTopics), ApiError> {
    let state = app.queues.config_state(queue).await?;
    let is_provisional = state.as_ref().is_some_and(|it| it.is_provisional);
    let (stored, was_latest) = match state {
        Some(state) if is_provisional => (Some(state.config.settings), false),
        Some(state) => {
            caller
                .require(Operation::Alter, Resource::Group(queue.clone()))
                .await?;
            (Some(state.config.settings), state.config.latest_per_key)
        }
        None => (None, false),
    };
    let before = match stored.clone() {
        Some(submitted) if is_provisional => {
            let mut settings = defaults(queue)?;
            settings.topics.extend(submitted.topics);
            settings
        }
        Some(settings) => settings,
        None => defaults(queue)?,
    };
    let known = was_latest.then(|| before.topics.clone());
    let limit = before.max_deliveries;
    let mut settings = patched(before, patch)?;
    // A queue of SQS has no dead-letter topic only because it has no limit. A limit alone must not drop messages.
    if settings.max_deliveries != limit
        && limit == pilgrimage_core::types::limits::QUEUE_DELIVERIES_UNLIMITED
        && patch.dead_letter.is_none()
        && settings.dead_letter.is_none()
        && TopicName::try_from(queue.as_str()).is_ok_and(|it| app.topics.sqs().has_profile(&it))
    {
        settings.dead_letter = Settings::of(queue).dead_letter;
    }
    if let Some(user) = caller.user() {
        user.authorize_queue(&settings).await?;
    }
    let topics = settings.topics.clone();
    let reminders = ReminderTopics::authorize(caller, known, topics, patch.latest_per_key).await?;
    Ok((stored, QueueChange::requested(settings, patch), reminders))
}

/// Applies a patch to the present settings, and returns whether the queue is new. None if they changed meanwhile.
async fn try_put(
    app: &AdmittedApp,
    queue: &GroupName,
    caller: &Caller,
    patch: &QueuePatch,
    force: bool,
) -> Result<Option<bool>, ApiError> {
    let (stored, change, reminders) = authorized_change(app, queue, caller, patch).await?;
    let start = start(patch.start.as_deref(), app)?;
    if stored.is_some() && !force {
        app.dead_letters
            .check_nothing_left(queue, &change.settings)
            .await?;
    }
    let put = app.queues.put_queue_over(queue, stored, change, start);
    let is_new = put.await?;
    if is_new.is_some() {
        reminders.mark(app, caller).await?;
    }
    Ok(is_new)
}

fn counts(at: &pilgrimage_broker::QueuePartition) -> QueueCounts {
    let counts = &at.standing.counts;
    QueueCounts {
        ready: at.unseen() + counts.waiting,
        in_flight: counts.in_flight + counts.dying,
        delayed: counts.delayed,
        dead: counts.dead,
        expired: counts.expired,
    }
}

fn sum(all: impl Iterator<Item = QueueCounts>) -> QueueCounts {
    all.fold(QueueCounts::default(), |sum, one| QueueCounts {
        ready: sum.ready + one.ready,
        in_flight: sum.in_flight + one.in_flight,
        delayed: sum.delayed + one.delayed,
        dead: sum.dead + one.dead,
        expired: sum.expired + one.expired,
    })
}

pub(crate) fn counts_of(queue: &ListedQueue) -> QueueCounts {
    sum(queue.partitions.iter().map(counts))
}

/// None unless the queue consumes the topic of a priority.
fn ready_by_priority(
    app: &AdmittedApp,
    queue: &GroupName,
    partitions: &[pilgrimage_broker::QueuePartition],
    urgent: &[String],
) -> Option<v1::PriorityCounts> {
    let (mut ready, mut has_any) = (v1::PriorityCounts::default(), false);
    for at in partitions {
        let own = app.queues.priority_in(queue, &at.topic);
        let is_urgent = urgent.iter().any(|it| it == at.topic.as_str());
        has_any |= own.is_some();
        *match own.or(is_urgent.then_some(Priority::High)) {
            Some(Priority::Critical) => &mut ready.critical,
            Some(Priority::High) => &mut ready.high,
            Some(Priority::Normal) | None => &mut ready.normal,
            Some(Priority::Low) => &mut ready.low,
        } += counts(at).ready;
    }
    has_any.then_some(ready)
}

pub(super) async fn details(app: &AdmittedApp, name: &GroupName) -> Result<v1::Queue, ApiError> {
    let described = app.queues.describe_queue(name).await?;
    let settings = &described.settings;
    let partitions = described.partitions.iter().map(|at| QueuePartition {
        topic: at.topic.to_string(),
        partition: at.standing.partition.0,
        done: at.standing.done.0,
        counts: counts(at),
    });
    let partitions: Vec<QueuePartition> = partitions.collect();
    let total = sum(partitions.iter().map(|at| at.counts));
    let (exits, uncopied) = app.queues.exits(name).await?;
    let exits = QueueExits {
        dead_lettered: (total.dead + exits.dead).saturating_sub(exits.dropped),
        dropped: exits.dropped,
        cancelled: exits.cancelled,
        replaced: exits.replaced,
        skipped: exits.skipped,
        expired: total.expired + exits.expired,
        purged: exits.purged,
        detached: exits.detached,
    };
    let (latest_per_key, warning) = app.queues.queue_details(name).await?;
    let controls = app.queues.controls(name).await?;
    let letters = (
        name,
        settings.dead_letter.clone(),
        &described.partitions[..],
    );
    let mut pending = app.dead_letters.pending_counts(vec![letters]).await;
    Ok(v1::Queue {
        queue: name.to_string(),
        settings: QueueSettings {
            topics: settings.topics.iter().map(TopicName::to_string).collect(),
            lock_ms: settings.lock_ms,
            max_deliveries: settings.max_deliveries,
            backoff_ms: settings.backoff_ms,
            max_backoff_ms: settings.backoff_max_ms,
            key_ordered: settings.key_ordered,
            dead_letter: settings.dead_letter.as_ref().map(TopicName::to_string),
            max_in_flight: settings.max_in_flight,
            keep_unfinished: settings.keep_unfinished,
        },
        counts: total,
        pending_dead_letters: pending.pop().flatten(),
        ready_by_priority: ready_by_priority(app, name, &described.partitions, &controls.urgent),
        partitions,
        latest_per_key,
        fair: controls.fair,
        key_concurrency: controls.key_concurrency,
        key_rate: controls.key_rate,
        concurrency: controls.concurrency,
        rate: controls.rate,
        urgent: controls.urgent,
        paused: controls.paused,
        provisional: app.queues.is_provisional(name).await?,
        warning,
        dying: described
            .partitions
            .iter()
            .map(|at| at.standing.counts.dying)
            .sum(),
        dead_letter_error: uncopied.error,
        exits: Some(exits),
        oldest_lock_ms: app
            .consumers
            .oldest_lock(name, &described.partitions)
            .await?,
    })
}

/// Describes a queue: its settings and message counts.
#[utoipa::path(get, path = "/v1/queues/{group}", tag = "Queues",
    params(("group" = String, Path, description = "Name of the queue")),
    responses(
        (status = 200, body = v1::Queue),
    ))]
pub(crate) async fn get_queue(app: AdmittedApp, Group(queue): Group) -> Result<Response, ApiError> {
    let described = details(&app, &queue).await?;
    let mark = described.provisional.then_some(Extension(YetToBeCreated));
    Ok((mark, axum::Json(described)).into_response())
}

/// Which queues to list, and how much of each.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct ListParams {
    /// Maximum names per page, 1 to 1000; absent = 100.
    limit: Option<usize>,
    /// `next_page_token` of the previous page.
    page_token: Option<String>,
    /// Adds each queue's whole description, as `details`.
    #[serde(default)]
    #[param(required = false)]
    details: bool,
}

/// Lists queues by name, page by page.
#[utoipa::path(get, path = "/v1/queues", tag = "Queues", params(ListParams), responses(
    (status = 200, body = QueueList),
))]
pub(crate) async fn list_queues(
    app: AdmittedApp,
    caller: Caller,
    Params(params): Params<ListParams>,
) -> Result<axum::Json<QueueList>, ApiError> {
    let (limit, page_token) = (params.limit, params.page_token);
    let page = PageParams { limit, page_token }.page()?;
    let features = &app.features;
    let list = |page| async move { features.consumers.queues(&page).await };
    let listed = visible(&caller, page, list, |queue| &queue.name).await;
    let (paused, (letter_topics, has_all)) =
        tokio::join!(app.queues.paused(), app.queues.letter_topics());
    let last = listed.all.last().filter(|_| listed.more);
    let next_page_token = last.map(|last| last.name.to_string());
    let (queues, missing) = known(listed)?;
    let mut described: Vec<Result<v1::Queue, ApiError>> = Vec::new();
    if params.details {
        let each = Vec::from_iter(queues.iter().map(|it| Box::pin(details(&app, &it.name))));
        described = stream::iter(each).buffered(DETAILS_AT_ONCE).collect().await;
    }
    let mut described = described.into_iter();
    let letters = queues.iter().map(|it| {
        let topic = letter_topics.get(&it.name).cloned();
        (&it.name, topic, &it.partitions[..])
    });
    let letters = Vec::from_iter(letters);
    let pending = app.dead_letters.pending_counts(letters).await;
    let queues = queues
        .into_iter()
        .zip(pending)
        .map(|(queue, pending)| QueueSummary {
            pending_dead_letters: pending
                .filter(|_| has_all || letter_topics.contains_key(&queue.name)),
            details: described.next().and_then(Result::ok).map(Box::new),
            queue: queue.name.to_string(),
            counts: counts_of(&queue),
            paused: paused.all.binary_search(&queue.name).is_ok(),
        });
    Ok(axum::Json(QueueList {
        queues: queues.collect(),
        missing: missing.or_else(|| paused.missing.as_ref().map(ToString::to_string)),
        next_page_token,
    }))
}

/// Deletes a queue. Its topics and their messages are kept.
///
/// A queue that `PUT` then creates starts over. One that an acquire or a submission creates has the settings of the
/// deleted one, and delivers only what that had not finished.
#[utoipa::path(delete, path = "/v1/queues/{group}", tag = "Queues",
    params(("group" = String, Path, description = "Name of the queue"), DeleteParams),
    responses(
        (status = 204, description = "The queue is deleted"),
    ))]
pub(crate) async fn delete_queue(
    app: AdmittedApp,
    caller: Caller,
    Group(queue): Group,
    Params(params): Params<DeleteParams>,
) -> Result<StatusCode, ApiError> {
    let step = Step::new(DryRunAction::Delete, "queue", queue.as_str());
    step.check_preview(&app, &caller, params.if_preview).await?;
    app.queues.delete_queue_with(&queue, params.force).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Acquires messages. Each is locked for the consumer until the lock expires or the consumer settles it
/// with `acknowledge`.
///
/// A missing queue is created, consuming the given topics or the topic with its name.
///
/// The field `acknowledge` settles earlier messages first, even if the request then waits. Their queue must exist.
///
/// The response's header `Pilgrimage-Cluster-Level` tells a worker which fields it may send.
#[utoipa::path(post, path = "/v1/queues/{group}/acquire", tag = "Queues",
    params(("group" = String, Path, description = "Name of the queue"), AcquireParams, DecodeParams, ValuesHeader),
    request_body(content = AcquireRequest, description = "Optional"),
    responses(
        (status = 200, description = "Up to `max` messages; none if the wait expires", content(
            (Acquired = "application/json"), (Binary = "application/vnd.pilgrimage.raw-values"),
        )),
        (status = 409, description = "The name belongs to a consumer group", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn acquire(
    app: AdmittedApp,
    Group(queue): Group,
    caller: Caller,
    request: Request,
) -> Result<Response, ApiError> {
    let (budget, layout) = (
        ResponseBudget::new(&app.shared, caller.peer()),
        layout_of(request.headers()),
    );
    let params: DecodeParams = query::parse(request.uri())?;
    let options: AcquireParams = query::parse(request.uri())?;
    let OptionalJson(mut request) =
        OptionalJson::<AcquireRequest>::from_request(request, &app.shared).await?;
    let mut terms = job_terms(&request)?;
    let mut carried = request.acknowledge.take();
    let ignored = Warning::when(options.timeout.is_some(), TIMEOUT_IN_QUERY);
    options.add_to(&mut request)?;
    default_topic(&queue)?;
    let topics = request.topics.as_deref().map(names).transpose()?;
    if let Some(topics) = &topics {
        caller
            .require_reads(topics.iter().cloned().collect())
            .await?;
    }
    let lock = request
        .lock
        .as_deref()
        .map(|text| duration("lock", text, LOCK_MAX))
        .transpose()?;
    if lock.is_some_and(|lock| lock.is_zero()) {
        return Err(ApiError::invalid("lock must be more than 0"));
    }
    let mut acquire = Acquire {
        max: within("max", request.max.unwrap_or(1), limits::QUEUE_ACQUIRE_MAX)?,
        lock,
        wait: request
            .wait
            .as_deref()
            .map(wait)
            .transpose()?
            .unwrap_or_default(),
        make: None,
    };
    let (snoozes, mut actions) = match &carried {
        Some(carried) => (
            snoozes(carried)?,
            bounded_actions(&app, &caller, &queue, carried).await?,
        ),
        None => Default::default(),
    };
    let results = carried.as_mut().map(|it| std::mem::take(&mut it.complete));
    let traced = carried
        .as_ref()
        .map(|it| take_traced(it, &app, &mut actions));
    let traced = traced.unwrap_or_default();
    let tokens: Vec<Token> = actions.iter().map(|(token, _)| *token).collect();
    let mut completions =
        Completions::authorize(&app, &caller, &queue, results.unwrap_or_default()).await?;
    let is_plain = tokens.is_empty() && traced.is_empty() && completions.is_empty();
    // With acknowledgements, it creates no queue and needs the same rights as they do.
    if is_plain && snoozes.is_empty() {
        let mut settings = Settings::of(&queue);
        settings.topics = topics.unwrap_or(settings.topics);
        acquire.make = Some((settings, pilgrimage_broker::From::Earliest));
    }
    if let Some(user) = caller.user() {
        match acquire.make.is_some() {
            true => user.authorize_acquire(&queue, &acquire).await?,
            false => user.authorize_acknowledge(&queue).await?,
        }
    }
    // Once messages are locked it is too late to turn their client away: they would count as tried.
    budget.await_room(ROOM).await?;
    let mut others = snooze(&app, &queue, snoozes).await?;
    others.reject(&app, &queue, &traced).await?;
    others.warning.0 = others.warning.0.or(ignored.0);
    if others.results.iter().any(Result::is_err) || !completions.refused.is_empty() {
        acquire.wait = Duration::ZERO;
    }
    let (results, stop) = (completions.take(), &app.shared.stop);
    let exchanged = match results.is_empty() && terms.is_none() {
        true => {
            app.deliveries
                .exchange(&queue, actions, &acquire, stop)
                .await?
        }
        false => {
            let exchanging =
                app.jobs
                    .exchange(&queue, (results, actions), acquire, terms.as_mut(), stop);
            let (completed, exchanged) = exchanging.await?;
            completions.on_completed(completed, &mut others);
            exchanged
        }
    };
    // An error response would hide the results of acknowledgements that are committed.
    let ((mut messages, share), mut acquire_error) = match exchanged.acquired {
        Ok(acquired) => (acquired, None),
        Err(error) => (Default::default(), Some(error.to_string())),
    };
    if let Some(user) = caller.user() {
        let allowed = user.authorize_messages(&messages).await;
        if is_plain {
            allowed?;
        } else if let Err(error) = allowed {
            messages.clear();
            acquire_error = Some(error.to_string());
        }
    }
    let mut settled = None;
    if let Some(carried) = carried {
        let acknowledged = acknowledged(&tokens, &exchanged.results, &others);
        settled = Some(explain(&app, (&queue, &carried), acknowledged, completions.refused).await);
    }
    let (mut out, headers) = (
        head(settled, terms, acquire_error),
        (others.warning, level_header(&app)),
    );
    if params.decode && !messages.is_empty() {
        let list = decoded_list(
            (app.features.clone(), budget, share),
            out,
            messages,
            |message| (&message.topic, &message.record.record),
            move |out, message, decoded| put_message(out, message, decoded, layout),
        );
        return Ok((headers, response_of(list, layout.media_type())).into_response());
    }
    for (index, message) in messages.iter().enumerate() {
        if index != 0 {
            out.push(b',');
        }
        put_message(&mut out, message, &Decoded::default(), layout);
    }
    out.extend_from_slice(b"]}");
    drop(messages);
    let out = Bytes::from(out);
    let body = budget.body(share, vec![out.clone()]).await;
    let body = body.unwrap_or_else(|_| out.into());
    Ok((headers, response_of(body, layout.media_type())).into_response())
}

pub(crate) fn json_response(body: Body) -> Response {
    response_of(body, "application/json")
}

fn response_of(body: Body, media_type: &'static str) -> Response {
    let mut response = Response::new(body);
    // The middleware adds five more, and an acquire one.
    response.headers_mut().reserve(7);
    let kind = HeaderValue::from_static(media_type);
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

/// Writes a message as `api::v1::Message`.
fn put_message(out: &mut Vec<u8>, message: &Message, decoded: &Decoded, layout: Layout) {
    out.extend_from_slice(b"{\"token\":");
    put(out, &format_args!("{}", message.token));
    out.extend_from_slice(b",\"attempt\":");
    put(out, &message.attempt);
    out.extend_from_slice(b",\"lock_ms\":");
    put(out, &(message.lock.as_millis() as u64));
    out.extend_from_slice(b",\"topic\":");
    put(out, message.topic.as_str());
    out.push(b',');
    put_stored(out, message.partition, &message.record, decoded, layout);
}

/// Acknowledges messages: `accept` them, `release` them for redelivery, `reject` them as dead letters,
/// `renew` their locks, `snooze` them without spending a delivery, or `complete` them as jobs with their results.
///
/// A result needs `write` on the topic `QUEUE.results`. One that is refused leaves the rest of the request as it is.
#[utoipa::path(post, path = "/v1/queues/{group}/acknowledge", tag = "Queues",
    params(("group" = String, Path, description = "Name of the queue")),
    request_body(content = AcknowledgeRequest),
    responses(
        (status = 200, body = Acknowledged),
    ))]
pub(crate) async fn acknowledge(
    app: AdmittedApp,
    Group(queue): Group,
    caller: Caller,
    Json(mut request): Json<AcknowledgeRequest>,
) -> Result<(Warning, axum::Json<Acknowledged>), ApiError> {
    let snoozes = snoozes(&request)?;
    let mut actions = bounded_actions(&app, &caller, &queue, &request).await?;
    if let Some(user) = caller.user() {
        user.authorize_acknowledge(&queue).await?;
    }
    let results = std::mem::take(&mut request.complete);
    let traced = take_traced(&request, &app, &mut actions);
    let tokens: Vec<Token> = actions.iter().map(|(token, _)| *token).collect();
    let mut completions = Completions::authorize(&app, &caller, &queue, results).await?;
    let mut others = snooze(&app, &queue, snoozes).await?;
    if !completions.is_empty() {
        let completed = app.jobs.complete(&queue, completions.take()).await?;
        completions.on_completed(completed, &mut others);
    }
    let has_others = !others.results.is_empty() || !completions.is_empty() || !traced.is_empty();
    let answers = match actions.is_empty() && has_others {
        true => Vec::new(),
        false => app.deliveries.acknowledge(&queue, actions).await?,
    };
    // Last, because they may wait.
    others.reject(&app, &queue, &traced).await?;
    let acknowledged = acknowledged(&tokens, &answers, &others);
    let settled = explain(&app, (&queue, &request), acknowledged, completions.refused).await;
    Ok((others.warning, axum::Json(settled)))
}

async fn bounded_actions(
    app: &AdmittedApp,
    caller: &Caller,
    queue: &GroupName,
    request: &AcknowledgeRequest,
) -> Result<Vec<(Token, Action)>, ApiError> {
    // None is what a script has to say of an empty queue.
    within(
        "the number of messages",
        request.len().max(1),
        limits::QUEUE_ACQUIRE_MAX,
    )?;
    actions(app, caller, queue, request).await
}

/// How many dead letters to show.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct LettersParams {
    /// Maximum number of the newest dead letters, 1 to 100,000; absent = 100.
    limit: Option<usize>,
    /// Only the letters with this key that are not redriven yet, among the newest 100,000 of each partition. Any bytes,
    /// percent-encoded.
    key: Option<String>,
    /// Returns keys and values in the schema registry's wire format as JSON.
    #[serde(default)]
    #[param(required = false)]
    decode: bool,
}

/// Returns the newest dead letters of a queue, oldest first, up to 16 MiB.
///
/// The `dead-letter-*` headers give each one's source, delivery count and reason. If several queues share a
/// dead-letter topic, the newest 100,000 records of each partition are searched. The list includes
/// the messages whose reject has returned, and leaves out letters that were discarded or redriven one by one.
#[utoipa::path(get, path = "/v1/queues/{group}/dead-letters", tag = "Queues",
    params(("group" = String, Path, description = "Name of the queue"), LettersParams, ValuesHeader),
    responses(
        (status = 200, body = DeadLetters),
    ))]
pub(crate) async fn dead_letters(
    app: AdmittedApp,
    Group(queue): Group,
    Params(params): Params<LettersParams>,
    uri: Uri,
    headers: HeaderMap,
    caller: Caller,
    budget: ResponseBudget,
) -> Result<Response, ApiError> {
    let limit = params.limit.unwrap_or(limits::READ_RECORDS_DEFAULT);
    let limit = within("limit", limit, limits::READ_RECORDS_MAX)?;
    let settings = app.queues.queue_settings(&queue).await?;
    caller
        .require_reads(Vec::from_iter(settings.dead_letter.clone()))
        .await?;
    let mut room = budget.take(ROOM).await?;
    let key = params.key.and_then(|_| query::bytes(&uri, "key"));
    let letters = app.dead_letters.list(&queue, key.as_deref(), limit);
    let letters = room.run(letters).await?;
    let warning = Warning::of_letters(&app, &queue, key.is_some()).await;
    let mut out = b"{\"topic\":".to_vec();
    let topic = settings.dead_letter.filter(|_| letters.is_some());
    put(&mut out, &topic);
    out.extend_from_slice(b",\"records\":[");
    let (letters, layout) = (letters.unwrap_or_default(), Layout::of_page(&headers));
    if let Some(topic) = topic.filter(|_| params.decode) {
        let letters = letters.into_iter().map(|letter| (topic.clone(), letter));
        let list = decoded_list(
            (app.features.clone(), budget, room.read),
            out,
            letters.collect::<Vec<_>>(),
            |(topic, (_, letter))| (topic, &letter.record),
            move |out, (_, (partition, letter)), decoded| {
                out.push(b'{');
                put_stored(out, *partition, letter, decoded, layout);
            },
        );
        return Ok((warning, json_response(list)).into_response());
    }
    let nothing = Decoded::default();
    for (index, (partition, letter)) in letters.iter().enumerate() {
        out.extend_from_slice(if index == 0 { b"{" } else { b",{" });
        put_stored(&mut out, *partition, letter, &nothing, layout);
    }
    out.extend_from_slice(b"]}");
    let list = budget.hand_out(room, out.into())?;
    Ok((warning, json_response(list.into())).into_response())
}

/// A header, because a node that does not know it must ignore it.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[allow(dead_code, reason = "describes the header that `portion` reads")]
pub(crate) struct UntilHeader {
    /// Divides a large redrive into requests of about two seconds. Send `now` first, and then the `until` of each
    /// response, with `max` lowered by `redriven`, until a response has none. Letters that arrive meanwhile are left.
    #[param(rename = "Pilgrimage-Until", nullable = false)]
    until: Option<String>,
}

pub(crate) fn portion(headers: &HeaderMap) -> Result<Portion, ApiError> {
    let Some(until) = headers.get(v1::HEADER_UNTIL) else {
        return Ok(Portion::Whole);
    };
    let portion = until.to_str().ok().and_then(|it| it.parse().ok());
    portion.ok_or_else(|| {
        ApiError::invalid("Pilgrimage-Until must be `now`, or the `until` of the previous response")
    })
}

/// The topics to which a queue's letters can go back, if the caller may read the letters and write to those.
pub(crate) async fn redrive_targets(
    app: &AdmittedApp,
    caller: &Caller,
    queue: &GroupName,
) -> Result<BTreeSet<TopicName>, ApiError> {
    let settings = app.queues.queue_settings(queue).await?;
    let topics = app.queues.with_priorities(queue, settings.topics);
    if caller.user().is_some() {
        caller
            .require_reads(Vec::from_iter(settings.dead_letter))
            .await?;
        for topic in &topics {
            caller
                .require(Operation::Write, Resource::Topic(topic.clone()))
                .await?;
        }
    }
    Ok(topics)
}

/// Sends dead letters back to their source topics, each once.
///
/// Only this queue delivers them again: other queues, subscriptions and groups skip them.
#[utoipa::path(post, path = "/v1/queues/{group}/redrive", tag = "Queues",
    params(("group" = String, Path, description = "Name of the queue"), UntilHeader, PreviewParams),
    request_body(content = RedriveRequest, description = "Optional"),
    responses(
        (status = 200, body = Redriven),
    ))]
pub(crate) async fn redrive(
    app: AdmittedApp,
    Group(queue): Group,
    headers: HeaderMap,
    caller: Caller,
    Params(params): Params<PreviewParams>,
    OptionalJson(request): OptionalJson<RedriveRequest>,
) -> Result<RedriveResponse, ApiError> {
    let (max, portion) = (request.max.unwrap_or(REDRIVEN), portion(&headers)?);
    let topics = redrive_targets(&app, &caller, &queue).await?;
    params
        .check_redrive(&app, &caller, ("queue", &queue), (max, &portion))
        .await?;
    // No worker would get a copy in another topic, and a producer to the dead-letter topic can forge a letter.
    let may_write = |topic: &TopicName| topics.contains(topic);
    let permit = Authenticated::redrive_permit(caller.user(), may_write);
    let redriven = app
        .dead_letters
        .redrive(&queue, max, portion, &permit)
        .await;
    if let Err(GroupError::Topic(TopicError::NotFound(topic))) = &redriven
        && !may_write(topic)
    {
        let detail = format!(
            "the remaining dead letters name topic {topic}, which queue {queue} does not read"
        );
        return Err(ApiError::new(Code::Conflict, detail));
    }
    Ok(redrive_response(&app, &queue, redriven?).await)
}

pub(crate) type RedriveResponse = (Warning, axum::Json<Redriven>);

pub(crate) async fn redrive_response(
    app: &AdmittedApp,
    queue: &GroupName,
    done: RedrivenPortion,
) -> RedriveResponse {
    let warning = match done.until {
        Some(_) => Warning::default(),
        None => Warning::of_remaining_letters(app, queue).await,
    };
    let outcome = Redriven {
        redriven: done.sent,
        more: warning.0.is_some() || done.until.is_some(),
        until: done.until.map(|it| it.to_string()),
    };
    (warning, axum::Json(outcome))
}

/// Moves a queue forward or back to another position. The tokens of in-flight messages become invalid.
///
/// With `dry_run` nothing is changed, and the response shows what would be.
#[utoipa::path(put, path = "/v1/queues/{group}/offsets", tag = "Queues",
    params(("group" = String, Path, description = "Name of the queue"), PreviewParams),
    request_body(content = ResetRequest),
    responses(
        (status = 200, body = ResetResult),
        (status = 416, description = "`to` is beyond the log end and looks like a time", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn reset_queue(
    app: AdmittedApp,
    Params(params): Params<PreviewParams>,
    Group(queue): Group,
    caller: Caller,
    Json(request): Json<ResetRequest>,
) -> Result<axum::Json<ResetResult>, ApiError> {
    let body = serde_json::json!(request).to_string();
    let step = Step::new(DryRunAction::Reset, "queue", queue.as_str()).with(body.as_bytes());
    step.check_preview(&app, &caller, params.if_preview).await?;
    let reset = wanted(&request, &app)?;
    if let Some(user) = caller.user() {
        user.authorize_queue_reset(&queue, &reset).await?;
    }
    let resets = app.consumers.reset_queue(&queue, &reset).await?;
    result(resets, request.dry_run).map(axum::Json)
}

//! Single messages and chosen dead letters, of queues and of push subscriptions.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::Response;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa::openapi::RefOr;
use utoipa_axum::router::UtoipaMethodRouter;

use super::queues::{ROOM, json_response};
use crate::auth::caller::Caller;
use crate::codec::query;
use crate::conn::response_budget::ResponseBudget;
use crate::error::ApiError;
use crate::extract::{Json, Params, number_param, page_limit, path_param, plain_number, within};
use crate::router::operations;
use crate::schemas::ValuesHeader;
use crate::subscriptions::Name;
use crate::{AdmittedApp, App};
use pilgrimage_api::v1::{ChosenLetters, DelayedMessages, Discarded, Problem, Redriven};
use pilgrimage_broker::{Authenticated, MessageError, QueueMessages};
use pilgrimage_broker::{GroupError, TopicError};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::{Code, GroupName, Offset, Partition, TopicName};
use pilgrimage_render::Decoded;
use pilgrimage_render::json_out::{Layout, put, put_stored};

/// Most dead letters of one request.
pub(crate) const LETTERS: usize = 1_000;

/// The message of the path.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
pub(crate) struct MessagePath {
    /// The message's topic.
    #[param(value_type = String)]
    pub(crate) topic: TopicName,
    /// Its partition.
    #[param(value_type = u32)]
    pub(crate) partition: Partition,
    /// Its offset.
    #[param(value_type = u64)]
    pub(crate) offset: Offset,
}

impl<S: Sync> FromRequestParts<S> for MessagePath {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let topic = path_param(parts, "topic").await?.unwrap_or_default();
        Ok(Self {
            topic: topic.parse()?,
            partition: Partition(number_param(parts, "partition").await?),
            offset: Offset(number_param(parts, "offset").await?),
        })
    }
}

/// Which delayed messages to list.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct DelayedParams {
    /// Maximum number of messages of the page.
    limit: Option<usize>,
    /// The `next_page_token` of the previous page.
    page_token: Option<String>,
    /// Only the messages with this key: any bytes, percent-encoded. Each page searches a part of the messages, so
    /// continue until there is no `next_page_token`.
    key: Option<String>,
}

/// The queue or the subscription of the path.
pub(crate) enum Consumer {
    Queue(GroupName),
    Subscription(GroupName),
}

impl<S: Sync> FromRequestParts<S> for Consumer {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        Ok(match parts.extensions.remove() {
            Some(queue) => Self::Queue(queue),
            None => Self::Subscription(Name::from_request_parts(parts, state).await?.0),
        })
    }
}

/// What a request does, which decides the rights that it needs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    List,
    Cancel,
    ChangeLetters,
}

impl Consumer {
    /// Its messages and its topics, if the caller may.
    async fn open(
        self,
        app: &AdmittedApp,
        caller: &Caller,
        purpose: Purpose,
    ) -> Result<(QueueMessages, BTreeSet<TopicName>), ApiError> {
        match self {
            Self::Queue(queue) => {
                let settings = app.queues.queue_settings(&queue).await?;
                let topics = app.queues.with_priorities(&queue, settings.topics);
                let read = match purpose {
                    Purpose::ChangeLetters => Vec::from_iter(settings.dead_letter),
                    Purpose::List | Purpose::Cancel => topics.iter().cloned().collect(),
                };
                caller.require_reads(read).await?;
                Ok((app.consumers.queue_messages(queue), topics))
            }
            Self::Subscription(name) => {
                let operation = match purpose {
                    Purpose::List => Operation::Describe,
                    Purpose::Cancel | Purpose::ChangeLetters => Operation::Alter,
                };
                let subscriptions = &app.subscriptions;
                Ok(subscriptions
                    .subscription_messages(caller.user(), &name, operation)
                    .await?)
            }
        }
    }
}

/// One of these routes at the path of subscriptions, as the operation `id`.
pub(crate) fn for_subscriptions(
    id: &str,
    (schemas, mut paths, handler): UtoipaMethodRouter<Arc<App>>,
) -> UtoipaMethodRouter<Arc<App>> {
    for (path, mut item) in std::mem::take(&mut paths.paths) {
        for operation in operations(&mut item) {
            operation.operation_id = Some(id.into());
            operation.tags = Some(vec!["Subscriptions".into()]);
            let mut texts = vec![&mut operation.summary, &mut operation.description];
            if let Some(RefOr::T(name)) = operation.parameters.iter_mut().flatten().next() {
                name.name = "name".into();
                texts.push(&mut name.description);
            }
            for text in texts.into_iter().flatten() {
                *text = text.replace("queue", "subscription");
            }
        }
        let path = path.replace("queues/{group}", "subscriptions/{name}");
        paths.paths.insert(path, item);
    }
    (schemas, paths, handler)
}

/// Parses `TOPIC/PARTITION/OFFSET`.
pub(crate) fn page_start(token: &str) -> Option<(TopicName, Partition, Offset)> {
    let (topic, rest) = token.split_once('/')?;
    let (partition, offset) = rest.split_once('/')?;
    let (partition, offset) = (plain_number(partition)?, plain_number(offset)?);
    Some((topic.parse().ok()?, Partition(partition), Offset(offset)))
}

fn letters(chosen: &ChosenLetters) -> Result<Vec<(Partition, Offset)>, ApiError> {
    within("the number of letters", chosen.letters.len(), LETTERS)?;
    let letters = chosen.letters.iter();
    Ok(letters
        .map(|it| (Partition(it.partition), Offset(it.offset)))
        .collect())
}

/// Lists the messages of a queue that are scheduled for later or wait for a retry, with their due times.
///
/// They are ordered by topic, partition and offset. A page may be short or empty although there are more.
#[utoipa::path(get, path = "/v1/queues/{group}/delayed", tag = "Queues",
    params(("group" = String, Path, description = "Name of the queue"), DelayedParams, ValuesHeader),
    responses(
        (status = 200, body = DelayedMessages),
    ))]
pub(crate) async fn list_delayed(
    app: AdmittedApp,
    consumer: Consumer,
    Params(params): Params<DelayedParams>,
    uri: Uri,
    headers: HeaderMap,
    caller: Caller,
    budget: ResponseBudget,
) -> Result<Response, ApiError> {
    let subscription = match &consumer {
        Consumer::Subscription(name) => Some(name.clone()),
        Consumer::Queue(_) => None,
    };
    let (messages, _) = consumer.open(&app, &caller, Purpose::List).await?;
    let invalid = || ApiError::invalid("page_token is not the next_page_token of this list");
    let token = params.page_token.as_deref();
    let from = token.map(|token| page_start(token).ok_or_else(invalid));
    let (from, limit) = (from.transpose()?, page_limit(params.limit)?);
    let mut room = budget.take(ROOM).await?;
    let page = match params.key.and_then(|_| query::bytes(&uri, "key")) {
        Some(key) => {
            room.run(messages.delayed_with_key(&key, from, limit))
                .await?
        }
        None => room.run(messages.delayed(from, limit)).await?,
    };
    let last_errors = match &subscription {
        Some(name) => {
            room.run(app.subscriptions.last_errors(name, &page.messages))
                .await
        }
        None => Vec::new(),
    };
    let (layout, plain) = (Layout::of_page(&headers), Decoded::default());
    let mut out = b"{\"messages\":[".to_vec();
    for (index, message) in page.messages.iter().enumerate() {
        if index != 0 {
            out.push(b',');
        }
        out.extend_from_slice(b"{\"topic\":");
        put(&mut out, message.topic.as_str());
        out.extend_from_slice(b",\"due\":");
        put(&mut out, &message.due.0);
        out.extend_from_slice(b",\"attempts\":");
        put(&mut out, &message.attempts);
        if let Some(Some(attempt)) = last_errors.get(index) {
            out.extend_from_slice(b",\"last_error\":");
            put(&mut out, attempt);
        }
        out.extend_from_slice(b",\"record\":{");
        put_stored(&mut out, message.partition, &message.record, &plain, layout);
        out.push(b'}');
    }
    out.push(b']');
    if let Some((topic, partition, offset)) = page.next {
        out.extend_from_slice(b",\"next_page_token\":");
        put(&mut out, &format!("{topic}/{partition}/{offset}"));
    }
    out.push(b'}');
    Ok(json_response(budget.hand_out(room, out.into())?.into()))
}

/// Cancels a waiting or delayed message, for this queue only. Its record stays in the topic.
#[utoipa::path(delete, path = "/v1/queues/{group}/messages/{topic}/{partition}/{offset}", tag = "Queues",
    params(("group" = String, Path, description = "Name of the queue"), MessagePath),
    responses(
        (status = 204, description = "The message is cancelled, and will not be delivered"),
        (status = 404, description = "There is no such message, or it is already accepted, dead or cancelled", body = Problem, content_type = "application/problem+json"),
        (status = 409, description = "The message is in flight", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn cancel_message(
    app: AdmittedApp,
    consumer: Consumer,
    caller: Caller,
    path: MessagePath,
) -> Result<StatusCode, ApiError> {
    let (messages, _) = consumer.open(&app, &caller, Purpose::Cancel).await?;
    messages
        .cancel(&path.topic, path.partition, path.offset)
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Sends chosen dead letters back to their source topics, each once, which needs `write` there.
///
/// Only this queue delivers them again. Letters that were redriven or discarded before are not counted.
#[utoipa::path(post, path = "/v1/queues/{group}/dead-letters/redrive", tag = "Queues",
    params(("group" = String, Path, description = "Name of the queue")),
    request_body = ChosenLetters,
    responses(
        (status = 200, body = Redriven),
        (status = 404, description = "One of them is not among its dead letters", body = Problem, content_type = "application/problem+json"),
        (status = 409, description = "A letter names a topic that is not consumed here", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn redrive_letters(
    app: AdmittedApp,
    consumer: Consumer,
    caller: Caller,
    Json(chosen): Json<ChosenLetters>,
) -> Result<axum::Json<Redriven>, ApiError> {
    Ok(axum::Json(Redriven {
        redriven: redrive_chosen(&app, consumer, &caller, &letters(&chosen)?).await?,
        more: false,
        until: None,
    }))
}

/// Redrives these letters if the caller may, and returns how many were sent.
pub(crate) async fn redrive_chosen(
    app: &AdmittedApp,
    consumer: Consumer,
    caller: &Caller,
    chosen: &[(Partition, Offset)],
) -> Result<usize, ApiError> {
    let subscription = match &consumer {
        Consumer::Queue(_) => None,
        Consumer::Subscription(name) => Some(name.clone()),
    };
    let (messages, topics) = consumer.open(app, caller, Purpose::ChangeLetters).await?;
    for topic in &topics {
        let topic = Resource::Topic(topic.clone());
        caller.require(Operation::Write, topic).await?;
    }
    if chosen.is_empty() {
        return Ok(0);
    }
    if let Some(name) = &subscription {
        app.subscriptions.settle_chosen(name, chosen).await?;
    }
    // A producer to the dead-letter topic can forge a letter that names any topic.
    let is_own = |topic: &TopicName| topics.contains(topic);
    let permit = Authenticated::redrive_permit(caller.user(), is_own);
    match messages.redrive_where(chosen, &permit).await {
        Err(MessageError::Queue(GroupError::Topic(TopicError::NotFound(topic))))
            if !is_own(&topic) =>
        {
            let detail = format!("a dead letter names topic {topic}, which is not consumed here");
            Err(ApiError::new(Code::Conflict, detail))
        }
        redriven => Ok(redriven?),
    }
}

/// Discards chosen dead letters: they are no longer listed or redriven, and stay in their topic until retention.
#[utoipa::path(post, path = "/v1/queues/{group}/dead-letters/discard", tag = "Queues",
    params(("group" = String, Path, description = "Name of the queue")),
    request_body = ChosenLetters,
    responses(
        (status = 200, body = Discarded),
        (status = 404, description = "One of them is not among its dead letters", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn discard_letters(
    app: AdmittedApp,
    consumer: Consumer,
    caller: Caller,
    Json(chosen): Json<ChosenLetters>,
) -> Result<axum::Json<Discarded>, ApiError> {
    let (messages, _) = consumer.open(&app, &caller, Purpose::ChangeLetters).await?;
    let discarded = messages.discard(&letters(&chosen)?).await?;
    Ok(axum::Json(Discarded { discarded }))
}

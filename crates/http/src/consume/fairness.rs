//! The keys that wait in queues and subscriptions, and the pause of a queue.

use axum::response::Response;

use super::all_keys::AllKeys;
use super::messages::Consumer;
use super::queues::{ROOM, details, json_response};
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::conn::response_budget::ResponseBudget;
use crate::error::ApiError;
use crate::extract::Group;
use pilgrimage_api::v1::{KeyBacklogs, Queue};
use pilgrimage_core::types::GroupName;
use pilgrimage_render::json_out::put;

async fn require_topics(
    app: &AdmittedApp,
    caller: &Caller,
    queue: &GroupName,
) -> Result<(), ApiError> {
    let topics = app.queues.consumed_topics(queue).await?;
    caller.require_reads(Vec::from_iter(topics)).await?;
    Ok(())
}

/// Lists the 100 keys of a queue that have the most waiting messages, with the limits that hold them back.
///
/// It needs `read` on the topics. Only a fair queue knows all its keys; `warnings` says what is missing.
#[utoipa::path(get, path = "/v1/queues/{group}/keys", tag = "Queues",
    params(("group" = String, Path, description = "Name of the queue")),
    responses((status = 200, body = KeyBacklogs)))]
pub(crate) async fn list_queue_keys(
    app: AdmittedApp,
    consumer: Consumer,
    caller: Caller,
    budget: ResponseBudget,
) -> Result<Response, ApiError> {
    // The reads take their own shares of the budget, so the response must not hold one meanwhile.
    budget.await_room(ROOM).await?;
    let keys = match consumer {
        Consumer::Queue(queue) => {
            require_topics(&app, &caller, &queue).await?;
            app.queues.keys(&queue).await?
        }
        Consumer::Subscription(name) => {
            app.subscriptions
                .subscription_keys(caller.user(), &name)
                .await?
        }
    };
    let (room, mut out) = (budget.take(ROOM).await?, Vec::new());
    put(&mut out, &keys);
    Ok(json_response(budget.hand_out(room, out.into())?.into()))
}

async fn set_paused(
    app: &AdmittedApp,
    caller: &Caller,
    queue: &GroupName,
    is_paused: bool,
) -> Result<axum::Json<Queue>, ApiError> {
    require_topics(app, caller, queue).await?;
    app.queues.set_paused(queue, is_paused).await?;
    details(app, queue).await.map(axum::Json)
}

/// Pauses a queue, which then looks empty to its consumers. Writes and acknowledgements continue.
///
/// It applies to all keys, so a body that names a key is refused.
#[utoipa::path(post, path = "/v1/queues/{group}/pause", tag = "Queues",
    params(("group" = String, Path, description = "Name of the queue")),
    responses((status = 200, body = Queue)))]
pub(crate) async fn pause_queue(
    app: AdmittedApp,
    Group(queue): Group,
    caller: Caller,
    _: AllKeys,
) -> Result<axum::Json<Queue>, ApiError> {
    set_paused(&app, &caller, &queue, true).await
}

/// Resumes a paused queue, and wakes its waiting consumers.
///
/// It applies to all keys, so a body that names a key is refused.
#[utoipa::path(post, path = "/v1/queues/{group}/resume", tag = "Queues",
    params(("group" = String, Path, description = "Name of the queue")),
    responses((status = 200, body = Queue)))]
pub(crate) async fn resume_queue(
    app: AdmittedApp,
    Group(queue): Group,
    caller: Caller,
    _: AllKeys,
) -> Result<axum::Json<Queue>, ApiError> {
    set_paused(&app, &caller, &queue, false).await
}

//! Push subscriptions. Their permissions depend on who owns them, so the broker checks those, not the gate.

use axum::extract::{FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use utoipa::IntoParams;

use super::auth::caller::Caller;
use super::codec::{query, settings};
use super::conditions::only_creates;
use super::conn::response_budget::ResponseBudget;
use super::consume::all_keys::AllKeys;
use super::consume::groups::{PageParams, start};
use super::consume::queues::{
    REDRIVEN, ROOM, RedriveResponse, UntilHeader, counts_of, portion, redrive_response,
};
use super::consume::reminders::ReminderTopics;
use super::error::ApiError;
use super::extract::{OptionalJson, Params, json_body, path_param, within};
use crate::AdmittedApp;
use crate::dry_run::{ChangeParams, PreviewParams, Step};
use crate::schemas::ValuesHeader;
use crate::warnings::{UNMARKED, Warning};
use pilgrimage_api::v1::{
    DeadLetters, DeliveryAttempt, DryRunAction, Problem, RedriveRequest, Redriven,
    RotateSecretRequest, Subscription, SubscriptionList, SubscriptionPatch, SubscriptionState,
};
use pilgrimage_broker::QueueControls;
use pilgrimage_broker::subscriptions::{PutSubscription, SubscriptionError, SubscriptionStatus};
use pilgrimage_core::types::{Code, GroupName, InvalidName, Secret, Timestamp, limits};
use pilgrimage_render::Decoded;
use pilgrimage_render::json_out::{Layout, put, put_stored};

const SECRET_IN_DESCRIPTION: &str = "the secret in a description has no effect: give it in a body with only settings, or to rotate-secret";

/// The subscription of the path.
pub(super) struct Name(pub(super) GroupName);

impl<S: Sync> FromRequestParts<S> for Name {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let name = path_param(parts, "name").await?.unwrap_or_default();
        let what = "subscription name";
        let name = GroupName::try_from(name).map_err(|error| InvalidName { what, ..error })?;
        Ok(Self(name))
    }
}

pub(super) fn wire(status: SubscriptionStatus, secret: Option<Secret>) -> Subscription {
    let (definition, activity) = (status.definition, status.activity);
    let dead_letter = definition.dead_letter_topic();
    let counts = status.queue.as_ref().map(counts_of);
    let previous_expiry = definition
        .previous_secret_expires_at
        .filter(|at| status.at < *at);
    let settings = definition.settings;
    let types = status.event_types;
    let controls = QueueControls::new(settings.fairness, definition.paused.is_some());
    Subscription {
        name: definition.name.to_string(),
        secret,
        state: match definition.paused {
            Some(_) => SubscriptionState::Paused,
            None if activity.is_probing => SubscriptionState::Probing,
            None => SubscriptionState::Active,
        },
        paused_reason: definition.paused,
        topics: settings.topics.iter().map(ToString::to_string).collect(),
        url: status.url,
        redacted: status.filter.is_none(),
        filter: status.filter.unwrap_or_default(),
        event_type_from: (!types.is_default()).then_some(types.from),
        event_types: types.names,
        concurrency: settings.concurrency,
        rate_limit: settings.rate_limit,
        key_ordered: settings.key_ordered,
        latest_per_key: settings.latest_per_key,
        fair: controls.fair,
        key_concurrency: controls.key_concurrency,
        key_rate: controls.key_rate,
        give_up_after_ms: settings.give_up_after_ms,
        pause_after_ms: settings.pause_after_ms,
        stable_ids: settings.stable_ids,
        warning: activity.warning,
        timeout_ms: settings.timeout_ms,
        max_deliveries: settings.max_deliveries,
        backoff_ms: settings.backoff_ms,
        max_backoff_ms: settings.max_backoff_ms,
        header_count: definition.header_count,
        batch: settings.batch,
        dead_letter: dead_letter.map(String::from).unwrap_or_default(),
        owner: definition.owner.map(|owner| owner.name),
        created_at: definition.created_at.rfc3339(),
        previous_secret_expires_at: previous_expiry.map(Timestamp::rfc3339),
        backlog: counts.map(|counts| counts.ready + counts.in_flight + counts.delayed),
        counts,
        pending_dead_letters: status.pending_dead_letters,
        node: status.node,
        delivered: activity.delivered,
        failed: activity.failed,
        rate: status.rate,
        last_error: activity.last_error,
        recent_attempts: activity.recent.into(),
    }
}

/// Creates a push subscription or changes its settings; omitted settings keep their values.
///
/// Only the response that creates it has the signing `secret`. It needs `read` on its topics, and on its name as a
/// group. To change another owner's subscription needs `alter` on the name.
///
/// A new `filter` replaces the whole old one, and `topics` the whole list. To drop a condition, or a topic with
/// undelivered records, needs `force`.
///
/// The body may be a description, as `GET` returns it. If its `url` is unchanged, the subscription keeps its owner, and
/// the user, password and query of its URL.
#[utoipa::path(put, path = "/v1/subscriptions/{name}", tag = "Subscriptions",
    params(
        ("name" = String, Path, description = "Name of the subscription"),
        ("If-None-Match" = Option<String>, Header, description = "With `*`, an existing subscription is not changed"),
        ChangeParams,
    ),
    request_body = SubscriptionPatch,
    responses(
        (status = 200, description = "The subscription has these settings now", body = Subscription),
        (status = 201, description = "The subscription is created", body = Subscription),
        (status = 400, description = "A setting or the URL is not valid, its host or address is not allowed, or push is turned off", body = Problem, content_type = "application/problem+json"),
        (status = 409, description = "It exists despite `If-None-Match`, `key_ordered` or `secret` would change, or the change needs `force`", body = Problem, content_type = "application/problem+json"),
    ))]
pub(super) async fn put_subscription(
    app: AdmittedApp,
    Params(params): Params<ChangeParams>,
    Name(name): Name,
    caller: Caller,
    headers: HeaderMap,
    request: Request,
) -> Result<(StatusCode, Warning, axum::Json<Subscription>), ApiError> {
    let body = json_body(request, &app.shared).await?.unwrap_or_default();
    let (mut patch, is_description) = settings::subscription(&body)?;
    let mut current = None;
    if is_description || patch.topics.is_some() {
        let (subscriptions, user) = (&app.subscriptions, caller.user());
        match subscriptions.describe_subscription(user, &name).await {
            Ok(found) => current = Some(found),
            Err(SubscriptionError::Failed(Code::GroupNotFound, _)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    if let Some(current) = current.as_ref().filter(|_| is_description) {
        // A description shows the URL without its secret parts, which must not be lost by sending it back.
        patch.url = patch.url.filter(|url| url.expose() != current.url);
    }
    let before = current.map(|it| it.definition.settings);
    let known = before.filter(|it| it.latest_per_key).map(|it| it.topics);
    let topics = patch.topics.iter().flatten().flat_map(|it| it.parse());
    let reminders =
        ReminderTopics::authorize(&caller, known, topics.collect(), patch.latest_per_key).await?;
    let given = serde_json::json!(patch).to_string();
    let step = Step::new(DryRunAction::Put, "subscription", name.as_str()).with(given.as_bytes());
    step.check_preview(&app, &caller, params.if_preview).await?;
    let request = PutSubscription {
        name,
        start: patch
            .start
            .as_deref()
            .map(|text| start(Some(text), &app))
            .transpose()?,
        only_create: only_creates(&headers),
        force: params.force,
        patch,
    };
    let (mut status, secret) = app
        .subscriptions
        .put_subscription(caller.user(), &request)
        .await?;
    let code = match secret {
        Some(_) => StatusCode::CREATED,
        None => StatusCode::OK,
    };
    let of_change = status.change_warning.take();
    let stored = wire(status, secret);
    // A failure must not hide the secret, which no other response has.
    let unmarked = reminders.mark(&app, &caller).await.err();
    let unmarked = unmarked.map(|_| UNMARKED.to_owned());
    let has_secret = is_description && settings::has_secret(&body);
    let of_secret = Warning::when(has_secret, SECRET_IN_DESCRIPTION);
    let texts = [of_change, of_secret.0, unmarked].into_iter().flatten();
    let warning = Warning(texts.reduce(|all, next| format!("{all}; {next}")));
    Ok((code, warning, axum::Json(stored)))
}

/// Describes a subscription: its settings, backlog, rate and recent attempts.
#[utoipa::path(get, path = "/v1/subscriptions/{name}", tag = "Subscriptions",
    params(("name" = String, Path, description = "Name of the subscription")),
    responses(
        (status = 200, body = Subscription),
    ))]
pub(super) async fn get_subscription(
    app: AdmittedApp,
    Name(name): Name,
    caller: Caller,
) -> Result<axum::Json<Subscription>, ApiError> {
    let status = app
        .subscriptions
        .describe_subscription(caller.user(), &name)
        .await?;
    let mut described = wire(status, None);
    let attempts = &mut described.recent_attempts;
    app.subscriptions.add_keys(caller.user(), attempts).await;
    Ok(axum::Json(described))
}

/// Which subscriptions to list.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ListParams {
    /// Maximum names per page, 1 to 1000; absent = 100.
    limit: Option<usize>,
    /// `next_page_token` of the previous page.
    page_token: Option<String>,
    /// Only those in this state. A page may then be short or empty although more follow.
    #[param(inline)]
    state: Option<SubscriptionState>,
}

/// Lists subscriptions by name, page by page.
#[utoipa::path(get, path = "/v1/subscriptions", tag = "Subscriptions", params(ListParams),
    responses((status = 200, body = SubscriptionList)))]
pub(super) async fn list_subscriptions(
    app: AdmittedApp,
    caller: Caller,
    Params(params): Params<ListParams>,
) -> Result<axum::Json<SubscriptionList>, ApiError> {
    let (limit, page_token, state) = (params.limit, params.page_token, params.state);
    let page = PageParams { limit, page_token }.page()?;
    let is_paused = state.map(|it| it == SubscriptionState::Paused);
    let (all, more) = app
        .subscriptions
        .list_subscriptions(caller.user(), &page, is_paused)
        .await?;
    let last = all.last().filter(|_| more);
    Ok(axum::Json(SubscriptionList {
        next_page_token: last.map(|last| last.definition.name.to_string()),
        subscriptions: all
            .into_iter()
            .map(|status| wire(status, None))
            .filter(|it| state.is_none_or(|state| state == it.state))
            .collect(),
    }))
}

/// Deletes a subscription. Its topics and its dead-letter topic are kept.
#[utoipa::path(delete, path = "/v1/subscriptions/{name}", tag = "Subscriptions",
    params(("name" = String, Path, description = "Name of the subscription"), PreviewParams),
    responses(
        (status = 204, description = "The subscription is deleted"),
    ))]
pub(super) async fn delete_subscription(
    app: AdmittedApp,
    Params(params): Params<PreviewParams>,
    Name(name): Name,
    caller: Caller,
) -> Result<StatusCode, ApiError> {
    let step = Step::new(DryRunAction::Delete, "subscription", name.as_str());
    step.check_preview(&app, &caller, params.if_preview).await?;
    app.subscriptions
        .delete_subscription(caller.user(), &name)
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Stops deliveries. A paused subscription keeps its position, and retention keeps its undelivered records.
///
/// It applies to all keys, so a body that names a key is refused.
#[utoipa::path(post, path = "/v1/subscriptions/{name}/pause", tag = "Subscriptions",
    params(("name" = String, Path, description = "Name of the subscription")),
    responses(
        (status = 200, body = Subscription),
    ))]
pub(super) async fn pause_subscription(
    app: AdmittedApp,
    Name(name): Name,
    caller: Caller,
    _: AllKeys,
) -> Result<axum::Json<Subscription>, ApiError> {
    let status = app
        .subscriptions
        .set_subscription_paused(caller.user(), &name, true)
        .await?;
    Ok(axum::Json(wire(status, None)))
}

/// Resumes deliveries. An endpoint that is being probed is tried at once.
///
/// It applies to all keys, so a body that names a key is refused.
#[utoipa::path(post, path = "/v1/subscriptions/{name}/resume", tag = "Subscriptions",
    params(("name" = String, Path, description = "Name of the subscription")),
    responses(
        (status = 200, body = Subscription),
        (status = 409, description = "Its owner may not read its topics, or its host is not allowed", body = Problem, content_type = "application/problem+json"),
    ))]
pub(super) async fn resume_subscription(
    app: AdmittedApp,
    Name(name): Name,
    caller: Caller,
    _: AllKeys,
) -> Result<axum::Json<Subscription>, ApiError> {
    let status = app
        .subscriptions
        .set_subscription_paused(caller.user(), &name, false)
        .await?;
    Ok(axum::Json(wire(status, None)))
}

/// Sets or generates a new signing secret, and returns it once. The previous one signs too until the overlap ends.
#[utoipa::path(post, path = "/v1/subscriptions/{name}/rotate-secret", tag = "Subscriptions",
    params(("name" = String, Path, description = "Name of the subscription")),
    request_body(content = RotateSecretRequest, description = "Optional"),
    responses(
        (status = 200, body = Subscription),
        (status = 409, description = "Too many replaced secrets still sign", body = Problem, content_type = "application/problem+json"),
    ))]
pub(super) async fn rotate_subscription_secret(
    app: AdmittedApp,
    Name(name): Name,
    caller: Caller,
    OptionalJson(request): OptionalJson<RotateSecretRequest>,
) -> Result<axum::Json<Subscription>, ApiError> {
    let rotated = app
        .subscriptions
        .rotate_subscription_secret(caller.user(), &name, &request);
    let (status, secret) = rotated.await?;
    Ok(axum::Json(wire(status, Some(secret))))
}

/// Sends a signed test delivery from this node, and waits up to 30 s for the response.
#[utoipa::path(post, path = "/v1/subscriptions/{name}/test", tag = "Subscriptions",
    params(("name" = String, Path, description = "Name of the subscription")),
    responses(
        (status = 200, description = "The attempt, with `error` if it failed", body = DeliveryAttempt),
    ))]
pub(super) async fn test_subscription(
    app: AdmittedApp,
    Name(name): Name,
    caller: Caller,
) -> Result<axum::Json<DeliveryAttempt>, ApiError> {
    Ok(axum::Json(
        app.subscriptions
            .test_subscription(caller.user(), &name)
            .await?,
    ))
}

/// How many dead letters to show.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct DeadLetterParams {
    /// Maximum number of the newest dead letters, 1 to 100,000; absent = 100.
    limit: Option<usize>,
    /// Only the letters with this key, among the newest 100,000 of each partition. Any bytes, percent-encoded.
    key: Option<String>,
}

/// Returns the newest dead letters of a subscription that are not redriven yet, oldest first, up to 16 MiB.
#[utoipa::path(get, path = "/v1/subscriptions/{name}/dead-letters", tag = "Subscriptions",
    params(("name" = String, Path, description = "Name of the subscription"), DeadLetterParams, ValuesHeader),
    responses(
        (status = 200, body = DeadLetters),
    ))]
pub(super) async fn subscription_dead_letters(
    app: AdmittedApp,
    Name(name): Name,
    Params(params): Params<DeadLetterParams>,
    uri: Uri,
    headers: HeaderMap,
    caller: Caller,
    budget: ResponseBudget,
) -> Result<Response, ApiError> {
    let limit = params.limit.unwrap_or(limits::READ_RECORDS_DEFAULT);
    let limit = within("limit", limit, limits::READ_RECORDS_MAX)?;
    let mut room = budget.take(ROOM).await?;
    let (subscriptions, user) = (&app.subscriptions, caller.user());
    let key = params.key.and_then(|_| query::bytes(&uri, "key"));
    let letters = subscriptions.subscription_dead_letters(user, &name, key.as_deref(), limit);
    let (topic, letters) = room.run(letters).await?;
    let warning = match subscriptions.subscription_queue(user, &name).await {
        Ok(queue) => Warning::of_letters(&app, &queue, key.is_some()).await,
        Err(_) => Warning::default(),
    };
    let mut out = b"{\"topic\":".to_vec();
    put(&mut out, &topic);
    out.extend_from_slice(b",\"records\":[");
    for (index, (partition, letter)) in letters.iter().enumerate() {
        out.extend_from_slice(if index == 0 { b"{" } else { b",{" });
        put_stored(
            &mut out,
            *partition,
            letter,
            &Decoded::default(),
            Layout::of_page(&headers),
        );
    }
    out.extend_from_slice(b"]}");
    let body = budget.hand_out(room, out.into())?;
    Ok((warning, [(header::CONTENT_TYPE, "application/json")], body).into_response())
}

/// Appends dead letters to their source topics again, each once, which needs `write` there.
///
/// Only this subscription delivers them again: other subscriptions, queues and groups skip them.
#[utoipa::path(post, path = "/v1/subscriptions/{name}/redrive", tag = "Subscriptions",
    params(("name" = String, Path, description = "Name of the subscription"), UntilHeader, PreviewParams),
    request_body(content = RedriveRequest, description = "Optional"),
    responses(
        (status = 200, body = Redriven),
        (status = 409, description = "The remaining dead letters are from other topics", body = Problem, content_type = "application/problem+json"),
    ))]
pub(super) async fn redrive_subscription(
    app: AdmittedApp,
    Name(name): Name,
    headers: HeaderMap,
    caller: Caller,
    Params(params): Params<PreviewParams>,
    OptionalJson(request): OptionalJson<RedriveRequest>,
) -> Result<RedriveResponse, ApiError> {
    let (max, portion) = (request.max.unwrap_or(REDRIVEN), portion(&headers)?);
    params
        .check_redrive(&app, &caller, ("subscription", &name), (max, &portion))
        .await?;
    let queue = app.subscriptions.subscription_queue(caller.user(), &name);
    let queue = queue.await?;
    let redriven = app
        .subscriptions
        .redrive_subscription(caller.user(), &name, max, portion)
        .await?;
    Ok(redrive_response(&app, &queue, redriven).await)
}

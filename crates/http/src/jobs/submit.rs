//! Submits jobs, and streams their endings in the same response.

use std::convert::Infallible;

use axum::body::Body;
use axum::extract::Request;
use axum::http::header::{self, HeaderValue};
use axum::http::request::Parts;
use axum::response::Response;
use bytes::Bytes;
use futures_util::stream::{self, Stream, StreamExt};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use tokio::time::Instant;
use utoipa::IntoParams;

use super::endings::{Endings, refusals};
use super::terms::{self, Terms};
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::codec::body::flowing;
use crate::codec::growth::Growth;
use crate::codec::json_in::records_of;
use crate::codec::raw_values::{has_raw_values, json_and_values};
use crate::conn::holding::{close_after, closes, keep_while_streamed, leave_room_for_workers};
use crate::conn::response_budget::ResponseBudget;
use crate::error::ApiError;
use crate::extract::{Params, expect_json, parse, path_param, queue_name, wait, within};
use crate::produce::copies::place_list_by_key;
use crate::produce::headers::{CommonHeaders, PartialHeaders, TraceHeaders};
use crate::produce::idempotency::{once, put_replayed};
use crate::produce::publish::append;
use crate::schemas::Binary;
use pilgrimage_api::v1::{Addressed, JobId, JobLine, JobSubmission, NDJSON, Problem};
use pilgrimage_broker::budget::Share;
use pilgrimage_broker::jobs::{JobEndings, JobLabels, results_topic};
use pilgrimage_broker::{Once, Produce};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::{GroupName, Priority, TopicName, limits};
use pilgrimage_render::json_out::put;

/// The new jobs of one request, and also its earlier ones.
const MAX_JOBS: usize = 10_000;

/// Where the jobs go, and how long the response lasts.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct SubmitParams {
    /// How long to wait for the jobs to end, such as `30s`; at most 60 s. Without it, new jobs get only their ids.
    wait: Option<String>,
    /// One of the queue's topics; absent = that of the queue's name.
    topic: Option<String>,
    /// The priority of the new jobs; not together with `topic`. `normal` is the topic of the queue's name. The others are
    /// `QUEUE.critical`, `QUEUE.high` and `QUEUE.low`, which appear on first use, with that topic's rights and settings.
    #[param(inline)]
    priority: Option<Priority>,
    /// Stores JSON keys and values in the wire format of the subjects that the topic is bound to.
    #[serde(default)]
    #[param(required = false)]
    encode: bool,
}

/// A `JobSubmission`. Its records are parsed as those of any write.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Submission<'a> {
    #[serde(borrow)]
    jobs: Option<&'a RawValue>,
    #[serde(borrow)]
    ids: Option<&'a RawValue>,
}

fn parse_ids(list: &RawValue) -> Result<Vec<JobId>, ApiError> {
    // Counting first takes no memory.
    let count = serde_json::from_str::<Vec<IgnoredAny>>(list.get()).map_or(1, |it| it.len());
    within("the number of ids", count.max(1), MAX_JOBS)?;
    serde_json::from_str(list.get()).map_err(|error| ApiError::invalid(format!("ids: {error}")))
}

/// Submits jobs, and streams each one's ending.
///
/// The first line has the `ids` of the new jobs, once they are stored. With `wait`, a line follows for each job as soon as
/// it has ended: its `job`, or its `id` with the `problem` that keeps it from being followed. The jobs in the request's
/// `ids` get such lines too, also without `wait` if they have ended. The response ends after the last job, after `wait`,
/// or when the node stops, so send the ids that are left again.
///
/// Submitting needs `write` on the topic, and works as `POST /v1/topics/{topic}/records`. It creates a missing queue,
/// which takes the settings of its first worker or `PUT`. For a topic of another name, that needs `read` or `create` on the queue.
///
/// The headers `job-unique`, `job-max-delay` and `job-expires` of a job need cluster level 10.
///
/// Following a job needs the
/// rights of reading it. If those are missing or too many callers wait, new jobs are still stored, and get a `problem`.
#[utoipa::path(post, path = "/v1/queues/{group}/jobs", tag = "Jobs",
    params(
        ("group" = String, Path, description = "Name of the queue"),
        SubmitParams,
        ("Idempotency-Key" = Option<String>, Header, description = "A retry with the same key and jobs stores nothing, and gets the same ids; 1 to 255 characters"),
        PartialHeaders,
        TraceHeaders,
    ),
    request_body(content((JobSubmission = "application/json"), (Binary = "application/vnd.pilgrimage.raw-values"))),
    responses(
        (status = 200, description = "One object on each line", body = JobLine, content_type = "application/x-ndjson"),
        (status = 400, description = "The queue does not consume the topic, or a job is invalid", body = Problem, content_type = "application/problem+json"),
        (status = 409, description = "The queue or the cluster level takes no priorities, or an unrelated topic has the name that the priority needs", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "This key was used for a different request", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn submit_jobs(
    app: AdmittedApp,
    Params(params): Params<SubmitParams>,
    caller: Caller,
    budget: ResponseBudget,
    request: Request,
) -> Result<Response, ApiError> {
    let (mut parts, body) = request.into_parts();
    // The gate has not named the queue, because submitting needs no right on it.
    let queue = queue_name(path_param(&mut parts, "group").await?.unwrap_or_default())?;
    let wait = params.wait.as_deref().map(wait).transpose()?;
    let wait = wait.unwrap_or_default();
    let topic = TopicName::try_from(params.topic.as_deref().unwrap_or(queue.as_str()))?;
    if params.topic.is_some() && params.priority.is_some() {
        return Err(ApiError::invalid(
            "priority chooses the topic, so give only one of priority and topic",
        ));
    }
    let priority = params.priority.filter(|it| *it != Priority::Normal);
    if !has_raw_values(&parts.headers) {
        expect_json(&parts.headers)?;
    }
    let (bytes, body_share) =
        (app.read_body(&parts.headers, body, limits::JSON_BODY_BYTES)).await?;
    let (bytes, raw) = json_and_values(&parts.headers, bytes)?;
    let Submission { jobs, ids } = parse(&bytes)?;
    let earlier = ids.map_or(Ok(Vec::new()), parse_ids)?;
    let jobs = jobs.map(|it| bytes.slice_ref(it.get().as_bytes()));
    let new = match jobs {
        Some(list) => {
            NewJobs::check(
                &app,
                &caller,
                (&queue, topic, priority),
                &parts,
                (list, raw),
            )
            .await?
        }
        None => None,
    };
    let follows_new = new.as_ref().filter(|_| !wait.is_zero());
    let count = earlier.len() + follows_new.map_or(0, |it| it.records.len());
    let topics = earlier
        .iter()
        .map(|it| &it.topic)
        .chain(follows_new.map(|it| &it.topic));
    let endings = match count {
        0 => Ok(None),
        _ => listen(
            &app,
            &caller,
            &queue,
            &parts,
            Vec::from_iter(topics.cloned()),
            count,
        )
        .await
        .map(Some),
    };
    let (stored, endings) = match (new, endings) {
        (Some(new), endings) => (new.append(&app, &parts, params.encode).await?, endings),
        (None, Err(refusal)) => return Ok(closes(refusal, parts.version)),
        (None, endings) => (Stored::default(), endings),
    };

    let mut first = b"{\"ids\":".to_vec();
    put(
        &mut first,
        &Vec::from_iter(stored.jobs.iter().map(|it| &it.0)),
    );
    first.extend_from_slice(b"}\n");
    let first = Bytes::from(first);
    let new = if wait.is_zero() {
        Vec::new()
    } else {
        stored.jobs
    };
    let mut response = match endings {
        Ok(None) => Response::new(Body::from(first)),
        Ok(Some(mut endings)) => {
            if stored.are_known {
                endings.add_new(new);
            } else {
                new.into_iter().for_each(|it| endings.add_earlier(it.0));
            }
            earlier.into_iter().for_each(|id| endings.add_earlier(id));
            let rest = Endings {
                endings,
                caller,
                budget,
                until: Instant::now() + wait,
                stop: app.shared.stop.clone(),
            };
            lines(first, rest.chunks())
        }
        Err(refusal) => {
            let ids = new.into_iter().map(|it| it.0).chain(earlier);
            let mut response = lines(first, refusals(ids, refusal.clone()));
            close_after(&refusal, &mut response, parts.version);
            // The ids stay in memory until their lines are sent.
            keep_while_streamed(keep_while_streamed(response, stored.share), body_share)
        }
    };
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(NDJSON));
    // Keeps proxies from holding the first line back.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    put_replayed(&mut response, stored.is_replayed);
    Ok(response)
}

fn lines(first: Bytes, rest: impl Stream<Item = Bytes> + Send + 'static) -> Response {
    let chunks = stream::iter([first]).chain(rest);
    Response::new(flowing(chunks.map(Ok::<_, Infallible>)))
}

/// Checks the rights and the memory to follow so many jobs of these topics.
async fn listen(
    app: &AdmittedApp,
    caller: &Caller,
    queue: &GroupName,
    parts: &Parts,
    mut topics: Vec<TopicName>,
    count: usize,
) -> Result<JobEndings, ApiError> {
    (caller.require(Operation::Describe, Resource::Group(queue.clone()))).await?;
    topics.sort_unstable();
    caller.require_jobs(topics, results_topic(queue)?).await?;
    leave_room_for_workers(&app.budgets, parts.version)?;
    Ok(app.jobs.endings(queue, count, caller.shared_user())?)
}

/// The topic of a priority, for a caller that may write its `base`.
async fn admit_priority(
    app: &AdmittedApp,
    caller: &Caller,
    queue: &GroupName,
    base: &TopicName,
    priority: Priority,
) -> Result<TopicName, ApiError> {
    app.jobs.require_priorities().await?;
    let topic = priority.topic(base.as_str())?;
    // A deny on its own name also counts before it exists.
    let resource = Resource::Topic(topic.clone());
    if (caller.user()).is_some_and(|it| it.is_denied(Operation::Write, &resource)) {
        caller.require(Operation::Write, resource).await?;
    }
    app.jobs.admit(queue, base, caller.user()).await?;
    app.jobs.admit_priority(queue, base, &topic).await?;
    Ok(topic)
}

/// The jobs of a request that its caller may submit.
struct NewJobs {
    topic: TopicName,
    records: Vec<Addressed>,
    terms: Terms,
    once: Once,
    share: Share,
}

#[derive(Default)]
struct Stored {
    jobs: Vec<(JobId, JobLabels)>,
    /// Whether they are new, and are stored with those labels.
    are_known: bool,
    is_replayed: bool,
    /// The memory of their decoded records.
    share: Share,
}

impl NewJobs {
    /// None for an empty list, which needs no right.
    async fn check(
        app: &AdmittedApp,
        caller: &Caller,
        (queue, topic, priority): (&GroupName, TopicName, Option<Priority>),
        parts: &Parts,
        (list, raw): (Bytes, Vec<Bytes>),
    ) -> Result<Option<Self>, ApiError> {
        if !list.starts_with(b"[") {
            return Err(ApiError::invalid(
                r#"jobs must be a list, as in {"jobs": [{"value": 1}]}"#,
            ));
        }
        let common = CommonHeaders::without_event(&parts.headers)?;
        let decoding = Growth::new(app, common.size()).decode(|keep| records_of(&list, &raw, keep));
        let ((mut records, _), share) = decoding.await?;
        if records.is_empty() {
            return Ok(None);
        }
        within("the number of jobs", records.len(), MAX_JOBS)?;
        common.check_size(records.len())?;
        let once = once(&parts.headers, None)?;
        if matches!(once, Once::Sequence(_)) {
            return Err(ApiError::invalid(
                "jobs have an idempotency key, not a sequence",
            ));
        }
        caller.require_write(&app.features, &topic).await?;
        let topic = match priority {
            Some(priority) => admit_priority(app, caller, queue, &topic, priority).await?,
            None => {
                app.jobs.admit(queue, &topic, caller.user()).await?;
                topic
            }
        };
        place_list_by_key(app, &topic, &mut records, &list).await?;
        records.iter_mut().for_each(|it| common.add_to(&mut it.1));
        let terms = terms::prepare(app, (queue, &topic), &mut records).await?;
        Ok(Some(Self {
            terms,
            topic,
            records,
            once,
            share,
        }))
    }

    async fn append(
        self,
        app: &AdmittedApp,
        parts: &Parts,
        encode: bool,
    ) -> Result<Stored, ApiError> {
        let labels = self.records.iter().map(|it| JobLabels::of(&it.1));
        let (labels, topic) = (Vec::from_iter(labels), self.topic);
        let how = Produce {
            once: self.once,
            ..Produce::default()
        };
        self.terms.separate().await;
        let produced = append(app, &topic, self.records, &how, encode, &parts.headers).await;
        let produced = produced.map_err(|error| error.in_topic(topic.as_str()))?;
        self.terms.separate().await;
        let ids = produced
            .places
            .iter()
            .map(|it| JobId::new(topic.clone(), it.partition.0, it.offset.0, it.timestamp.0));
        Ok(Stored {
            jobs: ids.zip(labels).collect(),
            are_known: !produced.replayed && !encode && self.terms == Terms::None,
            is_replayed: produced.replayed,
            share: self.share,
        })
    }
}

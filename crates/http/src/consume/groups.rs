//! Consumer groups: members poll, commit and leave; operators describe and delete.

use std::time::Duration;

use axum::body::Body;
use axum::http::header::{self, HeaderMap, HeaderValue};
use axum::http::{Response, StatusCode};
use bytes::Bytes;
use serde::Deserialize;
use utoipa::IntoParams;

use super::params::PollParams;
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::codec::accept::prefers_to_json;
use crate::codec::decoded::{DecodeParams, batches_are_not_decoded, decode_polled, turn_for};
use crate::codec::native_batches::native;
use crate::codec::raw_values::layout_of;
use crate::conn::response_budget::ResponseBudget;
use crate::dry_run::Step;
use crate::error::ApiError;
use crate::extract::{Group, Json, Params, duration, page_limit, wait, within};
use crate::fetch::position::From;
use crate::schemas::{Binary, ValuesHeader};
use pilgrimage_api::v1::{
    self, AssignedTopic, BATCHES, CommitRequest, DryRunAction, GroupList, GroupMember, GroupOffset,
    GroupPosition, GroupState, GroupSummary, HEADER_MEMBERSHIP, LeaveRequest, Membership,
    PollRequest, Problem, SkippedRecords,
};
use pilgrimage_broker::{
    Features, From as Begin, Listed, Page, PartitionOffset, Place, Poll, Polled, Portion, SESSION,
};
use pilgrimage_core::auth::Resource;
use pilgrimage_core::types::{Code, GroupName, Offset, Outcome, Partition, TopicName, limits};
use pilgrimage_engine::group::{MemberId, Phase, Subscription};
use pilgrimage_render::Decoded;
use pilgrimage_render::json_out::{Layout, put, put_fields};

pub(crate) fn place(position: &GroupPosition) -> Result<Place, ApiError> {
    Ok(Place {
        topic: TopicName::try_from(position.topic.as_str())?,
        partition: Partition(position.partition),
        offset: Offset(position.offset),
        from: position.from.map(Offset),
    })
}

pub(crate) fn member(id: &str) -> Result<MemberId, ApiError> {
    id.parse()
        .map_err(|_| ApiError::invalid("member must be an id that a poll returned"))
}

pub(crate) fn who(
    id: Option<&String>,
    generation: Option<u64>,
) -> Result<Option<(MemberId, u64)>, ApiError> {
    match (id, generation) {
        (Some(id), Some(generation)) => Ok(Some((member(id)?, generation))),
        (None, None) => Ok(None),
        _ => Err(ApiError::invalid(
            "member and generation belong together: give both as the last poll returned them",
        )),
    }
}

/// Where to begin.
pub(crate) fn start(text: Option<&str>, app: &AdmittedApp) -> Result<Begin, ApiError> {
    match From::parse(text.unwrap_or("earliest"), app.admin.time().now())? {
        From::Every(begin) => Ok(begin),
        _ => Err(ApiError::invalid(
            "start is earliest, latest or a time (2026-01-31, RFC 3339, -1h, timestamp:MILLISECONDS)",
        )),
    }
}

const SESSION_MIN: Duration = Duration::from_secs(1);
const SESSION_MAX: Duration = Duration::from_secs(3600);

fn poll_of(
    request: &PollRequest,
    client: Option<String>,
    app: &AdmittedApp,
) -> Result<Poll, ApiError> {
    let known = who(request.member.as_ref(), request.generation)?;
    if known.is_none() && request.topics.is_empty() {
        return Err(ApiError::invalid(
            "the first poll of a member must name its topics",
        ));
    }
    let instance = request.instance.as_ref();
    if instance.is_some_and(|name| !(1..=limits::GROUP_NAME_BYTES).contains(&name.len())) {
        return Err(ApiError::invalid(format!(
            "instance is a name of 1 to {} bytes that no other member has, or absent",
            limits::GROUP_NAME_BYTES
        )));
    }
    let session = request.session_timeout.as_deref();
    let session = session.map(|text| duration("session_timeout", text, SESSION_MAX));
    let session = session.transpose()?.unwrap_or(SESSION);
    if session < SESSION_MIN {
        return Err(ApiError::invalid("session_timeout must be at least 1s"));
    }
    let topics = (!request.topics.is_empty()).then(|| request.topics.clone());
    let (member, generation) = known.unwrap_or_else(|| (MemberId(rand::random()), 0));
    Ok(Poll {
        unpacks: true,
        member,
        generation,
        topics: topics.map(Subscription::try_from).transpose()?,
        instance: request.instance.clone(),
        client,
        session,
        commit: request.commit.iter().map(place).collect::<Result<_, _>>()?,
        position: request
            .position
            .iter()
            .map(place)
            .collect::<Result<_, _>>()?,
        start: request
            .start
            .as_deref()
            .map(|text| start(Some(text), app))
            .transpose()?,
        limit: within(
            "limit",
            request.limit.unwrap_or(limits::READ_RECORDS_DEFAULT),
            limits::READ_RECORDS_MAX,
        )?,
        max_bytes: within(
            "max_bytes",
            request.max_bytes.unwrap_or(limits::READ_BYTES_DEFAULT),
            limits::READ_BYTES_MAX,
        )?,
        wait: request
            .wait
            .as_deref()
            .map(wait)
            .transpose()?
            .unwrap_or_default(),
    })
}

/// Polls as a group member: joins, commits and reads in one request.
///
/// The first poll names `topics`. Each later one gives `member` and `generation` of the last response and,
/// once its records are processed, its `next` as `commit`. Uncommitted records are redelivered. Topics that
/// do not exist yet are listed in `missing`, and assigned once they exist. `Accept:
/// application/vnd.pilgrimage.batches` returns the records as batches, with the rest of the response in the
/// header `pilgrimage-membership`.
///
/// A poll gives up the partitions that the last response no longer listed. While it works on records, a member
/// sends its heartbeats to `/commit` instead.
#[utoipa::path(post, path = "/v1/groups/{group}/poll", tag = "Groups",
    params(("group" = String, Path, description = "Name of the group; created if it does not exist"), PollParams, DecodeParams, ValuesHeader),
    request_body(content = PollRequest),
    responses(
        (status = 200, content((v1::Polled = "application/json"), (Binary = "application/vnd.pilgrimage.raw-values"), (Binary = "application/vnd.pilgrimage.batches"))),
        (status = 404, description = "The commit names a partition that does not exist", body = Problem, content_type = "application/problem+json"),
        (status = 409, description = "The member is unknown, or no longer owns what it commits; the code says how to continue", body = Problem, content_type = "application/problem+json"),
    ))]
#[expect(clippy::too_many_arguments, reason = "one for each extractor")]
pub(crate) async fn poll(
    app: AdmittedApp,
    Group(group): Group,
    caller: Caller,
    headers: HeaderMap,
    budget: ResponseBudget,
    Params(params): Params<DecodeParams>,
    Params(options): Params<PollParams>,
    Json(mut request): Json<PollRequest>,
) -> Result<Response<Body>, ApiError> {
    options.add_to(&mut request)?;
    let client = headers.get(header::USER_AGENT);
    let client = client.and_then(|client| client.to_str().ok());
    let client = client.map(|client| client.chars().take(64).collect());
    let mut poll = poll_of(&request, client, &app)?;
    caller.require_poll(&group, &mut poll).await?;
    caller.throttle_poll(&app, &group, &poll).await?;
    let as_batches = prefers_to_json(&headers, BATCHES);
    if as_batches && params.decode {
        return Err(batches_are_not_decoded());
    }
    poll.unpacks = !as_batches;
    let answer = |polled: Polled, decoded: &[Decoded]| {
        let rendered = match as_batches {
            true => batches(&membership(&polled), &polled.portions),
            false => page(
                &membership(&polled),
                &polled.portions,
                decoded,
                layout_of(&headers),
            ),
        };
        rendered.map(|answer| (answer, polled.assignment.into_keys().collect()))
    };
    // Only the response tells the client the id of a new member: without it, nobody can use or end that one.
    let is_anonymous = poll.generation == 0 && poll.instance.is_none();
    let mut abandoned = LeaveOnDrop(is_anonymous.then_some((&app.features, &group, poll.member)));
    // From here on it may have joined, and what it commits be kept.
    let unknown = |error: ApiError| error.with_outcome(Outcome::Unknown);
    let answered = async {
        if !params.decode {
            let plain = |polled| answer(polled, &[]);
            let (answer, read) = app.groups.poll_into(&group, &poll, plain).await?;
            return Ok::<_, ApiError>((answer?, read));
        }
        let (mut polled, read) = app.groups.poll(&group, &poll).await?;
        let decoded = decode_polled(&app.features, &mut polled, poll.max_bytes).await;
        let decoded = decoded.map_err(|error| unknown(error.into()))?;
        let _turn = turn_for(&app.features, &polled).await;
        Ok((answer(polled, &decoded)?, read))
    };
    let (((mut headers, mut pieces), assigned), read) = tokio::select! {
        answer = answered => answer?,
        () = app.shared.stop.cancelled() => {
            let error = ApiError::new(Code::NotReady, "the node is shutting down");
            return Err(unknown(error));
        }
    };
    // The poll may name another member, or no topics at all.
    caller.require_reads(assigned).await.map_err(unknown)?;
    if as_batches {
        for piece in &mut pieces {
            *piece = native(&app, std::mem::take(piece)).await.map_err(unknown)?;
        }
        let bytes: usize = pieces.iter().map(Bytes::len).sum();
        headers.insert(header::CONTENT_LENGTH, bytes.into());
    }
    let body = match budget.body(read, pieces).await {
        Ok(body) => body,
        Err(error) if poll.generation == 0 && poll.commit.is_empty() && poll.instance.is_none() => {
            // Whoever asks again may do so as somebody else.
            let left = app.groups.leave_group(&group, poll.member).await;
            return Err(if left.is_ok() { error } else { unknown(error) });
        }
        Err(error) => return Err(unknown(error)),
    };
    abandoned.0 = None;
    let mut response = Response::new(body);
    *response.headers_mut() = headers;
    Ok(response)
}

/// Removes a member whose first poll ends without a response, so that it holds no partitions.
struct LeaveOnDrop<'a>(Option<(&'a Features, &'a GroupName, MemberId)>);

impl Drop for LeaveOnDrop<'_> {
    fn drop(&mut self) {
        if let Some((features, group, member)) = self.0 {
            features.groups.leave_in_background(group, member);
        }
    }
}

/// An answer to a poll: what it says in its head, and its body.
type Answer = (HeaderMap, Vec<Bytes>);

pub(crate) fn membership(polled: &Polled) -> Membership {
    let next = polled.next().into_iter().map(|place| GroupPosition {
        topic: place.topic.into(),
        partition: place.partition.0,
        offset: place.offset.0,
        from: place.from.map(|from| from.0),
    });
    let skipped = polled.skipped.iter().map(|skipped| SkippedRecords {
        topic: skipped.topic.to_string(),
        partition: skipped.partition.0,
        from: skipped.offsets.start.0,
        to: skipped.offsets.end.0,
    });
    Membership {
        member: polled.member.to_string(),
        generation: polled.generation,
        assignment: assigned(&polled.assignment),
        missing: polled.missing.clone(),
        next: next.collect(),
        skipped: skipped.collect(),
    }
}

fn assigned<'a>(
    partitions: impl IntoIterator<Item = (&'a TopicName, &'a Vec<Partition>)>,
) -> Vec<AssignedTopic> {
    let topics = partitions
        .into_iter()
        .map(|(topic, partitions)| AssignedTopic {
            topic: topic.to_string(),
            partitions: partitions.iter().map(|partition| partition.0).collect(),
        });
    topics.collect()
}

fn batches(membership: &Membership, portions: &[Portion]) -> Result<Answer, ApiError> {
    let text = serde_json::to_string(membership).unwrap_or_default();
    let too_many = |_| ApiError::invalid("the names of the topics do not fit into a header");
    let mut headers = HeaderMap::new();
    headers.insert(
        HEADER_MEMBERSHIP,
        HeaderValue::try_from(text).map_err(too_many)?,
    );
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(BATCHES));
    // As they were read: they are many bytes, and are not put together for the way.
    let pieces = portions.iter().map(|portion| portion.batches.clone());
    Ok((headers, pieces.collect()))
}

/// The records as `api::v1::GroupRecord`, straight from their batches. `decoded` is empty or has one entry for each.
fn page(
    membership: &Membership,
    portions: &[Portion],
    decoded: &[Decoded],
    layout: Layout,
) -> Result<Answer, ApiError> {
    let bytes: usize = portions.iter().map(|portion| portion.batches.len()).sum();
    let mut out = Vec::with_capacity(1024 + 2 * bytes);
    put(&mut out, membership);
    out.pop();
    out.extend_from_slice(b",\"records\":[");
    let mut first = true;
    let (mut decoded, nothing) = (decoded.iter(), Decoded::default());
    for portion in portions {
        let mut topic = b"{\"topic\":".to_vec();
        put(&mut topic, portion.topic.as_str());
        topic.push(b',');
        portion.each(|record| {
            if !std::mem::take(&mut first) {
                out.push(b',');
            }
            out.extend_from_slice(&topic);
            let decoded = decoded.next().unwrap_or(&nothing);
            put_fields(&mut out, portion.partition, record, decoded, layout);
        })?;
    }
    out.extend_from_slice(b"]}");
    let json = HeaderValue::from_static(layout.media_type());
    let headers = [
        (header::CONTENT_TYPE, json),
        (header::CONTENT_LENGTH, out.len().into()),
    ];
    Ok((headers.into_iter().collect(), vec![out.into()]))
}

/// Commits offsets without a poll, or sends a member's heartbeat.
///
/// A heartbeat has only the `member` and `generation` of the last poll. It restarts the session timeout, and
/// gives up no partition.
#[utoipa::path(post, path = "/v1/groups/{group}/commit", tag = "Groups",
    params(("group" = String, Path, description = "Name of the group")),
    request_body(content = CommitRequest),
    responses(
        (status = 204, description = "All offsets are committed"),
        (status = 409, description = "Nothing is committed; the code says how to continue", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn commit(
    app: AdmittedApp,
    Group(group): Group,
    caller: Caller,
    Json(request): Json<CommitRequest>,
) -> Result<StatusCode, ApiError> {
    let member = who(request.member.as_ref(), request.generation)?;
    let places: Vec<Place> = request.commit.iter().map(place).collect::<Result<_, _>>()?;
    caller.require_commit(&group, member, &places).await?;
    app.groups.commit(&group, member, &places).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Removes a member from its group; its partitions are reassigned at once.
#[utoipa::path(post, path = "/v1/groups/{group}/leave", tag = "Groups",
    params(("group" = String, Path, description = "Name of the group")),
    request_body(content = LeaveRequest),
    responses(
        (status = 204, description = "The member is not in the group"),
    ))]
pub(crate) async fn leave(
    app: AdmittedApp,
    Group(group): Group,
    Json(request): Json<LeaveRequest>,
) -> Result<StatusCode, ApiError> {
    app.groups
        .leave_group(&group, member(&request.member)?)
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

fn state(phase: Phase) -> GroupState {
    match phase {
        Phase::Empty => GroupState::Empty,
        Phase::Stable => GroupState::Stable,
        Phase::Reconciling => GroupState::Reconciling,
    }
}

/// Paging parameters.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct PageParams {
    /// Maximum names per page, 1 to 1000; absent = 100.
    pub(crate) limit: Option<usize>,
    /// `next_page_token` of the previous page.
    pub(crate) page_token: Option<String>,
}

impl PageParams {
    pub(crate) fn page(&self) -> Result<Page, ApiError> {
        let after = self.page_token.as_deref().map(str::parse).transpose();
        let wrong = |_| ApiError::invalid("page_token is not from a list of groups or queues");
        Ok(Page {
            after: after.map_err(wrong)?,
            limit: Some(page_limit(self.limit)?),
        })
    }
}

/// One page of the groups or queues that the caller may describe, fetched with `list`.
pub(crate) async fn visible<T, F: Future<Output = Listed<T>>>(
    caller: &Caller,
    mut page: Page,
    list: impl Fn(Page) -> F,
    name: fn(&T) -> &GroupName,
) -> Listed<T> {
    let limit = page.limit.unwrap_or(limits::PAGE_MAX);
    let mut shown = Vec::new();
    loop {
        let mut listed = list(page.clone()).await;
        page.after = listed.all.last().map(|last| name(last).clone());
        page.limit = Some(limits::PAGE_MAX);
        listed
            .all
            .retain(|one| caller.sees(Resource::Group(name(one).clone())));
        shown.append(&mut listed.all);
        // The page token must not name what the caller may not see, so hidden entries are paged past here.
        if limit <= shown.len() || !listed.more || listed.missing.is_some() {
            listed.more |= limit < shown.len();
            shown.truncate(limit);
            return Listed {
                all: shown,
                ..listed
            };
        }
    }
}

/// What is listed, and why that may not be all; an error if nothing is known.
pub(crate) fn known<T>(listed: Listed<T>) -> Result<(Vec<T>, Option<String>), ApiError> {
    match listed.missing {
        Some(error) if listed.all.is_empty() => Err(error.into()),
        missing => Ok((listed.all, missing.map(|error| error.to_string()))),
    }
}

/// Lists consumer groups by name, page by page.
#[utoipa::path(get, path = "/v1/groups", tag = "Groups", params(PageParams), responses(
    (status = 200, body = GroupList),
))]
pub(crate) async fn list_groups(
    app: AdmittedApp,
    caller: Caller,
    Params(params): Params<PageParams>,
) -> Result<axum::Json<GroupList>, ApiError> {
    let features = &app.features;
    let list = |page| async move { features.consumers.groups(&page).await };
    let listed = visible(&caller, params.page()?, list, |group| &group.name).await;
    let last = listed.all.last().filter(|_| listed.more);
    let next_page_token = last.map(|last| last.name.to_string());
    let (groups, missing) = known(listed)?;
    let groups = groups.into_iter().map(|group| GroupSummary {
        group: group.name.to_string(),
        state: state(group.phase),
        members: group.members,
        lag: group.lag,
    });
    Ok(axum::Json(GroupList {
        groups: groups.collect(),
        missing,
        next_page_token,
    }))
}

/// Describes a group: its members, their partitions, and its offsets and lag.
#[utoipa::path(get, path = "/v1/groups/{group}", tag = "Groups",
    params(("group" = String, Path, description = "Name of the group")),
    responses(
        (status = 200, body = v1::Group),
    ))]
pub(crate) async fn get_group(
    app: AdmittedApp,
    Group(group): Group,
) -> Result<axum::Json<v1::Group>, ApiError> {
    let described = app.groups.describe_group(&group).await?;
    let offsets = described.partitions.iter().map(offset_of);
    let members = described.group.members.into_iter().map(|member| {
        let mut has: Vec<AssignedTopic> = Vec::new();
        for at in described
            .partitions
            .iter()
            .filter(|at| at.member == Some(member.id))
        {
            match has
                .last_mut()
                .filter(|last| last.topic == at.topic.as_str())
            {
                Some(last) => last.partitions.push(at.partition.0),
                None => has.push(AssignedTopic {
                    topic: at.topic.to_string(),
                    partitions: vec![at.partition.0],
                }),
            }
        }
        GroupMember {
            member: member.id.to_string(),
            instance: member.instance,
            client: member.client,
            topics: member.subscription.into(),
            assignment: has,
        }
    });
    Ok(axum::Json(v1::Group {
        group: group.to_string(),
        state: state(described.group.phase),
        generation: described.group.generation,
        members: members.collect(),
        lag: described.partitions.iter().filter_map(|at| at.lag()).sum(),
        offsets: offsets.collect(),
    }))
}

pub(crate) fn offset_of(at: &PartitionOffset) -> GroupOffset {
    GroupOffset {
        topic: at.topic.to_string(),
        partition: at.partition.0,
        offset: at.offset.map(|offset| offset.0),
        high_watermark: at.bounds.map(|(_, end)| end.0),
        lag: at.lag(),
        lag_ms: at.waits.map(|waits| waits.as_millis() as u64),
        member: at.member.map(|member| member.to_string()),
    }
}

/// The scope of a group deletion.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct ForgetParams {
    /// Delete only the offsets in this topic; absent = delete the group.
    topic: Option<String>,
    /// The `preview` of a dry run. The request gets 409 if it would now give up more.
    if_preview: Option<String>,
}

/// Deletes a group without members, or its offsets in one topic.
#[utoipa::path(delete, path = "/v1/groups/{group}", tag = "Groups",
    params(("group" = String, Path, description = "Name of the group"), ForgetParams),
    responses(
        (status = 204, description = "The group or its offsets are deleted"),
        (status = 409, description = "The group has members", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn delete_group(
    app: AdmittedApp,
    caller: Caller,
    Group(group): Group,
    Params(params): Params<ForgetParams>,
) -> Result<StatusCode, ApiError> {
    let body = serde_json::json!({"topic": params.topic}).to_string();
    let step = Step::new(DryRunAction::Delete, "group", group.as_str()).with(body.as_bytes());
    step.check_preview(&app, &caller, params.if_preview).await?;
    let topic = params.topic.map(TopicName::try_from).transpose()?;
    app.groups.delete_group(&group, topic.as_ref()).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// A queue's name, which is a group's.
pub(crate) fn default_topic(name: &GroupName) -> Result<TopicName, ApiError> {
    Ok(TopicName::try_from(name.as_str())?)
}

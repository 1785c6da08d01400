//! A group's lag and a queue's backlog as one number each, for autoscalers of consumers, and a queue's report.
//!
//! Consumers that are scaled to zero cannot create their group, so an unknown name is no error. A partition
//! whose leader does not respond is one: too low a number would stop consumers that have work.

use std::collections::BTreeSet;

use axum::Json;
use serde::Deserialize;
use utoipa::IntoParams;

use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::error::ApiError;
use crate::extract::{Group, Params};
use pilgrimage_api::v1::{GroupLag, Problem, QueueBacklog, QueueReport};
use pilgrimage_broker::{Features, GroupError, PartitionOffset, QueuePartition, TopicError};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::{Code, GroupName, TopicName};

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct LagParams {
    /// Count only these topics, separated by commas. One that the group has not read yet counts with all its
    /// records. Default: the topics in which the group has offsets or members.
    topics: Option<String>,
}

/// The lag of a group as one number, for KEDA's `metrics-api` trigger.
///
/// A group or topic that does not exist has a lag of 0.
#[utoipa::path(get, path = "/v1/groups/{group}/lag", tag = "Groups",
    params(("group" = String, Path, description = "Name of the group"), LagParams),
    responses(
        (status = 200, body = GroupLag),
        (status = 409, description = "The name is that of a queue", body = Problem, content_type = "application/problem+json"),
        (status = 503, description = "A partition's leader does not respond", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn get_lag(
    app: AdmittedApp,
    Group(group): Group,
    caller: Caller,
    Params(params): Params<LagParams>,
) -> Result<Json<GroupLag>, ApiError> {
    let mut topics = BTreeSet::new();
    for name in params.topics.iter().flat_map(|list| list.split(',')) {
        let topic = TopicName::try_from(name.trim())?;
        let resource = Resource::Topic(topic.clone());
        caller.require(Operation::Describe, resource).await?;
        topics.insert(topic);
    }
    let lag = lag(&app.features, &caller, &group, topics).await?;
    Ok(Json(GroupLag { lag }))
}

/// The group's partitions in `topics`, or else in all, which the caller must be allowed to describe.
pub(super) async fn described_partitions(
    features: &Features,
    caller: &Caller,
    group: &GroupName,
    topics: &BTreeSet<TopicName>,
) -> Result<Vec<PartitionOffset>, ApiError> {
    let described = if_found(features.groups.describe_group(group).await)?;
    let mut partitions = described.map_or_else(Vec::new, |group| group.partitions);
    partitions.retain(|at| topics.is_empty() || topics.contains(&at.topic));
    for topic in BTreeSet::from_iter(partitions.iter().map(|at| at.topic.clone())) {
        caller
            .require(Operation::Describe, Resource::Topic(topic))
            .await?;
    }
    Ok(partitions)
}

async fn lag(
    features: &Features,
    caller: &Caller,
    group: &GroupName,
    mut topics: BTreeSet<TopicName>,
) -> Result<u64, ApiError> {
    let partitions = described_partitions(features, caller, group, &topics).await?;
    let mut lag = 0;
    for at in &partitions {
        lag += at.lag().ok_or_else(|| unreachable_leader(&at.topic))?;
        topics.remove(&at.topic);
    }
    for unread in &topics {
        match features.topics.topic(unread).await {
            Ok(topic) if topic.unknown == 0 => lag += topic.records,
            Ok(_) => return Err(unreachable_leader(unread)),
            Err(TopicError::NotFound(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(lag)
}

/// The backlog of a queue as one number, for KEDA's `metrics-api` trigger.
///
/// Scale by `runnable`, which leaves out what no worker could take. A queue that does not exist has a backlog of 0.
#[utoipa::path(get, path = "/v1/queues/{group}/backlog", tag = "Queues",
    params(("group" = String, Path, description = "Name of the queue")),
    responses(
        (status = 200, body = QueueBacklog),
        (status = 409, description = "The name is that of a consumer group", body = Problem, content_type = "application/problem+json"),
        (status = 503, description = "A partition's leader does not respond", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn get_backlog(
    app: AdmittedApp,
    Group(queue): Group,
) -> Result<Json<QueueBacklog>, ApiError> {
    let (mut backlog, mut runnable) = (0, 0);
    if let Some(partitions) = if_found(partitions_of(&app, &queue).await)? {
        require_leaders(&partitions)?;
        for at in &partitions {
            backlog += at.unseen() + at.standing.counts.waiting + at.standing.counts.in_flight;
        }
        let due = if_found(app.queues.demand(&queue, &partitions).await)?;
        runnable = due.map_or(0, |(due, _)| due.demand.runnable().min(backlog));
    }
    Ok(Json(QueueBacklog {
        backlog,
        runnable: Some(runnable),
    }))
}

/// Says what holds a queue back, how many workers it has, and how long its oldest message has been due.
#[utoipa::path(get, path = "/v1/queues/{group}/report", tag = "Queues",
    params(("group" = String, Path, description = "Name of the queue")),
    responses(
        (status = 200, body = QueueReport),
        (status = 409, description = "The name is that of a consumer group", body = Problem, content_type = "application/problem+json"),
        (status = 503, description = "A partition's leader does not respond", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn get_queue_report(
    app: AdmittedApp,
    Group(queue): Group,
) -> Result<Json<QueueReport>, ApiError> {
    let partitions = partitions_of(&app, &queue).await?;
    require_leaders(&partitions)?;
    let (due, _) = app.queues.demand(&queue, &partitions).await?;
    Ok(Json(app.queues.report(&queue, &due).await))
}

async fn partitions_of(
    app: &AdmittedApp,
    queue: &GroupName,
) -> Result<Vec<QueuePartition>, GroupError> {
    app.queues.learn_keys(queue).await;
    Ok(app.queues.describe_queue(queue).await?.partitions)
}

fn require_leaders(partitions: &[QueuePartition]) -> Result<(), ApiError> {
    let offline = partitions.iter().find(|at| at.end.is_none());
    offline.map_or(Ok(()), |at| Err(unreachable_leader(&at.topic)))
}

fn if_found<T>(described: Result<T, GroupError>) -> Result<Option<T>, GroupError> {
    match described {
        Err(error) if error.code() == Code::GroupNotFound => Ok(None),
        other => other.map(Some),
    }
}

fn unreachable_leader(topic: &TopicName) -> ApiError {
    let detail = format!("a partition of topic {topic} has no leader that responds");
    ApiError::new(Code::NoLeader, detail)
}

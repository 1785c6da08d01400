//! What dashboards need: the load of the last hour, and the health of each topic.

use std::collections::BTreeSet;

use axum::Json;

use super::lag::described_partitions;
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::error::ApiError;
use crate::extract::Group;
use pilgrimage_api::v1::{ClusterHistory, GroupHistory, QueueHistory, TopicHealthList};
use pilgrimage_core::auth::Resource;

/// The load of every node over the last hour, one point every 10 seconds.
#[utoipa::path(get, path = "/v1/cluster/history", tag = "Cluster", responses((status = 200, body = ClusterHistory)))]
pub(crate) async fn get_cluster_history(app: AdmittedApp) -> Json<ClusterHistory> {
    Json(app.admin.cluster_history().await)
}

/// A group's lag over the last hour. Nodes keep it in memory; an unknown group has no points.
#[utoipa::path(get, path = "/v1/groups/{group}/history", tag = "Groups",
    params(("group" = String, Path, description = "Name of the group")),
    responses((status = 200, body = GroupHistory)))]
pub(crate) async fn get_group_history(
    app: AdmittedApp,
    Group(group): Group,
    caller: Caller,
) -> Result<Json<GroupHistory>, ApiError> {
    if caller.user().is_some() {
        described_partitions(&app, &caller, &group, &BTreeSet::new()).await?;
    }
    Ok(Json(app.consumers.group_history(&group).await))
}

/// A queue's message counts over the last hour. Nodes keep them in memory; an unknown queue has no points.
#[utoipa::path(get, path = "/v1/queues/{group}/history", tag = "Queues",
    params(("group" = String, Path, description = "Name of the queue")),
    responses((status = 200, body = QueueHistory)))]
pub(crate) async fn get_queue_history(app: AdmittedApp, Group(queue): Group) -> Json<QueueHistory> {
    Json(app.consumers.queue_history(&queue).await)
}

/// Lists the topics that have an offline or under-replicated partition.
#[utoipa::path(get, path = "/v1/topic-health", tag = "Topics", responses((status = 200, body = TopicHealthList)))]
pub(crate) async fn list_topic_health(app: AdmittedApp, caller: Caller) -> Json<TopicHealthList> {
    let unhealthy = app.topics.unhealthy_topics().into_iter();
    let visible = unhealthy.filter(|(name, _)| caller.sees(Resource::Topic(name.clone())));
    let topics = visible.map(|(_, health)| health).collect();
    Json(TopicHealthList { topics })
}

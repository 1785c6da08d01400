//! The cluster: nodes, partition leaders, reassignments and elections.

use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use serde::Deserialize;
use serde_json::json;
use utoipa::IntoParams;

use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::dry_run::{PreviewParams, Step};
use crate::error::ApiError;
use crate::extract::{OptionalJson, Params, PathPartition, Topic, page_limit, path_param};
use pilgrimage_api::v1::{
    Cluster, ClusterNode, CopyInfo, Copying, DamagedRange, DryRunAction, Elect, Finding,
    HeldPartition, HeldPartitionList, MetadataReport, NodeList, NodeLoad, NodeReport,
    PartitionCounts, Problem, Reassign, Recover, Recovered, RecoveredPartition, Replace,
    ReplicaMove,
};
use pilgrimage_broker::{
    self as broker, Asked, ClusterError, ClusterStatus, DamageState, Features, KafkaBrokers,
    NodeDescription,
};
use pilgrimage_core::auth::Resource;
use pilgrimage_core::types::{
    BrokerId, InvalidName, NodeId, Partition, PartitionRecord, TopicPartition,
};
use pilgrimage_metadata::Successor;

/// The node of the path.
pub(crate) struct PathNode(BrokerId);

impl<S: Sync> FromRequestParts<S> for PathNode {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let name = path_param(parts, "node").await?.unwrap_or_default();
        Ok(Self(name.try_into()?))
    }
}

/// Describes the cluster, its nodes and its health.
#[utoipa::path(get, path = "/v1/cluster", tag = "Cluster", responses((status = 200, body = Cluster)))]
pub(crate) async fn get_cluster(app: AdmittedApp) -> axum::Json<Cluster> {
    axum::Json(wire(&app.features, app.admin.cluster().await))
}

/// Lists the nodes, including offline ones.
#[utoipa::path(get, path = "/v1/nodes", tag = "Cluster", responses((status = 200, body = NodeList)))]
pub(crate) async fn list_nodes(app: AdmittedApp) -> axum::Json<NodeList> {
    let nodes = wire(&app.features, app.admin.cluster().await).nodes;
    axum::Json(NodeList { nodes })
}

/// Describes a node, its load and its role in the cluster.
#[utoipa::path(get, path = "/v1/nodes/{node}", tag = "Cluster",
    params(("node" = String, Path, description = "Id of the node")),
    responses(
        (status = 200, body = ClusterNode),
    ))]
pub(crate) async fn describe_node(
    app: AdmittedApp,
    PathNode(name): PathNode,
) -> Result<axum::Json<ClusterNode>, ApiError> {
    let id = app.admin.node_named(&name)?;
    let nodes = wire(&app.features, app.admin.cluster().await).nodes;
    let node = nodes.into_iter().find(|it| it.number == id.0);
    // It was removed in between.
    let node = node.ok_or(ClusterError::NodeNotFound(name))?;
    Ok(axum::Json(node))
}

/// Paging parameters.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct HeldParams {
    /// Maximum partitions per page, 1 to 1000; absent = 100.
    limit: Option<usize>,
    /// `next_page_token` of the previous page.
    page_token: Option<String>,
}

/// Lists the partitions of which a node has a replica, page by page.
#[utoipa::path(get, path = "/v1/nodes/{node}/partitions", tag = "Cluster",
    params(("node" = String, Path, description = "Id of the node"), HeldParams),
    responses(
        (status = 200, body = HeldPartitionList),
    ))]
pub(crate) async fn list_held_partitions(
    app: AdmittedApp,
    PathNode(name): PathNode,
    caller: Caller,
    Params(params): Params<HeldParams>,
) -> Result<axum::Json<HeldPartitionList>, ApiError> {
    let limit = page_limit(params.limit)?;
    let after = params.page_token.as_deref().map(|token| {
        let (topic, partition) = token.rsplit_once('/')?;
        Some(TopicPartition {
            topic: topic.parse().ok()?,
            partition: Partition(partition.parse().ok()?),
        })
    });
    let after = match after {
        Some(None) => {
            let wrong = "page_token is not from a list of a node's partitions";
            return Err(ApiError::invalid(wrong));
        }
        Some(after) => after,
        None => None,
    };
    let node = app.admin.node_named(&name)?;
    let (mut held, mut after, mut more) = (Vec::new(), after, true);
    while more && held.len() < limit {
        let limit = limit - held.len();
        let page;
        (page, more) = app.admin.held_by(&name, &Asked { after, limit }).await?;
        after = page.last().map(|last| last.partition.clone());
        let is_shown =
            |topic: &pilgrimage_core::types::TopicName| caller.sees(Resource::Topic(topic.clone()));
        held.extend(
            page.into_iter()
                .filter(|one| is_shown(&one.partition.topic)),
        );
    }
    let last = held.last().map(|held| held.partition.to_string());
    let partitions = held.into_iter().map(|held| {
        let record = &held.record;
        let lag = |node: NodeId| held.progress.as_ref().and_then(|p| p.lag(node));
        HeldPartition {
            topic: held.partition.topic.to_string(),
            partition: held.partition.partition.0,
            leader: record.leader.map(|leader| app.admin.name_of(leader)),
            copy: copy(&app.features, record, node, lag(node)),
            replicas: record.replicas.len() as u32,
            in_sync: record.isr.len() as u32,
            bytes: held.progress.as_ref().map(|progress| progress.bytes),
        }
    });
    Ok(axum::Json(HeldPartitionList {
        partitions: partitions.collect(),
        next_page_token: last.filter(|_| more),
    }))
}

/// A copy of a partition; `lag` is what its leader says, which says nothing of itself.
pub(crate) fn copy(
    features: &Features,
    record: &PartitionRecord,
    node: NodeId,
    lag: Option<u64>,
) -> CopyInfo {
    let role = match () {
        () if record.leader == Some(node) => "leader",
        () if record.removing.contains(&node) => "going",
        () if record.adding.contains(&node) => "coming",
        () if record.isr.contains(&node) => "in_sync",
        () => "behind",
    };
    CopyInfo {
        node: features.admin.name_of(node),
        role: role.into(),
        eligible: record.elr.contains(&node),
        lag: match record.leader == Some(node) {
            true => Some(0),
            false => lag,
        },
    }
}

fn wire(features: &Features, status: ClusterStatus) -> Cluster {
    let name = |node: NodeId| features.admin.name_of(node);
    let controller = status.controller;
    let moves = status.moves.iter().map(|moving| ReplicaMove {
        topic: moving.partition.topic.to_string(),
        partition: moving.partition.partition.0,
        adding: moving
            .copies
            .iter()
            .map(|copy| Copying {
                node: name(copy.node),
                in_sync: copy.in_sync,
                copied: copy.records.map(|(copied, _)| copied),
                total: copy.records.map(|(_, total)| total),
                bytes: copy.bytes,
            })
            .collect(),
        removing: moving
            .record
            .removing
            .iter()
            .map(|node| name(*node))
            .collect(),
    });
    let kafka = KafkaBrokers::of(&features.admin);
    let nodes = status
        .nodes
        .into_iter()
        .map(|node| wire_node(features, &kafka, node, controller));
    Cluster {
        cluster_id: status.cluster_id.to_string(),
        node: name(status.node),
        controller: controller.map(name),
        term: status.term,
        applied: status.applied,
        moves: moves.collect(),
        nodes: nodes.collect(),
        partitions: PartitionCounts {
            total: status.partitions.total,
            without_leader: status.partitions.without_leader,
            under_replicated: status.partitions.under_replicated,
            under_min_in_sync: status.partitions.under_min_in_sync,
        },
        findings: status.findings.into_iter().map(wire_finding).collect(),
    }
}

fn wire_finding(finding: broker::Finding) -> Finding {
    let (consumer_kind, consumer) = finding.consumer.unzip();
    Finding {
        severity: finding.severity.as_str().into(),
        text: finding.text,
        hint: finding.hint,
        node: finding.node,
        topic: finding.topic.map(|topic| topic.to_string()),
        kind: finding.kind,
        consumer_kind,
        consumer,
    }
}

fn wire_node(
    features: &Features,
    kafka: &KafkaBrokers,
    node: NodeDescription,
    controller: Option<NodeId>,
) -> ClusterNode {
    let name = |node: NodeId| features.admin.name_of(node);
    let entry = &node.entry;
    let leads_metadata = controller == Some(entry.id);
    let role = match (leads_metadata, node.voter) {
        (true, _) => "leader",
        (false, true) => "voter",
        (false, false) => "learner",
    };
    let report = node.report.map(|report| NodeReport {
        version: report.version,
        uptime_ms: report.uptime_ms,
        load: NodeLoad {
            records_in: report.load.records_in,
            bytes_in: report.load.bytes_in,
            records_out: report.load.records_out,
            bytes_out: report.load.bytes_out,
            copied_bytes: report.load.copied_bytes,
            fsyncs: report.load.fsyncs,
            cpu: report.load.cpu,
        },
        memory: report.memory,
        bytes: report.bytes,
        disk_free: report.disk_free,
        disk_total: report.disk_total,
        can_write: report.can_write,
        problems: report.problems,
        hears: report.hears.into_iter().map(name).collect(),
        metadata: MetadataReport {
            role: role.into(),
            leader: report.metadata.leader.map(name),
            term: report.metadata.term,
            last_log: report.metadata.last_log,
            applied: report.metadata.applied,
            snapshot: report.metadata.snapshot,
        },
        damage: report
            .damage
            .into_iter()
            .map(|range| damaged(features, range))
            .collect(),
    });
    ClusterNode {
        kafka_address: kafka.address(entry.id).map(ToString::to_string),
        kafka_listeners: kafka
            .named(entry.id)
            .map(|(name, at)| (name.to_owned(), at.to_string()))
            .collect(),
        id: node.name,
        name: entry.name.to_string(),
        number: entry.id.0,
        status: entry.status.to_string(),
        draining: entry.draining,
        replaced_by: entry.successor.map(|successor| match successor {
            Successor::Any => "any".into(),
            Successor::Node(heir) => name(heir),
        }),
        controller: leads_metadata,
        url: entry.http.clone(),
        peer: entry.peer.clone(),
        rack: entry.rack.clone(),
        incarnation: entry.incarnation.0,
        registered_at: entry.registered_at.rfc3339(),
        voter: node.voter,
        heard: node.heard,
        silent_ms: node.silent_ms,
        leads: node.leads,
        replicas: node.replicas,
        in_sync: node.in_sync,
        under_replicated: node.under_replicated,
        report,
    }
}

fn damaged(features: &Features, range: broker::DamagedRange) -> DamagedRange {
    let (state, text) = match range.state {
        DamageState::Damaged => (
            "damaged",
            "cannot be read; being fetched from other replicas".into(),
        ),
        DamageState::Lost => (
            "lost",
            "corrupt on every replica; the bytes are kept".into(),
        ),
        DamageState::Repaired => (
            "repaired",
            "repaired from another replica; the corrupt bytes are in the quarantine".into(),
        ),
        DamageState::Differs(node) => {
            let node = features.admin.name_of(node);
            (
                "differs",
                format!("node {node} has different records there"),
            )
        }
        DamageState::CutOff => ("cut_off", "a torn write, moved to the quarantine".into()),
    };
    DamagedRange {
        topic: range.partition.topic.to_string(),
        partition: range.partition.partition.0,
        from: range.offsets.start.0,
        to: range.offsets.end.0,
        bytes: range.bytes,
        found_at: range.found_at.rfc3339(),
        state: state.into(),
        text,
    }
}

/// The options of a drain.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct DrainParams {
    /// Give up the replicas that no other node can take.
    #[serde(default)]
    force: bool,
    /// The `preview` of a dry run. The request gets 409 if it would now give up more.
    if_preview: Option<String>,
}

/// Drains a node: its leaderships move at once, and its replicas as their replacements catch up.
#[utoipa::path(post, path = "/v1/nodes/{node}/drain", tag = "Cluster",
    params(("node" = String, Path, description = "Id of the node"), DrainParams),
    responses(
        (status = 204, description = "The node is draining"),
        (status = 409, description = "No other node can take some of its replicas, and `force` is not set", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn drain_node(
    app: AdmittedApp,
    caller: Caller,
    Params(params): Params<DrainParams>,
    PathNode(node): PathNode,
) -> Result<StatusCode, ApiError> {
    let step = Step::new(DryRunAction::Drain, "node", node.as_str());
    step.check_preview(&app, &caller, params.if_preview).await?;
    match params.force {
        true => app.admin.force_drain(&node).await?,
        false => app.admin.drain_node(&node, true).await?,
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Cancels a drain: the node keeps its replicas and can get more.
#[utoipa::path(delete, path = "/v1/nodes/{node}/drain", tag = "Cluster",
    params(("node" = String, Path, description = "Id of the node")),
    responses(
        (status = 204, description = "The node is not draining"),
    ))]
pub(crate) async fn undrain_node(
    app: AdmittedApp,
    PathNode(node): PathNode,
) -> Result<StatusCode, ApiError> {
    app.admin.drain_node(&node, false).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Replaces a dead node: moves its replicas to another node, and removes it once it is empty and stopped.
/// Undraining the node cancels this.
#[utoipa::path(put, path = "/v1/nodes/{node}/replacement", tag = "Cluster",
    params(("node" = String, Path, description = "Id of the node to replace"), PreviewParams),
    request_body(content = Replace, description = "The node that gets its replicas; optional"),
    responses(
        (status = 202, description = "The replacement has started: see /v1/cluster"),
        (status = 409, description = "The other node is not active", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn replace_node(
    app: AdmittedApp,
    caller: Caller,
    Params(params): Params<PreviewParams>,
    PathNode(node): PathNode,
    OptionalJson(replace): OptionalJson<Replace>,
) -> Result<StatusCode, ApiError> {
    let step = Step::new(DryRunAction::Replace, "node", node.as_str());
    step.check_preview(&app, &caller, params.if_preview).await?;
    let by = replace.by.map(BrokerId::try_from).transpose()?;
    app.admin.replace_node(&node, by.as_ref()).await?;
    Ok(StatusCode::ACCEPTED)
}

/// Removes a stopped node that holds no replicas.
#[utoipa::path(delete, path = "/v1/nodes/{node}", tag = "Cluster",
    params(("node" = String, Path, description = "Id of the node")),
    responses(
        (status = 204, description = "The node is removed"),
        (status = 409, description = "The node is active, or holds replicas", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn remove_node(
    app: AdmittedApp,
    PathNode(node): PathNode,
) -> Result<StatusCode, ApiError> {
    app.admin.remove_node(&node).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Reassigns a partition's replicas. The old replicas are removed once the new ones are in sync.
#[utoipa::path(put, path = "/v1/topics/{topic}/partitions/{partition}/replicas", tag = "Cluster",
    params(
        ("topic" = String, Path, description = "Name of the topic"),
        ("partition" = u32, Path, description = "Index of the partition"),
        PreviewParams,
    ),
    request_body = Reassign,
    responses(
        (status = 202, description = "The reassignment has started: see /v1/cluster"),
    ))]
pub(crate) async fn reassign(
    app: AdmittedApp,
    Topic(topic): Topic,
    PathPartition(partition): PathPartition,
    caller: Caller,
    Params(params): Params<PreviewParams>,
    OptionalJson(wanted): OptionalJson<Option<Reassign>>,
) -> Result<StatusCode, ApiError> {
    let wanted = wanted.ok_or_else(|| ApiError::invalid("the body must name the nodes"))?;
    let body = json!({"partition": partition.0, "nodes": wanted.nodes}).to_string();
    let step = Step::new(DryRunAction::Reassign, "topic", topic.as_str()).with(body.as_bytes());
    step.check_preview(&app, &caller, params.if_preview).await?;
    let nodes: Result<Vec<BrokerId>, InvalidName> =
        wanted.nodes.into_iter().map(BrokerId::try_from).collect();
    app.admin.reassign(&topic, partition, &nodes?).await?;
    Ok(StatusCode::ACCEPTED)
}

/// Cancels a reassignment in progress.
#[utoipa::path(delete, path = "/v1/topics/{topic}/partitions/{partition}/replicas", tag = "Cluster",
    params(
        ("topic" = String, Path, description = "Name of the topic"),
        ("partition" = u32, Path, description = "Index of the partition"),
    ),
    responses(
        (status = 204, description = "The previous replicas stay"),
    ))]
pub(crate) async fn cancel_reassign(
    app: AdmittedApp,
    Topic(topic): Topic,
    PathPartition(partition): PathPartition,
) -> Result<StatusCode, ApiError> {
    app.admin.cancel_reassign(&topic, partition).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Makes an in-sync replica the leader. With `unclean`, elects any replica of a leaderless partition.
#[utoipa::path(put, path = "/v1/topics/{topic}/partitions/{partition}/leader", tag = "Cluster",
    params(
        ("topic" = String, Path, description = "Name of the topic"),
        ("partition" = u32, Path, description = "Index of the partition"),
        PreviewParams,
    ),
    request_body = Elect,
    responses(
        (status = 204, description = "The node is the leader"),
    ))]
pub(crate) async fn elect(
    app: AdmittedApp,
    Topic(topic): Topic,
    PathPartition(partition): PathPartition,
    caller: Caller,
    Params(params): Params<PreviewParams>,
    OptionalJson(wanted): OptionalJson<Option<Elect>>,
) -> Result<StatusCode, ApiError> {
    let wanted = wanted.ok_or_else(|| ApiError::invalid("the body must name the node"))?;
    let node = BrokerId::try_from(wanted.node)?;
    let body =
        json!({"partition": partition.0, "node": node, "unclean": wanted.unclean}).to_string();
    let step = Step::new(DryRunAction::Elect, "topic", topic.as_str()).with(body.as_bytes());
    step.check_preview(&app, &caller, params.if_preview).await?;
    app.admin
        .elect(&topic, partition, &node, wanted.unclean)
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Brings a topic's `data_lost` partitions back online, without the records that only their lost replicas
/// had.
///
/// The most complete replica, or an empty one, becomes the leader in an epoch that is listed in
/// `unclean_epochs`. Readers get `log_truncated`; groups and queues are reset to the log end.
#[utoipa::path(post, path = "/v1/topics/{topic}/recover", tag = "Cluster",
    params(("topic" = String, Path, description = "Name of the topic"), PreviewParams),
    request_body = Recover,
    responses(
        (status = 200, body = Recovered),
        (status = 409, description = "A node that has records of the topic may come back", body = Problem, content_type = "application/problem+json"),
    ))]
pub(crate) async fn recover_topic(
    app: AdmittedApp,
    caller: Caller,
    Params(params): Params<PreviewParams>,
    Topic(topic): Topic,
    OptionalJson(wanted): OptionalJson<Option<Recover>>,
) -> Result<axum::Json<Recovered>, ApiError> {
    if !wanted.is_some_and(|wanted| wanted.accept_data_loss) {
        return Err(ApiError::invalid(
            r#"recovery loses records permanently; to confirm, send {"accept_data_loss": true}"#,
        ));
    }
    let step = Step::new(DryRunAction::Recover, "topic", topic.as_str());
    step.check_preview(&app, &caller, params.if_preview).await?;
    let recovered = app.admin.recover_topic(&topic).await?.into_iter();
    let partitions = recovered.map(|recovered| RecoveredPartition {
        partition: recovered.partition.0,
        leader: app.admin.name_of(recovered.leader),
        log_end: recovered.end.0,
    });
    Ok(axum::Json(Recovered {
        partitions: partitions.collect(),
    }))
}

//! The cluster: `cluster status|reassign|lead|finalize|resume-retention|recover`.

use clap::{Args, Subcommand};
use pilgrimage::api::v1::{
    Cluster, ClusterLevel, Copying, DryRunAction, Finding, NodeMemory, ObjectStoreState,
};
use pilgrimage::types::{BrokerId, Partition, TopicName};
use serde::Serialize;
use serde_json::json;

use crate::commands::moving::{self, Wait};
use crate::commands::object_storage;
use crate::commands::previews::Change;
use crate::commands::recover::{self, RecoverArgs};
use crate::connection::target::Target;
use crate::failure::Failure;
use crate::output::{self, Output, bytes};

/// Show the cluster, reassign replicas, elect leaders and finalize upgrades.
#[derive(Debug, Args)]
pub(crate) struct ClusterArgs {
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show health findings, nodes, who uses their memory, and reassignments (the default).
    Status,
    /// Move a partition's replicas to these nodes; without nodes, cancel a reassignment.
    Reassign {
        /// The topic.
        topic: TopicName,
        /// The partition.
        partition: u32,
        /// The nodes; the first is the preferred leader.
        nodes: Vec<BrokerId>,
        #[command(flatten)]
        wait: Wait,
        /// Only show what it would give up.
        #[arg(long, requires = "nodes")]
        dry_run: bool,
    },
    /// Make an in-sync replica the leader of a partition.
    Lead {
        /// The topic.
        topic: TopicName,
        /// The partition.
        partition: u32,
        /// The node.
        node: BrokerId,
        /// Elect an out-of-sync replica of a leaderless partition. Acknowledged records that it lacks are
        /// lost.
        #[arg(long)]
        unclean: bool,
        /// Only show what it would give up.
        #[arg(long)]
        dry_run: bool,
    },
    /// Raise the cluster level after all nodes were upgraded. Older versions are refused afterwards.
    Finalize {
        /// Only show what it would give up.
        #[arg(long)]
        dry_run: bool,
    },
    /// End the hold on deletion by age that follows a restore or a jump of the clock. Records that are past their
    /// retention are then deleted.
    ResumeRetention {
        /// Only show what it would give up.
        #[arg(long)]
        dry_run: bool,
    },
    Recover(RecoverArgs),
}

/// Runs `cluster`.
pub(crate) async fn run(args: ClusterArgs, target: &Target, output: Output) -> Result<(), Failure> {
    let client = || target.client();
    match args.action.unwrap_or(Action::Status) {
        Action::Recover(args) => recover::run(args, target, output).await,
        Action::Status => {
            let client = client()?;
            let (cluster, level, store, memory) = tokio::join!(
                client.cluster(),
                client.cluster_level(),
                client.object_store(),
                client.cluster_memory()
            );
            let status = Status {
                cluster: cluster?,
                levels: level?,
                object_store: store?.state,
                memory: memory?.nodes,
            };
            output.one(&status, || shown(&status))
        }
        Action::Finalize { dry_run } => {
            if dry_run {
                return Change::new(DryRunAction::Finalize, "cluster", &"")
                    .print(&client()?, output)
                    .await;
            }
            let level = client()?.finalize_upgrade().await?;
            output.one(&level, || {
                format!("The cluster is at level {}.", level.level)
            })
        }
        Action::ResumeRetention { dry_run } => {
            if dry_run {
                return Change::new(DryRunAction::ResumeRetention, "cluster", &"")
                    .print(&client()?, output)
                    .await;
            }
            let time = client()?.resume_retention().await?;
            output.one(&time, || "Deletion by age is not held any more.".to_owned())
        }
        Action::Reassign {
            topic,
            partition,
            nodes,
            wait,
            dry_run,
        } => {
            let client = client()?;
            if dry_run {
                return Change::new(DryRunAction::Reassign, "topic", &topic)
                    .with(&json!({"partition": partition, "nodes": nodes}))?
                    .print(&client, output)
                    .await;
            }
            client
                .reassign(&topic, Partition(partition), &nodes)
                .await?;
            let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
            let waits = wait.wait && !nodes.is_empty();
            if waits {
                moving::partition(&client, &topic, partition).await?;
            }
            let done =
                json!({"topic": topic, "partition": partition, "nodes": nodes, "done": waits});
            output.one(&done, || match (nodes.is_empty(), waits) {
                (true, _) => "The reassignment is cancelled; the previous replicas stay.".into(),
                (_, true) => {
                    let nodes = nodes.join(", ");
                    format!("The replicas of {topic}/{partition} are on {nodes}.")
                }
                _ => "The reassignment has started: see pilgrimage cluster status.".into(),
            })
        }
        Action::Lead {
            topic,
            partition,
            node,
            unclean,
            dry_run,
        } => {
            if dry_run {
                return Change::new(DryRunAction::Elect, "topic", &topic)
                    .with(&json!({"partition": partition, "node": node, "unclean": unclean}))?
                    .print(&client()?, output)
                    .await;
            }
            let partition = Partition(partition);
            client()?.elect(&topic, partition, &node, unclean).await?;
            let done = json!({"topic": topic, "partition": partition.0, "leader": node});
            output.one(&done, || format!("Node {node} leads {topic}/{partition}."))
        }
    }
}

/// A finding as people read it.
pub(crate) fn told(finding: &Finding) -> String {
    let mut text = format!("{}: {}", finding.severity, finding.text);
    if let Some(hint) = &finding.hint {
        text.push_str(&format!("\n    {hint}"));
    }
    text
}

/// How far a copy is, as people read it.
pub(crate) fn copied(copy: &Copying) -> String {
    match (copy.copied, copy.total) {
        (Some(copied), Some(total)) => {
            let percent = match total {
                0 => 100,
                total => copied * 100 / total,
            };
            let of = bytes(copy.bytes);
            format!("{percent} % ({copied} of {total} records, {of} in all)")
        }
        _ => "progress not reported by its leader".into(),
    }
}

#[derive(Serialize)]
struct Status {
    #[serde(flatten)]
    cluster: Cluster,
    levels: ClusterLevel,
    #[serde(skip_serializing_if = "Option::is_none")]
    object_store: Option<ObjectStoreState>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    memory: Vec<NodeMemory>,
}

/// How many users of a budget are named. JSON has more.
const NAMED_USERS: usize = 3;

/// The memory of each node that has a limit, and the budgets that are in use.
fn memory_rows(nodes: &[NodeMemory]) -> Vec<Vec<String>> {
    let mut rows = Vec::new();
    for node in nodes {
        let mut row = |part: &str, used, size, users| {
            rows.push(vec![node.node.clone(), part.to_owned(), used, size, users]);
        };
        if let Some(limit) = node.limit {
            row(
                "all memory",
                bytes(node.resident),
                bytes(limit),
                String::new(),
            );
        }
        for part in node.parts.iter().filter(|part| part.used != 0) {
            let amount = |n: u64| match part.unit.as_str() {
                "bytes" => bytes(n),
                _ => n.to_string(),
            };
            let users = part.users.iter().take(NAMED_USERS);
            let users = Vec::from_iter(users.map(|it| format!("{} {}", it.user, amount(it.used))));
            row(
                &part.name,
                amount(part.used),
                amount(part.size),
                users.join(", "),
            );
        }
    }
    rows
}

/// The cluster's level, and the highest that each node supports if they differ from it.
fn level_line(levels: &ClusterLevel) -> String {
    let level = levels.level;
    if let Some(available) = levels.available {
        return format!(
            "{level}; all nodes support {available}: run `pilgrimage cluster finalize`"
        );
    }
    if levels
        .nodes
        .iter()
        .all(|node| node.max.is_none_or(|max| max == level))
    {
        return level.to_string();
    }
    let each = levels.nodes.iter().map(|node| match node.max {
        Some(max) => format!("{} up to {max}", node.node),
        None => format!("{} unknown", node.node),
    });
    format!(
        "{level}; nodes support: {}",
        each.collect::<Vec<_>>().join(", ")
    )
}

fn shown(status: &Status) -> String {
    let Status {
        cluster, levels, ..
    } = status;
    let counts = &cluster.partitions;
    let controller = cluster.controller.as_deref().unwrap_or("none");
    let health = match cluster.findings.first() {
        None => "healthy".to_owned(),
        Some(_) => {
            let findings: Vec<String> = cluster.findings.iter().map(told).collect();
            format!("see below\n\n{}\n", findings.join("\n"))
        }
    };
    let mut fields = vec![
        ("Cluster", cluster.cluster_id.clone()),
        (
            "Controller",
            format!("{controller} (term {})", cluster.term),
        ),
        ("Level", level_line(levels)),
        (
            "Partitions",
            format!(
                "{}: {} without leader, {} under-replicated, {} below their minimum",
                counts.total,
                counts.without_leader,
                counts.under_replicated,
                counts.under_min_in_sync
            ),
        ),
    ];
    let store = status.object_store.as_ref().map(object_storage::summary);
    fields.extend(store.map(|summary| ("Object store", summary)));
    let listeners = cluster
        .nodes
        .iter()
        .filter_map(|it| Some(format!("{} ({})", it.kafka_address.as_ref()?, it.id)));
    let listeners: Vec<_> = listeners.collect();
    if !listeners.is_empty() {
        fields.push(("Kafka", listeners.join(", ")));
    }
    let mut named = std::collections::BTreeMap::<_, Vec<_>>::new();
    for node in &cluster.nodes {
        for (name, address) in &node.kafka_listeners {
            named
                .entry(name)
                .or_default()
                .push(format!("{address} ({})", node.id));
        }
    }
    fields.extend(
        named
            .iter()
            .map(|(name, all)| ("Kafka", format!("{name}: {}", all.join(", ")))),
    );
    fields.push(("Health", health));
    let mut text = output::fields(&fields);
    text.push_str("\n\n");
    text.push_str(&crate::commands::node::table(&cluster.nodes));
    let memory = memory_rows(&status.memory);
    if !memory.is_empty() {
        text.push_str("\n\n");
        text.push_str(&output::table(
            &["NODE", "BUDGET", "USED", "SIZE", "LARGEST USERS"],
            memory,
        ));
    }
    if !cluster.moves.is_empty() {
        let mut rows = Vec::new();
        for moving in &cluster.moves {
            let name = format!("{}/{}", moving.topic, moving.partition);
            let from = moving.removing.join(", ");
            if moving.adding.is_empty() {
                rows.push(vec![
                    name.clone(),
                    "-".into(),
                    from.clone(),
                    "ending".into(),
                ]);
            }
            for copy in &moving.adding {
                rows.push(vec![
                    name.clone(),
                    copy.node.clone(),
                    from.clone(),
                    copied(copy),
                ]);
            }
        }
        text.push_str("\n\n");
        text.push_str(&output::table(&["MOVING", "TO", "FROM", "COPIED"], rows));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_written_in_parts_of_the_whole() {
        let copy = |copied, total| Copying {
            node: "two".into(),
            in_sync: false,
            copied,
            total,
            bytes: 2048,
        };
        for (copy, text) in [
            (
                copy(Some(30), Some(120)),
                "25 % (30 of 120 records, 2.0 KiB in all)",
            ),
            (
                copy(Some(0), Some(0)),
                "100 % (0 of 0 records, 2.0 KiB in all)",
            ),
            (copy(None, None), "progress not reported by its leader"),
        ] {
            assert_eq!(copied(&copy), text);
        }
    }
}

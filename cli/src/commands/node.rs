//! Nodes: `node list|describe|drain|undrain|remove|replace`.

use clap::{Args, Subcommand};
use pilgrimage::api::v1::{ClusterNode, DamagedRange, DryRunAction, HeldPartition};
use pilgrimage::client::Client;
use pilgrimage::types::BrokerId;
use serde::Serialize;
use serde_json::json;

use crate::commands::cluster;
use crate::commands::moving::{self, Wait};
use crate::commands::previews::Change;
use crate::connection::target::Target;
use crate::failure::Failure;
use crate::output::{self, Output, bytes};

/// List, describe, drain, remove and replace nodes.
#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the nodes of the cluster, with their load.
    List,
    /// Describe a node and its replicas; without an id, the current node (the default).
    Describe {
        /// The node's id.
        node: Option<BrokerId>,
    },
    /// Move all leaderships and replicas off a node, before removing it.
    Drain {
        /// The node's id.
        node: BrokerId,
        #[command(flatten)]
        wait: Wait,
        /// Give up the replicas that no other node can take.
        #[arg(long)]
        force: bool,
        /// Only show what it would give up.
        #[arg(long)]
        dry_run: bool,
    },
    /// Cancel the drain or replacement of a node.
    Undrain {
        /// The node's id.
        node: BrokerId,
    },
    /// Remove a stopped node that holds no replicas.
    Remove {
        /// The node's id.
        node: BrokerId,
    },
    /// Move a node's replicas to another node and remove it: for a node that will not come back.
    ///
    /// A new node that starts under the old one's id replaces it automatically if each of its partitions
    /// has an in-sync replica. Name that id alone to wait for that, or to force it.
    Replace {
        /// The node to replace.
        old: BrokerId,
        /// The node that gets its replicas. Default: the least loaded nodes.
        new: Option<BrokerId>,
        #[command(flatten)]
        wait: Wait,
        /// Only show what it would give up.
        #[arg(long)]
        dry_run: bool,
    },
}

/// Runs `node`.
pub(crate) async fn run(args: NodeArgs, target: &Target, output: Output) -> Result<(), Failure> {
    let client = target.client()?;
    match args.action.unwrap_or(Action::Describe { node: None }) {
        Action::List => {
            let nodes = client.nodes().await?.nodes;
            output.many(&nodes, || table(&nodes))
        }
        Action::Describe { node: None } => asked(&client, output).await,
        Action::Describe { node: Some(node) } => describe(&client, &node, output).await,
        Action::Drain {
            node,
            wait,
            force,
            dry_run,
        } => {
            if dry_run {
                return Change::new(DryRunAction::Drain, "node", &node)
                    .print(&client, output)
                    .await;
            }
            match force {
                true => client.force_drain_node(&node).await?,
                false => client.drain_node(&node, true).await?,
            }
            if wait.wait {
                moving::node(&client, &node).await?;
            }
            let done = json!({"node": node, "draining": true, "done": wait.wait});
            output.one(&done, || match wait.wait {
                true => format!("Node {node} holds no replicas."),
                false => format!("Node {node} is draining."),
            })
        }
        Action::Undrain { node } => {
            client.drain_node(&node, false).await?;
            let done = json!({"node": node, "draining": false});
            output.one(&done, || format!("Node {node} is not draining."))
        }
        Action::Remove { node } => {
            client.remove_node(&node).await?;
            output.one(&json!({"removed": node}), || {
                format!("Node {node} is removed.")
            })
        }
        Action::Replace {
            old,
            new,
            wait,
            dry_run,
        } => {
            if dry_run {
                return Change::new(DryRunAction::Replace, "node", &old)
                    .print(&client, output)
                    .await;
            }
            replace(&client, &old, new.as_ref(), &wait, output).await
        }
    }
}

const OTHERS: &str = "other nodes";

async fn replace(
    client: &Client,
    old: &BrokerId,
    new: Option<&BrokerId>,
    wait: &Wait,
    output: Output,
) -> Result<(), Failure> {
    client.replace_node(old, new).await?;
    // The node that goes may have lost its name to the new one.
    let nodes = client.nodes().await?.nodes;
    let named = |node: &&ClusterNode| node.id == old.as_str() || node.name == old.as_str();
    let mut going = nodes.iter().filter(named);
    let going = going.find(|node| node.replaced_by.is_some());
    let to = match new {
        Some(new) => format!("node {new}"),
        None => match going.and_then(|node| node.replaced_by.as_deref()) {
            // The cluster has already replaced it by the new node of its id.
            None if nodes.iter().any(|node| node.id == old.as_str()) => format!("node {old}"),
            None | Some("any") => OTHERS.into(),
            Some(heir) => format!("node {heir}"),
        },
    };
    if let Some(going) = going.filter(|_| wait.wait) {
        moving::empty(client, going.number).await?;
    }
    let done = json!({"node": old, "replaced_by": new, "done": wait.wait});
    if wait.wait {
        // Where no other node has had room there are fewer copies now.
        let cluster = client.cluster().await?;
        for finding in &cluster.findings {
            output::remark(&cluster::told(finding));
        }
    }
    output.one(&done, || match wait.wait {
        true if to == OTHERS => format!("Node {old} holds no replicas."),
        true => format!("The replicas of node {old} are on {to}."),
        false => {
            format!(
                "The replicas of node {old} are moving to {to}; it is removed once it is empty and stopped."
            )
        }
    })
}

/// Nodes, one a line.
pub(crate) fn table(nodes: &[ClusterNode]) -> String {
    let rows = nodes.iter().map(|node| {
        let load = node.report.as_ref().map(|report| &report.load);
        let rate = |of: Option<f64>| match of {
            Some(rate) => format!("{}/s", bytes(rate as u64)),
            None => "-".into(),
        };
        let disk = node.report.as_ref().map(|report| {
            let free = bytes(report.disk_free);
            format!("{free} of {}", bytes(report.disk_total))
        });
        vec![
            node.id.clone(),
            state(node),
            role(node).into(),
            node.leads.to_string(),
            node.replicas.to_string(),
            node.in_sync.to_string(),
            rate(load.map(|load| load.bytes_in)),
            rate(load.map(|load| load.bytes_out)),
            disk.unwrap_or_else(|| "-".into()),
            node.url.clone(),
        ]
    });
    output::table(
        &[
            "NODE",
            "STATE",
            "METADATA",
            "LEADS>",
            "REPLICAS>",
            "IN SYNC>",
            "IN>",
            "OUT>",
            "FREE>",
            "URL",
        ],
        rows.collect(),
    )
}

fn role(node: &ClusterNode) -> &'static str {
    match (node.controller, node.voter) {
        (true, _) => "controller",
        (false, true) => "voter",
        (false, false) => "learner",
    }
}

/// How a node is, in a few words.
fn state(node: &ClusterNode) -> String {
    let mut state = match (node.status.as_str(), node.silent_ms) {
        ("fenced", Some(silent)) => format!("no heartbeat for {} s", silent / 1000),
        ("fenced", None) => "silent".into(),
        (status, _) => status.to_owned(),
    };
    match node.replaced_by.as_deref() {
        Some("any") => state.push_str(", being replaced"),
        Some(heir) => state.push_str(&format!(", replaced by {heir}")),
        None if node.draining && node.status != "draining" => state.push_str(", draining"),
        None => {}
    }
    state
}

/// A node and what it holds.
#[derive(Debug, Serialize)]
struct Described {
    #[serde(flatten)]
    node: ClusterNode,
    partitions: Vec<HeldPartition>,
}

async fn describe(client: &Client, id: &BrokerId, output: Output) -> Result<(), Failure> {
    let node = client.describe_node(id).await?;
    let mut partitions = Vec::new();
    let mut token: Option<String> = None;
    loop {
        let page = client.held_by(id, token.as_deref()).await?;
        partitions.extend(page.partitions);
        match page.next_page_token {
            Some(next) => token = Some(next),
            None => break,
        }
    }
    let described = Described { node, partitions };
    output.one(&described, || shown(&described))
}

fn shown(described: &Described) -> String {
    let Described { node, partitions } = described;
    let or_none = |text: &str| match text {
        "" => "none".to_owned(),
        text => text.to_owned(),
    };
    let mut fields = vec![
        ("Node", node.id.clone()),
        ("State", state(node)),
        (
            "Number",
            format!("{}, incarnation {}", node.number, node.incarnation),
        ),
        ("Registered", node.registered_at.clone()),
        ("URL", or_none(&node.url)),
        ("Peers", or_none(&node.peer)),
        ("Rack", node.rack.clone().unwrap_or_else(|| "none".into())),
        ("Metadata", role(node).into()),
        (
            "Partitions",
            format!(
                "leads {}, holds {}, {} in sync",
                node.leads, node.replicas, node.in_sync
            ),
        ),
    ];
    if let Some(report) = &node.report {
        let load = &report.load;
        fields.extend([
            ("Version", report.version.clone()),
            ("Uptime", output::span(report.uptime_ms)),
            (
                "In",
                format!(
                    "{:.0} records/s, {}/s",
                    load.records_in,
                    bytes(load.bytes_in as u64)
                ),
            ),
            (
                "Out",
                format!(
                    "{:.0} records/s, {}/s",
                    load.records_out,
                    bytes(load.bytes_out as u64)
                ),
            ),
            (
                "Replicated",
                format!("{}/s", bytes(load.copied_bytes as u64)),
            ),
            ("CPU", format!("{:.0} % of a core", load.cpu * 100.0)),
            ("Memory", bytes(report.memory)),
            (
                "Disk",
                format!(
                    "{} free of {}, {} of logs",
                    bytes(report.disk_free),
                    bytes(report.disk_total),
                    bytes(report.bytes)
                ),
            ),
            ("Gossip peers", report.hears.join(", ")),
            (
                "Metadata log",
                format!(
                    "term {}, entry {} of {} applied",
                    report.metadata.term,
                    report.metadata.applied.unwrap_or_default(),
                    report.metadata.last_log.unwrap_or_default()
                ),
            ),
        ]);
        for problem in &report.problems {
            fields.push(("Problem", problem.clone()));
        }
    }
    let mut text = output::fields(&fields);
    text.push_str(&damage(std::slice::from_ref(node), |_| true));
    if !partitions.is_empty() {
        let rows = partitions.iter().map(|held| {
            vec![
                format!("{}/{}", held.topic, held.partition),
                held.copy.role.replace('_', " "),
                held.leader.clone().unwrap_or_else(|| "none".into()),
                format!("{} of {}", held.in_sync, held.replicas),
                held.copy
                    .lag
                    .map_or_else(|| "-".into(), |lag| lag.to_string()),
                held.bytes.map_or_else(|| "-".into(), bytes),
            ]
        });
        text.push_str("\n\n");
        text.push_str(&output::table(
            &["PARTITION", "ROLE", "LEADER", "IN SYNC>", "LAG>", "SIZE>"],
            rows.collect(),
        ));
    }
    text
}

/// Records that are not, or were not, what they should be, as a table behind other text; nothing if
/// there are none.
pub(crate) fn damage(nodes: &[ClusterNode], which: impl Fn(&DamagedRange) -> bool) -> String {
    let reports = nodes
        .iter()
        .filter_map(|node| Some((node, node.report.as_ref()?)));
    let ranges = reports.flat_map(|(node, report)| report.damage.iter().map(move |r| (node, r)));
    let rows = ranges
        .filter(|(_, range)| which(range))
        .map(|(node, range)| {
            vec![
                node.id.clone(),
                format!("{}/{}", range.topic, range.partition),
                range.from.to_string(),
                range.to.to_string(),
                bytes(range.bytes),
                range.found_at.clone(),
                range.text.clone(),
            ]
        });
    let rows: Vec<_> = rows.collect();
    if rows.is_empty() {
        return String::new();
    }
    let columns = [
        "CORRUPTION IN",
        "PARTITION",
        "FROM>",
        "TO>",
        "SIZE>",
        "FOUND",
        "STATE",
    ];
    format!("\n\n{}", output::table(&columns, rows))
}

/// The node that was asked, its counters and its storage.
async fn asked(client: &Client, output: Output) -> Result<(), Failure> {
    let node = client.node().await?;
    output.one(&node, || {
        let saved = node.unpacked_bytes.saturating_sub(node.bytes);
        let per_fsync = node.fsync_seconds * 1e3 / (node.fsyncs.max(1) as f64);
        output::fields(&[
            ("Broker", node.id.clone()),
            ("Address", client.url().to_owned()),
            ("State", node.state.clone()),
            ("Version", node.version.clone()),
            ("Started", node.started_at.clone()),
            ("Brokers", node.brokers.join(", ")),
            ("Storage", node.storage.clone()),
            (
                "Topics",
                format!("{} with {} partitions", node.topics, node.partitions),
            ),
            (
                "Log",
                format!(
                    "{} ({} saved by compression)",
                    bytes(node.bytes),
                    bytes(saved)
                ),
            ),
            (
                "Disk",
                format!(
                    "{} free of {}",
                    bytes(node.disk_free),
                    bytes(node.disk_total)
                ),
            ),
            ("Memory", bytes(node.memory)),
            ("CPU", format!("{:.1} s", node.cpu_seconds)),
            (
                "In",
                format!("{} records, {}", node.records_in, bytes(node.bytes_in)),
            ),
            (
                "Out",
                format!("{} records, {}", node.records_out, bytes(node.bytes_out)),
            ),
            ("Fsyncs", format!("{}, {per_fsync:.2} ms each", node.fsyncs)),
            (
                "Requests",
                format!("{} on {} open connections", node.requests, node.connections),
            ),
        ])
    })
}

//! How a node tells its supervisor that the cluster is complete: lines of JSON on its standard output.
//!
//! The supervisor cannot use the HTTP API, for which it has neither credentials nor a CA.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io::{BufRead, BufReader, Read};

use pilgrimage::broker::{ClusterStatus, NodeDescription};
use pilgrimage::server::Running;
use pilgrimage_metadata::NodeStatus;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::PAUSE;
use super::link::Request;
use crate::commands::start::absolute;
use crate::output;

/// The state of a node that has been started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Report {
    /// What the node waits for; none once it is ready.
    pub(super) missing: Option<String>,
    /// The file with the admin password, if this node generated it.
    pub(super) password_file: Option<String>,
    /// What the greeting says about a restore.
    #[serde(default)]
    pub(super) warnings: Vec<String>,
}

impl Default for Report {
    fn default() -> Self {
        Self {
            missing: Some("it is starting".into()),
            password_file: None,
            warnings: Vec::new(),
        }
    }
}

/// Writes a report whenever it changes, until the nodes `ids` are active and the cluster has all its voters.
pub(crate) async fn write_reports(running: &Running, ids: &[String]) -> Infallible {
    let password_file = running.admin_password_file();
    let password_file = password_file.map(|file| absolute(file).display().to_string());
    let mut last = Report::default();
    while last.missing.is_some() {
        let report = Report {
            missing: missing_in(&running.broker().cluster().await, ids),
            password_file: password_file.clone(),
            warnings: running.broker().object_storage().restore_warnings(),
        };
        if report != last
            && let Ok(line) = serde_json::to_string(&report)
        {
            // If the supervisor is gone, the end of stdin stops this node.
            let _ = output::line(&line);
        }
        last = report;
        tokio::time::sleep(PAUSE).await;
    }
    std::future::pending().await
}

/// Publishes a node's reports and forwards its autoscaler's requests until it ends. Blocking.
pub(super) fn read_reports(
    stdout: impl Read,
    latest: &watch::Sender<Report>,
    forward: impl Fn(Request),
) {
    for line in BufReader::new(stdout).lines().map_while(Result::ok) {
        // Requests first: every field of a report is optional.
        if let Ok(request) = serde_json::from_str(&line) {
            forward(request);
        } else if let Ok(report) = serde_json::from_str(&line) {
            latest.send_replace(report);
        }
    }
}

fn missing_in(cluster: &ClusterStatus, ids: &[String]) -> Option<String> {
    for id in ids {
        match cluster.nodes.iter().find(|node| node.name == *id) {
            None => return Some(format!("{id} has not joined")),
            Some(node) if !node.entry.status.is_live() => {
                return Some(format!("{id} is {}", node.entry.status));
            }
            Some(_) => {}
        }
    }
    let stays = |node: &&NodeDescription| {
        node.entry.status != NodeStatus::Draining && !node.entry.http.is_empty()
    };
    let racks: BTreeSet<_> = cluster.nodes.iter().flat_map(|it| &it.entry.rack).collect();
    let wanted = match cluster.nodes.iter().filter(stays).count() {
        0..=2 => 1,
        3 | 4 => 3,
        // Five voters might put a majority into one rack, and then the controller keeps three.
        _ if 3 <= racks.len() => 3,
        _ => 5,
    };
    let voters = cluster.nodes.iter().filter(|node| node.voter).count();
    match (&cluster.controller, voters < wanted) {
        (None, _) => Some("there is no controller".into()),
        (_, true) => Some(format!("{voters} of {wanted} voters have joined")),
        (_, false) => None,
    }
}

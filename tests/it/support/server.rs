//! Starts nodes that require authentication.

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use super::caller::Caller;
use crate::support::{Node, command};

pub const ADMIN_PASSWORD: &str = "planted-admin-Vq3x";

/// The id of a single node, for the routes that name a broker or a node.
pub const NODE_ID: &str = "one";

/// A single node with a directory of its own.
pub struct Server {
    pub node: Node,
    /// Has a session of the user `admin`.
    pub admin: Caller,
    // Removed after the node has ended.
    pub dir: TempDir,
}

impl Server {
    pub async fn start() -> Self {
        Self::start_with(&[]).await
    }

    pub async fn start_with(arguments: &[&str]) -> Self {
        Self::adjusted(|start| _ = start.args(arguments)).await
    }

    /// Changes the command before the node starts.
    pub async fn adjusted(adjust: impl FnOnce(&mut Command)) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut start = start_command(dir.path(), NODE_ID);
        adjust(&mut start);
        let node = Node::start_as(start, &dir.path().join(NODE_ID), "127.0.0.1:0").await;
        let admin = Caller::anonymous(&node);
        let admin = admin.session("admin", ADMIN_PASSWORD).await;
        Self { node, admin, dir }
    }

    pub fn anonymous(&self) -> Caller {
        Caller::anonymous(&self.node)
    }
}

/// `pilgrimage start --auth` for the node `id`.
pub fn start_command(dir: &Path, id: &str) -> Command {
    let mut start = command(dir);
    start.args(["start", "--auth", "--id", id]);
    start.env("PILGRIMAGE_ADMIN_PASSWORD", ADMIN_PASSWORD);
    start
}

/// Starts the node `id` with its storage in `dir/id`.
pub async fn start_node(dir: &Path, id: &str, arguments: &[&str]) -> Node {
    let mut start = start_command(dir, id);
    start.args(arguments);
    Node::start_as(start, &dir.join(id), "127.0.0.1:0").await
}

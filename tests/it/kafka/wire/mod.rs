//! The Kafka listener, spoken to frame by frame: what real clients cannot be made to send, or do not show.

mod acls;
mod admin;
mod alter;
mod cluster;
mod compression;
mod configs;
pub(crate) mod consumer_groups;
mod epochs;
mod fetch;
mod fetch_state;
mod health;
mod input;
mod produce;
mod quotas;
pub(crate) mod racks;
mod record_limits;
mod redrive;
mod replicas;
mod resends;
pub(crate) mod security;
mod starts;
mod stored_batches;
mod tiering;
mod topic_ids;
mod transactions;
mod trims;
mod uncommitted;

use std::fs::File;
use std::process::Command;

use pilgrimage_kafka_wire::messages::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use tempfile::TempDir;

use crate::support::caller::Caller;
use crate::support::kafka::Connection;
pub(crate) use crate::support::kafka::kafka_address;
use crate::support::{Node, command, wait_until};

/// A node with a Kafka listener, whose log is kept.
struct Server {
    node: Node,
    http: Caller,
    address: String,
    // Removed after the node has ended.
    dir: TempDir,
}

impl Server {
    async fn start() -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), &[]).await
    }

    async fn start_in(dir: TempDir, arguments: &[&str]) -> Self {
        Self::adjusted(dir, |start| _ = start.args(arguments)).await
    }

    /// Changes the command before the node starts.
    async fn adjusted(dir: TempDir, adjust: impl FnOnce(&mut Command)) -> Self {
        let mut start = command(dir.path());
        adjust(start.args(["start", "--kafka-listen", "0"]));
        start.stderr(File::create(dir.path().join("log")).unwrap());
        let node = Node::start_as(start, &dir.path().join("data"), "127.0.0.1:0").await;
        let http = Caller::anonymous(&node);
        let address = kafka_address(&http).await;
        Self {
            node,
            http,
            address,
            dir,
        }
    }

    async fn connect(&self) -> Connection {
        Connection::open(&self.address).await
    }

    /// Commits in partition 0 of the topic `t`, without being a member.
    async fn commit(&self, group: &str, committed_offset: i64, committed_leader_epoch: i32) {
        let partitions = vec![OffsetCommitRequestPartition {
            committed_offset,
            committed_leader_epoch,
            ..Default::default()
        }];
        let request = OffsetCommitRequest {
            group_id: group.into(),
            topics: vec![OffsetCommitRequestTopic {
                name: "t".into(),
                partitions,
            }],
            ..Default::default()
        };
        wait_until("the commit", || async {
            let response = self.connect().await.call(&request).await;
            response.topics[0].partitions[0].error_code.0 == 0
        })
        .await;
    }

    async fn logs(&self, text: &str) {
        let log = || std::fs::read_to_string(self.dir.path().join("log")).unwrap();
        wait_until(text, || std::future::ready(log().contains(text))).await;
    }

    /// The value of one series of `/metrics`.
    async fn metric(&self, series: &str) -> u64 {
        let metrics = self.http.get("/metrics").await.success().body;
        let value = metrics
            .lines()
            .find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        value
            .unwrap_or_else(|| panic!("no {series} in {metrics}"))
            .parse()
            .unwrap()
    }
}

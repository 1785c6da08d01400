//! Real Kafka clients work with a real node. The scripts and their assertions are in tests/kafka.

mod ecosystem;
mod frameworks;
mod logins;
mod mirrors;

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use super::wire::racks::in_racks;
use crate::ROOT;
use crate::support::cluster::{Cluster, NAMES};
use crate::support::shell::{self, Shell};
use crate::support::{Node, binary};

pub(crate) const LISTENER: &[&str] = &["--kafka-listen", "127.0.0.1:0"];
const ADMIN_PASSWORD: &str = "admin's password";

fn script(name: &str, node: &Node) -> Command {
    let mut script = Command::new(Path::new(ROOT).join("tests/kafka/run"));
    script.arg(name).arg(node.url()).env("BINARY", binary());
    script.env_remove("CA_FILE").env_remove("ADMIN_PASSWORD");
    script
}

/// Runs all cases of a script against a new node.
async fn run(name: &str) {
    let shell = Shell::start(LISTENER).await;
    let mut script = script(name, &shell.node);
    script.env("PILGRIMAGE_CONFIG_DIR", shell.dir.path().join("config"));
    assert!(script.status().unwrap().success());
}

#[tokio::test]
async fn confluent_kafka_and_http_read_each_others_records() {
    run("records").await;
}

#[tokio::test]
async fn confluent_serializers_work_on_topics_that_enforce_a_schema() {
    run("schemas").await;
}

#[tokio::test]
async fn confluent_kafka_groups_rebalance_and_share_their_offsets_with_http() {
    run("groups").await;
}

#[tokio::test]
async fn confluent_kafka_manages_topics_and_describes_groups() {
    run("admin").await;
}

#[tokio::test]
#[ignore = "soak: a further client"]
async fn kafka_python_produces_consumes_and_administers() {
    run("use_kafka_python").await;
}

#[tokio::test]
#[ignore = "soak: a further client"]
async fn kafkajs_produces_consumes_and_administers() {
    run("use_kafkajs").await;
}

#[tokio::test]
#[ignore = "soak: a further client"]
async fn kcat_reads_to_the_end_of_plain_and_compacted_topics() {
    run("use_kcat").await;
}

#[tokio::test]
async fn kafka_clients_log_in_over_tls_and_are_bound_by_acls_and_quotas() {
    let dir = tempfile::tempdir().unwrap();
    shell::run(dir.path(), &["tls", "init"]).ok();
    let mut start = shell::command(dir.path());
    start.args(["start", "--auth"]).args(LISTENER);
    start.args(["--tls-cert", "tls/server.pem"]);
    start.args(["--tls-key", "tls/server-key.pem"]);
    start.env("PILGRIMAGE_ADMIN_PASSWORD", ADMIN_PASSWORD);
    let node = Node::start_as(start, &dir.path().join("data"), "127.0.0.1:0").await;

    let mut script = script("security", &node);
    script.env("CA_FILE", dir.path().join("tls/ca.pem"));
    script.env("ADMIN_PASSWORD", ADMIN_PASSWORD);
    assert!(script.status().unwrap().success());
}

#[tokio::test]
async fn kafka_records_are_encrypted_at_rest() {
    let dir = tempfile::tempdir().unwrap();
    shell::run(dir.path(), &["keys", "generate", "master.key"]).ok();
    let mut start = shell::command(dir.path());
    start.args(["start", "--master-key-file", "master.key"]);
    start.args(LISTENER);
    let node = Node::start_as(start, &dir.path().join("data"), "127.0.0.1:0").await;
    assert!(script("encryption", &node).status().unwrap().success());
}

#[tokio::test]
async fn a_killed_leader_loses_and_doubles_nothing_for_kafka_clients() {
    run_and_kill("failover", Cluster::start_with(LISTENER).await);
}

#[tokio::test]
#[ignore = "soak: a further drill with a Kafka client"]
async fn a_consumer_reads_in_its_rack_and_misses_nothing_when_that_is_lost() {
    run_and_kill("racks", in_racks(&[]).await);
}

/// Runs a script, and kills the node that it names.
fn run_and_kill(name: &str, mut cluster: Cluster) {
    let mut script = script(name, &cluster.nodes[0]);
    let mut script = script.stdout(Stdio::piped()).spawn().unwrap();
    let mut victim = String::new();
    let mut output = BufReader::new(script.stdout.take().unwrap());
    output.read_line(&mut victim).unwrap();
    // A script that fails earlier names no node.
    if let Some(index) = NAMES.iter().position(|name| *name == victim.trim()) {
        cluster.nodes[index].kill();
    }
    assert!(script.wait().unwrap().success());
}

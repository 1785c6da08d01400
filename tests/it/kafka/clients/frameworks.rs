//! Applications that are written with a framework run unchanged on a cluster.

use super::{LISTENER, script};
use crate::support::cluster::Cluster;

async fn run(name: &str) {
    let cluster = Cluster::start_with(LISTENER).await;
    assert!(script(name, &cluster.nodes[0]).status().unwrap().success());
}

#[tokio::test]
#[ignore = "soak: installs the frameworks"]
async fn quix_streams_keeps_its_state_in_changelog_topics() {
    run("frameworks/use_quixstreams").await;
}

#[tokio::test]
#[ignore = "soak: installs the frameworks"]
async fn a_faststream_service_runs_on_both_of_its_backends() {
    run("frameworks/use_faststream").await;
}

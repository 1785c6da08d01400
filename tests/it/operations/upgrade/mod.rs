//! The data of every release opens whole and takes new writes.
//!
//! `tests/fixtures/README.md` describes what the archives hold.

mod customers;
mod jobs;
mod level;
mod moved;
mod protocols;
mod raise;
mod reminders;
mod retention;
mod secured;
mod tasks;
mod tiered;
pub mod unfinalized;
mod webhooks;

use serde_json::Value;
use tokio::net::{TcpSocket, UdpSocket};

use crate::support::released::{extract, list, opens_whole, single_node_opens, text};
use crate::support::{PATIENCE, own_address, wait_for_within};

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_opens_what_e63c93d_stored() {
    single_node_opens("store-e63c93d").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_opens_what_e63c93d_stored() {
    cluster_opens("store-e63c93d").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_single_node_opens_what_6db1ad5_stored() {
    single_node_opens("store-6db1ad5").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_cluster_opens_what_6db1ad5_stored() {
    cluster_opens("store-6db1ad5").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_single_node_opens_what_a253101_stored() {
    single_node_opens("store-a253101").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_cluster_opens_what_a253101_stored() {
    cluster_opens("store-a253101").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_single_node_opens_what_0a894cf_stored() {
    single_node_opens("store-0a894cf").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_cluster_opens_what_0a894cf_stored() {
    cluster_opens("store-0a894cf").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_single_node_opens_what_780262f_stored() {
    single_node_opens("store-780262f").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_cluster_opens_what_780262f_stored() {
    cluster_opens("store-780262f").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_single_node_opens_what_a651178_stored() {
    single_node_opens("store-a651178").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_cluster_opens_what_a651178_stored() {
    cluster_opens("store-a651178").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_single_node_opens_what_173f570_stored() {
    single_node_opens("store-173f570").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_cluster_opens_what_173f570_stored() {
    cluster_opens("store-173f570").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_single_node_opens_what_05eac2e_stored() {
    single_node_opens("store-05eac2e").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_cluster_opens_what_05eac2e_stored() {
    cluster_opens("store-05eac2e").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_single_node_opens_what_738ea33_stored() {
    single_node_opens("store-738ea33").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_cluster_opens_what_738ea33_stored() {
    cluster_opens("store-738ea33").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_opens_what_79beef0_stored() {
    cluster_opens("store-79beef0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_opens_what_738ea33_stored_at_level_8() {
    cluster_opens("unfinalized-738ea33").await;
}

async fn cluster_opens(archive: &str) {
    let (dir, expected) = extract(archive, "cluster");
    let _reserved = reserve_peers(&expected).await;
    let names = ["n1", "n2", "n3"];
    let peers = names.map(|_| own_address());
    let join = peers.join(",");
    let nodes: Vec<_> = std::iter::zip(names, &peers)
        .map(|(name, peer)| (name, vec!["--peer-listen", peer, "--join", &join]))
        .collect();
    opens_whole(&dir.path().join("cluster"), &nodes, expected).await;
}

/// The nodes try the peer addresses in their metadata until gossip gives them the new ones.
async fn reserve_peers(expected: &Value) -> Vec<(UdpSocket, TcpSocket)> {
    let mut reserved = Vec::new();
    for address in list(&expected["peers"]) {
        reserved.push(reserve(text(address)).await);
    }
    reserved
}

/// Binds `address` without listening, so that no other process gets what is sent there.
/// Waits while another test has it, which may be for the whole of that test.
async fn reserve(address: &str) -> (UdpSocket, TcpSocket) {
    let what = format!("the reservation of {address}");
    wait_for_within(5 * PATIENCE, &what, || async {
        let udp = UdpSocket::bind(address).await.ok()?;
        let tcp = TcpSocket::new_v4().unwrap();
        tcp.set_reuseaddr(true).unwrap();
        tcp.bind(address.parse().unwrap()).ok()?;
        Some((udp, tcp))
    })
    .await
}

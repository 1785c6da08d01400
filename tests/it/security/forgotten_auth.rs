//! Starts without `--auth` on the data of a cluster that has run with it.

use std::path::Path;

use pilgrimage::client::Client;
use pilgrimage::config::{Config, Options};
use pilgrimage::server::Running;

use crate::support::caller::Caller;
use crate::support::server::{ADMIN_PASSWORD, NODE_ID, Server, start_node};
use crate::support::shell::{self, Ran};
use crate::support::tls_site::{Process, Site};
use crate::support::{Node, wait_for};

const BOTH_WAYS: &str = "has run with authentication, which this start would switch off; \
    start it with --auth, or with --auth=false";

/// Runs `pilgrimage start` in `dir`, and requires that it ends with the refusal instead of becoming ready.
async fn assert_refused(dir: &Path, storage: &str, flags: &str) {
    let log = dir.join("refused.log");
    let mut start = shell::command(dir);
    start.arg("start").args(flags.split_whitespace());
    start.stderr(std::fs::File::create(&log).unwrap());
    let mut node = Node::spawn(start, &dir.join(storage), "127.0.0.1:0");
    let status = wait_for("the refusal", || std::future::ready(node.ended())).await;
    let log = std::fs::read_to_string(log).unwrap();
    assert!(status.code() == Some(1) && log.contains(BOTH_WAYS), "{log}");
}

#[tokio::test]
async fn a_secured_directory_starts_only_if_auth_is_switched_on_or_off() {
    let mut server = Server::start().await;
    server.admin.publish("t", "secret").await.success();
    server.node.kill();
    let dir = server.dir.path();
    for flags in ["--id one", "--id one --allow-anonymous --kafka-listen 0"] {
        assert_refused(dir, NODE_ID, flags).await;
    }

    let flags = ["--id", NODE_ID, "--auth=false"];
    let mut open = Node::start_in(&dir.join(NODE_ID), &flags).await;
    let read = Caller::anonymous(&open).read("t").await.ok();
    assert_eq!(read["records"][0]["value"], "secret");
    open.kill();
    // The exception does not outlast its start.
    assert_refused(dir, NODE_ID, "--id one").await;

    let node = start_node(dir, NODE_ID, &[]).await;
    let anonymous = Caller::anonymous(&node);
    anonymous.read("t").await.unauthorized();
    let admin = anonymous.session("admin", ADMIN_PASSWORD).await;
    admin.read("t").await.success();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_embedded_node_refuses_a_secured_directory_too() {
    let mut server = Server::start().await;
    server.node.kill();
    let options = Options {
        id: Some(NODE_ID.into()),
        listen: Some("0".into()),
        storage: Some(server.node.storage().to_owned()),
        ..Options::default()
    };
    let started = Running::start(Config::load(options, None).unwrap()).await;
    let error = started.unwrap_err().to_string();
    assert!(error.contains(BOTH_WAYS), "{error}");
}

#[tokio::test]
async fn an_empty_node_does_not_open_a_secured_cluster_by_joining_it() {
    let server = Server::start().await;
    let (dir, peer) = (server.dir.path(), server.node.peers());
    let key = server.node.storage().join("cluster.key");
    let join = format!("--join {peer} --cluster-secret-file {}", key.display());
    assert_refused(dir, "two", &format!("--id two {join}")).await;

    let two = start_node(dir, "two", &Vec::from_iter(join.split(' '))).await;
    Caller::anonymous(&two).whoami().await.unauthorized();
    server.admin.at(&two).whoami().await.success();
}

#[tokio::test]
async fn a_restored_backup_stays_secured_and_its_hint_says_so() {
    let site = Site::new();
    let node = site.start("--auth").await;
    let password = node.password();
    let client = Client::new(&node.url()).unwrap();
    let session = client.login("admin", password.as_str()).await.unwrap();
    let mut backup = site.command("backup monday");
    backup.env("PILGRIMAGE_TOKEN", session.token.expose());
    Ran::new(&["backup"], backup.output().unwrap()).ok();
    drop(node);

    let restored = site.run("restore monday --storage restored");
    let hinted = restored.text().split_once("start it with: pilgrimage ");
    let hinted = hinted.unwrap().1;
    assert_eq!(hinted, "start --storage restored --auth");
    assert_refused(&site.path(""), "restored", "").await;

    let mut start = site.command(&format!("{hinted} --listen 0"));
    let node = Process::spawn(&mut start).ready().await;
    assert_eq!(site.curl(&(node.url() + "/v1/topics"), "").status, 401);
    assert_eq!(site.status_as_admin(&node.url(), &password), 200);
}

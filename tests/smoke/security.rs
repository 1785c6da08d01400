//! TLS, encryption at rest and browser tokens.

use std::fs;
use std::path::Path;

use serde_json::json;

use crate::support::server::Server;
use crate::support::shell::Shell;
use crate::support::tls_site::{Site, TLS};

#[tokio::test(flavor = "multi_thread")]
async fn only_a_client_that_trusts_the_certificate_connects_over_tls() {
    let site = Site::new();
    let node = site.start(TLS).await;
    let url = format!("{}/readyz", node.url());
    let client = || reqwest::Client::builder().no_proxy();
    let ca = reqwest::Certificate::from_pem(site.read("tls/ca.pem").as_bytes()).unwrap();
    let trusting = client().add_root_certificate(ca).build().unwrap();
    assert_eq!(trusting.get(&url).send().await.unwrap().status(), 200);
    let refused = client().build().unwrap().get(&url).send().await;
    assert!(
        format!("{refused:?}").contains("UnknownIssuer"),
        "{refused:?}"
    );
}

fn any_file_contains(path: &Path, text: &str) -> bool {
    match fs::read_dir(path) {
        Ok(mut entries) => entries.any(|entry| any_file_contains(&entry.unwrap().path(), text)),
        Err(_) => String::from_utf8_lossy(&fs::read(path).unwrap()).contains(text),
    }
}

#[tokio::test]
async fn the_files_of_a_node_show_a_record_only_without_a_master_key() {
    let site = Site::empty();
    site.run("keys generate master.key").ok();
    let key = format!("--master-key-file={}", site.path("master.key").display());
    for flags in [&[][..], &[key.as_str()]] {
        let mut shell = Shell::start(flags).await;
        shell.line("produce vault opens-at-04:17").ok();
        assert_eq!(
            shell.line("consume --topic vault --format raw").text(),
            "opens-at-04:17"
        );
        shell.node.kill();
        assert_eq!(
            any_file_contains(shell.node.storage(), "opens-at-04:17"),
            flags.is_empty()
        );
    }
}

#[tokio::test]
async fn a_browser_token_reads_only_the_records_of_its_key() {
    let server = Server::start().await;
    let (admin, path) = (&server.admin, "/v1/topics/chats/records");
    let records = json!([{"key": "c17", "value": "mine"}, {"key": "c18", "value": "theirs"}]);
    admin.post(path, records).await.success();
    let issued = admin.post("/v1/tokens", json!({"topic": "chats", "key": "c17"}));
    let token = issued.await.success().field("token");
    server.anonymous().get(path).await.expect(401);
    let read = server
        .anonymous()
        .get(&format!("{path}?access_token={token}"))
        .await;
    assert_eq!(read.values(), ["mine"]);
}

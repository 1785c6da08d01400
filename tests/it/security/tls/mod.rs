//! TLS as curl sees it, with the certificates of `pilgrimage tls`.

mod certificates;
mod compose;
mod push;
mod start;

use std::future::ready;
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use pilgrimage_cluster::ClusterSecret;

use crate::support::tls_site::{Process, Site, TLS};
use crate::support::{binary, own_port, wait_until};

/// curl's exit code for a certificate that it does not trust.
const UNTRUSTED: i32 = 60;

/// Requests `/healthz` from the node at `url` under another host name, and returns curl's exit code.
fn exit_for_name(site: &Site, url: &str, name: &str) -> i32 {
    let port = url.rsplit(':').next().unwrap();
    let resolve = format!("--resolve {name}:{port}:127.0.0.1");
    site.curl(&format!("https://{name}:{port}/healthz"), &resolve)
        .exit
}

#[tokio::test]
async fn curl_verifies_the_certificate_and_negotiates_http2() {
    let site = Site::new();
    let node = site.start(TLS).await;
    let url = node.url();
    assert!(url.starts_with("https://127.0.0.1:"), "{url}");
    assert!(site.read("state/brokers/broker1.json").contains(&url));
    let nodes = site.curl(&format!("{url}/v1/nodes"), "").json();
    assert_eq!(nodes["nodes"][0]["url"], url);

    // Larger than the buffers on the way.
    let value = "0123456789".repeat(90_000);
    site.write("value", &value);
    let modes = [("", "2"), ("--http1.1", "1.1"), ("--tls-max 1.2", "2")];
    for (offset, (flags, version)) in modes.into_iter().enumerate() {
        let topic = format!("{url}/v1/topics/t");
        let upload = format!("{flags} --data-binary @value");
        let sent = site.curl(&format!("{topic}/publish"), &upload);
        assert_eq!((sent.status, &*sent.version), (200, version), "{sent:?}");
        let read = site.curl(&format!("{topic}/partitions/0/records/{offset}"), flags);
        assert!(read.body.contains(&value), "{}", read.status);
    }

    assert_eq!(exit_for_name(&site, &url, "localhost"), 0);
    assert_eq!(exit_for_name(&site, &url, "node.test"), 0);
    assert_eq!(exit_for_name(&site, &url, "other.test"), UNTRUSTED);
    assert_eq!(Site::new().curl(&url, "").exit, UNTRUSTED);

    let plain = site.curl(&url.replace("https:", "http:"), "");
    assert_eq!((plain.exit, plain.status), (0, 400));
    assert!(plain.body.contains("use https://"), "{plain:?}");
}

#[tokio::test]
async fn a_new_certificate_is_served_without_a_restart_and_a_broken_one_is_not() {
    let site = Site::new();
    let mut node = site.start(TLS).await;
    let url = node.url();
    site.write("tls/server-key.pem", &site.read("tls/ca-key.pem"));
    node.wait_for_output("the key does not match").await;
    assert_eq!(exit_for_name(&site, &url, "node.test"), 0);

    site.run("tls server --force --host renewed.test").ok();
    node.wait_for_output("TLS certificates reloaded").await;
    assert_eq!(exit_for_name(&site, &url, "renewed.test"), 0);
    assert_eq!(exit_for_name(&site, &url, "node.test"), UNTRUSTED);
}

#[tokio::test]
async fn a_client_certificate_is_optional_and_names_the_user() {
    let site = Site::new();
    for line in [
        "tls client admin",
        "tls client nobody",
        "tls init --dir other",
        "tls client admin --dir other",
    ] {
        site.run(line).ok();
    }
    let flags = format!("{TLS} --tls-client-ca tls/ca.pem");
    let node = site.start(&flags).await;
    let whoami = |name: &str| {
        let flags = format!("--cert {name}.pem --key {name}-key.pem");
        site.curl(&format!("{}/v1/whoami", node.url()), &flags)
    };
    assert_eq!(whoami("tls/client-admin").json()["name"], "admin");
    assert_eq!(whoami("tls/client-nobody").status, 401);
    // These fail in the handshake: another CA, and a certificate that is not for clients.
    assert_eq!(whoami("other/client-admin").status, 0);
    assert_eq!(whoami("tls/server").status, 0);

    let anonymous = site.curl(&format!("{}/v1/topics", node.url()), "");
    assert_eq!(anonymous.status, 401);
    assert_eq!(site.status_as_admin(&node.url(), &node.password()), 200);
}

#[tokio::test]
async fn a_node_that_waits_for_its_cluster_responds_over_tls() {
    let site = Site::new();
    ClusterSecret::read_or_create(&site.path("tls")).unwrap();
    let silent_peer = TcpListener::bind("127.0.0.1:0").unwrap();
    let (peer, port) = (silent_peer.local_addr().unwrap(), own_port());
    let line = format!(
        "start --auth {TLS} --listen {port} --join {peer} --cluster-secret-file tls/cluster.key"
    );
    let _node = Process::spawn(&mut site.command(&line));
    let get = |path: &str| site.curl(&format!("https://127.0.0.1:{port}{path}"), "");
    wait_until("/healthz", || ready(get("/healthz").status == 200)).await;
    let refused = get("/v1/topics");
    assert_eq!((refused.exit, refused.status), (0, 503));
    assert!(refused.body.contains("the node is starting"), "{refused:?}");
}

#[tokio::test]
async fn connections_without_a_handshake_keep_no_client_out() {
    let site = Site::new();
    let mut start = Command::new("sh");
    let script = format!("ulimit -n 256 && exec \"$0\" start --listen 0 {TLS}");
    start
        .args(["-c", &script, binary()])
        .current_dir(site.path(""))
        .env("PILGRIMAGE_STATE_DIR", site.path("state"));
    let node = Process::spawn(&mut start).ready().await;
    let (url, address) = (
        node.url() + "/v1/topics",
        node.url().replace("https://", ""),
    );
    // More than three eighths of the open files.
    let _idle = [(); 120].map(|()| TcpStream::connect(&address).unwrap());
    assert_eq!(site.curl(&url, "").status, 200);
}

#[test]
fn keys_are_private_and_no_file_is_replaced_without_force() {
    let site = Site::new();
    site.run("tls client ada").ok();
    for name in ["ca", "server", "client-ada"] {
        let key = site.path(&format!("tls/{name}-key.pem"));
        assert_eq!(key.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
    let ca = site.read("tls/ca.pem");
    for (line, code, why) in [
        ("tls init", 1, "tls/ca.pem exists"),
        ("tls server", 1, "tls/server.pem exists"),
        ("tls client ada", 1, "tls/client-ada.pem exists"),
        ("tls client ada --dir absent", 1, "absent/ca.pem"),
        ("tls client ../ada", 2, "a user name is"),
        ("tls init --host node:8080", 2, "without scheme and port"),
    ] {
        site.run(line).failed(code, why);
    }
    assert_eq!(site.read("tls/ca.pem"), ca);
    site.run("tls init --force").ok();
    assert_ne!(site.read("tls/ca.pem"), ca);
    site.write("tls/ca.pem", &ca);
    site.run("tls client bob").failed(1, "are not a pair");
}

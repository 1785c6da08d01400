//! Starting with authentication: the modes, the first admin password, and its reset.

use std::future::ready;
use std::os::unix::fs::PermissionsExt;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::support::tls_site::{Process, Site, TLS};
use crate::support::wait_until;

#[tokio::test]
async fn the_first_start_generates_the_admin_password_and_a_reset_replaces_it() {
    let site = Site::new();
    let node = site.start("--auth --log-level debug").await;
    let (file, first) = (node.password_file().unwrap(), node.password());
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(site.curl(&(node.url() + "/v1/topics"), "").status, 401);
    assert_eq!(site.status_as_admin(&node.url(), &first), 200);
    assert!(!node.output().contains(&first));
    drop(node);

    // A password that is given later changes nothing.
    site.write("password", "\u{feff}second-password\r\n");
    let node = site.start("--auth --admin-password-file password").await;
    assert_eq!(node.password_file(), None);
    assert_eq!(site.status_as_admin(&node.url(), &first), 200);
    drop(node);

    let reset = "--auth --reset-admin-password";
    let with_file = format!("{reset} --admin-password-file password");
    let node = site.start(&with_file).await;
    assert_eq!(site.status_as_admin(&node.url(), "second-password"), 200);
    assert_eq!(site.status_as_admin(&node.url(), &first), 401);
    drop(node);

    let node = site.start(reset).await;
    assert_eq!(site.status_as_admin(&node.url(), &node.password()), 200);
    assert_eq!(site.status_as_admin(&node.url(), "second-password"), 401);
}

#[tokio::test]
async fn a_listener_beyond_loopback_requires_credentials_by_default() {
    let site = Site::new();
    let mut start = site.command("start --listen 0.0.0.0:0 --allow-plaintext");
    start.env("PILGRIMAGE_ADMIN_PASSWORD", "from-the-environment");
    let node = Process::spawn(&mut start).ready().await;
    let url = node.url();
    assert_eq!(node.password_file(), None);
    assert_eq!(site.curl(&format!("{url}/v1/topics"), "").status, 401);
    assert_eq!(site.status_as_admin(&url, "from-the-environment"), 200);
    assert!(node.output().contains("TLS is off"));
}

#[test]
fn a_start_with_unsafe_or_unusable_settings_is_refused() {
    let site = Site::new();
    site.write("short", "short\n");
    for (flags, code, why) in [
        ("--auth --admin-password-file short", 2, "8 to 1024 bytes"),
        ("--listen 0.0.0.0:0", 2, "--allow-plaintext"),
        ("--auth --admin-password-file absent", 2, "absent: No such"),
        ("--tls-cert absent --tls-key absent", 1, "tls_cert absent"),
        (
            "--tls-cert tls/server.pem --tls-key tls/ca-key.pem",
            1,
            "does not match",
        ),
    ] {
        site.run(&format!("start {flags}")).failed(code, why);
        assert!(!site.path("data").exists(), "{flags}");
    }
}

#[test]
fn test_mode_checks_authentication_and_tls() {
    let site = Site::new();
    let ran = site.run(&format!("start --test-mode --auth {TLS}"));
    for line in ["at https://", "got 401", "Test passed."] {
        assert!(ran.text().contains(line), "{}", ran.text());
    }
}

#[tokio::test]
async fn three_local_nodes_share_authentication_and_tls() {
    let site = Site::new();
    let flags = format!("--nodes 3 --auth {TLS}");
    let urls = |cluster: &Process| -> Vec<String> {
        let nodes = cluster.field("Nodes").unwrap();
        nodes.split(", ").map(str::to_owned).collect()
    };
    let cluster = site.start(&flags).await;
    assert_eq!(urls(&cluster).len(), 3);
    for url in urls(&cluster) {
        assert!(url.starts_with("https://"), "{url}");
        assert_eq!(site.curl(&format!("{url}/v1/topics"), "").status, 401);
        assert_eq!(site.status_as_admin(&url, &cluster.password()), 200);
    }
    drop(cluster);

    site.write("password", "reset-password\n");
    let reset = format!("{flags} --reset-admin-password --admin-password-file password");
    let mut cluster = site.start(&reset).await;
    for url in urls(&cluster) {
        wait_until("the reset", || {
            ready(site.status_as_admin(&url, "reset-password") == 200)
        })
        .await;
    }
    let entry: Value = serde_json::from_str(&site.read("state/brokers/broker1.json")).unwrap();
    let pid = i32::try_from(entry["pid"].as_i64().unwrap()).unwrap();
    let arguments = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap();
    assert!(!arguments.contains("reset-password") && !cluster.output().contains("reset-password"));

    // A node that is restarted after a crash does not repeat the reset.
    let url = cluster.url();
    let change = r#"--user admin:reset-password -X PUT -H content-type:application/json
        --data {"password":"changed-password"}"#;
    let changed = site.curl(&format!("{url}/v1/users/admin"), change);
    assert_eq!(changed.status, 200, "{changed:?}");
    kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
    cluster.wait_for_output("broker1 is back").await;
    assert_eq!(site.status_as_admin(&url, "changed-password"), 200);
}

//! `export`, `diff`, `apply` and `start --apply` against real nodes.

use std::os::unix::fs::PermissionsExt;

use serde_json::{Value, json};

use super::subscriptions::Endpoint;
use crate::support::shell::Ran;
use crate::support::tls_site::{Process, Site, TLS};

const PASSWORD: &str = "planted-admin-Vq3x";
const ORDER: &str = r#"{"type": "object", "required": ["id"]}"#;

const SHOP: &str = r#"
topics:
  orders: &kept
    partitions: 3
    retention_ms: 720h
    schema: {value: {subject: orders-value}}
  returns: {<<: *kept, partitions: 1, autoscaling: {max_partitions: 4}}
  prices: {cleanup: compact, segment_bytes: 1MiB}
  reports:
schemas:
  orders-value:
    compatibility: FULL
    versions:
      - {schemaType: JSON, schema: {file: order.json}}
  a-line:
    versions:
      - schema: '{"type": "record", "name": "Line", "fields": [{"name": "price", "type": "Money"}]}'
        references: [{name: Money, subject: money, version: 1}]
  money:
    compatibility: NONE
    versions:
      - schema: '{"type": "fixed", "name": "Money", "size": 8}'
      - schema: '"string"'
queues:
  packing: {topics: [returns, orders], key_ordered: true, lock: 60s, dead_letter: ""}
subscriptions:
  shipping:
    topics: [orders]
    start: latest
    url: {env: SHIPPING_URL}
    headers: {Authorization: {env: TOKEN}}
    pause_after: 72h
    stable_ids: true
    filter: {any_json: ["/id:1", "/id:2"]}
schedules:
  nightly:
    topic: reports
    cron: "0  3 * * *"
    timezone: europe/berlin
    record: {key: 007, value: {total: 1.10, id: 123456789012345678901, note: "no"}}
users:
  shop: {roles: [viewer, producer], password: {env: SHOP_PASSWORD}}
acls:
  - {principal: shop, effect: allow, operations: [write, read], resource: topic, name: orders}
"#;

/// A directory with the shop's file, and the secrets that it refers to.
struct Shop {
    site: Site,
    endpoint: Endpoint,
}

impl Shop {
    fn new(site: Site) -> Self {
        site.write("shop.yaml", SHOP);
        site.write("order.json", ORDER);
        let endpoint = Endpoint::start();
        Self { site, endpoint }
    }

    fn command(&self, line: &str) -> std::process::Command {
        let mut command = self.site.command(line);
        command
            .env("SHIPPING_URL", format!("{}?key=planted", self.endpoint.url))
            .env("SHIPPING_HEADERS", "Authorization: planted")
            .env("TOKEN", "planted")
            .env("SHOP_PASSWORD", "planted-shop-password");
        command
    }

    fn run(&self, line: &str) -> Ran {
        Ran::new(&[line], self.command(line).output().unwrap())
    }

    async fn start(&self, flags: &str) -> Process {
        let line = format!("start --listen 0 --push-allow 127.0.0.1/32 {flags}");
        Process::spawn(&mut self.command(&line)).ready().await
    }

    /// Logs in as admin, and returns the flag that names the node.
    fn log_in(&self, node: &Process, password: &str, flags: &str) -> String {
        self.site.write("password", password);
        let at = format!("--url {} {flags}", node.url());
        let mut login = self.command(&format!("login -u admin --password-stdin {at}"));
        login.stdin(std::fs::File::open(self.site.path("password")).unwrap());
        Ran::new(&["login"], login.output().unwrap()).ok();
        at
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn applying_twice_changes_nothing_and_an_export_recreates_the_cluster() {
    let shop = Shop::new(Site::empty());
    let one = shop.start("--auth --id one -s one").await;
    let at = shop.log_in(&one, &one.password(), "");
    let run = |line: &str| shop.run(&format!("{line} {at}"));

    assert_eq!(run("diff -f shop.yaml --check").code, Some(6));
    run("apply -f shop.yaml").failed(2, "shop.yaml:27: subscription shipping: name a directory");
    assert_eq!(run("export -o json").json()["topics"], Value::Null);
    let applied = run("apply -f shop.yaml --secrets-out secrets");
    assert!(
        applied.text().ends_with("12 changes applied."),
        "{}",
        applied.text()
    );
    assert!(!applied.text().contains("planted"));
    assert!(
        shop.site
            .read("secrets/shipping.secret")
            .starts_with("whsec_")
    );
    let secret = shop
        .site
        .path("secrets/shipping.secret")
        .metadata()
        .unwrap();
    assert_eq!(secret.permissions().mode() & 0o777, 0o600);
    let again = run("apply -f shop.yaml");
    assert_eq!((again.text(), again.err.as_str()), ("No changes.", ""));

    run(r#"produce orders --format json {"id":1}"#).ok();
    shop.endpoint.request(1).await;

    // The history of this subject does not meet its present rule.
    shop.site
        .write("shop.yaml", &SHOP.replace("NONE", "BACKWARD"));
    assert!(
        run("apply -f shop.yaml")
            .text()
            .contains("compatibility: NONE -> BACKWARD")
    );
    let exported = run("export").text().to_owned();
    assert!(!exported.contains("planted"), "{exported}");
    for exact in [
        "total: 1.10",
        "id: 123456789012345678901",
        "pause_after: 3d",
        "stable_ids: true",
    ] {
        assert!(exported.contains(exact), "{exported}");
    }
    shop.site.write("exported.yaml", &format!("{exported}\n"));
    assert_eq!(run("diff -f exported.yaml --check").text(), "No changes.");
    shop.site
        .write("exported.json", run("export -o json").text());
    assert_eq!(run("diff -f exported.json --check").text(), "No changes.");

    let two = shop.start("--auth --id two -s two").await;
    let at = shop.log_in(&two, &two.password(), "");
    let run = |line: &str| shop.run(&format!("{line} {at}"));
    run("apply -f exported.yaml --secrets-out secrets").failed(2, "shipping.secret exists");
    run("apply -f exported.yaml --secrets-out others").ok();
    assert_eq!(run("export").text(), exported);

    let text = "topics: {wide: {replication_factor: 5}}
acls:
  - {principal: shop, effect: allow, operations: [all], resource: topic, name: wide}
  - {principal: shop, effect: deny, operations: [write], resource: topic, name: wide}";
    shop.site.write("wide.yaml", text);
    let applied = run("apply -f wide.yaml");
    assert!(
        applied
            .text()
            .contains("deny shop to write topic wide\ncreate acl allow")
    );
    shop.site
        .write("wide.yaml", "topics: {wide: {auto_replication: true}}");
    run("apply -f wide.yaml").failed(2, "keeps fewer copies");

    // The caller's new password ends its session, so it is sent last.
    let text = "users: {admin: {password: {env: SHOP_PASSWORD}}}\nqueues: {late: {}}";
    shop.site.write("own.yaml", text);
    run("apply -f own.yaml --update-secrets").ok();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistake_is_named_with_its_line_before_anything_changes() {
    let shop = Shop::new(Site::empty());
    let node = shop.start("--apply shop.yaml").await;
    assert!(node.output().contains("users and acls are skipped"));
    let run = |line: &str| shop.run(&format!("{line} --url {}", node.url()));
    let before = run("export").text().to_owned();
    let incompatible = r#"schemas: {orders-value: {versions: [{schemaType: JSON, schema: '{"type": "string"}'}]}}"#;
    for (third_line, says) in [
        ("  a: {partitons: 2}", "did you mean partitions?"),
        (
            "  a: {cleanup: compact, retention_ms: 1d}",
            "does not apply",
        ),
        ("  a: {schema: {value: {subject: none}}}", "no subject none"),
        ("  orders: {partitions: 2}", "cannot shrink from 3 to 2"),
        ("  orders: {retention_ms: 1d}", "needs --allow-loss"),
        (
            "queues: {packing: {key_ordered: false}}",
            "cannot be turned off",
        ),
        ("queues: {packing: {max_deliveries: 0}}", "must be between"),
        (
            "subscriptions: {s: {topics: [a], start: latest, url: {env: UNSET}}}",
            "UNSET is not set",
        ),
        (
            "schedules: {s: {topic: a, cron: 61 * * * *, record: {value: 1}}}",
            "minute",
        ),
        ("queues: {packing: {max_deliveries: 1}}", "--allow-loss"),
        (
            "schedules: {nightly: {topic: reports, missed: skip, record: {value: 1}}}",
            "--allow-loss",
        ),
        (incompatible, "not compatible"),
    ] {
        let text = format!("\u{feff}topics:\r\n  first: {{}}\r\n{third_line}\r\n");
        shop.site.write("bad.yaml", &text);
        let ran = run("apply -f bad.yaml");
        ran.failed(2, "bad.yaml:3: ");
        ran.failed(2, says);
    }
    assert_eq!(run("export").text(), before);

    let text = "subscriptions: {shipping: {url: 'http://u:planted@127.0.0.1:1/a?planted', headers: {A: planted}}}";
    shop.site.write("literal.yaml", text);
    let diff = run("diff -f literal.yaml");
    assert!(diff.text().contains("-> http://127.0.0.1:1/a\n"));
    assert!(!diff.text().contains("planted"), "{}", diff.text());

    let text = "topics: {orders: {retention_ms: 1d}}\nsubscriptions: {shipping: {concurrency: 2}}";
    shop.site.write("less.yaml", text);
    let diff = run("diff -f less.yaml --all");
    assert!(
        diff.text().contains("retention_ms: 30d -> 1d"),
        "{}",
        diff.text()
    );
    assert!(diff.err.contains("not in the file: queue packing"));
    run("subscription pause shipping").ok();
    run("apply -f less.yaml --allow-loss").ok();
    let shipping = run("subscription describe shipping -o json").json();
    assert_eq!(
        (&shipping["concurrency"], &shipping["state"]),
        (&json!(2), &json!("paused"))
    );
    let file = run("export -o json").json();
    assert_eq!(file["topics"]["orders"]["retention_ms"], "1d");

    let schema: Value = shop.run("export --json-schema").json();
    let fields = &schema["properties"]["subscriptions"]["additionalProperties"]["properties"];
    assert_eq!(fields["filter"]["properties"]["any_json"]["type"], "array");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secured_node_starts_with_its_definitions_and_a_restart_undoes_no_change() {
    let shop = Shop::new(Site::new());
    shop.run("start --nodes 3 --apply shop.yaml")
        .failed(2, "--apply is for a single node");
    let flags = format!("--auth {TLS} --apply shop.yaml --secrets-out secrets");
    let node = shop.start(&flags).await;
    let password = node.password();
    let at = shop.log_in(&node, &password, "--ca-file tls/ca.pem");
    let run = |line: &str| shop.run(&format!("{line} {at}"));
    assert_eq!(run("diff -f shop.yaml --check").text(), "No changes.");
    assert_eq!(run("api-key list -o json").json(), json!([]));
    let secret = shop.site.read("secrets/shipping.secret");
    run(r#"produce orders --format json {"id":2}"#).ok();
    shop.endpoint.request(1).await;
    run("queue set packing --lock 2m").ok();
    let delete = format!("--user admin:{password} -X DELETE");
    let user = format!("{}/v1/users/shop", node.url());
    assert!(shop.site.curl(&user, &delete).status < 300);
    let change = format!(r#"--user admin:{password} -X PUT --json {{"password":"{PASSWORD}"}}"#);
    let changed = shop
        .site
        .curl(&format!("{}/v1/users/admin", node.url()), &change);
    assert_eq!(changed.status, 200);
    drop(node);

    shop.site.write(
        "shop.yaml",
        &SHOP.replace("  reports:", "  reports:\n  later:"),
    );
    let node = shop.start(&flags).await;
    assert!(node.output().contains("queue packing: lock is 2m, not 1m"));
    let at = shop.log_in(&node, PASSWORD, "--ca-file tls/ca.pem");
    let diff = shop.run(&format!("diff -f shop.yaml {at}"));
    let diff = diff.text();
    assert!(diff.starts_with("create user shop\n"), "{diff}");
    assert!(
        diff.ends_with("change queue packing\n  lock: 2m -> 1m\n3 changes to apply."),
        "{diff}"
    );
    assert_eq!(shop.site.read("secrets/shipping.secret"), secret);
}

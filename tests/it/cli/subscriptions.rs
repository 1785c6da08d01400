//! `pilgrimage subscription` against a real node and a receiver on loopback.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use serde_json::{Value, json};

use crate::support::receiver::{self, Receiver, Request};
use crate::support::server::Server;
use crate::support::shell::{self, Ran, Shell};
use crate::support::wait_until;

/// A receiver whose status a test can change.
pub(crate) struct Endpoint {
    pub(crate) url: String,
    status: Arc<AtomicU16>,
    receiver: Receiver,
}

impl Endpoint {
    pub(crate) fn start() -> Self {
        let status = Arc::new(AtomicU16::new(200));
        let chosen = status.clone();
        let receiver = Receiver::start(move |_| receiver::status(chosen.load(Ordering::SeqCst)));
        let url = format!("{}/hook", receiver.url);
        Self {
            url,
            status,
            receiver,
        }
    }

    pub(crate) fn respond_with(&self, status: u16) {
        self.status.store(status, Ordering::SeqCst);
    }

    /// Waits for the `number`th request, counted from 1.
    pub(crate) async fn request(&self, number: usize) -> Request {
        self.receiver.wait("/hook", number).await.remove(number - 1)
    }
}

fn subscription(shell: &Shell, arguments: &str) -> Ran {
    let line = format!("subscription {arguments}");
    shell.run(&line.split_whitespace().collect::<Vec<_>>())
}

/// The lines of the output, with single spaces between their words.
fn lines(ran: &Ran) -> Vec<String> {
    let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    ran.text().lines().map(words).collect()
}

fn assert_has(found: &Value, expected: &Value) {
    for (name, value) in expected.as_object().unwrap() {
        assert_eq!(&found[name], value, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn create_sends_every_option_and_set_changes_only_what_is_named() {
    let (shell, endpoint) = (Shell::start(&[]).await, Endpoint::start());
    let run = |arguments: &str| subscription(&shell, arguments);
    let url = &endpoint.url;
    let headers = "\u{feff}Authorization: Bearer a:b \r\n\r\nX-Team: billing\r\n";
    std::fs::write(shell.dir.path().join("headers"), headers).unwrap();
    let produce = |values: &str| {
        let line = ["produce", "orders", "--format", "json"];
        shell.feed(&line, values.as_bytes()).ok();
    };
    produce(r#"{"city":"Bern","n":0}"#);

    let created = run(&format!(
        "create billing {url}?token=t -t orders -t refunds --start latest --key-ordered --concurrency 3 --rate-limit 50 \
         --timeout 5s --max-deliveries 4 --backoff 2s --max-backoff 1m --filter-json /city=Bern -H @headers -H x-env:test"
    ));
    assert!(created.text().starts_with("whsec_") && created.text().lines().count() == 1);
    assert!(created.err.contains("cannot be shown again"));
    let mut expected = json!({
        "secret": null, "topics": ["orders", "refunds"], "url": url, "key_ordered": true, "concurrency": 3,
        "rate_limit": 50, "timeout_ms": 5000, "max_deliveries": 4, "backoff_ms": 2000, "max_backoff_ms": 60_000,
        "filter": {"json": ["/city:\"Bern\""]}, "header_count": 3, "batch": 1,
    });
    assert_has(&run("describe billing -o json").json(), &expected);

    let bern = r#"{"city":"Bern","n":2}"#;
    produce(r#"{"city":"Graz","n":1}"#);
    produce(bern);
    let request = endpoint.request(1).await;
    assert_eq!(request.text(), bern);
    assert!(request.is_signed_with(created.text()));
    let extra = ["authorization", "x-team", "x-env"].map(|name| request.header(name));
    assert_eq!(extra, ["Bearer a:b", "billing", "test"]);

    run(&format!("create billing {url} -t other")).failed(4, "subscription set");
    expected["batch"] = json!(20);
    assert_has(&run("set billing --batch 20 -o json").json(), &expected);
    expected["filter"] = json!({"key": "k", "header": ["a:b"], "text": "x"});
    let replace = "set billing --filter-key k --filter-header a=b --filter-text x -o json";
    run(replace).failed(4, "json /city");
    let filtered = run(&format!("{replace} --force"));
    assert_has(&filtered.json(), &expected);
    expected["filter"] = json!({"any_header": ["a:b", "a:c"], "any_json": ["/n:1"]});
    expected["pause_after_ms"] = json!(60_000);
    expected["stable_ids"] = json!(false);
    let any = "--filter-any-header a=b --filter-any-header a=c --filter-any-json /n=1";
    let filtered = run(&format!(
        "set billing {any} --force --pause-after 1m --stable-ids false -o json"
    ));
    assert_has(&filtered.json(), &expected);
    (expected["filter"], expected["header_count"]) = (json!({}), json!(0));
    assert_has(
        &run("set billing --no-filter --no-headers -o json").json(),
        &expected,
    );

    let rotated = run("rotate-secret billing --overlap 1h");
    assert!(rotated.text().starts_with("whsec_") && rotated.text() != created.text());
    assert!(rotated.err.contains("also signs until"));

    let malformed = run("set billing -H hunter2");
    malformed.failed(2, "NAME: VALUE");
    assert!(!malformed.err.contains("hunter2"));
    run("set billing -H a:1 -H A:2").failed(2, "repeats");
    run("set billing -H @missing").failed(2, "read missing");
    run("set billing --concurrency 0").failed(4, "concurrency");
    run("create other not-a-url -t orders").failed(4, "url is not valid");
    run(&format!("set biling --endpoint {url}")).failed(3, "subscription list");
    assert_eq!(run("list -o ndjson").text().lines().count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_is_tested_paused_redriven_and_deleted() {
    let (shell, endpoint) = (Shell::start(&[]).await, Endpoint::start());
    let run = |arguments: &str| subscription(&shell, arguments);
    let url = &endpoint.url;
    run(&format!(
        "create billing {url} -t orders --max-deliveries 1"
    ))
    .ok();
    assert!(
        run("test billing")
            .text()
            .contains("accepted the test delivery: status 200")
    );
    assert_eq!(endpoint.request(1).await.header("pilgrimage-test"), "true");

    endpoint.respond_with(500);
    run("test billing").failed(1, "500");
    let tested = run("test billing -o json");
    let attempt: Value = serde_json::from_slice(&tested.out).unwrap();
    assert_eq!((tested.code, &attempt["status"]), (Some(1), &json!(500)));

    shell.run(&["produce", "orders", "first"]).ok();
    wait_until("a dead letter", || async {
        lines(&run("dead-letters billing")).len() == 2
    })
    .await;
    let letter = &lines(&run("dead-letters billing"))[1];
    assert!(
        letter.contains(" orders/0:0 1 ") && letter.contains("500"),
        "{letter}"
    );
    let described = lines(&run("describe billing"));
    let last_error = described.iter().find(|line| line.starts_with("Last error"));
    assert!(last_error.unwrap().contains("500"), "{described:?}");
    assert!(
        described.last().unwrap().contains(" orders/0:0 1 1 "),
        "{described:?}"
    );

    assert_eq!(run("pause billing").text(), "subscription billing paused");
    endpoint.respond_with(200);
    assert_eq!(run("redrive billing").text(), "1 dead letters redriven");
    assert_eq!(run("dead-letters billing -o json").json(), json!([]));
    let row = format!("billing paused orders 1 0.0 1 {url}");
    assert_eq!(
        lines(&run("list")),
        ["NAME STATE TOPICS BACKLOG RECORDS/S DEAD ENDPOINT", &row]
    );
    assert_eq!(run("resume billing").text(), "subscription billing resumed");
    // After three tests and the failed delivery.
    assert_eq!(endpoint.request(5).await.text(), "first");

    wait_until("kept attempts", || async {
        lines(&run("attempts billing --since -1h")).len() == 3
    })
    .await;
    let failed = lines(&run("attempts billing --failed --message orders/0:0"));
    assert!(failed.len() == 2 && failed[1].contains("500"), "{failed:?}");
    assert!(run("attempts billing -n 1").err.contains("raise --limit"));
    assert!(
        run("resend billing orders/0:0")
            .text()
            .contains("status 200")
    );
    run("resend billing orders/0:9").failed(3, "no such record");
    assert_eq!(
        run("retry billing").text(),
        "subscription billing is retrying now"
    );
    run("replay billing --since -1h").ok();
    assert_eq!(endpoint.request(7).await.text(), "first");

    assert_eq!(run("delete billing").text(), "subscription billing deleted");
    assert_eq!(run("list -o json").json(), json!([]));
    for action in [
        "describe",
        "pause",
        "resume",
        "test",
        "rotate-secret",
        "attempts",
        "retry",
        "dead-letters",
        "redrive",
        "delete",
    ] {
        run(&format!("{action} billing")).failed(3, "`pilgrimage subscription list`");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn set_creates_a_missing_subscription_that_gets_the_stored_records_only_on_request() {
    let (shell, endpoint) = (Shell::start(&[]).await, Endpoint::start());
    shell.run(&["produce", "orders", "old"]).ok();
    let set = format!("set billing --endpoint {} -t orders", endpoint.url);
    subscription(&shell, &set).failed(4, "start is needed");
    let created = subscription(&shell, &format!("{set} --start earliest"));
    assert!(created.text().starts_with("whsec_"));
    assert!(!subscription(&shell, &set).text().contains("whsec_"));
    assert_eq!(endpoint.request(1).await.body, b"old"[..]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endpoint_that_is_given_as_the_url_of_the_node_gets_no_token() {
    let server = Server::start_with(&["--push-allow", "127.0.0.1/32"]).await;
    let (endpoint, node) = (Endpoint::start(), server.node.url());
    let run = |line: &str, url: &str| {
        let line = Vec::from_iter(line.split(' ').chain(["--url", url]));
        let mut command = shell::command(server.dir.path());
        command.env("PILGRIMAGE_TOKEN", server.admin.token());
        Ran::new(&line, command.args(&line).output().unwrap())
    };
    let create = format!("subscription create acme {} -t invoices", endpoint.url);
    run(&create, &node).ok();
    let changed = run("subscription set acme --batch 20 -o json", &node);
    assert_eq!(changed.json()["batch"], 20);
    run("source list", &node).ok();

    let lines = [
        &create,
        "subscription set acme",
        "subscription set acme --batch 30",
        "subscription test acme",
        "source set shop",
    ];
    for (line, status) in lines.into_iter().zip([200, 401, 404, 204, 200]) {
        endpoint.respond_with(status);
        run(line, &endpoint.url).failed(2, "does not respond as one");
    }
    let probes = endpoint.receiver.at("/hook/v1/whoami");
    assert_eq!(probes.len(), lines.len());
    assert!(
        probes
            .iter()
            .all(|it| !it.headers.contains_key("authorization"))
    );
    assert!(
        endpoint
            .receiver
            .at("/hook/v1/subscriptions/acme")
            .is_empty()
    );
    // The endpoint may be another cluster.
    for path in ["/hooks/shop", "/v1/topics/in/publish"] {
        run("subscription set acme", &format!("{node}{path}")).failed(2, "--endpoint");
    }
}

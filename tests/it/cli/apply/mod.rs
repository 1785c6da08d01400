//! `apply` on the second day: after a file has changed, the cluster is what it says, or the command says what is not.

mod many;
mod property;
mod prune;
mod two_teams;

use axum::handler::HandlerWithoutStateExt;
use axum::http::{Method, StatusCode, Uri};
use bytes::Bytes;
use serde_json::{Value, json};

use crate::support::caller::Caller;
use crate::support::server::Server;
use crate::support::shell::{self, Ran, Shell};
use crate::support::{ANY_PORT, Node, eventually, require};

/// A node with authentication, and a directory for files.
struct Team(Server);

impl Team {
    async fn start() -> Self {
        Self(Server::start_with(&["--push-allow", "127.0.0.1/32"]).await)
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.0.dir.path().join(name), text).unwrap();
    }

    /// An endpoint for subscriptions that get no records.
    fn endpoint(&self) -> String {
        format!("{}/healthz", self.0.node.url())
    }

    fn run_as(&self, caller: &Caller, line: &str) -> Ran {
        let mut command = shell::command(self.0.dir.path());
        command
            .args(line.split(' '))
            .env("PILGRIMAGE_URL", self.0.node.url());
        command.env("PILGRIMAGE_TOKEN", caller.token());
        Ran::new(&[line], command.output().unwrap())
    }

    fn run(&self, line: &str) -> Ran {
        self.run_as(&self.0.admin, line)
    }
}

#[track_caller]
fn assert_says(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}

#[tokio::test]
async fn a_narrowed_right_and_a_reverted_schema_are_reported_until_they_are_pruned() {
    let team = Team::start().await;
    let admin = &team.0.admin;
    let worker = admin.user("worker", &[]).await;
    let write = |operations: &str, versions: &str| {
        let rule = format!(
            "principal: worker, effect: allow, operations: [{operations}], resource: topic, name: t"
        );
        let text = format!(
            "topics: {{t: {{}}}}\nacls: [{{{rule}}}]\nschemas: {{s: {{versions: [{versions}]}}}}"
        );
        team.write("d.yaml", &text);
    };
    write("read, write", r#"{schema: '"int"'}, {schema: '"long"'}"#);
    assert_says(team.run("apply -f d.yaml").text(), "(widens access)");
    write("read", r#"{schema: '"int"'}"#);
    let applied = team.run("apply -f d.yaml");
    assert!(!applied.text().contains("widens"));
    assert_says(&applied.err, "read,write topic t allows more");
    assert_says(&applied.err, "schema s: its latest version, 2,");
    assert_eq!(team.run("diff -f d.yaml --prune --check").code, Some(6));
    team.run("apply -f d.yaml --prune")
        .failed(2, "needs --allow-loss");
    assert_eq!(team.run("diff -f d.yaml --check").code, Some(6));
    worker.publish("t", "x").await.success();

    team.run("apply -f d.yaml --prune --allow-loss").ok();
    worker.publish("t", "x").await.expect(403);
    assert_eq!(admin.get("/subjects/s/versions").await.json(), json!([1]));
}

#[tokio::test]
async fn rotated_secrets_and_keys_are_noticed_but_cannot_be_guessed() {
    let team = Team::start().await;
    let admin = &team.0.admin;
    let text = "users: {u: {password: {file: token}}}
schedules: {job: {topic: jobs, every: 300d, record: {value: 1}}}
subscriptions: {hook: {topics: [t], start: latest, url: {file: url}, headers: {a: {file: token}}}}";
    team.write("d.yaml", text);
    team.write("url", &team.endpoint());
    team.write("token", "planted-first");
    let (key, pipeline) = admin.api_key("admin").await;
    let applied = team.run_as(&pipeline, "apply -f d.yaml --secrets-out out");
    assert_says(applied.text(), "creates topic jobs");

    team.write("url", &format!("{}?planted", team.endpoint()));
    team.write("token", "planted-second");
    let applied = team.run_as(&pipeline, "apply -f d.yaml");
    for field in ["url", "headers"] {
        assert_says(applied.text(), &format!("{field}: (secret) ->"));
    }
    assert!(!applied.text().contains("planted"));
    assert_says(&applied.err, "user u: its password differs");
    admin.login("u", "planted-first").await.success();
    assert_eq!(team.run("diff -f d.yaml --check").code, Some(6));
    team.run_as(&pipeline, "apply -f d.yaml --update-secrets")
        .ok();
    admin.login("u", "planted-second").await.success();

    let reader = admin.user("reader", &["viewer", "consumer"]).await;
    for (kind, name, settings) in [
        ("user", "u", json!({"password": "planted-second"})),
        (
            "subscription",
            "hook",
            json!({"headers": {"A": "planted-second"}}),
        ),
    ] {
        let guess = json!({"step": {"action": "compare", "kind": kind, "name": name, "settings": settings}});
        reader.post("/v1/dry-run", guess.clone()).await.expect(403);
        let equal = json!({"creates_topics": [], "differs": [], "omitted": []});
        assert_eq!(admin.post("/v1/dry-run", guess).await.json(), equal);
    }

    admin.delete(&key).await.expect(204);
    eventually("the subscription pauses", async || {
        let state = admin.get("/v1/subscriptions/hook").await.field("state");
        require(state == "paused", state)
    })
    .await;
    let (key, pipeline) = admin.api_key("admin").await;
    team.run_as(&pipeline, "apply -f d.yaml").ok();
    team.run("apply -f d.yaml --take-over").ok();
    assert!(
        !admin
            .delete(&key)
            .await
            .headers
            .contains_key("pilgrimage-warning")
    );
    assert_eq!(
        admin.get("/v1/subscriptions/hook").await.field("state"),
        "active"
    );
    assert_eq!(
        admin.get("/v1/schedules/job").await.json()["error"],
        Value::Null
    );
}

#[tokio::test]
async fn the_cluster_names_each_refused_field_and_missing_right_before_the_first_change() {
    let team = Team(Server::start().await);
    let admin = &team.0.admin;
    let text = r#"schemas: {s: {versions: [{schema: '"int"'}]}}
topics: {first: {schema: {value: {subject: s}}}}
queues:
  q:
    max_backoff: 13h
schedules:
  job:
    topic: first
    every: 300d
    record: {value: {not: a number}}
subscriptions:
  hook:
    topics: [first]
    start: latest
    url: {file: url}"#;
    team.write("d.yaml", text);
    team.write("url", &team.endpoint());
    let refused = team.run("apply -f d.yaml --secrets-out out");
    refused.failed(2, "d.yaml:5: queue q: ");
    refused.failed(2, "d.yaml:10: schedule job: ");
    refused.failed(2, "d.yaml:15: subscription hook: the url is not allowed");

    let limited = admin.user("limited", &["viewer"]).await;
    admin.acl("limited allow create topic first").await;
    team.write("d.yaml", "topics: {first: {}, second: {}}");
    team.run_as(&limited, "apply -f d.yaml")
        .failed(4, "topic second");
    assert_says(team.run_as(&limited, "diff -f d.yaml").text(), "2 changes");
    admin.get("/v1/topics/first").await.expect(404);
    assert_eq!(admin.get("/subjects").await.json(), json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_pass_a_proxy_that_blocks_dry_runs_and_one_that_it_drops_is_reported() {
    let shell = Shell::start(&[]).await;
    let api = Caller::anonymous(&shell.node);
    let proxy = move |method: Method, uri: Uri, body: Bytes| {
        let body = if method == Method::PATCH {
            Bytes::from("{}")
        } else {
            body
        };
        let request = api
            .request(method, &uri.to_string())
            .header("content-type", "application/json");
        async move {
            if uri.path() == "/v1/dry-run" {
                return (StatusCode::FORBIDDEN, Bytes::new());
            }
            let response = request.body(body).send().await.unwrap();
            let status: StatusCode = response.status();
            (status, response.bytes().await.unwrap())
        }
    };
    let listener = tokio::net::TcpListener::bind(ANY_PORT).await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, proxy.into_make_service()).await });
    let apply = |text: &str| {
        shell.feed(
            &["apply", "-f", "-", "--url", url.as_str()],
            text.as_bytes(),
        )
    };

    let applied =
        apply("schedules: {s: {topic: t, cron: '0  3 29 2 *', timezone: utc, record: {value: 1}}}");
    assert_says(applied.text(), "1 change applied.");
    assert_says(&applied.err, "not every change is checked in advance");
    let ignored = apply("topics: {t: {retention_ms: 30d}}");
    assert_eq!(ignored.code, Some(1));
    assert_says(
        &ignored.err,
        "stdin:1: topic t: retention_ms is 7d, not 30d",
    );
}

#[tokio::test]
async fn an_export_keeps_an_untiered_topic_and_names_sqs_attributes() {
    let shell = Shell::start(&[]).await;
    let create = json!({"QueueName": "jobs", "Attributes": {"DelaySeconds": "60"}});
    crate::support::sqs::sqs(&Caller::anonymous(&shell.node), "CreateQueue", create).await;
    let applied = shell.feed(&["apply", "-f", "-"], b"topics: {jobs: {tiered: false}}");
    assert_says(applied.text(), "tiered: unset -> false");
    let exported = shell.line("export -o json");
    assert_eq!(exported.json()["topics"]["jobs"]["tiered"], false);
    assert_says(&exported.err, "SQS attributes");
    assert!(!exported.err.contains("were ignored"), "{}", exported.err);
}

#[tokio::test]
async fn a_start_overwrites_no_secret() {
    let (dir, endpoint) = (tempfile::tempdir().unwrap(), Node::start().await);
    let text = format!(
        "subscriptions: {{s: {{topics: [t], start: latest, url: '{}'}}}}",
        endpoint.url()
    );
    std::fs::write(dir.path().join("d.yaml"), text).unwrap();
    let out = dir.path().join("out");
    std::fs::create_dir(&out).unwrap();
    std::fs::write(out.join("s.secret"), "kept").unwrap();
    let mut start = shell::command(dir.path());
    start.args("start --apply d.yaml --secrets-out out".split(' '));
    let _node = Node::start_as(start, &dir.path().join("data"), ANY_PORT).await;
    let files = out.read_dir().unwrap().map(|it| it.unwrap().path());
    let mut texts = Vec::from_iter(files.map(|it| std::fs::read_to_string(it).unwrap()));
    texts.sort();
    let new = std::fs::read_to_string(out.join("s.secret")).unwrap();
    assert!(new.starts_with("whsec_"));
    assert_eq!(texts, ["kept", new.as_str()]);
}

#[tokio::test]
async fn definitions_get_the_exit_codes_of_the_last_release() {
    let shell = Shell::start(&[]).await;
    let run = |command: &str, text: &str| shell.feed(&[command, "-f", "-"], text.as_bytes());
    let versions = |first: &str, last: &str| {
        format!(
            r#"schemas: {{s: {{versions: [{{schema: '"{first}"'}}, {{schema: '"{last}"'}}]}}}}"#
        )
    };
    run("apply", &versions("int", "long")).ok();
    let misordered = versions("long", "int");
    let invalid = "queues: {q: {max_deliveries: 0}}";
    let automatic = "topics: {a: {auto_replication: true, replication_factor: 3}}";
    let misplaced = "schedules: {j: {topic: a, every: 300d, record: {partition: 7, value: 1}}}";
    let (bad_first, bad_second) = (versions("string", "double"), versions("double", "string"));
    let oversized = format!(
        "topics: {{small: {{max_record_bytes: 1024}}}}\nschedules: {{j: {{topic: small, every: 300d, record: {{value: {}}}}}}}",
        "x".repeat(2000)
    );
    for (text, codes, says) in [
        (bad_first.as_str(), [2, 2], "not compatible"),
        (bad_second.as_str(), [0, 4], "not compatible"),
        (oversized.as_str(), [0, 4], "max_record_bytes"),
        (invalid, [2, 2], "must be between"),
        ("topics: {t: {tiered: true}}", [0, 4], "object store"),
        (automatic, [0, 0], "replication_factor may not last"),
        (misplaced, [0, 3], "no partition 7"),
        (misordered.as_str(), [0, 0], "oldest first"),
    ] {
        for (command, code) in ["diff", "apply"].into_iter().zip(codes) {
            let ran = run(command, text);
            assert_eq!(ran.code, Some(code), "{command} {text}: {}", ran.err);
            assert_says(&ran.err, says);
        }
    }
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("d.yaml"), invalid).unwrap();
    let started = shell::run(dir.path(), &["start", "--listen", "0", "--apply", "d.yaml"]);
    assert_eq!(started.code, Some(4));
}

#[tokio::test]
async fn limits_for_each_key_are_checked_and_compared_and_a_paused_queue_is_named() {
    let team = Team::start().await;
    team.write("url", &team.endpoint());
    let apply = |first: &str, second: &str| {
        let both = format!("topics: [t], start: latest, {first},\n  {second}");
        let text = format!(
            "queues: {{q: {{{both}}}}}\nsubscriptions: {{s: {{url: {{file: url}}, {both}}}}}"
        );
        team.write("d.yaml", &text);
        team.run("apply -f d.yaml --secrets-out out")
    };
    for invalid in ["key_concurrency: 2", "key_rate: 1/2h"] {
        let refused = apply("key_ordered: true", invalid);
        refused.failed(2, "d.yaml:2: queue q: key_");
        refused.failed(2, "d.yaml:4: subscription s: key_");
    }
    apply("fair: true", "key_rate: 100/m").ok();
    team.run("queue pause q").ok();
    let again = apply("fair: true", "key_rate: 100/60s");
    assert_eq!(again.text(), "No changes.");
    assert_says(&again.err, "queue q: it stays paused");
    let exported = team.run("export -o json");
    assert_eq!(exported.json()["queues"]["q"]["key_rate"], "100/1m");
    assert_says(&exported.err, "the pause of queue q");
}

#[tokio::test]
async fn the_limits_of_a_queue_are_checked_and_compared_and_its_results_outlast_a_prune() {
    let team = Team::start().await;
    let run = |command: &str, settings: &str| {
        team.write("d.yaml", &format!("queues: {{q: {{\n{settings}}}}}"));
        team.run(&format!("{command} -f d.yaml"))
    };
    run("diff", "rate: 1/2h").failed(2, "d.yaml:2: queue q: rate");
    run("diff", "urgent: [other]").failed(2, "d.yaml:2: queue q: urgent");
    let limits = "topics: [a, b, c], concurrency: 4";
    run("apply", &format!("{limits}, rate: 100/m, urgent: [b, a]")).ok();
    let again = run("diff", &format!("{limits}, rate: 100/60s, urgent: [a, b]"));
    assert_eq!(again.text(), "No changes.");
    let queue = &team.run("export -o json").json()["queues"]["q"];
    assert_eq!(
        json!([queue["concurrency"], queue["rate"], queue["urgent"]]),
        json!([4, "100/1m", ["a", "b"]])
    );
    let fewer = run("diff", "topics: [b, c]");
    assert_says(fewer.text(), r#"urgent: ["a","b"] -> ["b"]"#);

    team.run("topic create q.results").ok();
    let prune = "apply --prune --scope all:q* --allow-loss";
    // The node finds the uses of an unchanged queue, and the command states those of a changed one.
    for settings in [limits, "concurrency: 0, rate: none, urgent: []"] {
        let kept = "topic q.results is not deleted, because queue q uses it";
        assert_says(&run(prune, settings).err, kept);
    }
    team.run("diff -f d.yaml --check").ok();
    team.write("d.yaml", "queues: {}");
    let pruned = team.run(&format!("{prune} -f d.yaml"));
    assert_says(pruned.text(), "delete topic q.results");
}

#[tokio::test]
async fn a_source_is_applied_rotated_taken_over_exported_and_pruned() {
    let team = Team::start().await;
    let admin = &team.0.admin;
    let send = async |token: &str| {
        let provider = admin.with_header("x-token", token);
        provider.post("/v1/hooks/git", json!({})).await.status
    };
    team.write(
        "d.yaml",
        "sources: {git: {topic: t, verify: token, secrets: [x]}}",
    );
    team.run("diff -f d.yaml").failed(2, "header must name");
    let text = "sources: {git: {topic: t, verify: token, header: X-Token, key_from: '', secrets: [{file: token}]}}";
    team.write("d.yaml", text);
    let (key, pipeline) = admin.api_key("admin").await;
    for token in ["planted-first", "planted-second"] {
        team.write("token", token);
        assert!(
            !team
                .run_as(&pipeline, "apply -f d.yaml")
                .text()
                .contains("planted")
        );
        assert_eq!(send(token).await, 200);
    }
    assert_eq!(send("planted-first").await, 401);
    team.run("diff -f d.yaml --check").ok();

    admin.delete(&key).await.expect(204);
    assert_says(team.run("apply -f d.yaml").text(), "credential");
    assert_eq!(send("planted-second").await, 200);
    assert_says(team.run("export").text(), "GIT_SECRET");

    team.write("d.yaml", "topics: {t: {}}");
    team.run("apply -f d.yaml --prune --scope sources")
        .failed(2, "needs --allow-loss");
    team.run("apply -f d.yaml --prune --scope sources --allow-loss")
        .ok();
    assert_eq!(send("planted-second").await, 401);
}

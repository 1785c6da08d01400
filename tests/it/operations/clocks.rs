//! A single node whose wall clock is wrong, and starts long after its last run.

use std::path::Path;
use std::time::Duration;

use serde_json::json;
use tempfile::TempDir;

use crate::sqs::AccessKey;
use crate::support::caller::Caller;
use crate::support::fake_clock::{FakeClock, clock_findings, retention_runs, stamp_error_s};
use crate::support::webdriver::Browser;
use crate::support::{Node, command, wait_for_within, wait_until};

const PASSWORD: &str = "correct horse battery";
/// More than a slow test takes, and less than any wrong clock here.
const NEAR_S: i64 = 120;

struct Machine {
    clock: FakeClock,
    dir: TempDir,
}

impl Machine {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let clock = FakeClock::of(dir.path(), "node");
        Self { clock, dir }
    }

    async fn start(&self, offset: &str, storage: &str, arguments: &[&str]) -> (Node, Caller) {
        self.clock.set(offset);
        let mut start = command(self.dir.path());
        start.envs(self.clock.environment(false));
        start.arg("start").args(arguments);
        if arguments.contains(&"--auth") {
            start.env("PILGRIMAGE_ADMIN_PASSWORD", PASSWORD);
        }
        let node = Node::start_as(start, &self.dir.path().join(storage), "127.0.0.1:0").await;
        let caller = Caller::anonymous(&node);
        (node, caller)
    }

    /// Runs the CLI under this clock, and returns what it prints.
    fn cli(&self, url: &str, arguments: &[&str]) -> String {
        let mut cli = command(self.dir.path());
        cli.envs(self.clock.environment(false));
        cli.env("PILGRIMAGE_URL", url).current_dir(self.dir.path());
        let output = cli.args(arguments).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }
}

async fn reports(caller: &Caller, words: &str) {
    wait_until(words, || async {
        let findings = clock_findings(caller).await;
        findings.iter().any(|line| line.contains(words))
    })
    .await;
}

async fn is_emptied(caller: &Caller, topic: &str) {
    wait_until("the expiry of the records", || async {
        caller.read(topic).await.values().is_empty()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_jump_either_way_is_reported_and_changes_nothing() {
    let machine = Machine::new();
    let (_node, anonymous) = machine.start("+0", "data", &["--auth"]).await;
    let admin = anonymous.session("admin", PASSWORD).await;
    let ended = anonymous.session("admin", PASSWORD).await;
    ended.logout().await.success();
    admin.topic("t", &["before"]).await;
    let schedule = json!({"topic": "ticks", "record": {"value": "tick"}, "every": "1s"});
    admin.put("/v1/schedules/pulse", schedule).await.success();

    for (offset, words) in [
        ("+30d", "ahead of cluster time"),
        ("-30d", "behind cluster"),
    ] {
        machine.clock.set(offset);
        reports(&admin, words).await;
        let error = stamp_error_s(&admin, "t", json!({"value": offset})).await;
        assert!(error.abs() < NEAR_S, "{error}");
        let recent = admin.get("/v1/topics/t/records?from=-1h").await.values();
        assert_eq!(recent.first().unwrap(), "before");
        // A logout forgets those that have expired.
        let other = anonymous.session("admin", PASSWORD).await;
        other.logout().await.success();
        retention_runs(&admin, &format!("canary{}", words.len())).await;
    }
    machine.clock.set("+0");
    wait_until("no finding", || async {
        clock_findings(&admin).await.is_empty()
    })
    .await;
    assert_eq!(admin.read("t").await.values(), ["before", "+30d", "-30d"]);
    ended.whoami().await.unauthorized();
    let ticks = admin.read("ticks").await.values().len();
    wait_until("another tick", || async {
        ticks < admin.read("ticks").await.values().len()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_start_holds_deletion_until_an_operator_resumes_it() {
    let machine = Machine::new();
    let (mut node, caller) = machine.start("-30d", "data", &[]).await;
    for topic in ["kept", "lost"] {
        caller.topic(topic, &["old"]).await;
    }
    let commit = json!({"commit": [{"topic": "lost", "partition": 0, "offset": 1}]});
    caller.post("/v1/groups/g/commit", commit).await.success();
    node.kill();

    // The hold outlasts a restart.
    machine.start("+0", "data", &[]).await.0.terminate();
    let (node, caller) = machine.start("+0", "data", &[]).await;
    retention_runs(&caller, "canary").await;
    assert_eq!(caller.read("lost").await.values(), ["old"]);
    let status = machine.cli(&node.url(), &["cluster", "status"]);
    for words in [
        "because the clock is 30 d ahead since the cluster last ran",
        "about to delete records of topics kept and lost, the first in 5",
        "pilgrimage topic alter kept --retention none",
    ] {
        assert!(status.contains(words), "{status}");
    }
    let metrics = caller.get("/metrics").await;
    assert!(
        metrics
            .body
            .contains("\npilgrimage_time_retention_paused 1")
    );

    machine.cli(
        &node.url(),
        &["topic", "alter", "kept", "--retention", "none"],
    );
    let hold = node.client().cluster_time().await.unwrap().hold.unwrap();
    let topics = Vec::from_iter(hold.expiring.iter().map(|it| it.topic.as_str()));
    assert_eq!((hold.cause.as_str(), topics), ("start", vec!["lost"]));

    let browser = Browser::start().await;
    browser.open(&format!("{}/#/cluster", node.url())).await;
    browser.click("p button", Some("Resume retention")).await;
    let loss = "This removes the records of topic lost that are past their retention (1 record).";
    browser.find("dialog .loss", Some(loss)).await;
    browser.click("dialog button[type=submit]", None).await;
    is_emptied(&caller, "lost").await;
    assert_eq!(browser.troubles().await, [""; 0]);
    assert_eq!(caller.read("kept").await.values(), ["old"]);
    assert_eq!(clock_findings(&caller).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_long_outage_skips_schema_ids_and_ends_the_sessions_of_members() {
    const POLL: &str = "/v1/groups/readers/poll";
    let (machine, mut member, mut seen) = (Machine::new(), None, Vec::new());
    for (offset, name) in [("-1h", "a"), ("-1h", "b"), ("+0", "c")] {
        let (mut node, caller) = machine.start(offset, "data", &[]).await;
        caller.publish("t", name).await.success();
        let join = json!({"topics": ["t"], "session_timeout": "10m"});
        let polled = caller
            .post(POLL, member.clone().unwrap_or(join))
            .await
            .json();
        member = Some(
            json!({"member": polled["member"], "generation": polled["generation"], "commit": polled["next"]}),
        );
        let schema = json!({"type": "fixed", "name": name, "size": 1}).to_string();
        let path = format!("/subjects/{name}/versions");
        let id = caller.post(&path, json!({"schema": schema})).await.json()["id"].take();
        seen.push((polled["code"].clone(), id.as_u64().unwrap().min(10_000)));
        assert!(node.terminate().success());
    }
    assert_eq!(
        seen,
        [
            (json!(null), 1),
            (json!(null), 2),
            (json!("unknown_member"), 10_000)
        ]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fifo_id_lasts_five_real_minutes_after_the_clock_is_set_back() {
    let (machine, key, mut copies) = (Machine::new(), AccessKey::default(), Vec::new());
    for offset in ["+1h", "+0", "+6m"] {
        let (mut node, caller) = machine.start(offset, "data", &[]).await;
        let create = json!({"QueueName": "q.fifo", "Attributes": {"FifoQueue": "true"}});
        key.call(&caller, "CreateQueue", create).await.expect(200);
        let send = json!({"QueueUrl": "q.fifo", "MessageBody": "m", "MessageGroupId": "g", "MessageDeduplicationId": "m"});
        key.call(&caller, "SendMessage", send).await.expect(200);
        copies.push(caller.read("q.fifo").await.values().len());
        assert!(node.terminate().success());
    }
    assert_eq!(copies, [1, 1, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_records_of_a_transaction_leave_the_coordinators_log_after_a_day() {
    let machine = Machine::new();
    let has_batches = async |caller: &Caller| {
        caller
            .read("__groups")
            .await
            .success()
            .body
            .contains("appends")
    };
    for offset in ["-26h", "-13h", "+0"] {
        let (mut node, caller) = machine.start(offset, "data", &[]).await;
        match offset {
            "-26h" => {
                caller.topic("t", &[]).await;
                caller.topic("u", &[]).await;
                let records = json!({"records": {"t": [{"value": 1}], "u": [{"value": 2}]}});
                caller.post("/v1/transactions", records).await.success();
            }
            "-13h" => assert!(has_batches(&caller).await),
            _ => {
                wait_until("a compaction", || async {
                    caller.post("/v1/cluster/resume-retention", json!({})).await;
                    !has_batches(&caller).await
                })
                .await;
            }
        }
        assert!(node.terminate().success());
    }
}

fn copy(from: &Path, to: &Path) {
    let mut copy = std::process::Command::new("cp");
    assert!(copy.arg("-r").args([from, to]).status().unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn no_kind_of_restore_deletes_by_surprise() {
    let machine = Machine::new();
    let dir = machine.dir.path();
    let urls =
        ["bucket", "other-bucket"].map(|name| format!("file://{}", dir.join(name).display()));
    let store = ["--object-store", &urls[0]];
    // Less than the day that would hold any start.
    let (mut node, caller) = machine.start("-3h", "data", &store).await;
    let settings = json!({"partitions": 1, "retention_ms": 2 * 3_600_000});
    caller.put("/v1/topics/t", settings).await.expect(201);
    caller.publish("t", "old").await.success();
    machine.cli(&node.url(), &["backup", "backup"]);
    assert!(node.terminate().success());
    copy(&dir.join("data"), &dir.join("copy"));
    copy(&dir.join("bucket"), &dir.join("other-bucket"));

    machine.clock.set("+0");
    let said = machine.cli("", &["restore", "backup", "--storage", "from-backup"]);
    for words in [
        "retention is about to delete records of: t\n",
        "go 1 h 0 m after the start",
        "pilgrimage topic alter t --retention none",
    ] {
        assert!(said.contains(words), "{said}");
    }
    let restores: [(&str, &[&str]); 4] = [
        ("from-backup", &[]),
        ("copy", &store),
        ("from-bucket", &["--object-store", &urls[1], "--restore"]),
        // A node that scales to zero during its hold.
        ("again", &["--object-store", &urls[1], "--restore"]),
    ];
    for (storage, arguments) in restores {
        let (mut node, caller) = machine.start("+0", storage, arguments).await;
        reports(&caller, "because the cluster was restored").await;
        reports(&caller, "about to delete records of topic t,").await;
        retention_runs(&caller, storage).await;
        assert_eq!(caller.read("t").await.values(), ["old"], "{storage}");
        if matches!(storage, "from-backup" | "again") {
            machine.cli(&node.url(), &["cluster", "resume-retention"]);
            is_emptied(&caller, "t").await;
        }
        assert!(node.terminate().success());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_under_a_clock_that_was_ahead_leaves_nothing_stuck() {
    let machine = Machine::new();
    let (mut node, caller) = machine.start("+3650d", "data", &[]).await;
    let jobs = json!({"partitions": 1, "timestamp_type": "append"});
    let table = json!({"partitions": 1, "cleanup": "compact", "min_compaction_lag_ms": 1_000});
    for (topic, settings) in [("jobs", jobs), ("table", table)] {
        let path = format!("/v1/topics/{topic}");
        caller.put(&path, settings).await.expect(201);
        stamp_error_s(&caller, topic, json!({"key": "k", "value": "future"})).await;
    }
    let schedule = json!({"topic": "ticks", "record": {"value": "tick"}, "every": "1s"});
    let schedules = ["/v1/schedules/resumed", "/v1/schedules/recreated"];
    for path in schedules {
        caller.put(path, schedule.clone()).await.success();
    }
    let written = async |caller: &Caller, path| caller.get(path).await.json()["written"].as_u64();
    wait_until("a tick of each", || async {
        Some(0)
            < written(&caller, schedules[0])
                .await
                .min(written(&caller, schedules[1]).await)
    })
    .await;
    assert!(node.terminate().success());

    let (mut node, caller) = machine.start("+0", "data", &[]).await;
    reports(&caller, "d back since the cluster last ran").await;
    for topic in ["jobs", "table"] {
        let error = stamp_error_s(&caller, topic, json!({"key": "k", "value": "now"})).await;
        assert!(error.abs() < NEAR_S, "{error}");
    }
    wait_until("a compaction", || async {
        let compacted = caller.post("/v1/topics/table/compact", json!({})).await;
        compacted.is_success() && caller.read("table").await.values() == ["now"]
    })
    .await;
    for path in schedules {
        wait_until("a failing schedule", || async {
            caller.get(path).await.field("state") == "failing"
        })
        .await;
    }
    let resume = format!("{}/resume", schedules[0]);
    caller.post(&resume, json!({})).await.success();
    caller.delete(schedules[1]).await.success();
    caller.put(schedules[1], schedule).await.success();
    for path in schedules {
        let before = written(&caller, path).await;
        wait_until("a tick", || async { before < written(&caller, path).await }).await;
    }

    node.kill();
    let (_node, caller) = machine.start("+0", "data", &[]).await;
    assert_eq!(caller.read("jobs").await.values(), ["future", "now"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: waits five minutes"]
async fn a_jump_that_lasts_five_minutes_is_followed_and_holds_deletion() {
    let machine = Machine::new();
    let (node, caller) = machine.start("-30d", "data", &[]).await;
    caller.topic("t", &["old"]).await;
    machine.clock.set("+0");
    let hold = wait_for_within(Duration::from_secs(400), "a hold", || async {
        node.client().cluster_time().await.unwrap().hold
    });
    assert_eq!(hold.await.cause, "jump");
    retention_runs(&caller, "canary").await;
    let error = stamp_error_s(&caller, "t", json!({"value": "new"})).await;
    assert!(error.abs() < NEAR_S, "{error}");
    assert_eq!(caller.read("t").await.values(), ["old", "new"]);
}

//! What a node does for tasks: it shows their names, and tells workers of earlier deliveries.

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::api::{Api, list};
use crate::support::jobs::{ACKNOWLEDGE, ACQUIRE, Endings, JOBS, QUEUE, complete, take};
use crate::support::shell::Shell;
use crate::support::{Node, eventually, require};

#[tokio::test]
async fn a_task_is_named_in_endings_lists_and_metrics() {
    let node = Node::start().await;
    let api = Api::of(&node);
    let tasks = ["mail", "export", "mail", "no name"].into_iter().zip(0..);
    let jobs = tasks.map(|(task, n)| json!({"value": n, "key": "k", "headers": {"task": task}}));
    let mut endings = Endings::open(&api.caller, json!({"jobs": Vec::from_iter(jobs)})).await;
    let taken = take(&api, 4).await;
    complete(&api.caller, &taken[..1]).await;
    assert_eq!(endings.line().await.unwrap()["job"]["task"], "mail");
    let retry = json!({"token": taken[2]["token"], "delay": "1ms"});
    let verdicts = json!({"reject": [taken[1]["token"]], "release": [retry]});
    api.post(ACKNOWLEDGE, verdicts).await;
    assert_eq!(endings.line().await.unwrap()["job"]["task"], "export");
    take(&api, 1).await;

    for (query, expected) in [
        ("task=mail", json!([[2, "mail"], [0, "mail"]])),
        ("task=mail&key=k&state=done", json!([[0, "mail"]])),
        ("task=export&state=dead", json!([[1, "export"]])),
        ("task=other", json!([])),
        ("state=running", json!([[3, null], [2, "mail"]])),
    ] {
        let jobs = list(&api.get(&format!("{JOBS}?{query}")).await["jobs"]);
        let found = jobs.iter().map(|it| json!([it["input"], it["task"]]));
        assert_eq!(Value::from_iter(found), expected, "{query}");
    }
    let refused = api.caller.get(&format!("{JOBS}?task=a%20b")).await;
    refused.failed(400, "a task's name has");

    let expected = [
        r#"finished_total{queue="ai",task="mail",outcome="done"} 1"#,
        r#"finished_total{queue="ai",task="export",outcome="dead"} 1"#,
        r#"retries_total{queue="ai",task="mail"} 1"#,
        r#"wait_seconds_count{queue="ai",task="mail"} 2"#,
        r#"run_seconds_count{queue="ai",task="mail"} 1"#,
    ];
    eventually("the metrics of the tasks", async || {
        let text = api.caller.get("/metrics").await.body;
        let has = |it: &&str| text.contains(&format!("pilgrimage_task_{it}\n"));
        require(expected.iter().all(has) && !text.contains("no name"), &text)
    })
    .await;
}

#[tokio::test]
async fn an_acquire_counts_failures_and_marks_a_job_whose_locks_keep_expiring() {
    let node = Node::start().await;
    let api = Api::of(&node);
    api.put(QUEUE, json!({"backoff": "1ms"})).await;
    api.post("/v1/topics/ai/publish", json!(1)).await;
    let acquire = async |lock: &str| {
        let request = json!({"wait": "50s", "lock": lock, "last_attempts": true});
        let acquired = api.call(Method::POST, ACQUIRE, request).await;
        let token = acquired["messages"][0]["token"].as_str().unwrap();
        let failures = acquired["failures"][token].as_u64();
        (token.to_owned(), (failures, acquired["alone"][0] == token))
    };
    let (token, marks) = acquire("1h").await;
    assert_eq!(marks, (None, false));
    let failure = json!({"release": [{"token": token, "reason": "no paper"}]});
    api.post(ACKNOWLEDGE, failure).await;
    for is_alone in [false, false, true] {
        assert_eq!(acquire("1s").await.1, (Some(1), is_alone));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_submits_lists_and_traces_a_task() {
    let shell = Shell::start(&[]).await;
    shell.line("job submit ai --task sweep").ok();
    let id = shell.line(r#"job submit ai --task mail --key ada {"to":"ada"}"#);
    let listed = shell.line("job list ai --task mail --output json").json();
    assert_eq!(list(&listed).len(), 1);
    assert_eq!(listed[0]["input"], json!({"to": "ada"}));
    let table = shell.line("job list ai");
    for word in ["TASK", "mail", "sweep", "{}"] {
        assert!(table.text().contains(word), "{}", table.text());
    }
    let described = shell.run(&["job", "get", "ai", id.text().trim()]);
    assert!(String::from_utf8_lossy(&described.out).contains("mail"));
    assert!(
        shell
            .line("trace ai --key ada")
            .text()
            .contains("task mail")
    );
    shell
        .line("job submit ai --task mail to=ada")
        .failed(2, "VALUE is not JSON");
    shell
        .line("job submit ai --task a/b")
        .failed(2, "a task's name has");
}

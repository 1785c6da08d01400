//! The schedules that task workers declare.

use serde_json::{Value, json};

use super::{header, path};
use crate::support::api::list;
use crate::support::caller::{Caller, Reply};
use crate::support::cluster::Cluster;
use crate::support::server::Server;
use crate::support::{Node, eventually, require};

async fn declare(worker: &Caller, app: &str, crons: &[(&str, &str)]) -> Reply {
    let schedules = crons.iter().map(|it| json!({"task": it.0, "cron": it.1}));
    let route = format!("/v1/queues/{app}/task-schedules");
    let body = json!({"schedules": Vec::from_iter(schedules)});
    worker.put(&route, body).await
}

/// The name and the cron expression of each schedule.
async fn stored(caller: &Caller) -> Value {
    let all = list(&caller.get("/v1/schedules").await.json()["schedules"]);
    all.iter()
        .map(|it| json!([it["name"], it["cron"]]))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deploy_removes_only_the_apps_own_schedules_and_only_after_their_last_worker() {
    let cluster = Cluster::adjusted(|seat| {
        let tuning = "declaration_renewal_ms=2000".into();
        seat.environment.push(("TEST_TUNING", tuning));
    });
    let cluster = cluster.await;
    let [one, two, three] = [0, 1, 2].map(|it| cluster.caller(it));
    let old = [("gone", "0 1 29 2 *"), ("moved", "0 2 29 2 *")];
    let new = [("added", "0 3 29 2 *"), ("moved", "0 4 29 2 *")];
    let own = json!({"topic": "shop", "record": {"value": 1}, "cron": "0 5 29 2 *"});
    three.put(&path("shop.cron.by-hand"), own).await.expect(201);
    declare(&three, "blog", &old[..1]).await.ok();
    let others = [
        json!(["blog.cron.gone", old[0].1]),
        json!(["shop.cron.added", new[0].1]),
        json!(["shop.cron.by-hand", "0 5 29 2 *"]),
    ];
    let with = |rest: &[(&str, &str)]| {
        let rest = rest.iter();
        let rest = rest.map(|(task, cron)| json!([format!("shop.cron.{task}"), cron]));
        Value::from_iter(others.iter().cloned().chain(rest))
    };

    // The rules of time have unit tests. Here, each release reaches another node.
    assert_eq!(declare(&one, "shop", &old).await.ok()["renew_ms"], 2_000);
    declare(&two, "shop", &new).await.ok();
    eventually("the schedules of both releases", async || {
        declare(&one, "shop", &old).await;
        declare(&two, "shop", &new).await;
        let found = stored(&three).await;
        require(found == with(&[old[0], new[1]]), found)
    })
    .await;
    eventually("the schedules of the new release", async || {
        declare(&two, "shop", &new).await;
        let found = stored(&three).await;
        require(found == with(&new[1..]), found)
    })
    .await;

    three.steer("shop.cron.added", "run").await.ok();
    let tick = &three.read("shop").await.json()["records"][0];
    assert_eq!(
        (header(tick, "task"), &tick["value"]),
        (&json!("added"), &json!({}))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_declaration_keeps_a_pause_and_is_refused_whole_for_a_fault_or_a_missing_right() {
    let server = Server::start().await;
    let (admin, nightly) = (&server.admin, ("sweep", "0 3 * * *"));
    admin.topic("shop", &[]).await;
    let worker = admin.user("ada", &["consumer"]).await;
    let denied = declare(&worker, "shop", &[nightly]).await;
    denied.denied("write topic shop");
    admin.acl("ada allow write topic shop").await;
    for (bad, why) in [
        (("late", "0 25 * * *"), "task late"),
        (("a b", "@daily"), "a task's name has"),
        (nightly, "task sweep has two schedules"),
    ] {
        let refused = declare(&worker, "shop", &[nightly, bad]).await;
        refused.failed(400, why);
    }
    assert_eq!(stored(admin).await, json!([]));

    declare(&worker, "shop", &[nightly]).await.ok();
    admin.steer("shop.cron.sweep", "pause").await.ok();
    for cron in [nightly.1, "0 4 * * *"] {
        declare(&worker, "shop", &[("sweep", cron)]).await.ok();
        let described = admin.get(&path("shop.cron.sweep")).await.json();
        let shown = json!([described["state"], described["cron"], described["owner"]]);
        assert_eq!(shown, json!(["paused", cron, "ada"]));
    }
}

#[tokio::test]
async fn a_renamed_app_takes_over_the_schedule_of_a_task_in_another_queue() {
    let node = Node::start().await;
    let worker = Caller::anonymous(&node);
    let body = json!({"schedules": [{"task": "sweep", "cron": "0 3 * * *", "topic": "slow"}]});
    for app in ["default", "shop"] {
        let route = format!("/v1/queues/{app}/task-schedules");
        worker.put(&route, body.clone()).await.ok();
    }
    let expected = json!([["shop.cron.sweep", "0 3 * * *"]]);
    assert_eq!(stored(&worker).await, expected);
}

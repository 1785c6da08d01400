//! Files with so many objects that the command reads lists.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::handler::HandlerWithoutStateExt;
use axum::http::{Method, StatusCode, Uri};
use bytes::Bytes;
use serde_json::{Value, json};

use super::{Team, assert_says};
use crate::support::ANY_PORT;

const EACH: usize = 60;

fn definitions(endpoint: &str) -> Value {
    let mut file = json!({"schemas": {"s": {"versions": [{"schema": "\"int\""}]}}});
    for n in 0..EACH {
        let topic = format!("t{n}");
        file["queues"][format!("q{n}")] = json!({"topics": [topic], "max_deliveries": n + 1});
        file["subscriptions"][format!("h{n}")] =
            json!({"topics": [topic], "start": "latest", "url": endpoint});
        file["schedules"][format!("c{n}")] =
            json!({"topic": topic, "every": "300d", "record": {"value": n}});
        file["topics"][topic] = json!({});
    }
    file["topics"]["t1"] = json!({"schema": {"value": {"subject": "s"}}, "tiered": false});
    file["schedules"]["c1"]["topic"] = "t0".into();
    file["topics"]["t2"] = json!({"autoscaling": {"max_partitions": 4}});
    file["queues"]["q3"]["fair"] = true.into();
    file
}

/// Returns the URL of a proxy, and its count of requests. It can refuse those that an earlier release does not know.
async fn proxy(team: &Team, has_bulk_routes: bool) -> (String, Arc<AtomicUsize>) {
    let (admin, requests) = (team.0.admin.at(&team.0.node), Arc::new(AtomicUsize::new(0)));
    let (admin, counted) = (Arc::new(admin), requests.clone());
    let forward = move |method: Method, uri: Uri, body: Bytes| {
        counted.fetch_add(1, Ordering::Relaxed);
        let target = uri.to_string();
        let request = admin.request(method, &target);
        async move {
            if !has_bulk_routes && (target.contains("details=") || target.ends_with("/compare")) {
                return (StatusCode::NOT_FOUND, Bytes::new());
            }
            let request = request.header("content-type", "application/json");
            let response = request.body(body).send().await.unwrap();
            let status: StatusCode = response.status();
            (status, response.bytes().await.unwrap())
        }
    };
    let listener = tokio::net::TcpListener::bind(ANY_PORT).await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, forward.into_make_service()).await });
    (url, requests)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: creates many objects"]
async fn lists_give_the_same_export_and_plan_in_tens_of_requests() {
    let team = Team::start().await;
    let mut file = definitions(&team.endpoint());
    team.write("d.json", &file.to_string());
    team.run("apply -f d.json --secrets-out out").ok();
    file["subscriptions"]["h7"]["url"] = format!("{}?other", team.endpoint()).into();
    file["queues"]["q8"]["max_deliveries"] = 99.into();
    file["queues"]["new"] = json!({"topics": ["t0"]});
    team.write("d.json", &file.to_string());

    let ((lists, requests), (singly, _)) = (proxy(&team, true).await, proxy(&team, false).await);
    for (command, part) in [
        ("export", "max_partitions: 4"),
        ("diff -f d.json", "3 changes"),
    ] {
        let ran = team.run(&format!("{command} --url {lists}"));
        assert_says(ran.text(), part);
        let count = requests.swap(0, Ordering::Relaxed);
        assert!(count < 40, "{command} took {count} requests");
        let reference = team.run(&format!("{command} --url {singly}"));
        assert_eq!((ran.text(), &ran.err), (reference.text(), &reference.err));
    }

    let limited = team.0.admin.user("limited", &["viewer"]).await;
    team.0.admin.acl("limited deny describe topic t5").await;
    team.write("d.json", &json!({"topics": file["topics"]}).to_string());
    team.run_as(&limited, "diff -f d.json")
        .failed(4, "topic t5");
}

#[tokio::test]
async fn a_request_with_several_comparisons_changes_nothing_and_needs_every_right() {
    let team = Team::start().await;
    let admin = &team.0.admin;
    admin.topic("t", &[]).await;
    let step = |action: &str, kind: &str, name: &str| json!({"action": action, "kind": kind, "name": name});
    let path = "/v1/dry-run/compare";
    let steps =
        json!({"steps": [step("compare", "topic", "absent"), step("compare", "topic", "t")]});
    let results = admin.post(path, steps.clone()).await.ok()["results"].take();
    assert_eq!(results[0]["refusal"]["code"], "topic_not_found");
    assert_eq!(
        results[1],
        json!({"creates_topics": [], "differs": [], "omitted": []})
    );
    let limited = admin.user("limited", &[]).await;
    admin.acl("limited allow describe topic t").await;
    limited.post(path, steps).await.expect(403);
    for (steps, status) in [
        (vec![step("delete", "topic", "t")], 400),
        (vec![step("compare", "user", "admin")], 400),
        (vec![step("compare", "topic", "t"); 101], 413),
    ] {
        admin
            .post(path, json!({"steps": steps}))
            .await
            .expect(status);
    }
}

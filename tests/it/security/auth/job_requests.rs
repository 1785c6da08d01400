//! A missing right to follow jobs or to store results leaves the rest of its request as it is.

use serde_json::{Value, json};

use crate::support::api::Api;
use crate::support::jobs::{
    ACQUIRE, Endings, JOBS, QUEUE, RESULTS, all_stored, complete, done, id_of, lines, numbered,
    record, refusals, result, running, stored, take,
};
use crate::support::server::Server;

async fn start() -> (Server, Api) {
    let server = Server::start().await;
    let caller = server.admin.clone();
    for topic in ["ai", RESULTS] {
        caller.topic(topic, &[]).await;
    }
    caller.put(QUEUE, json!({})).await.success();
    (server, Api { caller })
}

#[tokio::test]
async fn submitting_needs_only_the_right_to_write_and_following_only_those_to_read() {
    let (server, api) = start().await;
    let (admin, waiting) = (&server.admin, format!("{JOBS}?wait=50s"));
    let writer = admin.user("writer", &[]).await;
    writer
        .post(JOBS, numbered(1))
        .await
        .denied("write topic ai");
    admin.acl("writer allow write topic ai").await;
    let submitted = lines(&writer.post(JOBS, numbered(1)).await);
    let jobs = take(&api, 1).await;
    assert_eq!(submitted, [json!({"ids": [id_of(&jobs[0])]})]);
    assert_eq!(complete(admin, &jobs).await, all_stored(1));
    let asked = json!({"ids": [id_of(&jobs[0])]});

    let caller = admin.user("caller", &["producer", "consumer"]).await;
    for right in ["all group ai", "read topic ai", "read topic ai.results"] {
        let rule = admin.acl(&format!("caller deny {right}")).await;
        for denied in [&writer, &caller] {
            denied.post(JOBS, asked.clone()).await.expect(403);
            let body = json!({"jobs": [{"value": 1}], "ids": asked["ids"]});
            let told = lines(&denied.post(&waiting, body).await);
            let new = id_of(&take(&api, 1).await[0]);
            assert_eq!(told[0], json!({"ids": [new]}));
            let problem = |it: &Value| json!([it["id"], it["problem"]["status"]]);
            let problems = Vec::from_iter(told[1..].iter().map(problem));
            assert_eq!(problems, [json!([new, 403]), json!([id_of(&jobs[0]), 403])]);
        }
        admin.delete(&rule).await.success();
    }

    let reader = admin.user("reader", &["consumer"]).await;
    assert_eq!(
        Endings::open(&reader, asked).await.rest().await,
        [done(&jobs[0])]
    );
    reader
        .post(&waiting, numbered(1))
        .await
        .denied("write topic ai");
}

#[tokio::test]
async fn a_caller_gets_no_result_after_it_has_lost_its_right() {
    let (server, api) = start().await;
    let admin = &server.admin;
    let caller = admin.user("caller", &["producer", "consumer"]).await;
    let request = caller.request(reqwest::Method::POST, &format!("{JOBS}?wait=50s"));
    let response = request.json(&numbered(1)).send().await.unwrap();
    let jobs = take(&api, 1).await;
    admin.acl("caller deny read topic ai.results").await;
    let asked = json!({"ids": [id_of(&jobs[0])]});
    caller.post(JOBS, asked).await.expect(403);
    assert_eq!(complete(admin, &jobs).await, all_stored(1));
    // The node may abort the response.
    let told = response.text().await.unwrap_or_default();
    assert!(!told.contains("result of"), "{told}");
}

#[tokio::test]
async fn a_worker_that_may_not_write_results_still_acknowledges_and_acquires() {
    let (server, api) = start().await;
    let admin = &server.admin;
    let worker = admin.user("worker", &["consumer"]).await;
    let jobs = running(&api, 2).await;
    let next = lines(&admin.post(JOBS, numbered(1)).await);
    let verdicts = json!({"complete": [result(&jobs[0])], "accept": [jobs[1]["token"]]});
    let acquired = worker
        .post(ACQUIRE, json!({"acknowledge": verdicts}))
        .await
        .ok();
    assert_eq!(refusals(&acquired), [json!([jobs[0]["token"], 403])]);
    assert_eq!(
        (&acquired["acknowledged"], &acquired["lost"]),
        (&json!(1), &json!([]))
    );
    assert_eq!(next[0]["ids"][0], id_of(&acquired["messages"][0]));
    let refused = complete(&worker, &jobs[..1]).await;
    assert_eq!(refusals(&refused), refusals(&acquired));

    admin.acl("worker allow write topic ai.results").await;
    assert_eq!(complete(&worker, &jobs[..1]).await, all_stored(1));
    assert_eq!(stored(&api, 0).await, [record(&jobs[0])]);
}

//! What a page's token shows of a job, and who sees why a job has failed.

use serde_json::{Value, json};

use super::browser_tokens::browser_token;
use crate::queues::jobs::submit;
use crate::support::caller::Caller;
use crate::support::jobs::untimed;
use crate::support::server::Server;

const QUEUE: &str = "/v1/queues/ai";
const REASON: &str = "the password is wrong";
const STACK: &str = "at login (db.js:7)";

async fn start() -> Server {
    let server = Server::start().await;
    server.admin.topic("ai", &[]).await;
    let settings = json!({"topics": ["ai"], "backoff": "1ms", "lock": "1h"});
    for queue in [QUEUE, "/v1/queues/other"] {
        server.admin.put(queue, settings.clone()).await.success();
    }
    server
}

async fn acquire(admin: &Caller) -> String {
    let path = format!("{QUEUE}/acquire");
    let acquired = admin.post(&path, json!({"wait": "50s"})).await;
    acquired.each("messages", "token").remove(0)
}

async fn acknowledge(admin: &Caller, action: &str, token: &str) {
    let verdict = json!({action: [{"token": token, "reason": REASON, "stack": STACK}]});
    let path = format!("{QUEUE}/acknowledge");
    assert_eq!(admin.post(&path, verdict).await.ok()["lost"], json!([]));
}

/// The id and the token of a job that has failed once, and runs again.
async fn retried_job(admin: &Caller) -> (String, String) {
    let id = submit(admin, "ai", json!({"key": "ada", "value": "question"})).await;
    acknowledge(admin, "release", &acquire(admin).await).await;
    (id, acquire(admin).await)
}

async fn report(admin: &Caller, job: &str, token: &str, value: &str) {
    let progress = json!({"token": token, "values": [value]});
    let path = format!("{job}/progress");
    admin.post(&path, progress).await.expect(204);
}

async fn page_of(issuer: &Caller, id: &str) -> Caller {
    browser_token(issuer, json!({"topic": "ai.results", "key": id})).await
}

/// The job in the last event of its stream.
async fn streamed(caller: &Caller, job: &str) -> Value {
    let mut stream = caller.events(job).await;
    stream.receive("event: end").await;
    stream.ends().await;
    let (_, data) = stream.received.rsplit_once("data: ").unwrap();
    untimed(serde_json::from_str(data).unwrap())
}

#[tokio::test]
async fn a_pages_token_only_reads_its_job_and_shows_neither_key_nor_error() {
    let server = start().await;
    let (admin, browser) = (&server.admin, server.anonymous());
    let (id, token) = retried_job(admin).await;
    let (page, job) = (page_of(admin, &id).await, format!("{QUEUE}/jobs/{id}"));
    let link = format!("{job}?access_token={}", page.token());
    let mut stream = browser.events(&link).await;
    report(admin, &job, &token, "half").await;
    stream.receive("half").await;

    let another = submit(admin, "ai", json!({"value": "another"})).await;
    let refused = page.get(&format!("{QUEUE}/jobs/{another}")).await;
    refused.denied("another job");
    let refused = page.get(&format!("/v1/queues/other/jobs/{id}")).await;
    refused.denied("only reads the topic ai.results");
    page.get(&format!("{job}?input=true")).await.denied("input");
    // These routes take no browser token at all.
    page.get(&format!("{QUEUE}/jobs")).await.unauthorized();
    for (action, body) in [
        ("cancel", json!({})),
        ("retry", json!({})),
        ("progress", json!({"token": token, "values": ["forged"]})),
        ("result", json!({"token": token, "value": "forged"})),
    ] {
        let path = format!("{job}/{action}");
        page.post(&path, body).await.unauthorized();
    }

    let mut shown = json!({"id": id, "state": "in_flight", "attempt": 2, "progress": "half"});
    assert_eq!(untimed(browser.get(&link).await.ok()), shown);
    acknowledge(admin, "reject", &token).await;
    shown["state"] = json!("dead");
    assert_eq!(untimed(page.get(&job).await.ok()), shown);
    assert_eq!(streamed(&browser, &link).await, shown);
    shown["key"] = json!("ada");
    shown["last_error"] = json!(REASON);
    shown["stack"] = json!(STACK);
    assert_eq!(untimed(admin.get(&job).await.ok()), shown);
}

#[tokio::test]
async fn a_page_stops_following_its_job_when_its_issuer_loses_any_right_to_that() {
    let server = start().await;
    let admin = &server.admin;
    let (id, token) = retried_job(admin).await;
    let job = format!("{QUEUE}/jobs/{id}");
    admin.topic("ai.results", &[]).await;
    let page = page_of(&admin.user("shop", &["consumer"]).await, &id).await;
    for right in ["read topic ai.results", "read topic ai", "all group ai"] {
        let (before, after) = (format!("with {right};"), format!("without {right};"));
        let mut stream = page.events(&job).await;
        report(admin, &job, &token, &before).await;
        stream.receive(&before).await;
        let rule = admin.acl(&format!("shop deny {right}")).await;
        page.get(&job).await.expect(403);
        report(admin, &job, &token, &after).await;
        stream.ends().await;
        assert!(!stream.received.contains(&after), "{}", stream.received);
        admin.delete(&rule).await.success();
    }
}

#[tokio::test]
async fn only_a_reader_of_the_dead_letters_sees_why_a_job_has_failed() {
    let server = start().await;
    let admin = &server.admin;
    let reader = admin.user("reader", &["operator"]).await;
    let outsider = admin.user("outsider", &["operator"]).await;
    admin.acl("outsider deny read topic ai.dead-letters").await;
    let (id, token) = retried_job(admin).await;
    let job = format!("{QUEUE}/jobs/{id}");
    let callers = [(&reader, Some(REASON)), (&outsider, None)];
    let check = |job: &Value, state: &str, error: Option<&str>| {
        let found = ["state", "key", "last_error"].map(|it| job[it].as_str());
        assert_eq!(found, [Some(state), Some("ada"), error]);
    };

    for (caller, error) in callers {
        check(&caller.get(&job).await.ok(), "in_flight", error);
        let listed = caller.get(&format!("{QUEUE}/jobs")).await.ok();
        check(&listed["jobs"][0], "in_flight", error);
    }
    acknowledge(admin, "reject", &token).await;
    for (caller, error) in callers {
        check(&caller.get(&job).await.ok(), "dead", error);
        assert_eq!(
            caller.get(&job).await.ok()["stack"].as_str(),
            error.and(Some(STACK))
        );
        let listed = caller.get(&format!("{QUEUE}/jobs?key=ada")).await.ok();
        check(&listed["jobs"][0], "dead", error);
        check(&streamed(caller, &job).await, "dead", error);
        let cancelled = caller.post(&format!("{job}/cancel"), json!({})).await;
        check(&cancelled.ok(), "dead", error);
    }
    // Only the list that shows results needs the right to them.
    admin.acl("reader deny read topic ai.results").await;
    reader.get(&format!("{QUEUE}/jobs")).await.success();
    reader
        .get(&format!("{QUEUE}/jobs?state=done"))
        .await
        .denied("ai.results");
}

#[tokio::test]
async fn a_deny_on_a_topic_covers_the_results_of_its_jobs_and_leaves_a_caller_those_of_others() {
    let server = start().await;
    let admin = &server.admin;
    admin.topic("payroll", &[]).await;
    let settings = json!({"topics": ["ai", "payroll"]});
    admin.put(QUEUE, settings).await.success();
    let caller = admin.user("shop", &["consumer"]).await;
    admin.acl("shop deny read topic payroll").await;
    let finish = async |topic: &str| {
        let id = submit(admin, topic, json!({"value": "question"})).await;
        let result = json!({"token": acquire(admin).await, "value": topic});
        let path = format!("{QUEUE}/jobs/{id}/result");
        admin.post(&path, result).await.success();
        id
    };
    let own = finish("ai").await;
    caller.read("ai.results").await.success();
    let foreign = finish("payroll").await;

    let why = "a topic that an ACL denies";
    caller.read("ai.results").await.denied(why);
    let all = json!({"topic": "ai.results"});
    caller.post("/v1/tokens", all).await.denied(why);
    let [own_path, foreign_path] = [&own, &foreign].map(|id| format!("{QUEUE}/jobs/{id}"));
    assert_eq!(caller.get(&own_path).await.ok()["result"], "ai");
    caller.get(&foreign_path).await.denied("payroll");
    let page = page_of(&caller, &own).await;
    assert_eq!(page.get(&own_path).await.ok()["result"], "ai");
    let key = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, &own);
    let page = browser_token(&caller, json!({"topic": "ai.results", "key_base64": key})).await;
    assert_eq!(page.get(&own_path).await.ok()["result"], "ai");
    let page = page_of(&caller, &foreign).await;
    page.get(&foreign_path).await.denied("payroll");
    page.read("ai.results").await.denied(why);
}

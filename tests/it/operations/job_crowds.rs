//! Workers can connect and work while the callers of jobs fill a node's connections.

use serde_json::json;

use crate::support::caller::Caller;
use crate::support::jobs::{ACQUIRE, JOBS, QUEUE};
use crate::support::{ANY_PORT, Node, command, eventually, require};

const CONNECTIONS: usize = 192;
/// They need nearly all of the 64th that callers cannot take.
const WORKERS: usize = 2;

#[tokio::test]
async fn workers_connect_while_callers_of_any_kind_fill_the_node() {
    for kind in [
        "submit and wait",
        "submit",
        "publish",
        "wait",
        "events",
        "HTTP/2",
    ] {
        let dir = tempfile::tempdir().unwrap();
        let mut start = command(dir.path());
        let tuning = format!("connections={CONNECTIONS}");
        start.arg("start").env("TEST_TUNING", tuning);
        let node = Node::start_as(start, &dir.path().join("data"), ANY_PORT).await;
        let (admin, url) = (Caller::anonymous(&node), node.url());
        let job = json!({"jobs": [{"value": 1}]});
        admin.put(QUEUE, json!({})).await.success();
        let ids = admin.post(JOBS, job.clone()).await.ok()["ids"].take();
        // Each has a connection of its own, and keeps it.
        let client = || reqwest::Client::builder().no_proxy();

        let mut callers = Vec::new();
        for _ in 0..CONNECTIONS + 8 {
            let caller = match kind {
                "HTTP/2" => client().http2_prior_knowledge().build().unwrap(),
                _ => client().build().unwrap(),
            };
            let post = |query: &str, body: String| {
                let request = caller.post(format!("{url}{JOBS}{query}")).body(body);
                request.header("content-type", "application/json")
            };
            let request = match kind {
                "submit" => post("", job.to_string()),
                "publish" => caller.post(format!("{url}/v1/topics/ai/publish")).body("1"),
                "wait" => post("?wait=60s", json!({"ids": ids}).to_string()),
                "events" => (caller.get(format!("{url}{JOBS}/{}", ids[0].as_str().unwrap())))
                    .header("accept", "text/event-stream"),
                _ => post("?wait=60s", job.to_string()),
            };
            let response = request.send().await.unwrap();
            assert!([200, 429].contains(&response.status().as_u16()), "{kind}");
            callers.push((caller, response));
        }

        let workers = [(); WORKERS].map(|()| client().build().unwrap());
        for worker in &workers {
            eventually(&format!("a worker to connect after {kind}"), async || {
                let request = worker.post(format!("{url}{ACQUIRE}"));
                let response = request.send().await.map_err(|it| it.to_string())?;
                let status = response.status();
                require(status == 200, response.text().await.unwrap())
            })
            .await;
        }
    }
}

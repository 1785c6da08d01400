//! Which event streams count as those of web pages, and that the others stay as they were.

use reqwest::Method;
use serde_json::json;

use super::RECORDS;
use crate::support::caller::{Caller, Reply};
use crate::support::server::Server;

const BROWSER: (&str, &str) = ("user-agent", "Mozilla/5.0");
const UNCACHED: (&str, &str) = ("cache-control", "no-cache");
const POSITION: &str = "event: position\ndata\n";

async fn get(caller: &Caller, path: &str, headers: &[(&str, &str)]) -> Reply {
    let headers = [headers, &[("accept", "text/event-stream")]].concat();
    caller.send(Method::GET, path, &headers, "").await
}

#[tokio::test]
async fn only_pages_get_positions_with_data_and_refusals_as_streams() {
    let server = Server::start().await;
    let admin = &server.admin;
    admin.topic("t", &["one"]).await;
    let shop = admin.user("shop", &["consumer"]).await;
    let token = shop
        .post("/v1/tokens", json!({"topic": "t"}))
        .await
        .field("token");
    let (bearer, in_url) = (shop.bearer(&token), format!("from=0&access_token={token}"));
    let requests = [
        (&shop, "", vec![], ""),
        (&shop, "", vec![("sec-fetch-mode", "cors")], ""),
        (
            &shop,
            "",
            vec![("user-agent", "Mozilla/5.0 PowerShell/7.4")],
            "",
        ),
        (&shop, "", vec![BROWSER], POSITION),
        (&shop, "", vec![("sec-fetch-site", "same-origin")], POSITION),
        (&server.anonymous(), in_url.as_str(), vec![], POSITION),
        (&bearer, "", vec![], POSITION),
        (&bearer, "from=0&trimmed=skip", vec![BROWSER], POSITION),
        (&bearer, "from=0", vec![UNCACHED], POSITION),
    ];
    for (caller, query, headers, fields) in &requests {
        let mut request = caller.request(Method::GET, &format!("{RECORDS}?{query}"));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let mut response = request
            .header("accept", "text/event-stream")
            .send()
            .await
            .unwrap();
        let mut text = String::new();
        while !text.contains("one") {
            text += &String::from_utf8_lossy(&response.chunk().await.unwrap().unwrap());
        }
        let from = if query.is_empty() { "earliest" } else { "0:0" };
        let start = format!("retry: 1000\nid: {from}\n{fields}\nid: 0:1@1\ndata: {{");
        assert!(text.starts_with(&start), "{query} {headers:?}: {text:?}");
    }

    admin
        .put("/v1/users/shop", json!({"limits": {"bytes_per_second": 1}}))
        .await
        .success();
    admin.publish("t", &"x".repeat(1000)).await.success();
    while shop.read("t").await.is_success() {}
    for (caller, query, headers, fields) in &requests {
        let reply = get(caller, &format!("{RECORDS}?{query}"), headers).await;
        // Libraries that read with `fetch` retry a status, and stop at the end of a stream.
        let is_fetch = !query.contains("access_token") && !headers.contains(&UNCACHED);
        reply.failed(if is_fetch { 429 } else { 200 }, "overloaded");
        let polyfill = [&headers[..], &[UNCACHED]].concat();
        if !fields.is_empty() {
            let reply = get(caller, &format!("{RECORDS}?{query}"), &polyfill).await;
            reply.failed(200, "overloaded");
        }
    }
    for path in [RECORDS, "/v1/groups/g/events?topics=t"] {
        let headers = [BROWSER, UNCACHED, ("last-event-id", "0:1@1")];
        let reply = get(&shop, path, &headers).await;
        reply.failed(200, "\nid: 0:1@1\nevent: problem\ndata: {");
        assert_eq!(reply.header("content-type"), "text/event-stream");
    }
    bearer.get(RECORDS).await.throttled();
    get(admin, "/v1/topics/none/records", &[BROWSER])
        .await
        .expect(404);
}

#[tokio::test]
async fn a_page_gets_its_position_and_finds_only_records_in_its_data_lines() {
    let server = Server::start().await;
    server.admin.topic("t", &[]).await;
    let asked = server.admin.post("/v1/tokens", json!({"topic": "t"}));
    let url = format!("{RECORDS}?access_token={}", asked.await.field("token"));
    let page = server.anonymous().with_header(BROWSER.0, BROWSER.1);
    let uncached = page.with_header(UNCACHED.0, UNCACHED.1);
    for (caller, from) in [(&page, "0"), (&page, "latest"), (&uncached, "latest")] {
        let mut stream = caller.events(&format!("{url}&limit=1&from={from}")).await;
        stream.receive(POSITION).await;
        server.admin.publish("t", "new").await.success();
        stream.ends().await;
        let lines = stream.received.lines();
        let data = Vec::from_iter(lines.filter_map(|line| line.strip_prefix("data:")));
        assert!(
            matches!(data[..], [record] if record.contains("new")),
            "{data:?}"
        );
    }
}

#[tokio::test]
async fn a_reader_that_began_on_an_empty_partition_is_told_of_deleted_records() {
    let server = Server::start().await;
    let admin = &server.admin;
    admin.topic("t", &[]).await;
    let next = admin.get(RECORDS).await.field("next");
    for value in ["missed", "kept"] {
        admin.publish("t", value).await.success();
    }
    let trim = admin.delete("/v1/topics/t/partitions/0/records?before=1");
    trim.await.success();
    let reply = admin.get(&format!("{RECORDS}?from={next}")).await;
    reply.failed(410, "offset_trimmed");
}

#[tokio::test]
async fn the_position_in_a_topic_serves_for_its_only_partition_with_records() {
    let server = Server::start().await;
    let api = &server.admin;
    api.put("/v1/topics/t", json!({"partitions": 3}))
        .await
        .success();
    let next = api.get(RECORDS).await.field("next");
    let path = format!("/v1/topics/t/partitions/1/records?from={next}");
    assert_eq!(api.get(&path).await.field("next"), "0");
}

#[tokio::test]
async fn a_polyfill_resumes_the_stream_of_a_group() {
    let server = Server::start().await;
    let (api, path) = (&server.admin, "/v1/groups/g/events?topics=t");
    api.topic("t", &["first", "second"]).await;
    let mut stream = api.events(path).await;
    stream.receive("second").await;
    let id = stream
        .received
        .lines()
        .find_map(|line| line.strip_prefix("id: "));
    let path = format!("{path}&r=1&lastEventId={}", id.unwrap());
    drop(stream);
    let mut resumed = api.events(&path).await;
    resumed.receive("second").await;
    assert!(!resumed.received.contains("first"), "{}", resumed.received);
}

#[tokio::test]
async fn a_node_that_shuts_down_makes_only_firefox_wait_for_its_restart() {
    let mut server = Server::start().await;
    server.admin.topic("t", &[]).await;
    let issued = server.admin.post("/v1/tokens", json!({"topic": "t"})).await;
    let (path, mut streams) = (
        format!("{RECORDS}?access_token={}", issued.field("token")),
        Vec::new(),
    );
    for (agent, waits) in [("Mozilla/5.0 Firefox/140.0", true), ("Mozilla/5.0", false)] {
        streams.push((
            server
                .admin
                .with_header("user-agent", agent)
                .events(&path)
                .await,
            waits,
        ));
    }
    assert!(server.node.terminate().success());
    for (mut stream, waits) in streams {
        stream.ends().await;
        assert_eq!(stream.received.ends_with("\n\nretry: 10000\n\n"), waits);
    }
}

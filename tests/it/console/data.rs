//! The console's overview, searches and links, the routes behind them, and a reverse proxy in front.

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::response::Response;
use serde_json::{Value, json};

use crate::console::cluster::{says, shows};
use crate::console::{produce, put};
use crate::support::cluster::{Cluster, NAMES};
use crate::support::webdriver::Browser;
use crate::support::{Node, http, wait_until};

async fn get(node: &Node, path: &str) -> Value {
    let response = http().get(node.url() + path).send().await.unwrap();
    response.json().await.unwrap()
}

fn each(list: &Value, field: &str) -> Value {
    let items = list.as_array().unwrap().iter();
    items.map(|item| item[field].clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn text_is_found_in_keys_headers_and_values_whatever_its_case_and_escapes() {
    let node = Node::start().await;
    put(&node, "eu.Orders", json!({"partitions": 1})).await;
    put(&node, "refunds", json!({})).await;
    let records = json!([
        {"key": "Customer-7", "value": "plain"},
        {"value": {"city": "Orléans"}},
        {"value": r#"{"city": "ORL\u00c9ANS \ud83d\ude00", "url": "a\/b"}"#},
        {"value": "x", "headers": [["trace", "abc123"]]},
        {"value_base64": "/2ZpbmRtZf8="},
        {"value": "ΟΔΟΣ \\u00é \\"},
        {"key": "deleted", "value": null},
    ]);
    produce(&node, "eu.Orders", records).await;
    for (query, offsets) in [
        ("text=customer", json!([0])),
        ("text=orléans", json!([1, 2])),
        ("text=😀", json!([2])),
        ("text=a/b", json!([2])),
        ("text=TRACE", json!([3])),
        ("text=c12", json!([3])),
        ("text=findme", json!([4])),
        ("text=οδος", json!([5])),
        ("text=delete", json!([6])),
        ("text=absent", json!([])),
        ("text=plain&key=other", json!([])),
        ("text=", json!([0, 1, 2, 3, 4, 5, 6])),
    ] {
        let page = get(&node, &format!("/v1/topics/eu.Orders/records?{query}")).await;
        assert_eq!(each(&page["records"], "offset"), offsets, "{query}");
    }
    let found = get(&node, "/v1/topics?contains=order").await;
    assert_eq!(each(&found["topics"], "name"), json!(["eu.Orders"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn any_node_reports_the_history_of_all_and_the_topics_that_lost_a_replica() {
    let mut cluster = Cluster::start().await;
    let settings = json!({"partitions": 3, "replication_factor": 3});
    put(&cluster.nodes[0], "orders", settings).await;
    for partition in 0..3 {
        let record = json!([{"partition": partition, "value": "x"}]);
        produce(&cluster.nodes[0], "orders", record).await;
    }
    wait_until("every node has recorded its writes", || async {
        let history = get(&cluster.nodes[0], "/v1/cluster/history").await;
        assert_eq!(
            each(&history["nodes"], "node"),
            json!(["one", "three", "two"])
        );
        history["nodes"].as_array().unwrap().iter().all(|node| {
            node["points"].as_array().unwrap().iter().any(|point| {
                assert_eq!(point["at"].as_i64().unwrap() % 10_000, 0);
                0.0 < point["fsyncs"].as_f64().unwrap()
            })
        })
    })
    .await;
    wait_until("all topics are healthy", || async {
        get(&cluster.nodes[0], "/v1/topic-health").await == json!({"topics": []})
    })
    .await;

    cluster.nodes[2].terminate();
    let orders = json!({
        "name": "orders", "without_leader": 0, "under_replicated": 3, "under_min_in_sync": 0,
    });
    wait_until("the topic is under-replicated", || async {
        let health = get(&cluster.nodes[0], "/v1/topic-health").await;
        health["topics"].as_array().unwrap().contains(&orders)
    })
    .await;
    let history = get(&cluster.nodes[0], "/v1/cluster/history").await;
    assert_eq!(history["missing"], json!([NAMES[2]]));
}

/// Waits for tiles with these labels and values.
pub(crate) async fn tiles(browser: &Browser, wanted: &[&str]) {
    let script = format!(
        "const tiles = [...document.querySelectorAll('.tile')].map((tile) => tile.innerText.split('\\n').slice(0, 2).join(' '));
         return {}.every((wanted) => tiles.includes(wanted))",
        json!(wanted)
    );
    browser.until(&script).await;
}

/// Waits until this many charts have coloured pixels; axes and labels are grey.
pub(crate) async fn charts_have_lines(browser: &Browser, count: usize) {
    let script = format!(
        "return [...document.querySelectorAll('.chart canvas')].filter((canvas) => {{
             const copy = new OffscreenCanvas(canvas.width, canvas.height).getContext('2d');
             copy.drawImage(canvas, 0, 0);
             const {{ data }} = copy.getImageData(0, 0, canvas.width, canvas.height);
             return data.some((red, at) => at % 4 === 0 && 100 < data[at + 3] && 60 < Math.abs(red - data[at + 2]));
         }}).length === {count}"
    );
    browser.until(&script).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_overview_counts_what_the_node_counts() {
    let node = Node::start().await;
    let browser = Browser::start().await;

    browser.open(&node.url()).await;
    browser.find(".notice-title", Some("No topics yet")).await;
    put(&node, "ticks", json!({ "partitions": 3 })).await;
    produce(
        &node,
        "ticks",
        json!([{ "value": "one" }, { "value": "two" }]),
    )
    .await;
    tiles(
        &browser,
        &["Health Healthy", "Topics 1", "Records stored 2"],
    )
    .await;
    charts_have_lines(&browser, 6).await;

    assert_eq!(browser.troubles().await, [""; 0]);

    drop(node);
    browser.find("#status-text", Some("Offline")).await;
    browser.find("#banner[data-state=down]", None).await;
    tiles(&browser, &["Health Unknown"]).await;
    browser.find(".stale .tiles", None).await;
}

/// Forwards what is below `/ops/mq` to `node` without that prefix, and keeps the `Host` header.
pub(crate) async fn forward(node: String, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let Some(path) = parts
        .uri
        .to_string()
        .strip_prefix("/ops/mq")
        .map(str::to_owned)
    else {
        return Response::builder().status(404).body(Body::empty()).unwrap();
    };
    let client = reqwest::Client::builder().no_proxy();
    let client = client.redirect(reqwest::redirect::Policy::none());
    let request = client.build().unwrap().request(parts.method, node + &path);
    let body = to_bytes(body, 1 << 20).await.unwrap();
    let response = request
        .headers(parts.headers)
        .body(body)
        .send()
        .await
        .unwrap();
    let mut forwarded = Response::builder().status(response.status());
    let headers = forwarded.headers_mut().unwrap();
    *headers = response.headers().clone();
    // The body is sent on whole.
    headers.remove("transfer-encoding");
    forwarded
        .body(response.bytes().await.unwrap().into())
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: takes half a minute"]
async fn a_record_is_searched_and_opened_by_its_link_under_a_sub_path() {
    let node = Node::start().await;
    let browser = Browser::start().await;
    put(&node, "eu.orders", json!({"partitions": 1})).await;
    put(&node, "refunds", json!({})).await;
    let escaped = r#"{"city": "Orl\u00e9ans \u202e"}"#;
    produce(&node, "eu.orders", json!([{"value": escaped}])).await;
    // More than one step of a backward search covers.
    for _ in 0..6 {
        produce(
            &node,
            "eu.orders",
            json!(vec![json!({"value": "hay"}); 1000]),
        )
        .await;
    }
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let base = format!("http://{}/ops/mq", listener.local_addr().unwrap());
    let url = node.url();
    let proxy = axum::Router::new().fallback(move |request: Request| forward(url.clone(), request));

    let visit = async {
        browser.open(&format!("{base}/#/topics")).await;
        shows(&browser, "td .state", &["Healthy"; 2]).await;
        browser.type_into("input[type=search]", "ORD").await;
        shows(&browser, "td a", &["eu.orders"]).await;
        browser.click("td a", None).await;
        browser.type_into("input[name=text]", "ORLÉANS").await;
        let preview = r#"{"city": "Orléans \u202e"}"#;
        for start in ["Oldest", "Newest"] {
            browser.click("[name=from] option", Some(start)).await;
            let searched = "Searched 6,001 of 6,001 messages";
            shows(&browser, ".progress-text", &[searched]).await;
            shows(&browser, ".record-value", &[preview]).await;
        }
        browser.click(".record-line", None).await;
        let link = "return document.querySelector('.record-link')?.href";
        let link = browser.until(link).await;
        assert_eq!(link, format!("{base}/#/topics/eu.orders/messages/0/0"));
        browser.open("about:blank").await;
        browser.open(link.as_str().unwrap()).await;
        browser.click(".record-open button", Some("Text")).await;
        browser.find(".value", Some(escaped)).await;

        browser.open(&format!("{base}/docs")).await;
        browser.click("[data-path='/v1/node']", None).await;
        browser.click("button.execute", None).await;
        says(&browser, ".request-url pre", &format!("{base}/v1/node")).await;
        says(
            &browser,
            ".live-responses-table .response-col_status",
            "200",
        )
        .await;
        browser.open(&format!("{base}/docs/problems")).await;
        browser.find("h1", Some("Problems")).await;
        assert_eq!(browser.troubles().await, [""; 0]);
    };
    tokio::select! {
        () = visit => {}
        ended = axum::serve(listener, proxy).into_future() => panic!("the proxy ended: {ended:?}"),
    }
}

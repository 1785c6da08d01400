//! `EventSource` and its polyfill outlast refusals and resume at the right place, in Firefox and in Chromium.

use axum::Router;
use axum::response::Html;
use axum::routing::{get, post};
use serde_json::{Value, json};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::firefox::Firefox;
use crate::support::server::Server;
use crate::support::webdriver::{Browser, tools};
use crate::support::{ANY_PORT, Node, command, eventually, http, own_port, require, wait_until};

/// Serves the page. Returns its origin, and what it last reported.
async fn site() -> (String, watch::Receiver<Value>) {
    let polyfill = tools().join("node_modules/event-source-polyfill/src/eventsource.js");
    let polyfill = (
        [("content-type", "text/javascript")],
        std::fs::read(polyfill).unwrap(),
    );
    let (report, seen) = watch::channel(Value::Null);
    let report = move |body: String| async move {
        report.send_replace(serde_json::from_str(&body).unwrap());
    };
    let site: Router = Router::new()
        .route("/", get(async || Html(include_str!("event_source.html"))))
        .route("/polyfill.js", get(move || async move { polyfill }))
        .route("/seen", post(report));
    let listener = TcpListener::bind(ANY_PORT).await.unwrap();
    let origin = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, site).into_future());
    (origin, seen)
}

/// Forwards connections to the URL in `target`, and drops them when that changes. Returns its own URL.
async fn balancer(target: watch::Receiver<String>) -> String {
    let listener = TcpListener::bind(ANY_PORT).await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut page, _)) = listener.accept().await {
            let mut target = target.clone();
            tokio::spawn(async move {
                let address = target.borrow_and_update().replace("http://", "");
                let mut node = TcpStream::connect(address).await.ok()?;
                tokio::select! {
                    _ = target.changed() => None,
                    copied = copy_bidirectional(&mut page, &mut node) => copied.ok(),
                }
            });
        }
    });
    url
}

/// A node that never finishes starting, because the node that it joins does not exist.
async fn starting_node(server: &Server, origin: &str) -> Node {
    let [listen, peer, absent] = [(); 3].map(|()| format!("127.0.0.1:{}", own_port()));
    let mut start = command(server.dir.path());
    start.args([
        "start",
        "--cors-origins",
        origin,
        "--peer-listen",
        &peer,
        "--join",
        &absent,
    ]);
    start
        .arg("--cluster-secret-file")
        .arg(server.node.storage().join("cluster.key"));
    let node = Node::spawn(start, &server.dir.path().join("starting"), &listen);
    let health = format!("{}/healthz", node.url());
    wait_until("the start", || async {
        http().get(&health).send().await.is_ok()
    })
    .await;
    node
}

async fn pages_miss_and_repeat_nothing<B>(open: impl AsyncFnOnce(&str) -> B) {
    let (origin, seen) = site().await;
    let server = Server::start_with(&["--cors-origins", &origin]).await;
    let (admin, starting) = (&server.admin, starting_node(&server, &origin).await);
    admin.topic("chats", &["earlier"]).await;
    let shop = admin.user("shop", &["consumer"]).await;
    let token = shop
        .post("/v1/tokens", json!({"topic": "chats"}))
        .await
        .field("token");
    let all_see = async |last: &str, values: &[&str]| {
        let expected = Value::from(vec![json!({"last": last, "values": values}); 3]);
        eventually(&expected.to_string(), async || {
            let seen = seen.borrow().clone();
            require(seen == expected, seen)
        })
        .await;
    };
    let set_quota = async |bytes: u64| {
        let limits = json!({"limits": {"bytes_per_second": bytes}});
        admin.put("/v1/users/shop", limits).await.success();
    };

    let (target, targets) = watch::channel(starting.url());
    let page = format!("{origin}/?node={}&token={token}", balancer(targets).await);
    let _browser = open(&page).await;
    all_see("not_ready", &[]).await;
    target.send_replace(server.node.url());
    all_see("position", &[]).await;

    // The pages lose their connections before their first record.
    target.send_replace(starting.url());
    all_see("not_ready", &[]).await;
    admin.publish("chats", "paid").await.success();
    target.send_replace(server.node.url());
    all_see("position", &["paid"]).await;

    // The issuer keeps its quota spent.
    set_quota(200).await;
    while shop.read("chats").await.is_success() {}
    let spend = wait_until("the refusals", || async {
        if shop.read("chats").await.is_success() {
            target.send_replace(server.node.url());
        }
        false
    });
    tokio::select! {
        () = spend => {}
        () = all_see("overloaded", &["paid"]) => {}
    }
    admin.publish("chats", "shipped").await.success();
    set_quota(1 << 30).await;
    all_see("position", &["paid", "shipped"]).await;

    admin.delete("/v1/users/shop").await.success();
    all_see("closed", &["paid", "shipped"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a further browser"]
async fn pages_in_firefox_outlast_a_starting_node_and_a_quota_and_miss_nothing() {
    pages_miss_and_repeat_nothing(async |url: &str| Firefox::open(url)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_in_chromium_outlast_a_starting_node_and_a_quota_and_miss_nothing() {
    let browser = Browser::start().await;
    pages_miss_and_repeat_nothing(async |url: &str| browser.open(url).await).await;
}

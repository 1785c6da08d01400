//! The console behind proxies that change headers, and within a browser's limit of connections.

use std::fs::File;

use axum::extract::Request;
use serde_json::json;

use crate::console::auth::log_in;
use crate::console::cluster::says;
use crate::console::data::forward;
use crate::console::{produce, put};
use crate::support::caller::Caller;
use crate::support::server::{ADMIN_PASSWORD, start_command};
use crate::support::webdriver::Browser;
use crate::support::{Node, wait_until};

/// Opens the console through a proxy that sets a header, runs `visit`, and waits until the node has logged `warning`.
async fn behind_proxy(
    (name, value): (&'static str, &'static str),
    warning: &str,
    visit: impl AsyncFnOnce(&Browser, &Node),
) {
    let dir = tempfile::tempdir().unwrap();
    let (mut start, log) = (start_command(dir.path(), "one"), dir.path().join("log"));
    start.stderr(File::create(&log).unwrap());
    let node = Node::start_as(start, &dir.path().join("one"), "127.0.0.1:0").await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (console, url) = (
        format!("http://{}/ops/mq/", listener.local_addr().unwrap()),
        node.url(),
    );
    let proxy = axum::Router::new().fallback(move |mut request: Request| {
        request.headers_mut().insert(name, value.parse().unwrap());
        forward(url.clone(), request)
    });
    let visit = async {
        let browser = Browser::start().await;
        browser.open(&console).await;
        visit(&browser, &node).await;
    };
    tokio::select! {
        () = visit => {}
        ended = axum::serve(listener, proxy).into_future() => panic!("the proxy ended: {ended:?}"),
    }
    wait_until(warning, || async {
        std::fs::read_to_string(&log).unwrap().contains(warning)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_host_is_explained_on_the_page_and_in_the_log() {
    behind_proxy(
        ("host", "localhost"),
        "The Host header is localhost",
        async |browser, _| {
            says(
                browser,
                "main p",
                "The node says: requests from origin http://127.0.0.1:",
            )
            .await;
        },
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_console_works_despite_the_basic_credentials_of_a_proxy() {
    // `admin:gate`: the proxy has a user of the same name.
    let (header, hint) = (
        ("authorization", "Basic YWRtaW46Z2F0ZQ=="),
        "belongs to a proxy",
    );
    behind_proxy(header, hint, async |browser, node| {
        log_in(browser, "admin", ADMIN_PASSWORD).await;
        browser.find("#account > button", Some("admin")).await;
        browser.find("#status-text", Some("Ready")).await;

        // For other clients the header still comes first.
        let session = Caller::anonymous(node)
            .session("admin", ADMIN_PASSWORD)
            .await;
        let request = session
            .basic("admin", "gate")
            .request(reqwest::Method::GET, "/v1/whoami");
        let response = request
            .header("cookie", format!("pilgrimage_session={}", session.token()))
            .send()
            .await
            .unwrap();
        assert_eq!(response.status(), 401);
        assert!(response.text().await.unwrap().contains(hint));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: opens seven windows"]
async fn seven_visible_live_tails_all_get_a_record() {
    let (node, browser) = (Node::start().await, Browser::start().await);
    put(&node, "orders", json!({})).await;
    let mut windows = Vec::new();
    for _ in 0..7 {
        windows.push(browser.new_window().await);
        browser
            .open(&format!("{}/#/topics/orders", node.url()))
            .await;
        browser.click("button.segment", Some("Live tail")).await;
        browser.find(".tail-status", Some("Live")).await;
        browser
            .run("document.addEventListener('visibilitychange', () => witnessed.push('hidden'))")
            .await;
    }
    produce(&node, "orders", json!([{"value": "for all"}])).await;
    for window in &windows {
        browser.switch_to(window).await;
        browser
            .find(".tail-scroll .record-value", Some("for all"))
            .await;
        assert_eq!(browser.troubles().await, [""; 0]);
    }
}

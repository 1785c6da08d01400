//! The console shows a node's Kafka address, connections and traffic, if it has a listener.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::{Value, json};

use crate::console::cluster::says;
use crate::kafka::clients::LISTENER;
use crate::support::caller::Caller;
use crate::support::kafka_transactional::Transactional;
use crate::support::shell::Shell;
use crate::support::webdriver::Browser;
use crate::support::{Node, http, wait_for};

/// An `ApiVersions` request of version 0 without a client id, after its length.
const API_VERSIONS: [u8; 14] = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff];

async fn shows_tiles(browser: &Browser, connections: u32, requests: u32) {
    let script = format!(
        "const [connections, requests] = document.querySelectorAll('.kafka .tile-value');
         return connections?.textContent === '{connections}' && requests.textContent === '{requests}'"
    );
    browser.until(&script).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_console_shows_kafka_only_on_a_node_with_a_listener() {
    let (shell, browser) = (Shell::start(LISTENER).await, Browser::start().await);
    let url = shell.node.url();
    let address = wait_for("the Kafka address", || async {
        let cluster = http().get(format!("{url}/v1/cluster"));
        let cluster = cluster.send().await.unwrap().text().await.unwrap();
        let cluster: Value = serde_json::from_str(&cluster).unwrap();
        let address = cluster["nodes"][0]["kafka_address"].as_str();
        address.map(str::to_owned)
    })
    .await;
    browser.open(&format!("{url}/#/")).await;
    let heading = format!("Kafka clients of this node: {address}");
    browser.find(".kafka > h2", Some(&heading)).await;
    shows_tiles(&browser, 0, 0).await;

    let mut connection = TcpStream::connect(&address).unwrap();
    connection.write_all(&API_VERSIONS).unwrap();
    connection.read_exact(&mut [0; 4]).unwrap();
    shows_tiles(&browser, 1, 1).await;
    let has_rates = "return [...document.querySelectorAll('.kafka .chart-value')]
        .every((rate) => rate.textContent.endsWith('/s'))";
    browser.until(has_rates).await;
    browser.resize(320, 640).await;
    let fits = "return document.documentElement.scrollWidth === 320";
    browser.until(fits).await;

    let page = format!("{url}/#/cluster/nodes/broker1");
    browser.open(&page).await;
    says(&browser, ".facts div", &format!("Kafka address{address}")).await;
    assert_eq!(browser.troubles().await, [""; 0]);

    let plain = Node::start().await;
    for (page, loaded) in [("", "td a"), ("cluster/nodes/broker1", "h1")] {
        browser.open(&format!("{}/#/{page}", plain.url())).await;
        browser.find(loaded, Some("broker1")).await;
        browser.find(".facts dt", Some("Version")).await;
        let mentions = browser.run("return document.body.innerText.includes('Kafka')");
        assert_eq!(mentions.await, false);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_shown_by_its_kafka_id() {
    let (node, browser) = (Node::start().await, Browser::start().await);
    let http = Caller::anonymous(&node);
    http.topic("t", &["a"]).await;
    for name in ["shop_x3A__xC3__xA9_", "_x41_", "_xFF_"] {
        http.post(&format!("/v1/groups/{name}/poll"), json!({"topics": ["t"]}))
            .await
            .success();
    }
    browser.open(&format!("{}/#/groups", node.url())).await;
    for unescaped in ["_x41_", "_xFF_"] {
        browser.find("td a", Some(unescaped)).await;
    }
    browser.click("td a", Some("shop:é")).await;
    browser.find("h1", Some("shop:é")).await;
    assert_eq!(browser.troubles().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_is_shown_and_can_be_aborted() {
    let (shell, browser) = (Shell::start(LISTENER).await, Browser::start().await);
    let (http, id) = (Caller::anonymous(&shell.node), "<b>shop</b>");
    http.topic("t", &[]).await;
    let mut producer = Transactional::start(&http, id).await;
    producer.write("t", "k", "open").await;
    for (page, title) in [("topics/t", "t"), ("cluster", "Cluster")] {
        browser
            .open(&format!("{}/#/{page}", shell.node.url()))
            .await;
        browser.find("h1", Some(title)).await;
        says(&browser, "tbody tr", id).await;
    }
    browser.click("td button", Some("Abort")).await;
    says(
        &browser,
        "dialog .loss",
        "This discards the records of the transaction that began at",
    )
    .await;
    browser
        .click("dialog button", Some("Abort transaction"))
        .await;
    browser
        .until("return !document.body.innerText.includes('Open Kafka transactions')")
        .await;
    assert_eq!(producer.end(true).await, 90);
    assert_eq!(browser.troubles().await, [""; 0]);
}

//! A cluster of the previous release stays at its level until an operator finalizes the upgrade.

use futures_util::future::join_all;
use reqwest::Method;
use serde_json::json;

use super::reserve_peers;
use crate::console::cluster::shows;
use crate::support::api::Api;
use crate::support::caller::{Caller, Reply};
use crate::support::released::extract;
use crate::support::webdriver::Browser;
use crate::support::{Node, command, own_address};

#[tokio::test(flavor = "multi_thread")]
async fn the_level_rises_when_an_operator_finalizes_with_all_nodes_there() {
    let (dir, expected) = extract("store-6db1ad5", "cluster");
    let reserved = reserve_peers(&expected).await;
    let peers = [(); 3].map(|()| own_address());
    let start = async |node: usize| {
        let (name, join) = (format!("n{}", node + 1), peers.join(","));
        let arguments = [
            "--id",
            &name,
            "--peer-listen",
            &peers[node],
            "--join",
            &join,
        ];
        Node::start_in(&dir.path().join("cluster").join(&name), &arguments).await
    };
    let mut nodes = join_all((0..3).map(&start)).await;
    Api::of(&nodes[0]).wait_in_sync(3).await;
    drop(reserved);
    let url = nodes[0].url();
    let cluster = |action: &str| {
        let mut command = command(dir.path());
        let output = command
            .args(["cluster", action])
            .env("PILGRIMAGE_URL", &url)
            .output()
            .unwrap();
        (
            output.status.success(),
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
        )
    };
    let (_, said) = cluster("status");
    assert!(
        said.contains("2; all nodes support 9: run `pilgrimage cluster finalize`"),
        "{said}"
    );

    let caller = Caller::anonymous(&nodes[0]);
    let refused = caller.schedule("ticks", json!({})).await.expect(409);
    assert!(refused.field("detail").contains("cluster finalize"));
    let source = json!({"topic": "plain", "verify": "github", "secrets": ["s"]});
    caller
        .put("/v1/sources/new", source)
        .await
        .failed(409, "cluster finalize");
    let hook = json!({"topics": ["plain"], "url": url, "give_up_after": "1h"});
    for (path, settings) in [
        ("/v1/queues/new", json!({"latest_per_key": true})),
        ("/v1/subscriptions/new", hook),
    ] {
        assert!(
            caller
                .put(path, settings)
                .await
                .expect(409)
                .field("detail")
                .contains("cluster level 4")
        );
    }
    let refused = crate::sqs::AccessKey::default()
        .call(&caller, "ListQueues", json!({}))
        .await;
    assert!(
        refused
            .expect(400)
            .field("message")
            .contains("cluster level 4")
    );
    let refused = caller
        .put("/v1/queues/new", json!({"max_deliveries": u32::MAX}))
        .await;
    assert!(
        refused
            .expect(400)
            .field("detail")
            .contains("cluster level 4")
    );
    let jobs = nodes[0].client().queue_messages(&"jobs".parse().unwrap());
    let refused = jobs.delayed(1).await.unwrap_err().to_string();
    assert!(refused.contains("needs cluster level 3"), "{refused}");
    // It could not be stored, and an object store would get the topic later.
    let untier = async |method, topic: &str| {
        let request = caller.request(method, &format!("/v1/topics/{topic}"));
        Reply::to(request.json(&json!({"tiered": false}))).await
    };
    for (method, topic) in [(Method::PUT, "private"), (Method::PATCH, "plain")] {
        let refused = untier(method, topic).await.expect(400);
        assert!(refused.field("detail").contains("cluster finalize"));
    }

    assert!(nodes[2].terminate().success());
    let (done, said) = cluster("finalize");
    assert!(!done && said.contains("node n3 does not respond"), "{said}");
    nodes[2] = start(2).await;

    let browser = Browser::start().await;
    browser.open(&format!("{url}/#/cluster")).await;
    shows(&browser, "td[data-label=Levels]", &["2 to 9"; 3]).await;
    browser.click("p button", Some("Finalize upgrade")).await;
    browser.click("dialog button[type=submit]", None).await;
    browser
        .find("p span", Some("The cluster is at level 9."))
        .await;
    assert_eq!(browser.troubles().await, [""; 0]);
    for node in &nodes {
        let level = node.client().cluster_level().await.unwrap();
        assert_eq!((level.level, level.available), (9, None));
    }
    untier(Method::PUT, "private").await.expect(201);
    assert_eq!(
        cluster("finalize"),
        (true, "The cluster is at level 9.\n".into())
    );
}

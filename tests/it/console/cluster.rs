//! The console's pages of the cluster: Chromium on one side, three real nodes on the other.

use pilgrimage::types::{TopicName, TopicPatch};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::console::changes::previews;
use crate::console::data::tiles;
use crate::console::produce;
use crate::support::cluster::Cluster;
use crate::support::keep_deadlines;
use crate::support::webdriver::Browser;

impl Cluster {
    async fn open(&self, browser: &Browser, hash: &str) {
        browser.open("about:blank").await;
        let url = self.nodes[0].url();
        browser.open(&format!("{url}/#/{hash}")).await;
    }
}

/// The texts of the elements of a selector, once they are these.
pub(crate) async fn shows(browser: &Browser, selector: &str, texts: &[&str]) {
    let script = format!(
        "const shown = [...document.querySelectorAll({})].filter((one) => one.checkVisibility()).map((one) => one.textContent.trim());
         return JSON.stringify(shown) === {}",
        json!(selector),
        json!(json!(texts).to_string()),
    );
    browser.until(&script).await;
}

/// Waits until some element of the selector says something that begins so.
pub(crate) async fn says(browser: &Browser, selector: &str, beginning: &str) {
    let script = format!(
        "return [...document.querySelectorAll({})].some((one) => one.textContent.trim().startsWith({}))",
        json!(selector),
        json!(beginning),
    );
    browser.until(&script).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_page_says_how_each_node_is_and_what_is_wrong_in_words() {
    keep_deadlines();
    let mut cluster = Cluster::start().await;
    cluster.topic("orders", 6).await;
    let browser = Browser::start().await;

    // The overview counts the records of every leader.
    let records: Value = (0..6)
        .map(|n| json!({"partition": n, "value": "x"}))
        .collect();
    produce(&cluster.nodes[0], "orders", records).await;
    browser.open(&cluster.nodes[0].url()).await;
    tiles(&browser, &["Nodes 3", "Records stored 6"]).await;
    browser.click("nav a", Some("Cluster")).await;
    browser.find("h1", Some("Cluster")).await;
    let well = "Healthy: every partition has a leader, and all replicas are in sync.";
    browser.find(".well", Some(well)).await;
    let nodes = "table:has(th:nth-child(10)) tbody tr";
    let state = format!("{nodes} .state");
    shows(&browser, &state, &["Active"; 3]).await;
    shows(&browser, &format!("{nodes} a"), &["one", "three", "two"]).await;
    browser.click(".segments button", Some("Replicas")).await;
    shows(&browser, ".bar-value", &["6, 6 in sync"; 3]).await;
    shows(&browser, "td[data-label='Gossip reaches']", &["All"; 3]).await;
    says(&browser, "#memory td", "requests").await;

    // With three replicas, those of a drained node have nowhere to go.
    browser.click("td a", Some("two")).await;
    browser.click(".page-head button", Some("Drain")).await;
    browser.find("dialog .loss", None).await;
    browser.click("dialog [type=submit]", None).await;
    says(&browser, "dialog .notice p", "Nothing has been changed yet").await;
    browser.run("history.back()").await;
    shows(&browser, "dialog", &[]).await;
    shows(&browser, &state, &["Active"; 3]).await;

    cluster.nodes[2].kill();
    browser.find("#status-text", Some("Degraded")).await;
    says(
        &browser,
        ".finding p",
        "Warning: Node three has not responded for",
    )
    .await;
    let lost = "6 partitions are missing a replica.";
    browser
        .until(&format!(
            "return [...document.querySelectorAll('.finding p')].some((one) => one.textContent.endsWith({}))",
            json!(lost)
        ))
        .await;
    browser
        .find(".finding code", Some("pilgrimage node replace three"))
        .await;
    says(&browser, &state, "Offline for").await;
    // The same words on the command line.
    let status = cluster.told(&["cluster", "status"]);
    assert!(
        status.contains("warning: node three has not responded for"),
        "{status}"
    );
    assert!(
        status.contains(
            "    start it again; if it will not come back: pilgrimage node replace three"
        ),
        "{status}"
    );

    browser.click(".finding a", Some("Node three")).await;
    browser.find("h1", Some("three")).await;
    says(&browser, ".page-head .state", "Offline for").await;
    browser.find(".page-head button", Some("Replace")).await;

    browser.click("nav a", Some("Topics")).await;
    shows(&browser, "td .state", &["6 under-replicated"]).await;
    shows(&browser, "td[data-label=Replication]", &["3"]).await;
    assert_eq!(browser.troubles().await, [""; 0]);

    // Without a controller, the metadata still has the second dead node in sync.
    browser.click("nav a", Some("Cluster")).await;
    cluster.nodes[1].kill();
    tiles(&browser, &["In-sync replicas ?"]).await;
    says(&browser, "td[data-label='In sync']", "? of ").await;
    browser.find("#status-text", Some("Critical")).await;
    browser.find("#banner[data-state=down]", None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_drained_after_a_question_and_kept_again_with_a_click() {
    let cluster = Cluster::start().await;
    let client = cluster.nodes[0].client();
    let topic: TopicName = "spread".parse().unwrap();
    let patch = TopicPatch {
        partitions: Some(6),
        replication_factor: Some(2),
        ..TopicPatch::default()
    };
    client.create_topic(&topic, &patch).await.unwrap();
    cluster.in_sync("spread", 2).await;
    let browser = Browser::start().await;

    cluster.open(&browser, "cluster/nodes/two").await;
    browser.find(".page-head .state", Some("Active")).await;
    shows(&browser, "td[data-label='In sync']", &["2 of 2"; 4]).await;
    browser.click(".page-head button", Some("Drain")).await;
    browser.find("dialog h2", Some("Drain two?")).await;
    browser.click("dialog button[type=submit]", None).await;
    browser
        .find(".page-head .state", Some("Draining, no replicas left"))
        .await;
    browser
        .find(".records-empty", Some("This node has no replicas."))
        .await;
    browser
        .find(".finding-hint code", Some("pilgrimage node remove two"))
        .await;
    browser
        .click(".page-head button", Some("Cancel drain"))
        .await;
    // Its share comes back by itself.
    browser.find(".page-head .state", Some("Active")).await;
    browser
        .until("return document.querySelectorAll('td[data-label=\"Replica\"]').length === 4")
        .await;

    // A new topic leaves the drain of an open dialog nowhere to go.
    browser.click(".page-head button", Some("Drain")).await;
    browser.find("dialog:has(.preview:empty)", None).await;
    cluster.topic("everywhere", 2).await;
    browser.click("dialog button[type=submit]", None).await;
    previews(&browser, "no other node can take (2 replicas)").await;
    browser.find(".page-head .state", Some("Active")).await;
    browser.click("dialog [name=consent]", None).await;
    browser.click("dialog button[type=submit]", None).await;
    says(&browser, ".page-head .state", "Draining").await;
    let mut troubles = browser.troubles().await;
    troubles.retain(|it| !it.contains("status of 409"));
    assert_eq!(troubles, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: takes a quarter of a minute"]
async fn a_dead_node_is_replaced_by_another_and_forgotten() {
    keep_deadlines();
    let mut cluster = Cluster::start().await;
    cluster.topic("orders", 4).await;
    let browser = Browser::start().await;
    let mut old = cluster.nodes.remove(1);
    old.signal(Signal::STOP);
    cluster.add("four", "four").await;

    cluster.open(&browser, "cluster/nodes/two").await;
    says(&browser, ".page-head .state", "Offline for").await;
    browser.click(".page-head button", Some("Replace")).await;
    browser
        .click("dialog select[name=by] option", Some("Node four"))
        .await;
    browser.click("dialog button[type=submit]", None).await;
    browser
        .find(".notice-title", Some("There is no such node"))
        .await;
    browser
        .click(".notice a", Some("Back to the cluster"))
        .await;
    let well = "Healthy: every partition has a leader, and all replicas are in sync.";
    browser.find(".well", Some(well)).await;
    cluster.in_sync("orders", 3).await;
    let orders: TopicName = "orders".parse().unwrap();
    let list = cluster.nodes[0].client().partitions(&orders).await.unwrap();
    for partition in list.partitions {
        let mut isr = partition.isr;
        isr.sort();
        assert_eq!(isr, ["four", "one", "three"]);
    }
    // It only slept. What it would acknowledge now is nobody's any more.
    old.signal(Signal::CONT);
    assert!(!old.wait_end().success());
    // The page may have asked for the partitions of a node that was just forgotten.
    let troubles = browser.troubles().await;
    let of_two = |trouble: &String| trouble.contains("/v1/nodes/two/partitions");
    assert!(troubles.iter().all(of_two), "{troubles:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_whose_only_disk_is_lost_is_given_up_from_the_list_of_partitions() {
    keep_deadlines();
    let mut cluster = Cluster::start().await;
    cluster.told(&["topic", "create", "lost", "-p", "1", "-r", "1"]);
    cluster.told(&["cluster", "reassign", "lost", "0", "three", "--wait"]);
    assert!(cluster.nodes.remove(2).terminate().success());
    let browser = Browser::start().await;
    cluster.open(&browser, "cluster/nodes/three").await;
    says(&browser, ".page-head .state", "Offline").await;
    browser.click(".page-head button", Some("Replace")).await;
    says(&browser, ".dialog-intro", "Start the node again").await;
    previews(&browser, "the only complete replica of lost/0").await;
    cluster.add("three", "another disk").await;

    cluster.open(&browser, "topics/lost/partitions").await;
    browser
        .click("button[aria-label='Leader of lost/0']", None)
        .await;
    browser
        .type_into("dialog input[name=confirm]", "lost")
        .await;
    browser.click("dialog button[type=submit]", None).await;
    browser.find("td[data-label=Leader]", Some("three")).await;
    assert_eq!(browser.troubles().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_and_leaders_are_moved_from_the_list_of_partitions() {
    let cluster = Cluster::start().await;
    let client = cluster.nodes[0].client();
    let topic: TopicName = "moved".parse().unwrap();
    let patch = TopicPatch {
        replication_factor: Some(2),
        ..TopicPatch::default()
    };
    client.create_topic(&topic, &patch).await.unwrap();
    cluster.in_sync("moved", 2).await;
    let before = client
        .partitions(&topic)
        .await
        .unwrap()
        .partitions
        .remove(0);
    let leader = before.leader.unwrap();
    let other = before.isr.iter().find(|node| **node != leader).unwrap();
    let outside = ["one", "two", "three"]
        .into_iter()
        .find(|node| !before.replicas.iter().any(|held| held == node))
        .unwrap();
    let browser = Browser::start().await;

    cluster.open(&browser, "topics/moved/partitions").await;
    browser
        .click("button[aria-label='Leader of moved/0']", None)
        .await;
    browser
        .click("dialog select[name=leader] option", Some(other))
        .await;
    previews(&browser, "may be undone within seconds").await;
    browser.click("dialog [name=consent]", None).await;
    browser.click("dialog button[type=submit]", None).await;
    browser.find("td[data-label=Leader]", Some(other)).await;

    browser
        .click("button[aria-label='Replicas of moved/0']", None)
        .await;
    browser
        .click(&format!("dialog input[value={leader}]"), None)
        .await;
    browser
        .click(&format!("dialog input[value={outside}]"), None)
        .await;
    previews(&browser, &format!("deletes the replica on node {leader}")).await;
    browser.click("dialog button[type=submit]", None).await;
    let mut replicas = [other.as_str(), outside];
    replicas.sort_unstable();
    let badges = format!(
        "const badges = [...document.querySelectorAll('.replica')];
         return badges.map((badge) => badge.firstChild.data).join() === {}
             && badges.map((badge) => badge.dataset.role).sort().join() === 'in_sync,leader'",
        json!(replicas.join(",")),
    );
    browser.until(&badges).await;
    assert_eq!(browser.troubles().await, [""; 0]);
}

/// What can be operated and has no name for screen readers.
pub(crate) async fn nameless(browser: &Browser) -> Vec<Value> {
    browser.devtools("Accessibility.enable", json!({})).await;
    let tree = browser
        .devtools("Accessibility.getFullAXTree", json!({}))
        .await;
    let operable = ["button", "link", "textbox", "combobox", "checkbox"];
    let nodes = tree["nodes"].as_array().unwrap().iter();
    let operated: Vec<&Value> = nodes
        .filter(|node| operable.contains(&node["role"]["value"].as_str().unwrap_or("")))
        .collect();
    // A dialog takes everything outside of it out of reach.
    assert!(2 < operated.len(), "only {} controls", operated.len());
    let nameless = operated.into_iter().filter(|node| {
        let name = node["name"]["value"].as_str();
        name.is_none_or(str::is_empty)
    });
    nameless.cloned().collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: takes half a minute"]
async fn the_cluster_pages_fit_a_narrow_phone_and_name_what_can_be_operated() {
    let mut cluster = Cluster::start().await;
    cluster.topic(&"o".repeat(249), 3).await;
    cluster.nodes[2].kill();
    let browser = Browser::start().await;
    browser.resize(320, 640).await;
    let topic = format!("topics/{}/partitions", "o".repeat(249));
    for (hash, ready, open) in [
        ("cluster", ".finding", ""),
        ("cluster/nodes/one", "td[data-label='Replica']", ""),
        (
            "cluster/nodes/one",
            ".page-head button",
            "document.querySelector('.page-head button').click()",
        ),
        (
            "cluster/nodes/three",
            ".page-head button",
            "document.querySelector('.page-head .button').click()",
        ),
        (&topic, "button[aria-label^=Leader]", ""),
        (
            &topic,
            "button[aria-label^=Replicas]",
            "document.querySelector('button[aria-label^=Replicas]').click()",
        ),
    ] {
        cluster.open(&browser, hash).await;
        browser.find(ready, None).await;
        browser.run(open).await;
        let widths = browser
            .run("return [document.documentElement.scrollWidth, innerWidth]")
            .await;
        assert_eq!(widths, json!([320, 320]), "on #/{hash} after `{open}`");
        let dialog = browser
            .run("return document.querySelector('dialog')?.scrollWidth ?? 0")
            .await;
        assert!(dialog.as_u64().unwrap() <= 320, "the dialog of #/{hash}");
        assert_eq!(nameless(&browser).await, Vec::<Value>::new(), "on #/{hash}");
    }
    assert_eq!(browser.troubles().await, [""; 0]);
}

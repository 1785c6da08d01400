//! A cluster of the previous release stays at its level until an operator finalizes the upgrade.

use super::unfinalized::Unfinalized;
use crate::console::cluster::shows;
use crate::support::webdriver::Browser;

#[tokio::test(flavor = "multi_thread")]
async fn the_level_rises_when_an_operator_finalizes_with_all_nodes_there() {
    let mut cluster = Unfinalized::start("store-79beef0").await;
    let url = cluster.nodes[0].url();
    let (_, said) = cluster.run("status");
    assert!(
        said.contains("10; all nodes support 11: run `pilgrimage cluster finalize`"),
        "{said}"
    );

    assert!(cluster.nodes[2].terminate().success());
    let (done, said) = cluster.run("finalize");
    assert!(!done && said.contains("node n3 does not respond"), "{said}");
    cluster.nodes[2] = cluster.start_node(2).await;

    let browser = Browser::start().await;
    browser.open(&format!("{url}/#/cluster")).await;
    shows(&browser, "td[data-label=Levels]", &["2 to 11"; 3]).await;
    browser.click("p button", Some("Finalize upgrade")).await;
    let loss = "This ends the way back to any version that lacks cluster level 11.";
    shows(&browser, "dialog .loss", &[loss]).await;
    browser.click("dialog button[type=submit]", None).await;
    browser
        .find("p span", Some("The cluster is at level 11."))
        .await;
    assert_eq!(browser.troubles().await, [""; 0]);
    for node in &cluster.nodes {
        let level = node.client().cluster_level().await.unwrap();
        assert_eq!((level.level, level.available), (11, None));
    }
    assert_eq!(
        cluster.run("finalize"),
        (true, "The cluster is at level 11.\n".into())
    );
}

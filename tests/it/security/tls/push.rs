//! Push deliveries to an `https` endpoint, which is another node.

use reqwest::Url;

use crate::support::tls_site::{Process, Site, TLS};
use crate::support::wait_until;

#[tokio::test]
async fn a_subscription_delivers_over_https_only_to_an_endpoint_that_it_trusts() {
    let site = Site::new();
    let endpoint = site.start(&format!("{TLS} --auth")).await;
    let topic = format!("{}/v1/topics/in", endpoint.url());
    let mut url = Url::parse(&format!("{topic}/publish")).unwrap();
    url.set_username("admin").unwrap();
    url.set_password(Some(&endpoint.password())).unwrap();
    let subscribe = |node: &Process| {
        let create = format!("subscription create out {url} --topic t");
        site.run(&format!("{create} --url {}", node.url())).ok();
        let publish = format!("{}/v1/topics/t/publish", node.url());
        assert_eq!(site.curl(&publish, "--data hello").status, 200);
    };

    let stranger = site.start("--id stranger --storage stranger").await;
    subscribe(&stranger);
    let test = format!("{}/v1/subscriptions/out/test", stranger.url());
    let refused = site.curl(&test, "--request POST");
    assert!(refused.body.contains("UnknownIssuer"), "{refused:?}");

    let mut start = site.command("start --listen 0 --id sender --storage sender");
    start.env("SSL_CERT_FILE", site.path("tls/ca.pem"));
    let sender = Process::spawn(&mut start).ready().await;
    subscribe(&sender);
    let login = format!("--user admin:{}", endpoint.password());
    wait_until("the record arrives", || async {
        let read = site.curl(&format!("{topic}/records"), &login);
        read.json()["records"][0]["value"] == "hello"
    })
    .await;
}

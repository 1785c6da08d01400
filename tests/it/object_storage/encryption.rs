//! With a master key, neither the bucket nor a backup holds plaintext.

use serde_json::{Value, json};

use super::site::{KEY, Site};
use crate::security::encryption::Stolen;

const TOPIC: &str = "classified-topic-name";
const URL_PATH: &str = "classified-path-of-a-subscription";
/// When each record is written, and how.
const OCCASIONS: [&str; 4] = ["early-append", "early-transaction", "append", "transaction"];

fn secrets(occasion: &str) -> [String; 3] {
    ["key", "value", "header"].map(|part| format!("classified-{part}-of-{occasion}"))
}

fn record(occasion: &str) -> Value {
    let [key, value, header] = secrets(occasion);
    json!({"key": key, "value": value, "headers": {"note": header}})
}

#[tokio::test(flavor = "multi_thread")]
async fn the_bucket_holds_no_plaintext_even_of_records_from_before_encryption() {
    let mut site = Site::without_store();
    let append = format!("/v1/topics/{TOPIC}/records");
    let mut node = site.start("one", "").await;
    node.post(&append, json!({"records": [record(OCCASIONS[0])]}))
        .await;
    // A transaction's records are also in the log of its coordinator.
    let transaction = |occasion| json!({"records": {TOPIC: [record(occasion)]}});
    node.post("/v1/transactions", transaction(OCCASIONS[1]))
        .await;
    assert!(node.process.terminate().success());
    let disk = Stolen::from(&site.path("one"));
    let is_found = !disk.holding(&secrets(OCCASIONS[0])[1]).is_empty();
    assert!(is_found, "the search misses plaintext on the disk");

    site.encrypt();
    site.store = Some(site.directory_url("bucket"));
    let node = site.start("one", "").await;
    node.shows("/v1/encryption", "/enabled", json!(true)).await;
    node.shows("/v1/object-store", "/in_use", json!(true)).await;
    node.post(&append, json!({"records": [record(OCCASIONS[2])]}))
        .await;
    node.post("/v1/transactions", transaction(OCCASIONS[3]))
        .await;
    // Its topic stays empty, so nothing is sent.
    let url = format!("{}/{URL_PATH}", node.process.url());
    let subscription = json!({"topics": ["empty"], "url": url});
    let subscription = node.put("/v1/subscriptions/hook", subscription).await;
    node.offload(TOPIC).await;
    site.run_at(&node, "backup backup").await.ok();

    let signing_secret = subscription["secret"].as_str().unwrap();
    let others = [TOPIC, URL_PATH, signing_secret].map(str::to_owned);
    for place in ["bucket", "backup"] {
        let stolen = Stolen::from(&site.path(place));
        for secret in OCCASIONS
            .into_iter()
            .flat_map(secrets)
            .chain(others.clone())
        {
            let found = stolen.holding(&secret);
            assert!(found.is_empty(), "{secret} is in {found:?}");
        }
    }

    // Once the master key is replaced, the new one alone restores the bucket.
    site.run(&format!("keys generate --append {KEY}")).ok();
    site.run_at(&node, "keys rewrap").await.ok();
    node.destroy();
    let keys = std::fs::read_to_string(site.path(KEY)).unwrap();
    std::fs::write(site.path(KEY), keys.lines().last().unwrap()).unwrap();
    let node = site.start("new", "--restore").await;
    let restored = node.read(TOPIC).await;
    let values: Vec<&Value> = restored.iter().map(|record| &record["value"]).collect();
    let expected = OCCASIONS.map(|occasion| secrets(occasion)[1].clone());
    assert_eq!(json!(values), json!(expected));
}

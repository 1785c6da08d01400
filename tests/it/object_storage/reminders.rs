//! A restarted queue delivers before it has read its parked reminders, which here are in an unreadable object.

use std::cell::RefCell;
use std::collections::BTreeSet;

use serde_json::json;

use super::api::{OBJECT, value};
use super::site::Site;
use crate::support::api::list;
use crate::support::{eventually, require};

const QUEUE: &str = "/v1/queues/due";
const ACQUIRE: &str = "/v1/queues/due/acquire";
const RECORDS: &str = "/v1/topics/due/records";

#[tokio::test(flavor = "multi_thread")]
async fn new_and_nearly_due_reminders_do_not_wait_for_the_later_ones_after_a_restart() {
    let mut site = Site::with_directory();
    // Only `offload` uploads, so the first object stays as it is.
    site.upload_interval = "1h";
    let tuning = "interval_ms=1000,parking_threshold=10";
    site.environment.push(("TEST_TUNING", tuning.into()));
    let mut node = site.start("one", "").await;
    let id = node
        .create("due", json!({"local_retention_bytes": 0}))
        .await;
    let reminder = |key: &str, value: &str, delay: &str| json!({"key": key, "value": value, "headers": {"deliver-after": delay}});
    let later = (0..OBJECT).map(|n| reminder(&format!("k{n}"), &value(n), "5d"));
    node.post(RECORDS, later.collect()).await;
    node.evict("due", OBJECT).await;
    let settings = json!({"latest_per_key": true, "lock": "1s", "max_deliveries": 1000});
    node.put(QUEUE, settings).await;
    node.shows(QUEUE, "/counts/delayed", json!(OBJECT)).await;
    node.post(RECORDS, json!([reminder("soon", "soon", "2s")]))
        .await;
    node.post(ACQUIRE, json!({"wait": "200ms"})).await;
    node.process.kill();
    let object = site.bucket().join(&site.data_objects(&id)[0]);
    let intact = std::fs::read(&object).unwrap();
    let mut changed = intact.clone();
    changed[1000] ^= 1;
    std::fs::write(&object, changed).unwrap();

    let mut node = site.start("one", "").await;
    let records = json!([{"key": "k20", "value": "new"}, {"key": "k21", "value": null}]);
    node.post(RECORDS, records).await;
    let values = RefCell::new(BTreeSet::new());
    eventually("both messages", async || {
        let request = json!({"wait": "1s", "lock": "1h"});
        for message in list(&node.post(ACQUIRE, request).await["messages"]) {
            let value = message["value"].as_str().unwrap().to_owned();
            values.borrow_mut().insert(value);
            let accept = json!({"accept": [message["token"]]});
            node.post("/v1/queues/due/acknowledge", accept).await;
        }
        let values = values.borrow();
        require(values.iter().eq(["new", "soon"]), format!("{values:?}"))
    })
    .await;

    // The queue remembers what those records have replaced, although they are finished.
    node.process.kill();
    std::fs::write(&object, intact).unwrap();
    let node = site.start("one", "").await;
    node.shows(QUEUE, "/counts/delayed", json!(OBJECT - 2))
        .await;
}

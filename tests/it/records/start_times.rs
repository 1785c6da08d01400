//! Readers that start at a time.

use serde_json::json;

use crate::support::Node;
use crate::support::caller::Caller;

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_that_starts_in_the_past_skips_no_record_that_is_written_meanwhile() {
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    for round in 0..30 {
        let topic = format!("t{round}");
        caller.topic(&topic, &[]).await;
        let path = format!("/v1/topics/{topic}/records");
        let read = async || {
            loop {
                let page = caller
                    .get(&format!("{path}?from=2020-01-01T00:00:00Z"))
                    .await
                    .success();
                if page.json()["records"] != json!([]) {
                    return;
                }
                assert!(page.field("next").starts_with("0:0"), "{}", page.body);
            }
        };
        let write = async { caller.publish(&topic, "first").await.success() };
        tokio::join!(read(), read(), read(), read(), write);
    }
}

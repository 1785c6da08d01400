//! A delayed job is run now.

use serde_json::{Value, json};

use crate::support::Node;
use crate::support::api::Api;
use crate::support::jobs::{ACKNOWLEDGE, ACQUIRE, JOBS, QUEUE, id_of, take};

#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_job_and_its_retry_wake_a_worker_and_keep_their_id() {
    for settings in [
        json!({}),
        json!({"fair": true}),
        json!({"key_ordered": true}),
        json!({"latest_per_key": true}),
    ] {
        let node = Node::start().await;
        let api = Api::of(&node);
        api.put(QUEUE, settings.clone()).await;
        api.put(QUEUE, json!({"backoff": "1h", "max_backoff": "1h"}))
            .await;
        let job =
            |n: u64| json!({"value": n, "key": n.to_string(), "headers": {"deliver-after": "1h"}});
        let jobs = json!({"jobs": Value::from_iter((0..3).map(job))});
        let ids = api.caller.post(JOBS, jobs).await.ok()["ids"].clone();
        let id = ids[1].as_str().unwrap();
        let run = format!("{JOBS}/{id}/run");
        for attempt in [1, 2] {
            let (taken, _) = tokio::join!(take(&api, 1), async {
                api.shows(&format!("{QUEUE}/report"), "/idle_workers", json!(1))
                    .await;
                api.post(&run, json!({})).await
            });
            let taken = &taken[0];
            assert_eq!(
                (id_of(taken).as_str(), &taken["attempt"]),
                (id, &json!(attempt)),
                "{settings}"
            );
            assert_eq!(api.post(&run, json!({})).await["state"], "in_flight");
            api.post(ACKNOWLEDGE, json!({"release": [taken["token"]]}))
                .await;
        }
        assert_eq!(api.post(ACQUIRE, json!({})).await["messages"], json!([]));
        let counts = api.get(&format!("{QUEUE}/job-counts")).await;
        let counts = json!([counts["waiting"], counts["delayed"], counts["retrying"]]);
        assert_eq!(counts, json!([0, 3, 1]), "{settings}");
    }
}

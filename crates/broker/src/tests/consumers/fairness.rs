//! Fair and paused queues in an embedded broker.

use super::*;
use pilgrimage_api::v1::KeyLimit;

#[tokio::test]
async fn an_embedded_queue_is_limited_paused_and_resumed() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    for value in ["first", "second"] {
        let record = Record::text(value).with_key("k");
        broker.send_message("jobs", record).await.unwrap();
    }
    let queue = queue(&broker, |_| {}).await;
    let patch = FairnessPatch::new(None, None, Some("1/h".into()));
    broker.set_queue_fairness(&queue, patch).await.unwrap();
    broker.pause_queue(&queue).await.unwrap();
    let controls = broker.queue_controls(&queue).await.unwrap();
    assert_eq!(
        (controls.key_rate.as_str(), controls.paused),
        ("1/1h", true)
    );
    let acquire = Acquire {
        max: 2,
        lock: None,
        wait: Duration::ZERO,
        make: None,
    };
    assert!(broker.acquire(&queue, &acquire).await.unwrap().is_empty());
    broker.resume_queue(&queue).await.unwrap();
    assert_eq!(broker.acquire(&queue, &acquire).await.unwrap().len(), 1);
    let key = broker.queue_keys(&queue).await.unwrap().keys.remove(0);
    assert_eq!(
        (key.key.as_deref(), key.waiting, key.limit),
        (Some("k"), 1, Some(KeyLimit::KeyRate))
    );
}

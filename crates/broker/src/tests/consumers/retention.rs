//! Retention and queues.

use super::*;
use pilgrimage_core::types::TopicPatch;

/// Topics whose records are too old at once.
async fn short_lived(broker: &Broker, names: [&str; 2]) {
    let patch = TopicPatch {
        retention_ms: Some(Some(1)),
        segment_bytes: Some(4096),
        ..TopicPatch::default()
    };
    for name in names {
        let name = name.parse().unwrap();
        broker.put_topic(&name, &patch).await.unwrap();
    }
}

async fn fill(broker: &Broker, names: [&str; 2]) {
    for name in names {
        for _ in 0..12 {
            let record = Record::text("x".repeat(1024));
            broker.send_message(name, record).await.unwrap();
        }
    }
}

/// Waits until retention has deleted something of the topic.
async fn shrinks(broker: &Broker, name: &str) {
    let topic = name.parse().unwrap();
    let shrinks = async {
        while broker.bounds(&topic, Partition(0)).await.unwrap().0 == Offset::ZERO {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(PATIENCE, shrinks).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_waits_for_what_a_queue_has_not_finished_unless_it_is_told_not_to() {
    let dir = tempfile::tempdir().unwrap();
    let mut options = Options::new("test".parse().unwrap(), dir.path());
    options.maintenance = Duration::from_millis(20);
    let broker = Broker::open(options).await.unwrap();
    short_lived(&broker, ["jobs", "others"]).await;
    let queue = queue(&broker, |_| {}).await;
    fill(&broker, ["jobs", "others"]).await;
    shrinks(&broker, "others").await;
    let acquire = Acquire {
        max: 12,
        lock: None,
        wait: Duration::ZERO,
        make: None,
    };
    let taken = broker.acquire(&queue, &acquire).await.unwrap();
    assert_eq!(taken.len(), 12);
    let accept = taken[..8]
        .iter()
        .map(|message| (message.token, Action::Accept));
    broker.acknowledge(&queue, accept.collect()).await.unwrap();
    shrinks(&broker, "jobs").await;
    let jobs = "jobs".parse().unwrap();
    let (start, _) = broker.bounds(&jobs, Partition(0)).await.unwrap();
    assert!(start <= Offset(8), "{start}");

    short_lived(&broker, ["mails", "more"]).await;
    let settings = Settings {
        topics: ["mails".parse().unwrap()].into(),
        keep_unfinished: false,
        ..Settings::default()
    };
    let careless = "careless".parse().unwrap();
    broker
        .put_queue(&careless, settings, From::Earliest)
        .await
        .unwrap();
    fill(&broker, ["mails", "more"]).await;
    shrinks(&broker, "mails").await;
    broker.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_keeps_the_first_records_of_a_new_queue() {
    let dir = tempfile::tempdir().unwrap();
    let mut options = Options::new("test".parse().unwrap(), dir.path());
    // Long enough to create a queue and fill its topic between two passes.
    options.maintenance = Duration::from_millis(500);
    let broker = Broker::open(options).await.unwrap();
    // The first queue has unfinished records, so retention is already running when the later ones are created.
    for round in 0..3 {
        let (held, free) = (format!("held-{round}"), format!("free-{round}"));
        short_lived(&broker, [&held, &free]).await;
        let settings = Settings {
            topics: [held.parse().unwrap()].into(),
            ..Settings::default()
        };
        let queue = held.parse().unwrap();
        let created = broker.put_queue(&queue, settings, From::Earliest);
        created.await.unwrap();
        fill(&broker, [&held, &free]).await;
        shrinks(&broker, &free).await;
    }
    for round in 0..3 {
        let held = format!("held-{round}").parse().unwrap();
        let (start, _) = broker.bounds(&held, Partition(0)).await.unwrap();
        assert_eq!(start, Offset::ZERO, "{held}");
    }
    broker.close().await;
}

//! Producers that never retry, for changes that must fail no request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use pilgrimage::client::Client;
use pilgrimage::types::TopicName;
use reqwest::Method;
use serde_json::json;
use tokio::task::JoinHandle;

use super::PARTITIONS;
use crate::support::caller::{Caller, Reply};
use crate::support::drill_topic::read_all;
use crate::support::wait_until;

const SEND_INTERVAL: Duration = Duration::from_millis(10);

/// Each producer sends requests to one node, with a record for every partition.
pub(super) struct Producers {
    stop: Arc<AtomicBool>,
    responses: Arc<AtomicUsize>,
    tasks: Vec<JoinHandle<Sent>>,
}

#[derive(Debug, Default)]
pub(super) struct Sent {
    /// The values that each producer had acknowledged, in order.
    acknowledged: Vec<Vec<String>>,
    pub(super) failures: Vec<String>,
}

impl Producers {
    pub(super) fn start(callers: impl IntoIterator<Item = Caller>, topic: &TopicName) -> Self {
        let (stop, responses) = (Arc::default(), Arc::default());
        let path = format!("/v1/topics/{topic}/records");
        let spawn = |caller| {
            tokio::spawn(produce(
                caller,
                path.clone(),
                Arc::clone(&stop),
                Arc::clone(&responses),
            ))
        };
        let tasks = callers.into_iter().map(spawn).collect();
        Self {
            stop,
            responses,
            tasks,
        }
    }

    /// Waits for a few more responses.
    pub(super) async fn progress(&self) {
        let wanted = self.responses.load(Ordering::Relaxed) + 3 * self.tasks.len();
        wait_until("more responses", || async {
            wanted <= self.responses.load(Ordering::Relaxed)
        })
        .await;
    }

    /// Stops the producers, and adds what they sent to `sent`.
    pub(super) async fn finish(self, sent: &mut Sent) {
        self.progress().await;
        self.stop.store(true, Ordering::Relaxed);
        for task in self.tasks {
            let own = task.await.unwrap();
            sent.acknowledged.extend(own.acknowledged);
            sent.failures.extend(own.failures);
        }
    }
}

async fn produce(
    caller: Caller,
    path: String,
    stop: Arc<AtomicBool>,
    responses: Arc<AtomicUsize>,
) -> Sent {
    let (producer, mut acknowledged, mut failures) = (uuid::Uuid::new_v4(), Vec::new(), Vec::new());
    let mut pace = tokio::time::interval(SEND_INTERVAL);
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    for number in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        pace.tick().await;
        let value = format!("{producer} {number}");
        let records =
            (0..PARTITIONS).map(|partition| json!({"partition": partition, "value": value}));
        let request = caller.request(Method::POST, &path);
        let request = match number % 2 {
            0 => request.json(&json!({"records": records.collect::<Vec<_>>()})),
            _ => {
                let lines: Vec<_> = records.map(|record| record.to_string()).collect();
                request
                    .header("content-type", "application/x-ndjson")
                    .body(lines.join("\n"))
            }
        };
        let reply = Reply::to(request).await;
        match reply.status {
            200 => acknowledged.push(value),
            status => failures.push(format!("{status} {}", reply.body)),
        }
        responses.fetch_add(1, Ordering::Relaxed);
    }
    Sent {
        acknowledged: vec![acknowledged],
        failures,
    }
}

impl Sent {
    /// Every partition must hold each acknowledged value once, in the order of its producer.
    pub(super) async fn assert_stored(&self, client: &Client, topic: &TopicName) {
        for (partition, values) in read_all(client, topic).await {
            let positions: BTreeMap<_, _> = values.iter().zip(0..).collect();
            assert_eq!(
                positions.len(),
                values.len(),
                "partition {partition} has duplicates"
            );
            for acknowledged in &self.acknowledged {
                let found: Vec<_> = acknowledged
                    .iter()
                    .map(|value| positions.get(value))
                    .collect();
                assert!(
                    found.iter().all(Option::is_some),
                    "partition {partition} lost records"
                );
                assert!(found.is_sorted(), "partition {partition} reordered records");
            }
        }
    }
}

//! The workers of a queue do not hold each other up.

use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::join_all;
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};

use super::*;
use pilgrimage_core::telemetry::QUEUE_READ_FAILURES;

/// Polls a future at most so many times, and drops it. Returns whether it has completed.
async fn completes_within(mut polls: usize, future: impl Future) -> bool {
    let mut future = Box::pin(future);
    let polling = std::future::poll_fn(move |context| {
        polls -= 1;
        match future.as_mut().poll(context).is_ready() {
            false if polls != 0 => std::task::Poll::Pending,
            is_ready => std::task::Poll::Ready(is_ready),
        }
    });
    polling.await
}

#[tokio::test]
async fn an_acquire_that_is_dropped_at_any_poll_holds_up_no_other_key() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    for key in ["a", "b"] {
        let record = Record::text("job").with_key(key);
        broker.send_message("jobs", record).await.unwrap();
    }
    let acquire = Acquire {
        max: 1,
        lock: None,
        // This ends before a reservation that was left behind would expire.
        wait: Duration::from_secs(10),
        make: None,
    };
    let (mut polls, mut has_completed) = (0, false);
    while !has_completed {
        polls += 1;
        let queue = queue(&broker, |settings| settings.key_ordered = true).await;
        has_completed = completes_within(polls, broker.acquire(&queue, &acquire)).await;
        let taken = broker.acquire(&queue, &acquire).await.unwrap();
        assert_eq!(taken.len(), 1, "after {polls} polls");
        broker.delete_queue(&queue).await.unwrap();
    }
    assert!(1 < polls, "no acquire was dropped");
    broker.close().await;
}

/// Counts `pilgrimage_queue_read_failures_total`.
#[derive(Default)]
struct ReadFailures(Arc<AtomicU64>);

impl Recorder for ReadFailures {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        match key.name() == QUEUE_READ_FAILURES {
            true => Counter::from_arc(self.0.clone()),
            false => Counter::noop(),
        }
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

#[tokio::test]
async fn waiting_workers_that_read_beyond_the_end_of_the_log_count_no_failure() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    broker
        .send_message("jobs", Record::text("job"))
        .await
        .unwrap();
    let queue = queue(&broker, |_| {}).await;
    let acquire = Acquire {
        max: 10,
        lock: None,
        wait: Duration::from_millis(20),
        make: None,
    };
    // A new queue does not know where the log ends. On this one thread, all workers reserve ten offsets each before the
    // first of them reads.
    let mut workers = Box::pin(join_all((0..4).map(|_| broker.acquire(&queue, &acquire))));
    let failures = ReadFailures::default();
    let counted = std::future::poll_fn(|context| {
        metrics::with_local_recorder(&failures, || workers.as_mut().poll(context))
    });
    let taken: usize = counted.await.into_iter().map(|it| it.unwrap().len()).sum();
    assert_eq!((taken, failures.0.load(Ordering::Relaxed)), (1, 0));
    drop(workers);
    broker.close().await;
}

//! Acknowledgements that travel with an acquire, and the waking of consumers that wait.

use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::*;
use pilgrimage_messaging::queues::Exchanged;
use pilgrimage_node::coordinator::Coordinator;
use pilgrimage_node::partition::PartitionHandle;

fn one(wait: Duration) -> Acquire {
    Acquire {
        max: 1,
        lock: None,
        wait,
        make: None,
    }
}

/// A queue with `key_ordered` and so many messages of one key.
async fn ordered(broker: &Broker, messages: usize) -> GroupName {
    for _ in 0..messages {
        let record = Record::text("job").with_key("k");
        broker.send_message("jobs", record).await.unwrap();
    }
    queue(broker, |settings| settings.key_ordered = true).await
}

async fn coordinator_of(broker: &Broker, queue: &GroupName) -> (PartitionHandle, Coordinator) {
    let coordinators = &broker.features.coordinators;
    let (_, partition) = coordinators.coordinator_of(queue).await.unwrap();
    coordinators.hosted()[&partition].clone()
}

async fn in_flight(broker: &Broker, queue: &GroupName) -> bool {
    let described = broker.describe_queue(queue).await.unwrap();
    let mut partitions = described.partitions.iter();
    partitions.any(|it| it.standing.counts.in_flight != 0)
}

#[tokio::test]
async fn an_acknowledgement_frees_its_key_for_the_next_acquire_and_shares_its_append() {
    const JOBS: usize = 20;
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    let queue = ordered(&broker, JOBS).await;
    let (log, _) = coordinator_of(&broker, &queue).await;
    let mut at = log.reader().high_watermark();
    let mut worker = broker.worker(queue.clone()).pipelined();
    for _ in 0..JOBS {
        let done = worker.each(1, Duration::ZERO, |_| async { Verdict::Accept });
        assert_eq!(done.await.unwrap(), 1);
    }
    assert!(in_flight(&broker, &queue).await);
    worker.flush().await.unwrap();
    assert_eq!(
        (in_flight(&broker, &queue).await, worker.lost()),
        (false, 0)
    );
    let mut appends = 0;
    while at < log.reader().high_watermark() {
        let mut batches = log.read(at, 1).await.unwrap();
        at = Batch::take(&mut batches).unwrap().header.end_offset();
        appends += 1;
    }
    // On a busy machine, some deferrals end before their messages are read.
    assert!(appends < 2 * JOBS, "{appends} appends");
    broker.close().await;
}

#[tokio::test]
async fn acknowledgements_count_while_their_acquire_waits_and_are_reported_when_it_fails() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    let queue = ordered(&broker, 1).await;
    let (acquire, stop) = (one(PATIENCE), CancellationToken::new());
    let taken = broker.acquire(&queue, &acquire).await.unwrap();
    let accept = vec![(taken[0].token, Action::Accept)];
    let exchanging = broker
        .features
        .deliveries
        .exchange(&queue, accept, &acquire, &stop);
    let deleting = async {
        while in_flight(&broker, &queue).await {}
        broker.delete_queue(&queue).await.unwrap();
    };
    let (exchanged, deleted) = tokio::join!(exchanging, timeout(PATIENCE, deleting));
    deleted.unwrap();
    let Exchanged { results, acquired } = exchanged.unwrap();
    assert_eq!(results, [Ok(())]);
    assert_eq!(acquired.unwrap_err().code(), Code::GroupNotFound);
    broker.close().await;
}

#[tokio::test]
async fn an_acquire_that_is_stopped_returns_the_messages_that_it_has_locked() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    let (queue, acquire) = (ordered(&broker, 20).await, one(PATIENCE));
    let deliveries = &broker.features.deliveries;
    for _ in 0..20 {
        let stop = CancellationToken::new();
        let mut exchanging = Box::pin(deliveries.exchange(&queue, Vec::new(), &acquire, &stop));
        let mut early = None;
        while early.is_none() && !in_flight(&broker, &queue).await {
            early = (&mut exchanging).now_or_never();
        }
        stop.cancel();
        let exchanged = match early {
            Some(exchanged) => exchanged,
            None => exchanging.await,
        };
        let (messages, _) = exchanged.unwrap().acquired.unwrap();
        let accept = vec![(messages[0].token, Action::Accept)];
        deliveries.acknowledge(&queue, accept).await.unwrap();
    }
    broker.close().await;
}

#[tokio::test]
async fn deferred_changes_are_committed_even_if_no_request_follows() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    let queue = ordered(&broker, 1).await;
    let (log, coordinator) = coordinator_of(&broker, &queue).await;
    let (before, mut notifications) = (log.reader().log_end(), coordinator.notifications());
    let deferring = coordinator.ask(move |context| {
        context.remove(pilgrimage_node::coordinator::Subject::Group(queue));
        context.notify();
        context.defer();
    });
    deferring.await.unwrap();
    while log.reader().high_watermark() <= before {
        timeout(PATIENCE, notifications.changed())
            .await
            .unwrap()
            .unwrap();
    }
    broker.close().await;
}

#[tokio::test]
async fn reading_the_settings_for_an_authorisation_forces_no_flush() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    let queue = ordered(&broker, 1).await;
    let (log, coordinator) = coordinator_of(&broker, &queue).await;
    let queues = &broker.features.queues;
    // On a busy machine, some deferrals end before the settings are read.
    let overtaking = async {
        loop {
            let committed = queues.queue_settings(&queue).await.unwrap();
            let before = log.reader().high_watermark();
            let deferring = coordinator.ask(|context| {
                context.remove(pilgrimage_node::coordinator::Subject::Transaction(0));
                context.defer();
            });
            deferring.await.unwrap();
            assert_eq!(
                queues.uncommitted_settings(&queue).await.unwrap(),
                committed
            );
            if log.reader().high_watermark() == before {
                break;
            }
        }
    };
    timeout(PATIENCE, overtaking).await.unwrap();
    broker.close().await;
}

#[tokio::test]
async fn accepting_a_message_wakes_the_queue_of_a_consumer_that_waits_for_its_key() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    let queue = ordered(&broker, 2).await;
    let taken = broker.acquire(&queue, &one(PATIENCE)).await.unwrap();
    // The coordinator does not learn that this one has stopped waiting.
    let brief = one(Duration::from_secs(2));
    assert_eq!(broker.acquire(&queue, &brief).await.unwrap(), []);
    let wakeups = coordinator_of(&broker, &queue).await.1.wakeups();
    let before = wakeups.borrow().end();
    let accept = vec![(taken[0].token, Action::Accept)];
    assert_eq!(broker.acknowledge(&queue, accept).await.unwrap(), [Ok(())]);
    let woken = wakeups.borrow().since(Some(before));
    assert_eq!(woken.queues, Some(vec![queue]));
    broker.close().await;
}

#[tokio::test]
async fn every_consumer_in_a_line_gets_its_turn() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    let queue = ordered(&broker, 20).await;
    // Without wake-ups, each would sleep for seconds, and the last ones would get nothing.
    let workers = (0..20).map(|_| broker.worker(queue.clone()));
    let working = workers.map(|mut worker| async move {
        let done = worker.each(1, PATIENCE, |_| async { Verdict::Accept });
        done.await.unwrap()
    });
    assert_eq!(join_all(working).await, [1; 20]);
    broker.close().await;
}

#[tokio::test]
async fn acquires_that_share_a_round_each_get_their_own_results_and_messages() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    for _ in 0..60 {
        broker
            .send_message("jobs", Record::text("job"))
            .await
            .unwrap();
    }
    let queue = queue(&broker, |_| {}).await;
    let (deliveries, stop) = (&broker.features.deliveries, CancellationToken::new());
    let mut held = Vec::new();
    for _ in 0..20 {
        held.extend(broker.acquire(&queue, &one(PATIENCE)).await.unwrap());
    }
    // Every third worker tries to renew a lock that has ended.
    let ended = held.iter().step_by(3).map(|it| (it.token, Action::Accept));
    broker.acknowledge(&queue, ended.collect()).await.unwrap();
    let (log, _) = coordinator_of(&broker, &queue).await;
    let before = log.reader().high_watermark();
    let workers = held.iter().enumerate().map(async |(index, message)| {
        let lock = (index == 7).then_some(Duration::from_secs(600));
        let acquire = Acquire {
            lock,
            ..one(PATIENCE)
        };
        let action = match index % 3 {
            0 => Action::Renew { lock_ms: 1_000 },
            _ => Action::Accept,
        };
        let done = deliveries
            .exchange(&queue, vec![(message.token, action)], &acquire, &stop)
            .await
            .unwrap();
        assert_eq!(
            Vec::from_iter(done.results.iter().map(Result::is_err)),
            [index % 3 == 0]
        );
        let (messages, _) = done.acquired.unwrap();
        assert!(messages.len() == 1 || index % 3 == 0);
        assert!(
            messages
                .iter()
                .all(|it| (500 < it.lock.as_secs()) == lock.is_some())
        );
        messages
    });
    let next = join_all(workers).await.concat();
    let records = log.reader().high_watermark().0 - before.0;
    assert!(records < 20, "{records} records");
    let places = held
        .iter()
        .chain(&next)
        .map(|it| (it.partition, it.record.offset));
    assert_eq!(
        std::collections::BTreeSet::from_iter(places).len(),
        20 + next.len()
    );
    broker.close().await;
}

#[tokio::test]
async fn no_message_is_locked_for_an_acquire_that_has_left_its_round() {
    use futures_util::FutureExt;
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    for _ in 0..5 {
        broker
            .send_message("jobs", Record::text("job"))
            .await
            .unwrap();
    }
    let (queue, acquire) = (queue(&broker, |_| {}).await, one(PATIENCE));
    let take = || broker.features.deliveries.acquire(&queue, &acquire);
    let (first, second, left) = tokio::join!(take(), take(), async { take().now_or_never() });
    assert!(left.is_none());
    for taken in [first, second, take().await, take().await, take().await] {
        assert_eq!(taken.unwrap().0[0].attempt, 1);
    }
    broker.close().await;
}

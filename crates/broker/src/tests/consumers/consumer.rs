//! The consumer of a program that has a node of its own.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use super::*;
use pilgrimage_core::tasks::Verdict;

#[tokio::test]
async fn a_consumer_of_an_embedded_broker_works_at_once_but_in_the_order_of_keys() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    for number in 0..40 {
        let record = Record::text(number.to_string()).with_key((number % 4).to_string());
        broker.send_message("orders", record).await.unwrap();
    }
    let group: GroupName = "billing".parse().unwrap();
    let mut consumer = broker.consumer(group.clone(), &["orders"]).unwrap();
    let done = Mutex::new(Vec::new());
    let (fails, at_once, most) = (
        AtomicBool::new(true),
        AtomicUsize::new(0),
        AtomicUsize::new(0),
    );
    let bill = |(_, _, read): GroupRecord| {
        let (done, fails, at_once, most) = (&done, &fails, &at_once, &most);
        async move {
            let now = at_once.fetch_add(1, Ordering::Relaxed) + 1;
            most.fetch_max(now, Ordering::Relaxed);
            tokio::task::yield_now().await;
            at_once.fetch_sub(1, Ordering::Relaxed);
            if read.offset == Offset(7) && fails.swap(false, Ordering::Relaxed) {
                return Err("no money");
            }
            done.lock()
                .unwrap()
                .push((read.record.key.unwrap(), read.offset));
            Ok(())
        }
    };
    let failed = consumer.each(3, PATIENCE, bill).await;
    assert!(matches!(failed, Err(ConsumerError::Work("no money"))));
    consumer.leave().await.unwrap();
    // Nothing of it was committed: whoever joins next gets all of it.
    done.lock().unwrap().clear();
    let mut consumer = broker.consumer(group.clone(), &["orders"]).unwrap();
    let mut worked = 0;
    while worked < 40 {
        worked += consumer.each(3, PATIENCE, bill).await.unwrap();
    }
    consumer.leave().await.unwrap();
    let done = done.into_inner().unwrap();
    for key in ["0", "1", "2", "3"] {
        let of_key = done.iter().filter(|(of, _)| of == key.as_bytes());
        let offsets: Vec<Offset> = of_key.map(|(_, offset)| *offset).collect();
        assert!(offsets.is_sorted(), "{key}: {offsets:?}");
    }
    assert_eq!(most.load(Ordering::Relaxed), 3);
    let group = broker.describe_group(&group).await.unwrap();
    assert_eq!(group.partitions[0].offset, Some(Offset(40)));
    broker.close().await;
}

#[tokio::test]
async fn a_worker_of_an_embedded_broker_says_what_became_of_each_message() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    for text in ["again", "bad", "good"] {
        broker.send_message("jobs", text).await.unwrap();
    }
    let queue: GroupName = "jobs".parse().unwrap();
    let mut worker = broker.worker(queue.clone());
    let seen = Mutex::new(Vec::new());
    let judge = |message: Message| {
        let seen = &seen;
        async move {
            let text = message.record.record.value.unwrap();
            seen.lock().unwrap().push((text.clone(), message.attempt));
            match &text[..] {
                b"bad" => Verdict::Reject("no good".into()),
                b"again" if message.attempt == 1 => Verdict::Release(Some(Duration::ZERO)),
                _ => Verdict::Accept,
            }
        }
    };
    let mut done = 0;
    while done < 4 {
        done += worker.each(4, PATIENCE, judge).await.unwrap();
    }
    assert_eq!(worker.each(4, Duration::ZERO, judge).await.unwrap(), 0);
    let mut seen = seen.into_inner().unwrap();
    seen.sort();
    let all = [("again", 1), ("again", 2), ("bad", 1), ("good", 1)];
    assert_eq!(seen, all.map(|(text, attempt)| (text.into(), attempt)));
    // Its letter tells why.
    let letters = "jobs.dead-letters".parse().unwrap();
    let read = async {
        loop {
            if let Ok(Some(letter)) = broker.consume(&letters, "reader", PATIENCE).await {
                return letter.1.record;
            }
        }
    };
    let letter = tokio::time::timeout(PATIENCE, read).await.unwrap();
    let reason = ("dead-letter-reason".to_owned(), "no good".into());
    assert!(letter.headers.contains(&reason), "{letter:?}");
    broker.close().await;
}

#[tokio::test]
async fn nobody_is_told_that_a_queue_is_empty_while_others_are_just_taking_of_it() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    let messages = 200;
    for number in 0..messages {
        let record = Record::text("x").with_key(number.to_string());
        broker.send_message("jobs", record).await.unwrap();
    }
    let queue = queue(&broker, |settings| settings.key_ordered = true).await;
    let ask = Acquire {
        max: 1,
        lock: None,
        wait: Duration::ZERO,
        make: None,
    };
    let is_served = async || {
        let asked = std::time::Instant::now();
        let is_served = !broker.acquire(&queue, &ask).await.unwrap().is_empty();
        // A request waits this long for the others, and no longer.
        assert!(is_served || Duration::from_millis(250) <= asked.elapsed());
        is_served
    };
    // A round in which a request gave up counts for nothing. Messages remain in every round.
    let (consumers, mut fair_rounds, mut taken) = (4, 0, 0);
    for _ in 0..messages / consumers {
        let served = futures_util::future::join_all((0..consumers).map(|_| is_served())).await;
        fair_rounds += usize::from(!served.contains(&false));
        taken += served.iter().filter(|it| **it).count();
    }
    assert!(
        1 < fair_rounds,
        "only {taken} of {messages} requests got a message"
    );
    while !broker.acquire(&queue, &ask).await.unwrap().is_empty() {
        taken += 1;
    }
    assert_eq!(taken, messages);
}

//! What a leader and a follower report to each other.

use super::*;
use pilgrimage_core::types::Timestamp;

#[tokio::test]
async fn records_take_the_place_of_a_message_about_the_high_watermark() {
    let (handle, _proposals) = spawned(&SimDisk::default(), options());
    let hosted = Hosted {
        tasks: Tasks::new(),
        clock: Arc::new(SystemClock),
        stats: Arc::default(),
        progress: watch::Sender::new(0),
        led: watch::Sender::new(0),
        proposals: mpsc::channel(1).0,
        writers: Arc::new(Semaphore::new(1)),
        compressors: Arc::new(Semaphore::new(1)),
    };
    let view = assignment(&[OWN, OTHER], OWN, Durability::Fsync).view;
    let (epoch, position) = (view.record.leader_epoch, LogPosition::default());
    let core = Leader::new(OWN, Incarnation(1), view, position, Timing::default(), 0);
    let (mut lead, mut epochs) = (Lead::new(core), EpochCache::default());
    epochs.assign(epoch, Offset(0));
    lead.appended(Offset(1), Some(&handle));
    lead.synced(Offset(1));
    let (session, mut answers) = mpsc::unbounded_channel();
    let fetch = question(epoch, Some(epoch), 1);
    lead.fetched(fetch, true, session, &handle, &epochs, 0);
    assert_eq!(lead.settle(Some(&handle), &hosted), Some(Offset(1)));
    assert!(lead.wake_at().is_some());

    lead.appended(Offset(2), Some(&handle));
    let told = FetchAnswer::Ok {
        high_watermark: Offset(1),
        log_start: Offset(0),
    };
    assert_eq!(answers.try_recv().unwrap().answer, told);
    assert_eq!(lead.wake_at(), None);
}

#[tokio::test]
async fn f4_a_leader_learns_what_a_follower_has_synced_in_the_background() {
    let disk = SimDisk::default();
    let (handle, _proposals) = spawned(&disk, options());
    let given = assignment(&[OWN, OTHER], OTHER, Durability::Replicated);
    let epoch = given.view.record.leader_epoch;
    handle.assume(given);
    let (upstream, mut asked) = way(OTHER);
    handle.follow(upstream);
    let fetch = soon(asked.recv()).await.unwrap().fetch;

    let elsewhere = SimDisk::default();
    let (mut theirs, _) = open_on(Arc::new(elsewhere), Path::new("/log"), options());
    theirs
        .append(vec![batch(&["a"])], epoch, Timestamp(1))
        .unwrap();
    theirs.sync().unwrap();
    let sent = theirs.reader().read_replica(Offset(0), 1 << 20).unwrap();
    let answer = FetchAnswer::Ok {
        high_watermark: Offset(0),
        log_start: Offset(0),
    };
    handle.copied(fetch, answer, sent, None);
    let told = |fetch: Fetch| (fetch.fetch_offset, fetch.durable_offset);
    let mut fetch = soon(asked.recv()).await.unwrap().fetch;
    assert_eq!(told(fetch), (Offset(1), Offset(0)));

    handle.maintain(None, Offset(0));
    while told(fetch) != (Offset(1), Offset(1)) {
        fetch = soon(asked.recv()).await.unwrap().fetch;
    }
}

#[tokio::test]
async fn f4_a_small_append_is_reported_once_and_a_large_one_also_before_its_flush() {
    let disk = SimDisk::default();
    let (handle, _proposals) = spawned(&disk, options());
    let given = assignment(&[OWN, OTHER], OTHER, Durability::Fsync);
    let epoch = given.view.record.leader_epoch;
    handle.assume(given);
    let (upstream, mut asked) = way(OTHER);
    handle.follow(upstream);
    let mut open = soon(asked.recv()).await.unwrap().fetch;
    let (mut theirs, _) = open_on(Arc::new(SimDisk::default()), Path::new("/log"), options());
    let mut reports = Vec::new();
    for (end, bytes) in [(1, 10), (2, 10), (3, 100_000)] {
        let batches = vec![batch(&["x".repeat(bytes)])];
        theirs.append(batches, epoch, Timestamp(1)).unwrap();
        let sent = theirs.reader().read_replica(Offset(end - 1), 1 << 20);
        let answer = FetchAnswer::Ok {
            high_watermark: Offset(0),
            log_start: Offset(0),
        };
        handle.copied(open, answer, sent.unwrap(), None);
        while reports.last().is_none_or(|(_, durable, _)| *durable < end) {
            let Request { fetch, wants, .. } = soon(asked.recv()).await.unwrap();
            reports.push((fetch.fetch_offset.0, fetch.durable_offset.0, wants));
            open = if wants { fetch } else { open };
        }
    }
    let (small, large) = reports.split_at(2);
    assert_eq!(small, [(1, 1, true), (2, 2, true)]);
    // The flush may end before the task has heard of the write.
    let is_pipelined = large == [(3, 2, true), (3, 3, false)];
    assert!(is_pipelined || large == [(3, 3, true)], "{large:?}");
}

//! What a follower tells of its disk.

use super::*;
use pilgrimage_core::types::Timestamp;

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

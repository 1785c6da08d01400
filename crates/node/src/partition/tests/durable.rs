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

//! Several responses to one fetch (F7).

use super::*;
use pilgrimage_core::replication::pipeline::Link;

/// A follower, its requests, and its first fetch.
async fn follower() -> (PartitionHandle, mpsc::UnboundedReceiver<Request>, Fetch) {
    let (handle, _) = spawned(&SimDisk::default(), options());
    handle.assume(assignment(&[OTHER, OWN], OTHER, Durability::Fsync));
    let (upstream, mut requests) = way(OTHER);
    handle.follow(upstream);
    let fetch = soon(requests.recv()).await.unwrap().fetch;
    (handle, requests, fetch)
}

/// The responses to `fetch` of a leader with three batches, each of which announces another.
async fn responses(fetch: Fetch) -> [Heard; 3] {
    let leader = host(&SimDisk::default(), options(), Durability::Fsync).await;
    for value in ["a", "b", "c"] {
        soon(leader.append(request(value, None), Acks::All))
            .await
            .unwrap();
    }
    [0, 1, 2].map(|offset| Heard {
        request: Fetch {
            fetch_offset: Offset(offset),
            ..fetch
        },
        answer: FetchAnswer::Ok {
            high_watermark: Offset(offset),
            log_start: Offset::ZERO,
        },
        batches: leader.reader().read_replica(Offset(offset), 1).unwrap(),
        horizon: Default::default(),
        link: Link {
            is_ahead: 0 < offset,
            continues: true,
        },
        room: None,
    })
}

/// Whether the next request wants records, its log end and its durable end.
async fn next(requests: &mut mpsc::UnboundedReceiver<Request>) -> (bool, u64, u64) {
    let Request { wants, fetch, .. } = soon(requests.recv()).await.unwrap();
    (wants, fetch.fetch_offset.0, fetch.durable_offset.0)
}

#[tokio::test]
async fn responses_that_wait_together_share_a_write_and_one_report() {
    let (handle, mut requests, fetch) = follower().await;
    responses(fetch)
        .await
        .into_iter()
        .for_each(|it| handle.heard(it));
    assert_eq!(next(&mut requests).await, (false, 3, 3));
    let log = handle.copied_so_far().await.unwrap();
    assert_eq!(log.high_watermark, Offset(2));
}

#[tokio::test]
async fn a_follower_that_misses_a_response_fetches_again_and_ignores_the_late_one() {
    let (handle, mut requests, fetch) = follower().await;
    let [first, second, third] = responses(fetch).await;
    handle.heard(first);
    assert_eq!(next(&mut requests).await, (false, 1, 1));
    handle.heard(third);
    assert_eq!(next(&mut requests).await, (true, 1, 1));
    handle.heard(second);
    soon(handle.with_log(|_| Ok(()))).await.unwrap();
    assert_eq!(handle.reader().log_end(), Offset(1));
}

#[tokio::test]
async fn responses_with_a_hole_between_them_are_refused_together() {
    let (handle, mut requests, fetch) = follower().await;
    let [first, _, third] = responses(fetch).await;
    handle.heard(first);
    handle.heard(third);
    assert_eq!(next(&mut requests).await, (true, 0, 0));
}

#[tokio::test]
async fn a_continuation_gets_the_next_records_and_commits_nothing() {
    let (handle, _proposals) = spawned(&SimDisk::default(), options());
    handle.assume(assignment(&[OWN, OTHER], OWN, Durability::Fsync));
    let mut roles = handle.roles();
    let epoch = soon(roles.wait_for(|role| role.leads)).await.unwrap().epoch;
    let (session, mut answers) = mpsc::unbounded_channel();
    handle.fetch(question(epoch, None, 0), true, session.clone());
    for end in 1..=2 {
        soon(handle.append(request("a", None), Acks::Leader))
            .await
            .unwrap();
        let ready = soon(answers.recv()).await.unwrap();
        assert_eq!(ready.fetch.fetch_offset, Offset(end - 1));
        handle.continue_fetch(question(epoch, Some(epoch), end), session.clone());
    }
    assert_eq!(handle.replicas().await[0].durable_end, Some(Offset(0)));
    assert_eq!(handle.reader().high_watermark(), Offset(0));
}

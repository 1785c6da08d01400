//! What the owner of a log promises when the disk does not play along.

mod durable;
mod journal;
mod once;
mod pipeline;
mod recent;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, mpsc, watch};

use super::AppendError;
use super::lead::Lead;
use super::*;
use pilgrimage_core::record::{Header, flags};
use pilgrimage_core::replication::{
    EpochCache, Fetch, FetchAnswer, Leader, LogPosition, PartitionView, Standing, Timing, control,
};
use pilgrimage_core::tasks::Tasks;
use pilgrimage_core::types::{
    Acks, Clock, Durability, Incarnation, LeaderEpoch, NodeId, Partition, PartitionEpoch, Replica,
    SystemClock,
};
use pilgrimage_storage::testing::sim::{Faults, SimDisk};
use pilgrimage_storage::testing::{EPOCH, batch, open_on, options, small_segments};
use pilgrimage_storage::{LogOptions, ReplicaBatches};

async fn host(disk: &SimDisk, options: LogOptions, durability: Durability) -> PartitionHandle {
    let (handle, _) = spawned(disk, options);
    handle.assume(assignment(&[OWN], OWN, durability));
    let mut roles = handle.roles();
    roles.wait_for(|role| role.leads).await.unwrap();
    handle
}

const OWN: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);

/// What the metadata says when these nodes hold copies and `leader` leads, in an epoch of its own.
fn assignment(nodes: &[NodeId], leader: NodeId, durability: Durability) -> Assignment {
    let replica = |node: &NodeId| Replica {
        node: *node,
        generation: 1,
    };
    let replicas: Vec<Replica> = nodes.iter().map(replica).collect();
    let mut record = control::create(&replicas, EPOCH, |_| true);
    let _ = control::move_leader(&mut record, leader);
    let standing = Standing {
        incarnation: Incarnation(1),
        unfenced: true,
        may_begin: true,
    };
    Assignment {
        node: OWN,
        incarnation: Incarnation(1),
        view: PartitionView {
            record,
            min_insync: 1,
            durability,
            peers: nodes.iter().map(|node| (*node, standing)).collect(),
        },
    }
}

fn spawned(disk: &SimDisk, options: LogOptions) -> (PartitionHandle, mpsc::Receiver<Proposal>) {
    spawned_by(Arc::new(SystemClock), disk, options)
}

fn spawned_by(
    clock: Arc<dyn Clock>,
    disk: &SimDisk,
    options: LogOptions,
) -> (PartitionHandle, mpsc::Receiver<Proposal>) {
    let (log, _) = open_on(Arc::new(disk.clone()), Path::new("/log"), options);
    let (proposals, proposed) = mpsc::channel(16);
    let hosted = Hosted {
        tasks: Tasks::new(),
        clock,
        stats: Arc::default(),
        progress: watch::Sender::new(0),
        led: watch::Sender::new(0),
        proposals,
        writers: Arc::new(Semaphore::new(1)),
        compressors: Arc::new(Semaphore::new(1)),
    };
    let name = TopicPartition {
        topic: "t".parse().unwrap(),
        partition: Partition(0),
    };
    (spawn(name, log, hosted), proposed)
}

/// A way to a node, and what is asked on it.
fn way(leader: NodeId) -> (Upstream, mpsc::UnboundedReceiver<Request>) {
    let (requests, asked) = mpsc::unbounded_channel();
    (Upstream { leader, requests }, asked)
}

/// What the other node asks whose log ends at `end`, with a batch of `last_epoch`.
fn question(leader_epoch: LeaderEpoch, last_epoch: Option<LeaderEpoch>, end: u64) -> Fetch {
    Fetch {
        node: OTHER,
        incarnation: Incarnation(1),
        generation: 1,
        leader_epoch,
        fetch_offset: Offset(end),
        last_epoch,
        durable_offset: Offset(end),
        high_watermark: Offset(0),
        log_start: Offset(0),
        round: 0,
    }
}

async fn soon<T>(what: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(10), what)
        .await
        .expect("it never came")
}

#[tokio::test]
async fn a_leader_that_is_deposed_while_its_log_is_being_written_follows_the_next_one() {
    let disk = SimDisk::default();
    let (handle, _proposals) = spawned(&disk, options());
    handle.assume(assignment(&[OWN, OTHER], OWN, Durability::Fsync));
    let mut roles = handle.roles();
    soon(roles.wait_for(|role| role.leads)).await.unwrap();
    // The log is with its writer when the word of the new leader comes, and the way to it at once.
    let appending = handle.append(request("a", None), Acks::Leader);
    let (upstream, mut asked) = way(OTHER);
    let deposing = async {
        handle.assume(assignment(&[OWN, OTHER], OTHER, Durability::Fsync));
        handle.follow(upstream);
    };
    let _ = soon(async { tokio::join!(appending, deposing) }).await;
    let request = soon(asked.recv()).await.unwrap();
    assert_eq!(request.fetch.node, OWN);
}

#[tokio::test]
async fn a_follower_that_hears_nothing_but_what_is_committed_shows_it_to_readers() {
    let disk = SimDisk::default();
    let (handle, _proposals) = spawned(&disk, options());
    handle.assume(assignment(&[OWN, OTHER], OWN, Durability::Fsync));
    let mut roles = handle.roles();
    soon(roles.wait_for(|role| role.leads)).await.unwrap();
    let appended = handle.append(request("a", None), Acks::Leader);
    soon(appended).await.unwrap();
    assert_eq!(handle.reader().high_watermark(), Offset(0));
    let (upstream, mut asked) = way(OTHER);
    handle.follow(upstream);
    let mut next = assignment(&[OWN, OTHER], OWN, Durability::Fsync);
    let _ = control::move_leader(&mut next.view.record, OTHER);
    handle.assume(next);
    let question = soon(asked.recv()).await.unwrap().fetch;
    let committed = FetchAnswer::Ok {
        high_watermark: Offset(1),
        log_start: Offset(0),
    };
    handle.copied(question, committed, ReplicaBatches::default(), None);
    while soon(asked.recv()).await.unwrap().fetch.high_watermark != Offset(1) {}
    assert_eq!(handle.reader().high_watermark(), Offset(1));
}

#[tokio::test]
async fn the_end_of_a_way_to_one_leader_does_not_take_the_way_to_another() {
    let disk = SimDisk::default();
    let (handle, _proposals) = spawned(&disk, options());
    let third = NodeId(3);
    let nodes = [OWN, OTHER, third];
    handle.assume(assignment(&nodes, OTHER, Durability::Fsync));
    let (old, mut asked_old) = way(OTHER);
    handle.follow(old.clone());
    soon(asked_old.recv()).await.unwrap();
    let (new, mut asked_new) = way(third);
    let mut next = assignment(&nodes, third, Durability::Fsync);
    let _ = control::move_leader(&mut next.view.record, OTHER);
    let _ = control::move_leader(&mut next.view.record, third);
    handle.follow(new);
    handle.assume(next);
    handle.unfollow(old.clone());
    soon(asked_new.recv()).await.unwrap();
    // A way to the same node that was opened anew is not taken by the end of the one before.
    let (again, mut asked_again) = way(third);
    handle.follow(again);
    handle.unfollow(Upstream {
        leader: third,
        requests: mpsc::unbounded_channel().0,
    });
    soon(asked_again.recv()).await.unwrap();
    // Nor by the end of one that took so long to open that nobody wanted it any more.
    let (late, mut asked_late) = way(third);
    handle.follow(late.clone());
    soon(asked_late.recv()).await.unwrap();
    handle.unfollow(late);
    soon(asked_again.recv()).await.unwrap();
}

#[tokio::test]
async fn a_question_that_comes_late_on_an_old_connection_does_not_take_the_answer_from_the_new_one()
{
    let disk = SimDisk::default();
    let (handle, _proposals) = spawned(&disk, options());
    handle.assume(assignment(&[OWN, OTHER], OWN, Durability::Fsync));
    let mut roles = handle.roles();
    let epoch = soon(roles.wait_for(|role| role.leads)).await.unwrap().epoch;
    let fetch = question(epoch, None, 0);
    let (new, mut answers) = mpsc::unbounded_channel();
    let (old, _nobody_listens) = mpsc::unbounded_channel();
    handle.fetch(fetch, true, new);
    handle.fetch(fetch, true, old);
    let appended = handle.append(request("a", None), Acks::Leader);
    soon(appended).await.unwrap();
    let answer = soon(answers.recv()).await.unwrap().answer;
    assert!(matches!(answer, FetchAnswer::Ok { .. }), "{answer:?}");
}

#[tokio::test]
async fn a_follower_whose_own_question_commits_a_record_hears_that_it_is_committed() {
    let disk = SimDisk::default();
    let (handle, _proposals) = spawned(&disk, options());
    handle.assume(assignment(&[OWN, OTHER], OWN, Durability::Fsync));
    let mut roles = handle.roles();
    let epoch = soon(roles.wait_for(|role| role.leads)).await.unwrap().epoch;
    let appended = handle.append(request("a", None), Acks::Leader);
    soon(appended).await.unwrap();
    let fetch = question(epoch, Some(epoch), 1);
    let (session, mut answers) = mpsc::unbounded_channel();
    handle.fetch(fetch, true, session);
    let answer = soon(answers.recv()).await.unwrap().answer;
    assert_eq!(
        answer,
        FetchAnswer::Ok {
            high_watermark: Offset(1),
            log_start: Offset(0),
        }
    );
}

#[tokio::test]
async fn a_follower_that_has_what_was_just_written_is_not_told_to_cut_it() {
    let disk = SimDisk::default();
    let (handle, _proposals) = spawned(&disk, options());
    handle.assume(assignment(&[OWN, OTHER], OWN, Durability::Fsync));
    let mut roles = handle.roles();
    soon(roles.wait_for(|role| role.leads)).await.unwrap();
    for value in ["a", "b"] {
        let appended = handle.append(request(value, None), Acks::Leader);
        soon(appended).await.unwrap();
    }
    // The task has not heard of the second one yet.
    let first = LogPosition {
        log_end: Offset(1),
        durable_end: Offset(1),
        high_watermark: Offset(0),
    };
    let view = assignment(&[OWN, OTHER], OWN, Durability::Fsync).view;
    let epoch = view.record.leader_epoch;
    let (own, timing) = (Incarnation(1), Timing::default());
    let mut lead = Lead::new(Leader::new(OWN, own, view, first, timing, 0));
    let mut epochs = EpochCache::default();
    epochs.assign(epoch, Offset(0));
    let (session, mut answers) = mpsc::unbounded_channel();
    let fetch = question(epoch, Some(epoch), 2);
    lead.fetched(fetch, true, session, &handle, &epochs, 0);
    // It waits for more.
    assert!(answers.try_recv().is_err());
    lead.appended(Offset(3), Some(&handle));
    let answer = answers.try_recv().unwrap().answer;
    assert!(matches!(answer, FetchAnswer::Ok { .. }), "{answer:?}");
}

#[tokio::test]
async fn a_follower_that_is_cut_to_its_beginning_asks_like_one_that_begins() {
    let disk = SimDisk::default();
    let (handle, _proposals) = spawned(&disk, options());
    handle.assume(assignment(&[OWN, OTHER], OWN, Durability::Fsync));
    let mut roles = handle.roles();
    let epoch = soon(roles.wait_for(|role| role.leads)).await.unwrap().epoch;
    let appended = handle.append(request("a", None), Acks::Leader);
    soon(appended).await.unwrap();
    let (session, mut answers) = mpsc::unbounded_channel();
    handle.fetch(question(epoch, Some(epoch), 1), true, session);
    soon(answers.recv()).await.unwrap();
    soon(handle.trim(Offset(1))).await.unwrap();
    let appended = handle.append(request("b", None), Acks::Leader);
    soon(appended).await.unwrap();

    let mut next = assignment(&[OWN, OTHER], OWN, Durability::Fsync);
    let _ = control::move_leader(&mut next.view.record, OTHER);
    handle.assume(next);
    let (upstream, mut asked) = way(OTHER);
    handle.follow(upstream);
    let mut fetch = soon(asked.recv()).await.unwrap().fetch;
    assert_eq!(
        (fetch.fetch_offset, fetch.last_epoch),
        (Offset(2), Some(epoch))
    );
    let end = Offset(1);
    handle.copied(
        fetch,
        FetchAnswer::Diverging { epoch, end },
        ReplicaBatches::default(),
        None,
    );
    while fetch.fetch_offset != end {
        fetch = soon(asked.recv()).await.unwrap().fetch;
    }
    assert_eq!(fetch.last_epoch, None);
}

#[tokio::test]
async fn a_copy_of_an_emptied_log_need_not_begin_anew_under_the_next_leader() {
    let disk = SimDisk::default();
    let (handle, _proposals) = spawned(&disk, options());
    handle.assume(assignment(&[OWN, OTHER], OWN, Durability::Fsync));
    let mut roles = handle.roles();
    let before = soon(roles.wait_for(|role| role.leads)).await.unwrap().epoch;
    let appended = handle.append(request("a", None), Acks::Leader);
    soon(appended).await.unwrap();
    let (session, mut answers) = mpsc::unbounded_channel();
    handle.fetch(question(before, Some(before), 1), true, session.clone());
    soon(answers.recv()).await.unwrap();
    soon(handle.trim(Offset(1))).await.unwrap();

    let mut next = assignment(&[OWN, OTHER], OWN, Durability::Fsync);
    let _ = control::move_leader(&mut next.view.record, OTHER);
    let _ = control::move_leader(&mut next.view.record, OWN);
    let now = next.view.record.leader_epoch;
    handle.assume(next);
    soon(roles.wait_for(|role| role.epoch == now && role.leads))
        .await
        .unwrap();
    let behind = Fetch {
        high_watermark: Offset(0),
        ..question(now, Some(before), 1)
    };
    handle.fetch(behind, true, session);
    let answer = soon(answers.recv()).await.unwrap().answer;
    assert!(matches!(answer, FetchAnswer::Ok { .. }), "{answer:?}");
}

#[tokio::test]
async fn a_follower_that_waits_for_records_hears_of_those_that_were_deleted_c4() {
    let disk = SimDisk::default();
    let (handle, _proposals) = spawned(&disk, options());
    handle.assume(assignment(&[OWN, OTHER], OWN, Durability::Fsync));
    let mut roles = handle.roles();
    let epoch = soon(roles.wait_for(|role| role.leads)).await.unwrap().epoch;
    let appended = handle.append(request("a", None), Acks::Leader);
    soon(appended).await.unwrap();
    let (session, mut answers) = mpsc::unbounded_channel();
    let mut begins = async |high_watermark| {
        let fetch = Fetch {
            high_watermark,
            ..question(epoch, Some(epoch), 1)
        };
        handle.fetch(fetch, true, session.clone());
        if high_watermark == Offset(1) {
            handle.trim(Offset(1)).await.unwrap();
        }
        match soon(answers.recv()).await.unwrap().answer {
            FetchAnswer::Ok { log_start, .. } => log_start,
            answer => panic!("{answer:?}"),
        }
    };
    assert_eq!(begins(Offset(0)).await, Offset(0));
    assert_eq!(begins(Offset(1)).await, Offset(1));
}

#[tokio::test]
async fn a_follower_that_was_taken_out_of_sync_while_it_waited_is_asked_how_far_it_is() {
    let disk = SimDisk::default();
    let (handle, mut proposals) = spawned(&disk, options());
    let mut view = assignment(&[OWN, OTHER], OWN, Durability::Fsync);
    handle.assume(view.clone());
    let mut roles = handle.roles();
    let epoch = soon(roles.wait_for(|role| role.leads)).await.unwrap().epoch;
    let (session, mut answers) = mpsc::unbounded_channel();
    handle.fetch(question(epoch, None, 0), true, session.clone());
    // It sleeps: its connection is there, and it says nothing.
    view.view.record.isr.remove(&OTHER);
    view.view.record.partition_epoch.0 += 1;
    handle.assume(view);
    soon(answers.recv()).await.unwrap();
    handle.fetch(question(epoch, None, 0), true, session);
    let Some(Proposal::Alter { request, .. }) = soon(proposals.recv()).await else {
        panic!("another proposal");
    };
    let joined: Vec<NodeId> = request.new_isr.iter().map(|(node, _)| *node).collect();
    assert_eq!(joined, [OWN, OTHER]);
}

#[tokio::test]
async fn a_log_that_gets_its_first_copy_knows_the_epochs_of_before() {
    let disk = SimDisk::default();
    let handle = host(&disk, options(), Durability::Fsync).await;
    handle.append(request("a", None), Acks::All).await.unwrap();
    handle.close().await.unwrap();

    let (handle, _proposals) = spawned(&disk, options());
    let alone = || {
        let mut alone = assignment(&[OWN], OWN, Durability::Fsync);
        alone.view.record.leader_epoch = LeaderEpoch(EPOCH.0 + 5);
        alone
    };
    handle.assume(alone());
    let mut roles = handle.roles();
    soon(roles.wait_for(|role| role.leads)).await.unwrap();
    let mut two = assignment(&[OWN, OTHER], OWN, Durability::Fsync);
    two.view.record.leader_epoch = LeaderEpoch(EPOCH.0 + 5);
    two.view.record.partition_epoch = PartitionEpoch(9);
    handle.assume(two);
    let fetch = question(LeaderEpoch(EPOCH.0 + 5), Some(EPOCH), 1);
    let (session, mut answers) = mpsc::unbounded_channel();
    loop {
        handle.fetch(fetch, true, session.clone());
        handle
            .append(request("b", None), Acks::Leader)
            .await
            .unwrap();
        match soon(answers.recv()).await.unwrap().answer {
            FetchAnswer::UnknownEpoch => {}
            answer => {
                assert!(matches!(answer, FetchAnswer::Ok { .. }), "{answer:?}");
                break;
            }
        }
    }
}

#[tokio::test]
async fn a_copy_that_goes_leads_nothing_any_more() {
    let handle = host(&SimDisk::default(), options(), Durability::Fsync).await;
    handle.append(request("a", None), Acks::All).await.unwrap();
    handle.destroy().await.unwrap();
    assert!(!handle.role().leads);
}

#[tokio::test]
async fn a_leader_of_an_idle_partition_knows_at_once_that_it_has_caught_up() {
    let disk = SimDisk::default();
    let handle = host(&disk, options(), Durability::Fsync).await;
    let mut roles = handle.roles();
    soon(roles.wait_for(|role| role.caught_up)).await.unwrap();
}

#[tokio::test]
async fn upkeep_has_its_turn_however_many_appends_wait() {
    let disk = SimDisk::default();
    let handle = host(&disk, small_segments(4096), Durability::Fsync).await;
    handle.append(request("a", None), Acks::All).await.unwrap();
    let trimmed = std::sync::atomic::AtomicBool::new(false);
    let done = || trimmed.load(std::sync::atomic::Ordering::Relaxed);
    // Each has another append waiting before its last one is answered.
    let busy = async |_| {
        while !done() {
            handle.append(request("b", None), Acks::All).await.unwrap();
        }
    };
    let trim = async {
        handle.append(request("c", None), Acks::All).await.unwrap();
        handle.trim(Offset(1)).await.unwrap();
        trimmed.store(true, std::sync::atomic::Ordering::Relaxed);
    };
    soon(async { tokio::join!(busy(1), busy(2), busy(3), busy(4), trim) }).await;
    assert_eq!(handle.reader().log_start(), Offset(1));
}

#[tokio::test]
async fn a_leader_whose_disk_fails_asks_to_be_replaced_until_it_is() {
    let disk = SimDisk::default();
    let (handle, mut proposals) = spawned(&disk, options());
    handle.assume(assignment(&[OWN, OTHER], OWN, Durability::Fsync));
    let mut roles = handle.roles();
    soon(roles.wait_for(|role| role.leads)).await.unwrap();
    let appended = handle.append(request("a", None), Acks::Leader).await;
    appended.unwrap();
    disk.set_faults(Faults {
        fail_sync_after: Some(0),
        ..Faults::default()
    });
    let failed = handle.append(request("b", None), Acks::Leader).await;
    assert!(
        matches!(failed, Err(AppendError::Sync { .. })),
        "{failed:?}"
    );
    let mut resigned = 0;
    while resigned < 2 {
        match soon(proposals.recv()).await.unwrap() {
            Proposal::Resign { from, .. } => {
                assert!(from.is_same(&handle));
                resigned += 1;
            }
            Proposal::Alter { .. } => {}
        }
    }
}

#[tokio::test]
async fn a_follower_whose_disk_fails_asks_to_be_left_out_of_the_in_sync_set() {
    let disk = SimDisk::default();
    let (handle, mut proposals) = spawned(&disk, options());
    handle.assume(assignment(&[OWN, OTHER], OWN, Durability::Replicated));
    let mut roles = handle.roles();
    soon(roles.wait_for(|role| role.leads)).await.unwrap();
    let appended = handle.append(request("a", None), Acks::Leader).await;
    appended.unwrap();
    disk.set_faults(Faults {
        fail_sync_after: Some(0),
        ..Faults::default()
    });
    // What it has not synced as a leader it syncs as a follower.
    handle.assume(assignment(&[OWN, OTHER], OTHER, Durability::Fsync));
    soon(roles.wait_for(|role| !role.leads)).await.unwrap();
    let mut state = handle.shared.state.clone();
    soon(state.wait_for(|state| matches!(state, State::Offline(_))))
        .await
        .unwrap();
    let resigns =
        async { while !matches!(proposals.recv().await, Some(Proposal::Resign { .. })) {} };
    soon(resigns).await;
}

fn request(value: &str, expected: Option<u64>) -> AppendRequest {
    AppendRequest {
        batches: vec![batch(&[value])],
        expected: expected.map(Offset),
    }
}

#[tokio::test]
async fn an_end_that_never_came_to_be_is_held_against_nobody() {
    let disk = SimDisk::default();
    let handle = host(&disk, options(), Durability::Fsync).await;
    disk.set_faults(Faults {
        quota: Some(0),
        ..Faults::default()
    });
    // One group: on this runtime the task runs when both have sent.
    let (first, second) = tokio::join!(
        handle.append(request("a", None), Acks::All),
        handle.append(request("b", Some(0)), Acks::All)
    );
    assert!(
        matches!(first, Err(AppendError::NoSpace { .. })),
        "{first:?}"
    );
    assert!(
        matches!(second, Err(AppendError::NoSpace { .. })),
        "{second:?}"
    );
    disk.set_faults(Faults::default());
    let (first, second, third) = tokio::join!(
        handle.append(request("a", Some(0)), Acks::All),
        handle.append(request("b", Some(0)), Acks::All),
        handle.append(request("c", Some(1)), Acks::All)
    );
    assert_eq!(first.unwrap()[0].base_offset, Offset(0));
    assert!(matches!(
        second,
        Err(AppendError::OffsetMismatch { end: Offset(1), .. })
    ));
    assert_eq!(third.unwrap()[0].base_offset, Offset(1));
}

#[tokio::test]
async fn a_partition_is_offline_as_soon_as_an_fsync_has_failed_whoever_asked_for_it() {
    for ask in ["maintain", "trim"] {
        let disk = SimDisk::default();
        let handle = host(&disk, small_segments(4096), Durability::Replicated).await;
        handle.append(request("a", None), Acks::All).await.unwrap();
        assert_eq!(handle.state(), State::Online);
        disk.set_faults(Faults {
            fail_sync_after: Some(0),
            ..Faults::default()
        });
        match ask {
            "maintain" => handle.maintain(None, Offset(u64::MAX)),
            _ => drop(handle.trim(Offset(1)).await.unwrap_err()),
        }
        let mut state = handle.shared.state.clone();
        let offline = state.wait_for(|state| matches!(state, State::Offline(_)));
        tokio::time::timeout(Duration::from_secs(10), offline)
            .await
            .expect(ask)
            .unwrap();
        let refused = handle.append(request("b", None), Acks::All).await;
        assert!(
            matches!(refused, Err(AppendError::Offline { .. })),
            "{refused:?}"
        );
        let read = handle.read(Offset(0), 1024).await.unwrap();
        assert!(!read.is_empty(), "reads go on");
    }
}

#[tokio::test]
async fn a_write_does_not_overtake_a_change_of_settings() {
    let handle = host(&SimDisk::default(), options(), Durability::Fsync).await;
    // The task finds both in its mailbox at once.
    handle.set_options(LogOptions {
        use_append_time: true,
        ..options()
    });
    handle.append(request("a", None), Acks::All).await.unwrap();
    let read = handle.read(Offset(0), 1024).await.unwrap();
    let header = Header::parse(&read).unwrap();
    assert_ne!(header.log_flags & flags::APPEND_TIME, 0);
}

//! Partitions that share a flush: what they acknowledge survives a power loss, also when the journal fails.

use super::*;
use pilgrimage_storage::testing::TOPIC;
use pilgrimage_storage::testing::sim::Crash;
use pilgrimage_storage::{FileCache, Journal, PartitionLog};

const TOPICS: &str = "/data/topics";

fn open(disk: &SimDisk, partition: u32) -> PartitionLog {
    let dir = Path::new(TOPICS).join(format!("{TOPIC}/{partition}"));
    let (disk, files) = (Arc::new(disk.clone()), Arc::new(FileCache::new(4)));
    let opened = PartitionLog::open(disk, files, &dir, TOPIC, Partition(partition), options());
    opened.unwrap().0
}

/// Where the log ends after a power loss now: without the journal, and with it.
fn ends_after_power_loss(disk: &SimDisk, partition: u32) -> (u64, u64) {
    let after = disk.crash(Crash::DropAll);
    let without = after.crash(Crash::DropAll);
    // A checkpoint tells of journaled records.
    for path in without.files() {
        if path.ends_with("checkpoint") {
            without.replace_bytes(&path, Vec::new());
        }
    }
    Journal::open(Arc::new(after.clone()), Path::new(TOPICS)).unwrap();
    let end = |disk| {
        let log = open(disk, partition);
        pilgrimage_storage::testing::read_all(&log.reader()).len() as u64
    };
    (end(&without), end(&after))
}

fn quiet_group_commit(disk: &SimDisk) -> GroupCommit {
    let journal = Journal::open(Arc::new(disk.clone()), Path::new(TOPICS)).unwrap();
    GroupCommit::start(journal, Arc::default(), Arc::new(FileCache::new(1)))
}

/// That of a busy node, whose journal has a file.
async fn group_commit(disk: &SimDisk) -> GroupCommit {
    let group = quiet_group_commit(disk);
    let busy = async {
        while !group.has_file() {
            group.report_bypass();
            tokio::task::yield_now().await;
        }
    };
    soon(busy).await;
    group
}

fn replica(disk: &SimDisk, group: &GroupCommit, partition: u32) -> PartitionHandle {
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
    let name = TopicPartition {
        topic: "t".parse().unwrap(),
        partition: Partition(partition),
    };
    let (log, group) = (open(disk, partition), Some(group.clone()));
    spawn_with(name, log, hosted, group, None, &Executor::default())
}

async fn empty_leader(disk: &SimDisk, group: &GroupCommit, partition: u32) -> PartitionHandle {
    let handle = replica(disk, group, partition);
    handle.assume(assignment(&[OWN], OWN, Durability::Fsync));
    handle.roles().wait_for(|role| role.leads).await.unwrap();
    handle
}

/// A leader with three records. The first starts the segment, the second creates the marker, and the third is in the journal.
async fn leader(disk: &SimDisk, group: &GroupCommit, partition: u32) -> PartitionHandle {
    let handle = empty_leader(disk, group, partition).await;
    for _ in 0..3 {
        append(&handle, "a").await.unwrap();
    }
    assert_eq!(ends_after_power_loss(disk, partition), (2, 3));
    handle
}

async fn append(handle: &PartitionHandle, value: &str) -> Result<Vec<Appended>, AppendError> {
    soon(handle.append(request(value, None), Acks::All)).await
}

#[tokio::test]
async fn a_quiet_node_flushes_the_segment_and_prepares_nothing() {
    let disk = SimDisk::default();
    let handle = empty_leader(&disk, &quiet_group_commit(&disk), 0).await;
    for end in 1..=10 {
        append(&handle, "a").await.unwrap();
        assert_eq!(ends_after_power_loss(&disk, 0), (end, end));
    }
    let is_journal = |path: &&std::path::PathBuf| path.to_string_lossy().contains(".journal");
    assert_eq!(disk.files().iter().find(is_journal), None);
}

#[tokio::test]
async fn a_node_that_becomes_busy_starts_the_journal_and_loses_nothing_on_the_way() {
    let disk = SimDisk::default();
    let group = quiet_group_commit(&disk);
    let handle = empty_leader(&disk, &group, 0).await;
    let appending = async {
        for end in 1.. {
            append(&handle, "a").await.unwrap();
            let (without_journal, with_journal) = ends_after_power_loss(&disk, 0);
            assert_eq!(with_journal, end);
            if without_journal < end {
                break;
            }
        }
    };
    soon(appending).await;
    assert!(group.close().await);
}

#[tokio::test]
async fn small_appends_are_acknowledged_from_the_journal_and_large_ones_bypass_it() {
    let disk = SimDisk::default();
    let group = group_commit(&disk).await;
    let (one, two) = tokio::join!(leader(&disk, &group, 0), leader(&disk, &group, 1));
    let large = "x".repeat(200_000);
    tokio::try_join!(append(&one, "b"), append(&two, &large)).unwrap();
    assert_eq!(ends_after_power_loss(&disk, 0), (2, 4));
    assert_eq!(ends_after_power_loss(&disk, 1), (4, 4));

    assert!(group.close().await);
    assert_eq!(ends_after_power_loss(&disk, 0), (4, 4));
    append(&one, "after the journal was closed").await.unwrap();
    assert_eq!(ends_after_power_loss(&disk, 0), (5, 5));
}

#[tokio::test]
async fn reserving_space_flushes_no_segment_and_a_mebibyte_of_appends_does() {
    let disk = SimDisk::default();
    let group = group_commit(&disk).await;
    let handle = leader(&disk, &group, 0).await;
    let value = "x".repeat(100_000);
    for _ in 0..3 {
        append(&handle, &value).await.unwrap();
    }
    assert_eq!(ends_after_power_loss(&disk, 0), (2, 6));
    for _ in 0..8 {
        append(&handle, &value).await.unwrap();
    }
    let flushed = async {
        while ends_after_power_loss(&disk, 0) != (14, 14) {
            tokio::task::yield_now().await;
        }
    };
    soon(flushed).await;
}

#[tokio::test]
async fn a_log_is_flushed_separately_when_the_journal_fails() {
    let disk = SimDisk::default();
    let handle = leader(&disk, &group_commit(&disk).await, 0).await;
    disk.set_faults(Faults {
        fail_sync_after: Some(0),
        ..Faults::default()
    });
    for end in [4, 5] {
        append(&handle, "b").await.unwrap();
        assert_eq!(ends_after_power_loss(&disk, 0), (end, end));
    }
}

#[tokio::test]
async fn nothing_is_acknowledged_when_neither_the_journal_nor_the_log_can_be_flushed() {
    let disk = SimDisk::default();
    let group = group_commit(&disk).await;
    let handle = leader(&disk, &group, 0).await;
    disk.set_faults(Faults {
        halt_after: Some(1),
        ..Faults::default()
    });
    let (written, conditional) = tokio::join!(
        append(&handle, "b"),
        handle.append(request("c", Some(3)), Acks::All)
    );
    assert!(matches!(written, Err(AppendError::Sync { .. })));
    assert!(matches!(conditional, Err(AppendError::Offline { .. })));
    disk.set_faults(Faults::default());
    let later = append(&handle, "d").await;
    assert!(matches!(later, Err(AppendError::Offline { .. })));
    assert_eq!(handle.reader().high_watermark(), Offset(3));
    assert!(!group.close().await, "the journal is still needed");
    assert_eq!(ends_after_power_loss(&disk, 0), (2, 3));
}

#[tokio::test]
async fn a_follower_reports_records_as_durable_once_they_are_in_the_journal() {
    let disk = SimDisk::default();
    let handle = replica(&disk, &group_commit(&disk).await, 0);
    let given = assignment(&[OWN, OTHER], OTHER, Durability::Fsync);
    let epoch = given.view.record.leader_epoch;
    handle.assume(given);
    let (upstream, mut requests) = way(OTHER);
    handle.follow(upstream);
    let mut theirs = open(&SimDisk::default(), 0);
    let mut next = Some(soon(requests.recv()).await.unwrap().fetch);
    for end in 1..=4 {
        let now = SystemClock.now();
        theirs.append(vec![batch(&["a"])], epoch, now).unwrap();
        let sent = theirs.reader().read_replica(Offset(end - 1), 1 << 20);
        let answer = FetchAnswer::Ok {
            high_watermark: Offset(0),
            log_start: Offset(0),
        };
        handle.copied(next.take().unwrap(), answer, sent.unwrap(), None);
        let mut durable = Offset(0);
        while durable < Offset(end) || next.is_none() {
            let request = soon(requests.recv()).await.unwrap();
            durable = durable.max(request.fetch.durable_offset);
            next = next.or(request.wants.then_some(request.fetch));
        }
        assert_eq!(ends_after_power_loss(&disk, 0), (end.min(2), end));
    }
}

/// Appends until the writer counts as lone, and returns where the log then ends.
async fn become_lone(handle: &PartitionHandle, group: &GroupCommit) -> u64 {
    let appending = async {
        while group.as_lone_writer(|| ()).is_none() {
            append(handle, "b").await.unwrap();
        }
    };
    soon(appending).await;
    handle.reader().log_end().0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lone_writer_is_acknowledged_only_after_a_flush() {
    let disk = SimDisk::default();
    let group = group_commit(&disk).await;
    let handle = leader(&disk, &group, 0).await;
    let end = become_lone(&handle, &group).await;
    append(&handle, "c").await.unwrap();
    assert_eq!(ends_after_power_loss(&disk, 0).1, end + 1);

    let end = become_lone(&handle, &group).await;
    disk.set_faults(Faults {
        halt_after: Some(1),
        ..Faults::default()
    });
    assert!(append(&handle, "d").await.unwrap_err().is_uncertain());
    assert_eq!(handle.reader().high_watermark(), Offset(end));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timers_go_on_while_the_flush_of_a_lone_writer_stalls() {
    let pause = |ms| tokio::time::timeout(Duration::from_millis(ms), std::future::pending::<()>());
    let disk = SimDisk::default();
    let group = group_commit(&disk).await;
    let handle = leader(&disk, &group, 0).await;
    loop {
        become_lone(&handle, &group).await;
        let (group, (release, released)) = (group.clone(), std::sync::mpsc::channel());
        let stalled = tokio::spawn(async move {
            // Resumes on the worker that polls the timers.
            let _ = pause(5).await;
            group.as_lone_writer(|| released.recv_timeout(Duration::from_secs(10)))
        });
        let _ = pause(100).await;
        let _ = release.send(());
        // The journal's thread may have had the turn at that moment.
        if let Some(released) = stalled.await.unwrap() {
            return assert_eq!(released, Ok(()));
        }
    }
}

//! Reads of the last append, which a leader serves from memory.

use super::*;
use pilgrimage_storage::ReadError;

/// A leader with a follower that has not fetched, and two records of which the second is in memory.
async fn leader(disk: &SimDisk) -> (PartitionHandle, LeaderEpoch) {
    let (handle, _) = spawned(disk, options());
    handle.assume(assignment(&[OWN, OTHER], OWN, Durability::Fsync));
    let mut roles = handle.roles();
    let epoch = soon(roles.wait_for(|role| role.leads)).await.unwrap().epoch;
    for value in ["a", "b"] {
        let appended = handle.append(request(value, None), Acks::Leader);
        soon(appended).await.unwrap();
    }
    (handle, epoch)
}

fn make_unreadable(disk: &SimDisk) {
    let segment = Path::new("/log").join(format!("{:020}.log", 0));
    disk.set_faults(Faults {
        unreadable: Some((segment, 0..u64::MAX)),
        ..Faults::default()
    });
}

#[tokio::test]
async fn a_follower_gets_the_stored_bytes_without_a_read_until_they_are_committed() {
    let disk = SimDisk::default();
    let (handle, epoch) = leader(&disk).await;
    let stored = handle.reader().read_replica(Offset(1), 1 << 20).unwrap();
    make_unreadable(&disk);
    let sent = handle.read_replica(Offset(1), 1 << 20, false).await;
    assert_eq!(sent.unwrap(), stored);

    let session = mpsc::unbounded_channel().0;
    handle.fetch(question(epoch, Some(epoch), 2), false, session);
    while handle.reader().high_watermark() < Offset(2) {
        soon(handle.replicas()).await;
    }
    let sent = handle.read_replica(Offset(1), 1 << 20, false).await;
    assert!(matches!(sent, Err(ReadError::Corrupt { .. })), "{sent:?}");
}

#[tokio::test]
async fn a_reader_gets_the_copy_only_once_it_is_committed() {
    let disk = SimDisk::default();
    let (handle, _) = leader(&disk).await;
    let (log, recent) = (handle.reader(), &handle.shared.recent);
    let stored = log.read_replica(Offset(1), 1 << 20).unwrap().batches;
    assert_eq!(recent.read(log, Offset(1), 1 << 20), None);
    assert_eq!(
        recent.read_replica(log, Offset(1), 1 << 20),
        Some(stored.clone())
    );

    // The same records, committed.
    let (mut other, _) = open_on(Arc::new(SimDisk::default()), Path::new("/log"), options());
    let all = log.read_replica(Offset(0), 1 << 20).unwrap();
    other.append_replicated(all, SystemClock.now()).unwrap();
    other.publish(Offset(2));
    let committed = other.reader();
    assert_eq!(committed.read(Offset(1), 1 << 20).unwrap(), stored);
    assert_eq!(recent.read(&committed, Offset(1), 1 << 20), Some(stored));
    assert_eq!(recent.read(&committed, Offset(0), 1 << 20), None);
    assert_eq!(recent.read(&committed, Offset(1), 1), None);
}

#[tokio::test]
async fn the_copy_does_not_outlive_another_job_on_the_log() {
    let disk = SimDisk::default();
    let (handle, _) = leader(&disk).await;
    soon(handle.with_log(|_| Ok(()))).await.unwrap();
    make_unreadable(&disk);
    let sent = handle.read_replica(Offset(1), 1 << 20, false).await;
    assert!(matches!(sent, Err(ReadError::Corrupt { .. })), "{sent:?}");
}

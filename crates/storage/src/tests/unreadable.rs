//! Disks with places that cannot be read, and processes that may open no more files.

use std::path::PathBuf;
use std::sync::Arc;

use super::sim::{Faults, SimDisk};
use super::*;
use crate::{AppendError, ReadError};

fn segments(disk: &SimDisk) -> Vec<PathBuf> {
    let mut paths = disk.files();
    paths.retain(|path| path.extension().is_some_and(|end| end == "log"));
    paths.sort();
    paths
}

/// Records of 3,000 bytes, several to a segment.
fn filled(disk: &SimDisk) -> PartitionLog {
    let (mut log, _) = open_on(
        Arc::new(disk.clone()),
        Path::new("/log"),
        small_segments(10_000),
    );
    for i in 0..12u8 {
        log.append(vec![batch(&[vec![i; 3_000]])], EPOCH, Timestamp(0))
            .unwrap();
    }
    log.sync().unwrap();
    log.publish(log.log_end());
    log
}

#[test]
fn an_unreadable_beginning_of_a_sealed_segment_keeps_no_log_closed() {
    let disk = SimDisk::default();
    filled(&disk).close().unwrap();
    disk.set_faults(Faults {
        unreadable: Some((segments(&disk)[1].clone(), 0..512)),
        ..Faults::default()
    });
    let (mut log, _) = open_on(
        Arc::new(disk.clone()),
        Path::new("/log"),
        small_segments(10_000),
    );
    log.append(vec![batch(&["next"])], EPOCH, Timestamp(0))
        .unwrap();
    log.publish(log.log_end());
    assert_eq!(log.log_end(), Offset(13));
    let reader = log.reader();
    for at in [0, 6, 12] {
        let read = split_batches(reader.read(Offset(at), 1).unwrap()).unwrap();
        assert_eq!(read[0].header.base_offset, Offset(at));
    }
}

#[test]
fn readers_get_past_what_cannot_be_read() {
    let disk = SimDisk::default();
    let log = filled(&disk);
    let reader = log.reader();
    // The second record of the first segment lies around 4,000.
    disk.set_faults(Faults {
        unreadable: Some((segments(&disk)[0].clone(), 4_500..4_600)),
        ..Faults::default()
    });
    let before = split_batches(reader.read(Offset(0), 1 << 20).unwrap()).unwrap();
    assert_eq!(before.len(), 1);
    for at in 1..12 {
        match reader.read(Offset(at), 1) {
            Err(ReadError::Corrupt { offset }) => assert_eq!((at, offset), (1, Offset(1))),
            read => {
                let read = split_batches(read.unwrap()).unwrap();
                assert_eq!(read[0].header.base_offset, Offset(at));
            }
        }
    }
}

#[test]
fn who_may_open_no_more_files_is_refused_and_goes_on_later() {
    let disk = SimDisk::default();
    filled(&disk).close().unwrap();
    let (mut log, _) = open_on(
        Arc::new(disk.clone()),
        Path::new("/log"),
        small_segments(10_000),
    );
    disk.set_faults(Faults {
        opens_left: Some(0),
        ..Faults::default()
    });
    let refused = log.append(vec![batch(&["a"])], EPOCH, Timestamp(0));
    assert!(
        matches!(refused, Err(AppendError::NotWritten(_))),
        "{refused:?}"
    );
    disk.set_faults(Faults::default());
    log.append(vec![batch(&["b"])], EPOCH, Timestamp(0))
        .unwrap();
    assert_eq!(log.log_end(), Offset(13));
}

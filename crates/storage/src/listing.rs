//! The segments that a log's directory has when it is opened.

use std::io::{ErrorKind, IoSlice};

use super::disk::{DiskFile, OpenMode, read_full, read_readable};
use super::error::{Attempt, OpenError, StorageError};
use super::journal::marker_token;
use super::segment::{
    PRODUCERS, Place, SEGMENT_HEADER_LEN, Segment, SegmentHeader, base_of, parse_file_name,
};
use super::transactions::MARKERS;
use pilgrimage_core::types::{LeaderEpoch, Offset, Timestamp};

/// The base offsets of the log's segments, in order. Removes what earlier runs left behind:
/// unfinished rewrites, and segments that had been deleted by name but not yet on disk.
pub(super) fn list_segments(place: &Place, log_start: Offset) -> Result<Vec<Offset>, StorageError> {
    let names = match place.disk.list(&place.dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        names => names.attempt("list", &place.dir)?,
    };
    // The journal has been replayed, so its markers are of no use.
    let is_obsolete = |name: &&String| name.ends_with(".tmp") || marker_token(name).is_some();
    for name in names.iter().filter(is_obsolete) {
        place.remove_quietly(&place.dir.join(name));
    }
    let mut bases: Vec<Offset> = names
        .iter()
        .filter_map(|name| parse_file_name(name))
        .collect();
    bases.sort_unstable();
    for name in &names {
        let base = base_of(name, PRODUCERS).or_else(|| base_of(name, MARKERS));
        if base.is_some_and(|base| bases.binary_search(&base).is_err()) {
            place.remove_quietly(&place.dir.join(name));
        }
    }
    let below = bases
        .windows(2)
        .take_while(|pair| pair[1] <= log_start)
        .count();
    if 0 < below {
        // After a killed process, the name of a segment that was split off may not be durable yet.
        place.sync_dir()?;
    }
    for base in bases.drain(..below) {
        let path = place.segment_path(base);
        place.remove_quietly(&path);
        place.remove_quietly(&path.with_extension("index"));
        place.remove_derived(base);
    }
    Ok(bases)
}

pub(super) fn read_header(
    place: &Place,
    file: &dyn DiskFile,
    base: Offset,
) -> Result<Option<SegmentHeader>, OpenError> {
    let mut bytes = [0; SEGMENT_HEADER_LEN];
    read_full(file, &mut bytes, 0).attempt("read", &place.segment_path(base))?;
    parse_header(place, &bytes, base)
}

fn parse_header(
    place: &Place,
    bytes: &[u8; SEGMENT_HEADER_LEN],
    base: Offset,
) -> Result<Option<SegmentHeader>, OpenError> {
    let header = SegmentHeader::parse(bytes);
    if let Some(header) = &header
        && (header.topic_id, header.partition, header.base_offset)
            != (place.topic_id, place.partition, base)
    {
        let path = place.segment_path(base);
        return Err(OpenError::Foreign { path });
    }
    Ok(header)
}

pub(super) fn open_sealed(place: &Place, base: Offset) -> Result<Segment, OpenError> {
    let path = place.segment_path(base);
    let file = place
        .disk
        .open(&path, OpenMode::Read)
        .attempt("open", &path)?;
    let len = file.len().attempt("measure", &path)?;
    // What cannot be read is damaged, and made good later: the other records are there.
    let mut bytes = [0; SEGMENT_HEADER_LEN];
    read_readable(file.as_ref(), &mut bytes, 0);
    let header = parse_header(place, &bytes, base)?;
    if header.is_none() {
        tracing::error!(path = %path.display(), "the segment's header is corrupt");
    }
    Ok(Segment::sealed(
        place.files.next_id(),
        path,
        base,
        header,
        len,
        None,
    ))
}

/// An empty segment in the place of the first ones, which are missing: it is mended like any that is damaged.
pub(super) fn stand_in(place: &Place, base: Offset) -> Result<Segment, OpenError> {
    let header = SegmentHeader {
        topic_id: place.topic_id,
        partition: place.partition,
        recompressed: false,
        after_gap: base != Offset::ZERO,
        marked: false,
        base_offset: base,
        prev_crc: 0,
        prev_epoch: LeaderEpoch(0),
        last_crc: 0,
        unpacked_bytes: 0,
        prev_append_time: Timestamp(0),
    };
    let path = place.segment_path(base);
    let file = place.disk.open(&path, OpenMode::Create);
    let file = file.attempt("create", &path)?;
    file.write_all_at(&mut [IoSlice::new(&header.to_bytes())], 0)
        .attempt("write", &path)?;
    file.sync_all().attempt("fsync", &path)?;
    place.sync_dir()?;
    open_sealed(place, base)
}

//! Opening a log: what is there, what is torn, what is damaged.
//!
//! The end of a log is found by walking its batches, never by the file's length. What stops the
//! walk is either a *torn tail*, which was never acknowledged and is cut off, or *damage*, which
//! is kept, reported and stepped over. The evidence that tells them apart is in
//! `docs/internals/log_format.md`, "Recovery".

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use super::checkpoint::{self, Checkpoint};
use super::disk::OpenMode;
use super::error::{Attempt, OpenError};
use super::index::{self, Entry};
use super::listing::{list_segments, open_sealed, read_header, stand_in};
use super::log::{Active, Durable, LogOptions, PartitionLog};
use super::loss;
use super::producers::Marks;
use super::quarantine;
use super::reader::Shared;
use super::rewrite::remove_if_merged;
use super::segment::{FIRST, Place, Points4k, SEGMENT_HEADER_LEN, Segment, SegmentHeader};
use super::split::finish_split;
use super::truncate::remove_segments;
use super::walk::{Expect, SECTOR, Walk};
use pilgrimage_core::types::{Offset, Timestamp};

/// What opening a log found.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Recovery {
    /// The offset that the next record will get.
    pub log_end: Offset,
    /// Bytes cut off as a torn tail.
    pub truncated_bytes: u64,
    /// Where the bytes that were cut off have been kept.
    pub quarantined: Vec<PathBuf>,
    /// Records that were durable once and cannot be read now. Reads of them answer
    /// [`ReadError::Corrupt`](super::ReadError::Corrupt).
    pub corrupt: Vec<Range<Offset>>,
    /// Records may be missing that were acknowledged: what was cut off does not look like a write that was
    /// cut short, or the log ends too early. Only of logs with copies elsewhere (PROTOCOL S2, N3).
    pub lossy: bool,
    /// The log had been closed properly, and nothing came after.
    pub clean: bool,
}

/// Where a walk was when it came to damage.
struct Damage {
    position: u64,
    expect: Expect,
    points: usize,
    max_timestamp: Timestamp,
    /// Offset of the next intact batch.
    resumes: Offset,
    /// There is a sector that was never written.
    hole: bool,
}

/// The last segment, and where the log goes on.
struct Last {
    segment: Option<Arc<Segment>>,
    active: Option<Active>,
    tail: Expect,
    /// Batches that the checkpoint does not tell of have marks of producers, or nobody can tell.
    marked: bool,
}

pub(super) fn open(
    place: Place,
    options: LogOptions,
) -> Result<(PartitionLog, Recovery), OpenError> {
    let mut recovery = Recovery::default();
    let checkpoint = match checkpoint::load(
        place.disk.as_ref(),
        &place.dir,
        place.topic_id,
        place.partition,
    ) {
        Ok(checkpoint) => checkpoint,
        Err(error) => {
            tracing::warn!(dir = %place.dir.display(), %error, "cannot read the checkpoint");
            None
        }
    };
    if checkpoint.as_ref().is_some_and(|c| c.emptied) {
        remove_segments(&place)?;
    }
    let noted_start = checkpoint.as_ref().map_or(Offset::ZERO, |c| c.log_start);
    let bases = list_segments(&place, noted_start)?;
    let mut segments = Vec::with_capacity(bases.len());
    let last = match bases.split_last() {
        None => Last {
            segment: None,
            active: None,
            tail: tail_of(&place, checkpoint.as_ref()),
            marked: false,
        },
        Some((last, sealed)) => {
            for base in sealed {
                if !remove_if_merged(&place, segments.last(), *base)? {
                    segments.push(Arc::new(open_sealed(&place, *base)?));
                }
            }
            if let [first, next, ..] = segments.as_mut_slice()
                && first.base < noted_start
                && finish_split(&place, first, next.base)?
            {
                *first = Arc::new(open_sealed(&place, first.base)?);
            }
            let before = segments.last().cloned();
            recover_last(
                &place,
                *last,
                before.as_deref(),
                checkpoint.as_ref(),
                options.replicated,
                &mut recovery,
            )?
        }
    };
    segments.extend(last.segment);
    let log_end = last.tail.offset;
    let told = noted_start.min(log_end);
    let first = segments.first().map_or(log_end, |segment| segment.base);
    if let Some(checkpoint) = checkpoint.as_ref().filter(|_| told < first) {
        recovery.corrupt.insert(0, told..first);
        // A log that began later would tell its followers so, and they would delete what it lacks.
        if options.replicated && !segments.is_empty() {
            let base = checkpoint.replica_start.min(told);
            segments.insert(0, Arc::new(stand_in(&place, base)?));
        }
    }
    // Damage in what has been deleted is no damage.
    let log_start = told.max(segments.first().map_or(log_end, |segment| segment.base));
    recovery.corrupt.retain(|range| told < range.end);
    for range in &recovery.corrupt {
        tracing::error!(dir = %place.dir.display(), ?range, "records are corrupt or missing");
    }
    recovery.log_end = log_end;
    recovery.lossy |= segments.is_empty() && told < first && checkpoint.is_some();
    recovery.lossy &= options.replicated;
    match recovery.lossy {
        true => loss::note(&place)?,
        false => recovery.lossy = options.replicated && loss::is_noted(&place)?,
    }
    let durable = match &last.active {
        Some(active) => Durable {
            tail: last.tail.clone(),
            segment: active.segment.base,
            position: active.len,
            max_timestamp: active.points.max_timestamp,
        },
        None => Durable::before_segment(last.tail.clone()),
    };
    let fresh = segments.is_empty() && checkpoint.is_none();
    let noted = checkpoint
        .as_ref()
        .map_or(Offset::ZERO, |c| c.high_watermark);
    let high_watermark = if options.replicated {
        noted.min(log_end).max(log_start)
    } else {
        log_end
    };
    let marked = last.marked
        || checkpoint.as_ref().is_some_and(|c| c.marked)
        || match segments.last() {
            Some(last) => last.header.as_ref().is_none_or(|header| header.marked),
            None => !fresh && place.read_inherited(log_end).is_some(),
        };
    let shared = Shared::new(place, log_start, high_watermark, log_end, segments);
    shared.compaction.load(&shared.place)?;
    if marked {
        shared.find_parts(noted.max(log_start))?;
    }
    let mut log = PartitionLog {
        shared: Arc::new(shared),
        options,
        active: last.active,
        now: last.tail.append_time,
        times_may_fall: false,
        spared_until: None,
        tail: last.tail,
        durable,
        generation: checkpoint.as_ref().map_or(0, |c| c.generation),
        checkpointed: None,
        epochs: None,
        marks: Marks::found(marked, log_end),
        held_dir: None,
        joined: None,
        deleted_part: None,
        poisoned: false,
        touched: false,
    };
    log.show_end();
    if checkpoint.is_some_and(|c| c.emptied) {
        log.note_emptied()?;
    }
    recovery.clean |= fresh;
    if !recovery.clean {
        log.touched = true;
        log.checkpoint();
    }
    Ok((log, recovery))
}

/// Where a log without segments goes on.
fn tail_of(place: &Place, checkpoint: Option<&Checkpoint>) -> Expect {
    let nothing = Expect {
        prev_crc: Some(0),
        ..Expect::after_gap(place.topic_id, place.partition, Offset::ZERO)
    };
    checkpoint.map_or(nothing, |c| Expect {
        offset: c.durable_end,
        // Only the first batch of all is chained to nothing; behind a gap nothing is known.
        prev_crc: Some(c.last_crc).filter(|crc| *crc != 0 || c.durable_end == Offset::ZERO),
        epoch: c.epoch,
        append_time: c.append_time,
        ..Expect::after_gap(place.topic_id, place.partition, Offset::ZERO)
    })
}

fn recover_last(
    place: &Place,
    base: Offset,
    before: Option<&Segment>,
    checkpoint: Option<&Checkpoint>,
    replicated: bool,
    recovery: &mut Recovery,
) -> Result<Last, OpenError> {
    let path = place.segment_path(base);
    let file = place
        .disk
        .open(&path, OpenMode::Write)
        .attempt("open", &path)?;
    let mut len = file.len().attempt("measure", &path)?;
    let header = read_header(place, file.as_ref(), base)?;
    if header.as_ref().is_some_and(|header| header.recompressed) {
        let segment = Segment::sealed(place.files.next_id(), path, base, header, len, None);
        let mut tail = segment.tail(place)?;
        give_up_to(
            &mut tail,
            checkpoint.map_or(base, |c| c.durable_end),
            recovery,
        );
        return Ok(Last {
            segment: Some(Arc::new(segment)),
            active: None,
            tail,
            marked: checkpoint.is_none(),
        });
    }

    let trusted = checkpoint.filter(|c| {
        c.segment == base
            && header.is_some()
            && base <= c.durable_end
            && (FIRST..=len).contains(&c.position)
    });
    let (mut expect, start) = begin(place, base, header.as_ref(), trusted);
    if start == FIRST
        && let Some(before) = before
    {
        // An empty segment does not tell in which reign its log ends.
        expect.epoch = expect.epoch.max(before.tail(place)?.epoch);
    }
    let clean = trusted.is_some_and(|c| c.clean && c.position == len);
    if !clean {
        // After a failed fsync the kernel may hold pages that look clean and are not on the
        // medium: what is found now must come from there.
        file.drop_cache();
    }
    let (mut points, mut indexed) = (Points4k::default(), 0);
    if let (Some(header), Some(checkpoint)) = (&header, trusted) {
        (points, indexed) = Points4k::load(place, file.as_ref(), header, start)?;
        points.max_timestamp = points.max_timestamp.max(checkpoint.max_timestamp);
    }

    let mut walk = Walk::new(file.as_ref(), len);
    let mut damages: Vec<Damage> = Vec::new();
    let mut evidence = checkpoint.map_or(Offset::ZERO, |c| c.durable_end);
    let mut position = start;
    let mut marked = false;
    if !clean {
        while let Some((at, batch)) = walk.next_intact(position, &expect).attempt("read", &path)? {
            if at != position {
                damages.push(Damage {
                    position,
                    expect: expect.clone(),
                    points: points.entries.len(),
                    max_timestamp: points.max_timestamp,
                    resumes: batch.base_offset,
                    hole: walk.has_hole(position, at).attempt("read", &path)?,
                });
            }
            // A follower's batches tell what was durable on their leader's disk.
            if !replicated && !batch.is_rewritten() {
                evidence = evidence.max(batch.durable_at_append);
            }
            marked |= batch.is_marked();
            points.see(at, &batch);
            expect.advance(&batch);
            position = at + u64::from(batch.batch_len);
        }
    }
    let data_end = if clean {
        position
    } else {
        walk.end_of_data(position).attempt("read", &path)?
    };
    // What was written whole and is damaged since was acknowledged, for all anybody knows; other
    // copies have it.
    while replicated
        && let Some(batch) = walk.header(position).attempt("read", &path)?
        && expect.is_next(&batch)
        && let end = position + u64::from(batch.batch_len)
        && (end - 1) / SECTOR * SECTOR < data_end
        && !walk
            // To the end of its last sector, of which a few bytes alone would prove nothing.
            .has_hole(position, end.next_multiple_of(SECTOR).min(data_end))
            .attempt("read", &path)?
    {
        damages.push(Damage {
            position,
            expect: expect.clone(),
            points: points.entries.len(),
            max_timestamp: points.max_timestamp,
            resumes: batch.end_offset(),
            hole: false,
        });
        marked |= batch.is_marked();
        expect.advance(&batch);
        position = end;
    }

    // Sectors of writes that nobody synced reach the medium in any order: a batch after a hole
    // proves nothing unless something says that the hole had been durable.
    let mut cut = None;
    if let Some(torn) = damages
        .iter()
        .position(|d| d.hole && evidence <= d.expect.offset)
    {
        let damage = damages.swap_remove(torn);
        damages.truncate(torn);
        cut = Some(damage.position);
        // S2: nor does anything say that it had not. Copies that are in no doubt lead first.
        recovery.lossy = replicated;
        points.entries.truncate(damage.points);
        points.max_timestamp = damage.max_timestamp;
        points.last_position = points.entries.last().map(|entry| entry.position);
        (expect, position) = (damage.expect, damage.position);
    } else if position < data_end && evidence <= expect.offset {
        cut = Some(position);
        recovery.lossy = replicated && !walk.is_torn(position, data_end).attempt("read", &path)?;
    }
    if recovery.lossy {
        loss::note(place)?;
    }

    // A header that was never written, with nothing durable behind it: the segment was being
    // created when the power went.
    let unborn = header.is_none()
        && evidence <= base
        && (position == FIRST
            || !walk
                .bytes(0, SEGMENT_HEADER_LEN)
                .is_ok_and(|b| b.iter().any(|b| *b != 0)));
    if unborn {
        let data_end = walk.end_of_data(0).attempt("read", &path)?;
        quarantine::keep_cut(place, file.as_ref(), base, 0..data_end, recovery)?;
        drop(file);
        place.disk.remove(&path).attempt("remove", &path)?;
        place.remove_quietly(&path.with_extension("index"));
        place.sync_dir()?;
        let mut tail = match (checkpoint, before) {
            (Some(c), _) if c.durable_end == base => tail_of(place, checkpoint),
            (_, Some(before)) => before.tail(place)?,
            _ => tail_of(place, None),
        };
        give_up_to(&mut tail, base, recovery);
        return Ok(Last {
            segment: None,
            active: None,
            tail,
            marked: checkpoint.is_none_or(|c| c.durable_end != base),
        });
    }

    if let Some(cut) = cut {
        quarantine::keep_cut(place, file.as_ref(), base, cut..data_end, recovery)?;
        file.set_len(cut).attempt("cut", &path)?;
        len = cut;
    }
    for damage in &damages {
        recovery.corrupt.push(damage.expect.offset..damage.resumes);
    }
    // A log with copies elsewhere goes on where they do: what is damaged is made good by them.
    let intact = (damages.is_empty() || replicated) && evidence <= expect.offset;
    let end = expect.offset;
    give_up_to(&mut expect, evidence, recovery);
    let first_append_time = if FIRST < position {
        walk.header(FIRST).attempt("read", &path)?
    } else {
        None
    };
    let first_append_time = first_append_time
        .map(|header| header.append_time)
        .or((FIRST < position).then_some(expect.append_time));
    let id = place.files.next_id();
    if let (Some(header), true) = (header.clone(), intact) {
        if trusted.is_none() || cut.is_some() || start < position {
            file.sync_all().attempt("fsync", &path)?;
            place.sync_dir()?;
        }
        recovery.clean = clean;
        let entries = std::mem::take(&mut points.entries);
        let point_count = entries.len();
        let time = points.max_timestamp;
        let segment = Arc::new(Segment::growing(
            id, path, base, header, entries, position, time,
        ));
        let active = Active {
            segment: segment.clone(),
            file: None,
            len: position,
            allocated: len,
            step: 0,
            first_append_time,
            points,
            point_count,
            indexed,
            new: false,
        };
        return Ok(Last {
            segment: Some(segment),
            active: Some(active),
            tail: expect,
            marked,
        });
    }

    // Damaged: kept as it is, to its last byte, and the log goes on in a new segment.
    let kept = position.max(if cut.is_some() { position } else { data_end });
    if kept < len {
        file.set_len(kept).attempt("cut", &path)?;
    }
    file.sync_all().attempt("fsync", &path)?;
    place.sync_dir()?;
    if let Some(header) = &header {
        let mark = Entry {
            offset: end,
            position: kept,
            max_timestamp: points.max_timestamp,
        };
        let (disk, index) = (place.disk.as_ref(), path.with_extension("index"));
        let entries = &points.entries;
        if let Err(error) = index::write(disk, &index, header.crc(), base, 0, entries, Some(&mark))
        {
            tracing::warn!(path = %index.display(), %error, "cannot write the index");
        }
    }
    let segment = Segment::sealed(id, path, base, header, kept, Some(points.max_timestamp));
    Ok(Last {
        segment: Some(Arc::new(segment)),
        active: None,
        tail: expect,
        marked,
    })
}

/// The log goes on at `durable` if it was known to reach that far: offsets are never reused.
fn give_up_to(tail: &mut Expect, durable: Offset, recovery: &mut Recovery) {
    if tail.offset < durable {
        // Nor may be there what came after it.
        recovery.lossy = true;
        recovery.corrupt.push(tail.offset..durable);
        (tail.offset, tail.prev_crc) = (durable, None);
    }
}

/// Where to begin walking, and what to expect there.
fn begin(
    place: &Place,
    base: Offset,
    header: Option<&SegmentHeader>,
    trusted: Option<&Checkpoint>,
) -> (Expect, u64) {
    if let Some(c) = trusted
        && FIRST < c.position
    {
        return (tail_of(place, trusted), c.position);
    }
    let mut expect = match header {
        Some(header) => header.first(),
        None => Expect::after_gap(place.topic_id, place.partition, base),
    };
    expect.epoch = trusted.map_or(expect.epoch, |c| c.epoch);
    (expect, FIRST)
}

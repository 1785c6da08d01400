//! Damage in a segment: finding all of it, and writing the segment anew with what other copies
//! have in its place (PROTOCOL D5).
//!
//! Both are done beside the log's writer, for as long as they take; only the last step, which gives
//! the new file the old one's name, is the writer's. What another copy has counts only if it
//! continues the chain of batches before the damage and is continued by the one behind it: then it
//! is, byte for byte, what stood there. Rewritten batches are outside the chain, and need only cover the offsets.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;

use super::compaction::Horizon;
use super::disk::{DiskFile, OpenMode, copy_range};
use super::error::{Attempt, ReadError, StorageError};
use super::index::{self, Entry};
use super::log::{PartitionLog, remove_if_there};
use super::quarantine;
use super::reader::{LogReader, Shared};
use super::segment::{FIRST, Points4k, Segment, SegmentHeader};
use super::walk::{Expect, Walk};
use pilgrimage_core::record::{Batch, Header};
use pilgrimage_core::types::{LeaderEpoch, Offset};

/// Records of a segment that cannot be read, and what other copies have of them.
#[derive(Debug, Clone)]
pub struct Damage {
    offsets: Range<Offset>,
    /// Where in the file they should be.
    bytes: Range<u64>,
    /// What comes next, behind what was found already.
    expect: Expect,
    /// The `prev_crc` of what follows the damage, if that is known.
    after: Option<u32>,
    /// Batches of other copies.
    found: Vec<u8>,
    /// Where among them records are left out that nobody has.
    gaps: Vec<usize>,
}

impl Damage {
    /// The records.
    pub fn offsets(&self) -> Range<Offset> {
        self.offsets.clone()
    }

    /// Bytes that are damaged; 0 if they are missing altogether.
    pub fn len(&self) -> u64 {
        self.bytes.end - self.bytes.start
    }

    /// Whether nothing is there that could be looked at.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// What is to be asked for: the beginning moves with each [`offer`](Self::offer) that fits.
    pub fn wanted(&self) -> Range<Offset> {
        self.expect.offset..self.offsets.end
    }

    /// Bytes that were found.
    pub fn found(&self) -> usize {
        self.found.len()
    }

    /// Takes whole batches of another copy as far as they belong here: sound, of this log, the very
    /// next ones, chained to what is around them. Returns whether any does.
    pub fn offer(&mut self, mut batches: Bytes) -> bool {
        let (end, mut expect, mut fitting) = (self.offsets.end, self.expect.clone(), Vec::new());
        while expect.offset < end
            && let Ok(batch) = Batch::take(&mut batches)
        {
            let header = &batch.header;
            let sound = Header::parse_assigned(batch.bytes()).is_ok() && batch.verify().is_ok();
            if !sound || !expect.is_next(header) || end < header.end_offset() {
                break;
            }
            expect.advance(header);
            fitting.extend_from_slice(batch.bytes());
        }
        let ends = self.after.zip(expect.prev_crc);
        let closes = ends.is_none_or(|(after, link)| after == link);
        if fitting.is_empty() || (expect.offset == end && !closes) {
            return false;
        }
        self.expect = expect;
        self.found.extend(fitting);
        true
    }

    /// No copy has what comes next: goes on at `to`.
    pub fn pass(&mut self, to: Offset) {
        self.expect.offset = to;
        self.expect.prev_crc = None;
        self.gaps.push(self.found.len());
    }

    /// Writes what is to stand in the damage's place to `new`, from `at` on, and returns its length,
    /// which is the old one if nothing is missing: what was found, and in a gap the old bytes. Between
    /// several, nobody knows whose they are.
    fn fill(&self, old: &dyn DiskFile, new: &dyn DiskFile, at: u64) -> io::Result<u64> {
        let others = self.gaps.len().saturating_sub(1) as u64;
        let left = self.len().saturating_sub(self.found.len() as u64 + others);
        let (mut end, mut from) = (at, 0);
        for (n, gap) in self.gaps.iter().enumerate() {
            let found = self.found.get(from..*gap).unwrap_or_default();
            new.write_all_at(&mut [IoSlice::new(found)], end)?;
            (end, from) = (end + found.len() as u64, *gap);
            // Something has to stand there: only behind it is looked for more.
            let kept = if n == 0 { left.max(1) } else { 1 };
            new.write_all_at(&mut [IoSlice::new(&[0])], end + kept - 1)?;
            if others == 0 && 0 < left {
                let bytes = self.bytes.start + *gap as u64;
                copy_range(old, bytes..bytes + left, new, end)?;
            }
            end += kept;
        }
        let found = self.found.get(from..).unwrap_or_default();
        new.write_all_at(&mut [IoSlice::new(found)], end)?;
        Ok(end + found.len() as u64 - at)
    }
}

/// A segment after a look at every byte of it.
pub struct Survey {
    shared: Arc<Shared>,
    segment: Arc<Segment>,
    /// What the file should begin with, if that is known.
    header: Option<SegmentHeader>,
    header_is_damaged: bool,
    begin: Expect,
    seen: Seen,
    until: Offset,
    after: Option<u32>,
}

/// What a walk over all batches of a segment has found.
struct Seen {
    damages: Vec<Damage>,
    points: Points4k,
    /// What comes behind the last batch, and where.
    tail: Expect,
    position: u64,
}

/// Walks over a segment of `len` bytes whose records go up to `until`, where a batch that knows its
/// predecessor as `after` follows.
fn look(
    file: &dyn DiskFile,
    len: u64,
    begin: &Expect,
    until: Offset,
    after: Option<u32>,
) -> io::Result<Seen> {
    let mut walk = Walk::new(file, len).past_errors();
    let mut seen = Seen {
        damages: Vec::new(),
        points: Points4k::default(),
        tail: begin.clone(),
        position: FIRST,
    };
    while seen.tail.offset < until {
        let next = walk.next_intact(seen.position, &seen.tail)?;
        let (at, resumes, after) = match &next {
            Some((at, header)) => {
                let after = (!header.is_rewritten()).then_some(header.prev_crc);
                (*at, header.base_offset.min(until), after)
            }
            None => (len.max(seen.position), until, after),
        };
        if seen.tail.offset < resumes {
            seen.damages.push(Damage {
                offsets: seen.tail.offset..resumes,
                bytes: seen.position..at,
                expect: seen.tail.clone(),
                after,
                found: Vec::new(),
                gaps: Vec::new(),
            });
            (seen.tail.offset, seen.tail.prev_crc) = (resumes, None);
        }
        seen.position = at;
        if let Some((_, header)) = next.filter(|(_, header)| header.base_offset < until) {
            seen.points.see(at, &header);
            seen.tail.advance(&header);
            seen.position += u64::from(header.batch_len);
        }
    }
    Ok(seen)
}

impl LogReader {
    /// Looks at every byte of the segment in which `at` lies. None when the log has changed
    /// meanwhile, or has no such segment. Blocking, for as long as it takes to read the segment.
    ///
    /// # Errors
    /// When the segment cannot be opened. What cannot be read is damage.
    pub fn survey(&self, at: Offset) -> Result<Option<Survey>, StorageError> {
        let place = &self.shared.place;
        // In this order: what lies below the end is in segments looked up later.
        let end = self.log_end();
        let segments = self.shared.segments.load_full();
        let next = segments.partition_point(|segment| segment.base <= at);
        let Some(segment) = next.checked_sub(1).and_then(|at| segments.get(at)) else {
            return Ok(None);
        };
        let before = next.checked_sub(2).and_then(|at| segments.get(at));
        let following = segments.get(next);
        let rewritten = |segment: &Segment| segment.header.as_ref().is_some_and(|h| h.recompressed);
        let after = following
            .and_then(|next| next.header.as_ref())
            .filter(|next| !next.after_gap && !rewritten(segment))
            .map(|next| next.prev_crc);
        let until = following.map_or(end, |next| next.base.min(end));
        let file = segment.open(place)?;
        let mut header = match &segment.header {
            Some(header) => Some(header.clone()),
            None => self.header_of(segment, before.map(AsRef::as_ref), file.as_ref())?,
        };
        let begin = match &header {
            Some(header) => header.first(),
            None => Expect::after_gap(place.topic_id, place.partition, segment.base),
        };
        let seen = look(file.as_ref(), segment.len(), &begin, until, after)
            .attempt("read", &segment.path)?;
        if let (None, Some(header), Some(after)) = (&segment.header, &mut header, after)
            && seen.tail.prev_crc.is_some_and(|last| last != after)
        {
            // It was rewritten: the next segment is chained to what its batches were before.
            (header.recompressed, header.last_crc) = (true, after);
            header.unpacked_bytes = segment.len();
        }
        let now = self.shared.segments.load();
        if !now.iter().any(|now| now.id == segment.id) {
            return Ok(None);
        }
        Ok(Some(Survey {
            shared: self.shared.clone(),
            segment: segment.clone(),
            header_is_damaged: !segment.header_is_sound(place)?,
            header,
            begin,
            seen,
            until,
            after,
        }))
    }

    /// What a segment began with whose header is damaged, told by its neighbours.
    fn header_of(
        &self,
        segment: &Segment,
        before: Option<&Segment>,
        file: &dyn DiskFile,
    ) -> Result<Option<SegmentHeader>, StorageError> {
        let place = &self.shared.place;
        let (topic_id, partition, base_offset) = (place.topic_id, place.partition, segment.base);
        let mut before = match before {
            Some(before) => before.tail(place)?,
            None => Expect::after_gap(topic_id, partition, base_offset),
        };
        if base_offset == Offset::ZERO {
            before.prev_crc = Some(0);
        }
        let first = Walk::new(file, segment.len()).past_errors().header(FIRST);
        let first = first.attempt("read", &segment.path)?;
        let first = first.filter(|first| first.base_offset == base_offset);
        let prev_crc = match (
            before.prev_crc.filter(|_| before.offset == base_offset),
            first,
        ) {
            (Some(told), first) if first.as_ref().is_none_or(|f| f.continues(Some(told))) => {
                Some(told)
            }
            (Some(_), _) => None,
            (None, Some(first)) => (!first.is_rewritten()).then_some(first.prev_crc),
            (None, None) => return Ok(None),
        };
        let (after_gap, prev_crc) = (prev_crc.is_none(), prev_crc.unwrap_or(0));
        let marked = place.producers_beside(segment, prev_crc).is_some()
            || !self.shared.fold_producers(base_offset)?.is_empty();
        Ok(Some(SegmentHeader {
            topic_id,
            partition,
            recompressed: false,
            after_gap,
            marked,
            base_offset,
            prev_crc,
            prev_epoch: LeaderEpoch(0),
            last_crc: 0,
            unpacked_bytes: 0,
            prev_append_time: before.append_time,
        }))
    }

    /// For another copy that lacks `wanted`: whole batches without a gap between them, about
    /// `max_bytes`, beginning with the first that this copy has of them. Empty if it has none.
    /// Blocking.
    ///
    /// # Errors
    /// As [`LogReader::read`], except for damage, which is passed over.
    pub fn read_intact(&self, wanted: Range<Offset>, max_bytes: usize) -> Result<Bytes, ReadError> {
        let mut from = wanted.start;
        while from < wanted.end {
            let offset = match self.read_replica(from, max_bytes) {
                Err(ReadError::Corrupt { offset }) => offset,
                read => return self.clip(read?.batches, wanted),
            };
            let survey = self.survey(from)?;
            let behind = survey.and_then(|survey| survey.behind(from));
            from = behind.ok_or(ReadError::Corrupt { offset })?;
        }
        Ok(Bytes::new())
    }
}

impl Survey {
    /// What is damaged, in order.
    pub fn damages(&mut self) -> &mut [Damage] {
        &mut self.seen.damages
    }

    /// Whether something is: records, or the segment's own header.
    #[cfg(test)]
    pub(crate) fn is_damaged(&self) -> bool {
        self.header_is_damaged || !self.seen.damages.is_empty()
    }

    /// The segment's records.
    pub fn all(&self) -> Range<Offset> {
        self.segment.base..self.until
    }

    /// Where the damage ends in which `at` lies, if it lies in any.
    pub fn behind(&self, at: Offset) -> Option<Offset> {
        let mut damages = self.seen.damages.iter().map(Damage::offsets);
        damages.find(|lost| lost.contains(&at)).map(|lost| lost.end)
    }

    /// Writes the segment anew, durably and under another name, with what was found in the place of
    /// what is damaged. The damaged bytes go to the quarantine. None when nothing was found.
    /// Blocking.
    ///
    /// # Errors
    /// When the disk fails or is full. The segment is as it was.
    pub fn mend(mut self) -> Result<Option<Mended>, StorageError> {
        let known = self.header_is_damaged && self.header.is_some();
        if !known
            && self
                .seen
                .damages
                .iter()
                .all(|damage| damage.found.is_empty())
        {
            return Ok(None);
        }
        let path = self.segment.path.with_extension("mended.tmp");
        let disk = self.shared.place.disk.as_ref();
        remove_if_there(disk, &path)?;
        let mended = self.write(path.clone());
        if mended.is_err() {
            self.shared.place.remove_quietly(&path);
        }
        mended.map(Some)
    }

    fn write(&mut self, path: PathBuf) -> Result<Mended, StorageError> {
        let place = &self.shared.place;
        let old = self.segment.open(place)?;
        let new = place.disk.open(&path, OpenMode::Create);
        let new = new.attempt("create", &path)?;
        let (mut from, mut len) = (0, 0);
        if let Some(header) = &self.header {
            new.write_all_at(&mut [IoSlice::new(&header.to_bytes())], 0)
                .attempt("write", &path)?;
            (from, len) = (FIRST, FIRST);
        }
        for damage in &mut self.seen.damages {
            if damage.found.is_empty() {
                continue;
            }
            if !damage.wanted().is_empty() {
                damage.pass(damage.offsets.end);
            }
            if !damage.is_empty() {
                let (base, bytes) = (self.segment.base, damage.bytes.clone());
                quarantine::keep(place, old.as_ref(), base, bytes, quarantine::DAMAGED)?;
            }
            let sound = from..damage.bytes.start;
            len += copy_range(old.as_ref(), sound, new.as_ref(), len).attempt("write", &path)?;
            let filled = damage.fill(old.as_ref(), new.as_ref(), len);
            len += filled.attempt("write", &path)?;
            from = damage.bytes.end;
        }
        let upto = self.seen.position;
        len += copy_range(old.as_ref(), from..upto, new.as_ref(), len).attempt("write", &path)?;
        new.sync_all().attempt("fsync", &path)?;
        // The last look before the old bytes go: at what the medium holds.
        new.drop_cache();
        let seen = look(new.as_ref(), len, &self.begin, self.until, self.after);
        let seen = seen.attempt("read", &path)?;
        let was_there = |left: &Damage| {
            let mut before = self.seen.damages.iter().map(Damage::offsets);
            before.any(|b| b.start <= left.offsets.start && left.offsets.end <= b.end)
        };
        if let Some(worse) = seen.damages.iter().find(|left| !was_there(left)) {
            return Err(StorageError::Damaged {
                path,
                position: worse.bytes.start,
            });
        }
        Ok(Mended {
            old: self.segment.clone(),
            path,
            header: self.header.clone(),
            upto,
            len,
            points: seen.points,
            tail: seen.tail,
            left: seen.damages,
            sources: Vec::new(),
        })
    }
}

/// A segment that was written anew, waiting for [`PartitionLog::install_mended`].
pub struct Mended {
    old: Arc<Segment>,
    path: PathBuf,
    header: Option<SegmentHeader>,
    /// Bytes of the old file that it stands for.
    upto: u64,
    len: u64,
    points: Points4k,
    tail: Expect,
    left: Vec<Damage>,
    /// Where each piece from another replica starts, and that replica's horizon.
    pub sources: Vec<(Offset, Horizon)>,
}

impl Mended {
    /// What is still damaged, in order.
    pub fn left(&self) -> &[Damage] {
        &self.left
    }
}

impl PartitionLog {
    /// Puts a mended segment in the place of the damaged one, with whatever was appended to that
    /// since. Readers of the old file can go on. Returns false, and does nothing, when the log is
    /// not what it was.
    ///
    /// # Errors
    /// When the disk fails; one of the two files is then in place. A log that appends to it is
    /// poisoned if nobody can tell which.
    pub fn install_mended(&mut self, done: Mended) -> Result<bool, StorageError> {
        self.check_poison()?;
        let segments = self.shared.segments.load_full();
        let old = segments.iter().find(|now| now.id == done.old.id);
        // What was written since can follow only if it keeps its place.
        let fits = |old: &&Arc<Segment>| {
            done.len == done.upto || (old.is_sealed() && old.len() <= done.upto)
        };
        // Nothing follows the last batch that would tell it from another reign's in the same place. What
        // was recompressed since is known by how it was appended.
        let recompressed = done.header.as_ref().filter(|header| header.recompressed);
        let mended = recompressed.map_or(done.tail.prev_crc, |header| Some(header.last_crc));
        let same_end = done.tail.offset != self.tail.offset
            || match (mended, self.tail.prev_crc) {
                (Some(mended), Some(known)) => mended == known,
                _ => true,
            };
        let fitting = old.filter(|old| fits(old) && same_end);
        let is_admitted = fitting.is_some() && self.admit_repair(&done.sources)?;
        let Some(old) = fitting.filter(|_| is_admitted) else {
            remove_if_there(self.place().disk.as_ref(), &done.path)?;
            // Rewritten batches have another length, which only a sealed segment can take: the caller retries.
            let is_resized = done.upto < done.len || done.left.is_empty();
            if same_end && is_resized && old.is_some_and(|old| !old.is_sealed() && !fits(&old)) {
                self.roll()?;
            }
            return Ok(false);
        };
        if !old.is_sealed() {
            // An error that the old file has yet to report must not get lost with it.
            self.sync()?;
            self.leave_journal()?;
        }
        let path = done.path.clone();
        let installed = self.replace_mended(old, done);
        if installed.is_err() {
            self.place().remove_quietly(&path);
        }
        installed.map(|()| true)
    }

    fn replace_mended(&mut self, old: &Arc<Segment>, done: Mended) -> Result<(), StorageError> {
        self.hold_dir()?;
        let place = &self.shared.place;
        let disk = place.disk.as_ref();
        let grown = old.len().saturating_sub(done.upto);
        if 0 < grown {
            let new = disk.open(&done.path, OpenMode::Write);
            let new = new.attempt("open", &done.path)?;
            let since = done.upto..old.len();
            copy_range(old.open(place)?.as_ref(), since, new.as_ref(), done.len)
                .attempt("write", &done.path)?;
            new.sync_all().attempt("fsync", &done.path)?;
        }
        let time = done.points.max_timestamp.max(old.max_timestamp(place)?);
        let segment = Arc::new(match old.is_sealed() {
            true => Segment::sealed(
                place.files.next_id(),
                old.path.clone(),
                old.base,
                done.header.clone(),
                done.len + grown,
                Some(time),
            ),
            false => old.renewed(place)?,
        });
        segment.extend(&[], segment.len(), time);
        self.shared.replace_file(segment.clone(), || {
            let renamed = disk.rename(&done.path, &old.path);
            renamed.attempt("rename", &done.path)
        })?;
        place.files.forget(old.id);
        let durable = self.sync_dir();

        match &mut self.active {
            Some(active) if active.segment.id == old.id => {
                // Appends to a file that a crash may take away would go with it.
                self.poisoned |= durable.is_err();
                (active.segment, active.allocated) = (segment, active.len);
                active.points.max_timestamp = time;
            }
            _ if grown == 0 => {
                let end = Entry {
                    offset: done.tail.offset,
                    position: done.len,
                    max_timestamp: time,
                };
                let (path, points) = (segment.index_path(), &done.points.entries);
                let crc = segment.crc();
                let written = index::write(disk, &path, crc, old.base, 0, points, Some(&end));
                if let Err(error) = written {
                    tracing::warn!(path = %path.display(), %error, "cannot write the index");
                }
            }
            _ => {}
        }
        if self.active.is_none()
            && self.tail.prev_crc.is_none()
            && self.tail.offset == done.tail.offset
        {
            self.tail = done.tail;
            self.mark_durable();
        }
        // What they say of the damaged records was a guess.
        self.epochs = None;
        self.marks.cut(self.log_end());
        self.shared
            .transactions
            .truncate(self.log_end(), &self.shared.place.files);
        self.touched = true;
        durable
    }
}

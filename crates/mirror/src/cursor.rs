//! Decides where the copy of a partition continues, and whether it still matches its origin.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;

use crate::committed::Committed;
use crate::records::{self, DECOMPRESSED_BYTES};
use pilgrimage_api::v1::{MirrorPartition, MirroredRecord};
use pilgrimage_core::record::kafka::{mirrored_checksum, mirrored_timestamp};
use pilgrimage_kafka_wire::{BatchError, Batches};

/// Kafka's own consumers cannot rely on a shorter `delete.retention.ms` either.
const LEAST_TOMBSTONE_RETENTION: Duration = Duration::from_secs(60);
/// What to do about a copy that cannot continue.
pub(crate) const COPY_AGAIN: &str = "To copy the topic again, delete it here with `pilgrimage topic delete`. If groups have moved, stop them, note \
     `pilgrimage group describe`, add --force, and afterwards restore the offsets with `pilgrimage group reset`";

/// Why a partition cannot be copied further.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Stop {
    #[error(
        "Kafka has deleted the offsets from {} to {} before they were copied. To go on without them, use \
         `pilgrimage mirror run --skip-deleted`. {COPY_AGAIN}",
        .0.start,
        .0.end - 1
    )]
    Trimmed(Range<u64>),
    #[error(
        "Kafka's log was truncated: it ends at offset {origin}, and the copy at {copy}. {COPY_AGAIN}"
    )]
    Truncated { origin: u64, copy: u64 },
    #[error(
        "Kafka's log was truncated and written again: it differs from the copy at offset {0}. {COPY_AGAIN}"
    )]
    Diverged(u64),
    #[error(
        "the copy was interrupted for longer than delete.retention.ms, and Kafka has compacted the log since, so \
         a tombstone may be missing. {COPY_AGAIN}"
    )]
    MissedTombstones,
    #[error("Kafka's batch at offset {0} cannot be read: {1}")]
    Unreadable(u64, BatchError),
    #[error(
        "the record at offset {0} cannot be stored: {1}. To go on without such records, use `pilgrimage mirror run \
         --skip-unstorable`"
    )]
    Unstorable(u64, String),
    #[error(
        "the record at offset {0} cannot be stored: its timestamp {1} is not a time in milliseconds between the years \
         1970 and 9999. To give such records the timestamp 0, and keep Kafka's in a header, use `pilgrimage mirror run \
         --zero-bad-timestamps`"
    )]
    Timestamp(u64, i64),
}

/// Batches for the node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Append {
    pub(crate) offsets: Range<u64>,
    /// Where the batches were fetched, if that is after the start of the offsets; otherwise that start.
    pub(crate) first: u64,
    pub(crate) batches: Bytes,
}

/// The position of one partition's copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Cursor {
    /// Where the next fetch starts. Below `end`, what it brings is compared with the copy.
    next: u64,
    end: u64,
    /// The copy's last record, until the origin has shown the same.
    unverified: Option<MirroredRecord>,
    is_compacted: bool,
    /// Up to this offset, a compacted record may have been a tombstone.
    doubtful_to: u64,
}

/// How the origin of a partition keeps its records.
#[derive(Debug, Clone)]
pub(crate) struct Origin {
    /// The start must be from before the copy was described, and the end from afterwards: another instance may be at work.
    pub(crate) offsets: Range<u64>,
    /// None unless it is compacted.
    pub(crate) tombstone_retention: Option<Duration>,
    /// Whether a group has moved, and so expects every later record, also of a partition that was empty.
    pub(crate) has_moved_groups: bool,
}

impl Origin {
    /// The offsets that a copy which has begun can no longer get.
    pub(crate) fn deleted_before_copy(&self, copy: &MirrorPartition) -> Option<Range<u64>> {
        let has_begun = copy.end != 0 || self.has_moved_groups;
        Some(copy.end..self.offsets.start).filter(|it| has_begun && !it.is_empty())
    }

    /// Where the copy must be trimmed, so that it starts as late as its origin did.
    pub(crate) fn late_start(&self, copy: &MirrorPartition) -> Option<u64> {
        Some(self.offsets.start.min(copy.leading_gap)).filter(|start| copy.start < *start)
    }
}

impl Cursor {
    /// Continues a copy. `unseen` is how long ago this process last found nothing new in it, if it has.
    pub(crate) fn resume(
        copy: &MirrorPartition,
        origin: &Origin,
        unseen: Option<Duration>,
    ) -> Result<Self, Stop> {
        match origin.deleted_before_copy(copy) {
            Some(offsets) => Err(Stop::Trimmed(offsets)),
            None => Self::resume_anyway(copy, origin, unseen),
        }
    }

    /// The same, but offsets that Kafka has deleted meanwhile become a gap.
    pub(crate) fn resume_anyway(
        copy: &MirrorPartition,
        origin: &Origin,
        unseen: Option<Duration>,
    ) -> Result<Self, Stop> {
        let (Range { start, end }, copy_end) = (origin.offsets.clone(), copy.end);
        if end < copy_end {
            let (origin, copy) = (end, copy_end);
            return Err(Stop::Truncated { origin, copy });
        }
        let idle = copy.idle_ms.map(Duration::from_millis);
        let interrupted = idle.into_iter().chain(unseen).min();
        let retention = origin.tombstone_retention.filter(|_| copy.last.is_some());
        let is_doubtful = retention
            .zip(interrupted)
            .is_some_and(|(kept, time)| kept.max(LEAST_TOMBSTONE_RETENTION) < time);
        Ok(Self {
            next: copy.last.map_or(copy_end, |last| last.offset).max(start),
            end: copy_end,
            unverified: copy.last.filter(|last| start <= last.offset),
            is_compacted: origin.tombstone_retention.is_some(),
            doubtful_to: if is_doubtful { end } else { 0 },
        })
    }

    /// The offset to fetch.
    pub(crate) fn next(&self) -> u64 {
        self.next
    }

    /// Where the copy ends, once it is known to match its origin.
    pub(crate) fn verified_end(&self) -> Option<u64> {
        (self.next == self.end).then_some(self.end)
    }

    /// Whether the next fetch is compared with the copy.
    pub(crate) fn is_verifying(&self) -> bool {
        self.next < self.end
    }

    /// Whether the next append starts with the offsets that the origin has deleted.
    pub(crate) fn is_late_start(&self) -> bool {
        self.end < self.next
    }

    /// The offsets below `origin_end` that remain to be copied.
    pub(crate) fn lag(&self, origin_end: u64) -> u64 {
        origin_end.saturating_sub(self.next.max(self.end))
    }

    /// Takes in a fetch at [`next`](Self::next), and returns what is new in it.
    pub(crate) fn on_fetched(&mut self, fetched: Committed) -> Result<Option<Append>, Stop> {
        if self.is_verifying() {
            self.verify(&fetched)?;
            self.next = fetched.reached.min(self.end);
        }
        if self.end < self.doubtful_to && self.end < fetched.compacted_to {
            return Err(Stop::MissedTombstones);
        }
        Ok((self.end < fetched.reached).then_some(Append {
            offsets: self.end..fetched.reached,
            first: self.next,
            batches: fetched.batches,
        }))
    }

    /// The node has stored the offsets below `end`.
    pub(crate) fn on_appended(&mut self, end: u64) {
        (self.next, self.end) = (end, end);
    }

    /// From the copy's last record to its end, the origin must have that record and no other. Compaction on either side
    /// leaves only the record itself to compare, if both still have it. What cannot be stored has been skipped.
    fn verify(&mut self, fetched: &Committed) -> Result<(), Stop> {
        let unreadable = |error| Stop::Unreadable(self.next, error);
        for batch in Batches::new(fetched.batches.clone()) {
            let batch = batch.map_err(unreadable)?;
            if self.end <= batch.base_offset.cast_unsigned() {
                break;
            }
            let Ok(records) = batch.records(DECOMPRESSED_BYTES) else {
                continue;
            };
            for record in records::each(&batch, &records).flatten() {
                let offset = record.offset.cast_unsigned();
                let is_same = match self.unverified.take_if(|last| last.offset == offset) {
                    Some(last) => {
                        let time = record
                            .timestamp
                            .filter(|_| records::bad_timestamp(&record).is_none());
                        last.checksum
                            == mirrored_checksum(mirrored_timestamp(time), record.key, record.value)
                    }
                    None => {
                        self.is_compacted
                            || !(self.next..self.end).contains(&offset)
                            || records::flaw(&record, &records).is_some()
                    }
                };
                if !is_same {
                    return Err(Stop::Diverged(offset));
                }
            }
        }
        match self
            .unverified
            .take_if(|last| last.offset < fetched.reached)
        {
            Some(missing) if !self.is_compacted => Err(Stop::Diverged(missing.offset)),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::committed::filter;
    use crate::committed::tests::{batch, encode};
    use pilgrimage_api::v1::MirroredRecord;
    use pilgrimage_core::types::Timestamp;

    const DAY: Duration = Duration::from_secs(86_400);

    /// A copy that ends at 7, whose last record is `a` at 5.
    fn copy() -> MirrorPartition {
        let checksum = mirrored_checksum(Timestamp(7), Some(b"a"), Some(b"a"));
        MirrorPartition {
            last: Some(MirroredRecord {
                offset: 5,
                checksum,
            }),
            end: 7,
            idle_ms: Some(1000),
            ..MirrorPartition::default()
        }
    }

    fn origin(offsets: Range<u64>, is_compacted: bool) -> Origin {
        Origin {
            offsets,
            tombstone_retention: is_compacted.then_some(DAY),
            has_moved_groups: false,
        }
    }

    /// The offsets to append after a fetch of these batches.
    fn fetch(cursor: &mut Cursor, batches: &[(&[i64], &[u8])]) -> Result<Option<Range<u64>>, Stop> {
        let batches = Vec::from_iter(batches.iter().map(|(offsets, key)| batch(offsets, key)));
        let fetched = filter(cursor.next(), &encode(&batches), Vec::new()).unwrap();
        Ok(cursor.on_fetched(fetched)?.map(|it| it.offsets))
    }

    #[test]
    fn a_copy_continues_only_within_its_origin() {
        let next =
            |offsets| Cursor::resume(&copy(), &origin(offsets, false), None).map(|it| it.next);
        assert_eq!(next(0..7), Ok(5));
        assert_eq!(next(7..9), Ok(7));
        assert_eq!(next(8..9), Err(Stop::Trimmed(7..8)));
        let skipping = Cursor::resume_anyway(&copy(), &origin(8..9, false), None);
        assert_eq!(
            fetch(&mut skipping.unwrap(), &[(&[7, 8], b"b")]),
            Ok(Some(7..9))
        );
        assert_eq!(next(0..6), Err(Stop::Truncated { origin: 6, copy: 7 }));
    }

    #[test]
    fn an_empty_copy_starts_where_its_origin_does() {
        let (mut copy, origin) = (MirrorPartition::default(), origin(40..40, false));
        let mut cursor = Cursor::resume(&copy, &origin, None).unwrap();
        assert_eq!((cursor.verified_end(), cursor.lag(40)), (None, 0));
        assert_eq!(fetch(&mut cursor, &[]), Ok(Some(0..40)));
        assert_eq!(origin.late_start(&copy), None);
        let awaited = Origin {
            has_moved_groups: true,
            ..origin.clone()
        };
        let stop = Cursor::resume(&copy, &awaited, None);
        assert_eq!(stop, Err(Stop::Trimmed(0..40)));
        (copy.end, copy.leading_gap) = (42, 42);
        assert_eq!(origin.late_start(&copy), Some(40));
    }

    #[test]
    fn other_records_at_the_copied_offsets_are_found() {
        let after = |is_compacted, batches: &[(&[i64], &[u8])]| {
            let cursor = Cursor::resume(&copy(), &origin(0..9, is_compacted), None);
            fetch(&mut cursor.unwrap(), batches)
        };
        assert_eq!(
            after(false, &[(&[4, 5], b"a"), (&[8], b"b")]),
            Ok(Some(7..9))
        );
        assert_eq!(after(false, &[(&[5], b"a")]), Ok(None));
        assert_eq!(after(false, &[(&[5], b"x")]), Err(Stop::Diverged(5)));
        assert_eq!(after(false, &[(&[5, 6], b"a")]), Err(Stop::Diverged(6)));
        assert_eq!(after(false, &[(&[8], b"b")]), Err(Stop::Diverged(5)));
        assert_eq!(
            after(false, &[(&[5], b"a"), (&[6], &[0; 70_000])]),
            Ok(None)
        );
        assert_eq!(after(true, &[(&[6, 8], b"b")]), Ok(Some(7..9)));
        assert_eq!(after(true, &[(&[5], b"x")]), Err(Stop::Diverged(5)));
    }

    #[test]
    fn compaction_during_a_long_interruption_stops_the_copy() {
        let mut idle = copy();
        idle.idle_ms = Some(2 * DAY.as_millis() as u64);
        let after = |unseen, batches: &[(&[i64], &[u8])]| {
            let cursor = Cursor::resume(&idle, &origin(0..9, true), unseen);
            fetch(&mut cursor.unwrap(), batches)
        };
        assert_eq!(after(None, &[(&[8], b"b")]), Err(Stop::MissedTombstones));
        assert_eq!(after(None, &[(&[7, 8], b"b")]), Ok(Some(7..9)));
        assert_eq!(after(Some(DAY / 2), &[(&[8], b"b")]), Ok(Some(7..9)));
    }
}

//! Lookups by time among the records that an open transaction still hides.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;

use super::error::ReadError;
use super::index;
use super::reader::LogReader;
use super::segment::record_time;
use pilgrimage_core::record::{Batch, TransactionTag};
use pilgrimage_core::types::{Offset, Timestamp};

impl LogReader {
    /// The first record in `offsets` whose time is `time` or later, whatever becomes of its transaction. Blocking.
    pub fn unstable_offset_for_timestamp(
        &self,
        time: Timestamp,
        offsets: Range<Offset>,
    ) -> Result<Option<(Offset, Timestamp)>, ReadError> {
        self.attempt(|| {
            let (place, segments) = (&self.shared.place, self.shared.segments.load_full());
            for (at, segment) in segments.iter().enumerate() {
                let end = segments.get(at + 1).map_or(offsets.end, |next| next.base);
                if end <= offsets.start || segment.max_timestamp(place)? < time {
                    continue;
                }
                let point = segment.with_points(place, |points| index::floor_time(points, time))?;
                let start = point.map_or(segment.base, |point| point.offset);
                let within = start.max(offsets.start)..end.min(offsets.end);
                if let Some(found) = self.scan_for_time(time, within)? {
                    return Ok(Some(found));
                }
            }
            Ok(None)
        })
    }

    fn scan_for_time(
        &self,
        time: Timestamp,
        offsets: Range<Offset>,
    ) -> Result<Option<(Offset, Timestamp)>, ReadError> {
        let (mut next, mut found) = (offsets.start, Ok(None));
        self.shared
            .walk_from(offsets.start, |walk, position, header| {
                // The walk steps over corrupt batches, which may hold the record.
                if offsets.end <= next || next < header.base_offset {
                    return Ok(ControlFlow::Break(()));
                }
                if time <= record_time(header) {
                    let stored = walk.bytes(position, header.batch_len as usize)?;
                    found = self.first_of_time(stored, time, next);
                }
                next = header.end_offset();
                Ok(match found {
                    Ok(None) => ControlFlow::Continue(()),
                    _ => ControlFlow::Break(()),
                })
            })?;
        match found {
            Ok(None) if next < offsets.end => Err(ReadError::Corrupt { offset: next }),
            found => found,
        }
    }

    fn first_of_time(
        &self,
        stored: &[u8],
        time: Timestamp,
        from: Offset,
    ) -> Result<Option<(Offset, Timestamp)>, ReadError> {
        let corrupt = || ReadError::Corrupt { offset: from };
        let batch = Batch::take(&mut Bytes::copy_from_slice(stored)).map_err(|_| corrupt())?;
        batch.verify().map_err(|_| corrupt())?;
        if TransactionTag::of(stored).is_some_and(|tag| tag.marker.is_some()) {
            return Ok(None);
        }
        let batch = self.decrypt_batch(batch)?;
        for record in batch.unpack().map_err(|_| corrupt())?.records() {
            let record = record.map_err(|_| corrupt())?;
            if time <= record.timestamp && from <= record.offset {
                return Ok(Some((record.offset, record.timestamp)));
            }
        }
        Ok(None)
    }
}

//! Recompression: rewrites a sealed segment with stronger zstd and larger batches, and keeps every record.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::error::{Attempt, ReadError, StorageError};
use super::index;
use super::log::PartitionLog;
use super::reader::LogReader;
use super::rewrite::{Compress, Everything, Recompressed, Rewrite};
use super::segment::Segment;
use pilgrimage_core::types::{Compression, Offset};

/// A sealed segment that may be rewritten.
pub struct Recompression {
    reader: LogReader,
    segment: Arc<Segment>,
    end: Offset,
}

impl Recompression {
    /// Rewrites the segment under another name. `None`: not worth it, or the log was closed.
    /// Blocking, and long: about 30 MB a second.
    ///
    /// # Errors
    /// When the disk fails, or the segment is damaged and must stay as it is.
    pub fn run(self) -> Result<Option<Recompressed>, StorageError> {
        let (segment, place) = (&self.segment, &self.reader.shared.place);
        // Whatever comes of it, it is not tried again before the next start.
        segment.settled.store(true, Ordering::Relaxed);
        let rewrite = Rewrite {
            reader: &self.reader,
            segments: std::slice::from_ref(segment),
            end: self.end,
            compress: Compress::All,
            keeps_append_times: false,
            is_cancelled: &|| false,
        };
        let is_replaced = || self.reader.segment_id(segment.base) != Some(segment.id.0);
        match rewrite.run(&mut Everything) {
            Ok(done) => Ok(done),
            Err(_) if is_replaced() => Ok(None),
            Err(ReadError::Closed) => Ok(None),
            Err(ReadError::Io(error)) => Err(error),
            Err(ReadError::Corrupt { offset }) => {
                let point = segment.with_points(place, |points| index::floor(points, offset))?;
                Err(StorageError::Damaged {
                    path: segment.path.clone(),
                    position: point.map_or(super::segment::FIRST, |point| point.position),
                })
            }
            Err(error) => Err(io::Error::other(error)).attempt("read", &segment.path),
        }
    }
}

impl PartitionLog {
    /// The oldest sealed segment of a log with zstd compression that has not been rewritten. The work
    /// itself needs no hold on the log.
    pub fn recompression_candidate(&self) -> Option<Recompression> {
        if self.options.compression != Compression::Zstd {
            return None;
        }
        let last_stable = self.reader().last_stable_offset();
        let segments = self.shared.segments.load();
        // Not the last one: nothing must be appended to a rewritten segment.
        segments.windows(2).find_map(|pair| {
            let [segment, next] = pair else { return None };
            let fit = segment.is_sealed()
                && segment
                    .header
                    .as_ref()
                    .is_some_and(|header| !header.recompressed)
                && !segment.settled.load(Ordering::Relaxed)
                && next.base <= last_stable;
            fit.then(|| Recompression {
                reader: self.reader(),
                segment: segment.clone(),
                end: next.base,
            })
        })
    }

    /// Puts a rewritten segment in the place of the old one; returns the bytes that its compression
    /// saves, 0 if the segment has been deleted or replaced meanwhile. Readers of the old file can go on.
    ///
    /// # Errors
    /// When the disk fails; one of the two files is then in place, and both are whole.
    pub fn install(&mut self, done: Recompressed) -> Result<u64, StorageError> {
        let saved = done.header.unpacked_bytes.saturating_sub(done.len);
        Ok(if self.install_rewritten(done)? {
            saved
        } else {
            0
        })
    }
}

impl Drop for PartitionLog {
    fn drop(&mut self) {
        self.shared.ended.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::sim::SimDisk;
    use crate::tests::{EPOCH, batch, open_on, small_segments};
    use pilgrimage_core::types::Timestamp;

    #[test]
    fn a_rewrite_ends_when_its_log_is_closed_and_leaves_nothing() {
        let disk = SimDisk::default();
        let options = crate::LogOptions {
            compression: Compression::Zstd,
            ..small_segments(4096)
        };
        let dir = std::path::Path::new("/log");
        let (mut log, _) = open_on(Arc::new(disk.clone()), dir, options);
        for _ in 0..20 {
            let value = "a line that repeats itself ".repeat(20);
            log.append(vec![batch(&[value])], EPOCH, Timestamp(0))
                .unwrap();
        }
        log.sync().unwrap();
        log.publish(log.log_end());
        let candidate = log.recompression_candidate().unwrap();
        log.close().unwrap();
        let before = disk.files();
        assert!(candidate.run().unwrap().is_none());
        assert_eq!(disk.files(), before);
    }
}

//! Bounds the indexes of all active segments, which are in memory. That of a sealed segment is on disk, and only cached.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::error::StorageError;
use super::index::Entry;
use super::log::PartitionLog;
use pilgrimage_account::{Gauge, Meter};

/// What one log has charged for its index. The gauge has one handle for each log, and a few more.
pub(super) struct IndexCharge {
    gauge: Arc<Gauge>,
    bytes: AtomicUsize,
}

impl IndexCharge {
    pub(super) fn new(gauge: Arc<Gauge>) -> Self {
        Self {
            gauge,
            bytes: AtomicUsize::new(0),
        }
    }

    fn set(&self, bytes: usize) {
        self.gauge
            .exchange(self.bytes.swap(bytes, Ordering::Relaxed), bytes);
    }
}

impl Drop for IndexCharge {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl PartitionLog {
    /// Seals the active segment early if the indexes of all take too much memory, and its own is above the average.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn bound_index(&mut self) -> Result<(), StorageError> {
        if self.charge_index() {
            self.check_poison()?;
            self.roll_if_room()?;
            self.charge_index();
        }
        Ok(())
    }

    /// Returns whether the index should go.
    fn charge_index(&self) -> bool {
        self.shared.index_charge.as_ref().is_some_and(|charge| {
            let points = self.active.as_ref().map_or(0, |it| it.point_count);
            // A vector has on average half as much room again.
            let (bytes, gauge) = (points * size_of::<Entry>() / 2 * 3, &charge.gauge);
            charge.set(bytes);
            gauge.size() < gauge.used() && gauge.used() / Arc::strong_count(gauge) <= bytes
        })
    }
}

//! A part of the account that only counts.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::Meter;

/// Bytes that are in use, and how many should be at most. It makes nobody wait. Clones share it.
#[derive(Debug, Clone)]
pub struct Gauge {
    used: Arc<AtomicUsize>,
    size: usize,
}

impl Gauge {
    /// An empty one.
    pub fn new(size: usize) -> Self {
        let used = Arc::default();
        Self { used, size }
    }

    /// Charges `new` bytes in place of `old` ones, whether or not there is room.
    pub fn exchange(&self, old: usize, new: usize) {
        if old != new {
            self.used
                .fetch_add(new.wrapping_sub(old), Ordering::Relaxed);
        }
    }
}

impl Meter for Gauge {
    fn size(&self) -> usize {
        self.size
    }

    #[inline]
    fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }
}

/// Only clones are equal.
impl PartialEq for Gauge {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.used, &other.used)
    }
}

/// What one owner has charged to a gauge, until this is dropped.
#[derive(Debug)]
pub struct Charge {
    gauge: Gauge,
    bytes: usize,
}

impl Charge {
    /// Charges `bytes`, whether or not there is room.
    pub fn new(gauge: &Gauge, bytes: usize) -> Self {
        gauge.exchange(0, bytes);
        let gauge = gauge.clone();
        Self { gauge, bytes }
    }

    /// Changes the amount.
    pub fn set(&mut self, bytes: usize) {
        self.gauge.exchange(self.bytes, bytes);
        self.bytes = bytes;
    }

    /// The gauge that it charges.
    pub fn gauge(&self) -> &Gauge {
        &self.gauge
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

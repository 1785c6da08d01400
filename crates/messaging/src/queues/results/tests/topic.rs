//! A partition of a topic of results.

use bytes::Bytes;

use pilgrimage_core::producer::{Draft, Producers, Verdict};
use pilgrimage_core::record::{Batch, Mark, Record};
use pilgrimage_core::types::{Offset, Timestamp};

pub(super) struct Log {
    producers: Producers,
    /// Each with the id of its transaction.
    pub(super) records: Vec<(u128, Record)>,
    pub(super) is_unavailable: bool,
}

/// The mark and the records of a batch.
pub(super) fn decode(batch: &Bytes) -> (Mark, Vec<Record>) {
    let batch = Batch::take(&mut batch.clone()).unwrap();
    batch.verify().unwrap();
    let mark = Mark::of(&batch.header, batch.bytes()).unwrap().unwrap();
    let unpacked = batch.unpack().unwrap();
    let records = unpacked.records().map(|it| it.unwrap().to_stored().record);
    (mark, records.collect())
}

impl Log {
    pub(super) fn new() -> Self {
        Self {
            producers: Producers::at(Offset::ZERO),
            records: Vec::new(),
            is_unavailable: false,
        }
    }

    /// Appends a batch unless it recognises it, and returns whether it has.
    pub(super) fn append(&mut self, batch: &Bytes, now: Timestamp) -> bool {
        let (mark, records) = decode(batch);
        match Draft::new(&self.producers, now).judge(&mark) {
            Verdict::Fresh => {}
            Verdict::Again(_) => return false,
            refusal => panic!("the partition refuses a copy: {refusal:?}"),
        }
        self.producers.apply(&mark, self.producers.end(), now);
        let id = mark.part_of.unwrap().transaction;
        self.records.extend(records.into_iter().map(|it| (id, it)));
        true
    }

    pub(super) fn has(&self, transaction: u128) -> bool {
        self.records.iter().any(|it| it.0 == transaction)
    }
}

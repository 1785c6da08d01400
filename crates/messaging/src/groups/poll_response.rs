//! The response to a poll.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use super::offsets::Place;
use super::poll::Cursor;
use crate::FetchError;
use crate::read::{RecordCursor, report_corrupt};
use pilgrimage_core::record::{RecordRef, StoredRecord};
use pilgrimage_core::types::{Offset, Partition, TopicName};
use pilgrimage_engine::group::MemberId;

/// Records of one partition that stand side by side.
#[derive(Debug, Clone)]
pub struct Portion {
    /// The topic.
    pub topic: TopicName,
    /// The partition.
    pub partition: Partition,
    /// Which records are meant: the batches may have more. Offsets that compaction has removed have none.
    pub offsets: Range<Offset>,
    /// Batches of the log. In place of one that has many more records than the poll's limit, there may be pieces of it.
    pub batches: Bytes,
}

/// Records that the group has not read and cannot read any more: they were deleted, or are damaged on
/// every copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Skipped {
    /// The topic.
    pub topic: TopicName,
    /// The partition.
    pub partition: Partition,
    /// The offsets.
    pub offsets: Range<Offset>,
}

/// What a member gets.
#[derive(Debug, Clone)]
pub struct Polled {
    /// Who it is.
    pub member: MemberId,
    /// To be given with the next poll.
    pub generation: u64,
    /// Its partitions, by topic. Those that it had before and has no more go to others as soon as
    /// it polls again.
    pub assignment: BTreeMap<TopicName, Vec<Partition>>,
    /// Topics that the poll named and that do not exist yet.
    pub missing: Vec<String>,
    /// The records.
    pub portions: Vec<Portion>,
    /// What the group cannot read any more.
    pub skipped: Vec<Skipped>,
    /// Where the records begin, or would have, in each of its partitions.
    pub read_from: Vec<Place>,
    /// Where the member reads on in those of its partitions in which it has begun.
    pub reads_on: Vec<Place>,
}

impl Polled {
    /// Where the group stands once all the records are finished.
    pub fn next(&self) -> Vec<Place> {
        let skipped = self.skipped.iter().map(|skipped| {
            let place = (skipped.topic.clone(), skipped.partition);
            (place, (skipped.offsets.end, None))
        });
        let mut places: BTreeMap<_, _> = skipped.collect();
        // Where records were read behind what was skipped, they say where to go on. Of several portions the first
        // says where all of them begin.
        for portion in &self.portions {
            let place = (portion.topic.clone(), portion.partition);
            let (end, from) = places.entry(place).or_default();
            *end = portion.offsets.end;
            from.get_or_insert(portion.offsets.start);
        }
        let places = places
            .into_iter()
            .map(|((topic, partition), (offset, from))| Place {
                topic,
                partition,
                offset,
                from,
            });
        places.collect()
    }

    pub(super) fn read_on(&mut self, cursors: &[Cursor]) {
        let from = cursors.iter().map(|cursor| Place {
            topic: cursor.topic.clone(),
            partition: cursor.partition,
            offset: cursor.at,
            from: None,
        });
        self.read_from = from.collect();
        let begun = cursors.iter().filter(|cursor| !cursor.begins);
        let begun = begun.map(|cursor| ((cursor.topic.clone(), cursor.partition), cursor.at));
        let next = self.next().into_iter();
        let next = next.map(|place| ((place.topic, place.partition), place.offset));
        let places: BTreeMap<_, Offset> = begun.chain(next).collect();
        let places = places.into_iter();
        self.reads_on = places
            .map(|((topic, partition), offset)| Place {
                topic,
                partition,
                offset,
                from: None,
            })
            .collect();
    }

    /// The records, each with its topic and partition.
    ///
    /// # Errors
    /// [`FetchError::Corrupt`].
    pub fn records(&self) -> Result<Vec<(TopicName, Partition, StoredRecord)>, FetchError> {
        let mut records = Vec::new();
        for portion in &self.portions {
            portion.each(|record| {
                records.push((portion.topic.clone(), portion.partition, record.to_stored()));
            })?;
        }
        Ok(records)
    }
}

impl Portion {
    /// Calls `with` for every record that is meant, straight from the batches.
    ///
    /// # Errors
    /// [`FetchError::Corrupt`].
    pub fn each(&self, mut with: impl FnMut(&RecordRef<'_>)) -> Result<(), FetchError> {
        let corrupt =
            |cause| report_corrupt(&self.topic, self.partition, self.offsets.start, cause);
        // One turn covers all portions of a response.
        let mut cursor = RecordCursor::in_callers_turn(self.batches.clone());
        while let Some(batch) = cursor.seek(self.offsets.start).map_err(corrupt)?
            && batch.header.base_offset < self.offsets.end
        {
            let unpacked = batch.decompress().map_err(corrupt)?;
            for record in unpacked.records().skip_to(self.offsets.start) {
                let record = record.map_err(corrupt)?;
                if self.offsets.end <= record.offset {
                    return Ok(());
                }
                with(&record);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::record::{BatchBuilder, Codec, HEADER_LEN, Producer, Record};
    use pilgrimage_core::types::Timestamp;

    #[test]
    fn a_portion_decompresses_nothing_after_its_offsets() {
        let mut builder = BatchBuilder::default();
        (0..5).for_each(|_| builder.push(&Record::text("x".repeat(999)), Timestamp(0)));
        let batch = builder.build(Codec::Zstd, Producer::default()).unwrap();
        let mut corrupt = batch.bytes().to_vec();
        corrupt[HEADER_LEN] ^= 0xff;
        let portion = Portion {
            topic: "t".parse().unwrap(),
            partition: Partition(0),
            offsets: Offset(1)..Offset(3),
            batches: [&batch.bytes()[..], &corrupt].concat().into(),
        };
        let mut offsets = Vec::new();
        portion
            .each(|record| offsets.push(record.offset.0))
            .unwrap();
        assert_eq!(offsets, [1, 2]);
    }
}

//! Keeps the committed batches of a fetch, as a consumer with `read_committed` does.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::records::{DECOMPRESSED_BYTES, packed};
use pilgrimage_kafka_wire::messages::FetchResponseAbortedTransaction as Aborted;
use pilgrimage_kafka_wire::{Batch, BatchError, Batches, convert_messages, is_message_set};

/// The key of an abort marker: version 0, and type 0.
const ABORT: &[u8] = &[0; 4];
const MARKER_BYTES: usize = 1024;

/// What a fetch has brought for one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Committed {
    /// Whole batches, without markers and aborted ones.
    pub(crate) batches: Bytes,
    /// They have all committed records below this offset.
    pub(crate) reached: u64,
    /// The end of the last offsets that compaction has removed; 0 if there are none.
    pub(crate) compacted_to: u64,
}

impl Committed {
    /// Compaction has removed every offset that is left before `end`.
    pub(crate) fn gap_up_to(end: u64) -> Self {
        Self {
            batches: Bytes::new(),
            reached: end,
            compacted_to: end,
        }
    }
}

/// Filters the `records` that were fetched at `from`. The last batch may be cut off.
pub(crate) fn filter(
    from: u64,
    records: &Bytes,
    mut aborted: Vec<Aborted>,
) -> Result<Committed, BatchError> {
    let records = &match is_message_set(records) {
        true => {
            let converted = convert_messages(records.clone(), DECOMPRESSED_BYTES)?;
            packed(converted.batches, converted.was_compressed)?
        }
        false => records.clone(),
    };
    aborted.sort_by_key(|it| -it.first_offset);
    let (mut aborting, mut kept) = (BTreeSet::new(), Vec::<std::ops::Range<usize>>::new());
    let (mut position, mut reached, mut compacted_to) = (0, from, 0);
    for batch in Batches::new(records.clone()) {
        let batch = match batch {
            Ok(batch) => batch,
            Err(BatchError::Truncated { .. }) => break,
            // The next fetch starts with it, and reports it.
            Err(_) if from < reached => break,
            Err(error) => return Err(error),
        };
        let (start, end) = (position, position + batch.encoded_len());
        position = end;
        while let Some(begun) = aborted.pop_if(|it| it.first_offset <= batch.last_offset()) {
            aborting.insert(begun.producer_id);
        }
        let producer = batch.producer.map_or(-1, |it| it.id);
        if batch.is_control && is_abort(&batch)? {
            aborting.remove(&producer);
        }
        let is_hidden =
            batch.is_control || (batch.is_transactional && aborting.contains(&producer));
        let (base, next) = (batch.base_offset, batch.last_offset().saturating_add(1));
        let (base, next) = (base.cast_unsigned(), next.cast_unsigned());
        if !is_hidden && (batch.record_count as u64) < next.saturating_sub(base) {
            compacted_to = next;
        } else if reached < base {
            compacted_to = base;
        }
        reached = reached.max(next);
        match kept.last_mut() {
            _ if is_hidden || batch.record_count == 0 => {}
            Some(last) if last.end == start => last.end = end,
            _ => kept.push(start..end),
        }
    }
    let batches = match &kept[..] {
        [one] => records.slice(one.clone()),
        _ => {
            let parts = kept.into_iter().map(|part| &records[part]);
            Vec::from_iter(parts).concat().into()
        }
    };
    Ok(Committed {
        batches,
        reached,
        compacted_to,
    })
}

/// Compaction can leave a control batch without its marker.
fn is_abort(control: &Batch) -> Result<bool, BatchError> {
    let records = control.records(MARKER_BYTES)?;
    let marker = records.iter().next().transpose()?;
    Ok(marker.is_some_and(|it| it.key == Some(ABORT)))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use pilgrimage_kafka_wire::{BatchWriter, Header, Producer, Record, TimestampType};

    /// A batch with this key at each offset, and the key as its value.
    pub(crate) fn batch(offsets: &[i64], key: &[u8]) -> Batch {
        let mut bytes = Vec::new();
        let mut writer = BatchWriter::new(&mut bytes, TimestampType::CreateTime);
        for offset in offsets {
            let record = Record {
                offset: *offset,
                timestamp: Some(7),
                key: Some(key),
                value: Some(key),
                headers: std::iter::empty::<Header<'_>>(),
            };
            writer.push(record).unwrap();
        }
        writer.finish();
        Batches::new(bytes.into()).next().unwrap().unwrap()
    }

    fn of(id: i64, batch: Batch) -> Batch {
        let producer = Producer {
            id,
            epoch: 0,
            base_sequence: 0,
        };
        Batch {
            producer: Some(producer),
            is_transactional: true,
            ..batch
        }
    }

    fn marker(id: i64, offset: i64, commits: bool) -> Batch {
        Batch {
            is_control: true,
            ..of(id, batch(&[offset], &[0, 0, 0, commits.into()]))
        }
    }

    pub(crate) fn encode(batches: &[Batch]) -> Bytes {
        let mut bytes = Vec::new();
        for batch in batches {
            let producer = batch.producer.map_or(-1, |it| it.id);
            let attributes =
                u16::from(batch.is_transactional) << 4 | u16::from(batch.is_control) << 5;
            let body = [
                &attributes.to_be_bytes()[..],
                &batch.last_offset_delta.to_be_bytes(),
                &batch.base_timestamp.to_be_bytes(),
                &batch.max_timestamp.to_be_bytes(),
                &producer.to_be_bytes(),
                &[0; 6],
                &(batch.record_count as u32).to_be_bytes(),
                &batch.payload,
            ]
            .concat();
            bytes.extend(batch.base_offset.to_be_bytes());
            bytes.extend((body.len() as u32 + 9).to_be_bytes());
            bytes.extend([0, 0, 0, 0, 2]);
            bytes.extend(crc32c::crc32c(&body).to_be_bytes());
            bytes.extend(body);
        }
        bytes.into()
    }

    #[test]
    fn only_a_producers_batches_up_to_its_abort_marker_are_dropped() {
        let log = [
            of(1, batch(&[0, 1], b"committed")),
            marker(1, 2, true),
            of(1, batch(&[3], b"aborted")),
            of(2, batch(&[4], b"committed")),
            batch(&[5], b"plain"),
            of(1, batch(&[6], b"aborted")),
            marker(1, 7, false),
            of(1, batch(&[8], b"committed")),
            marker(2, 9, true),
        ];
        let aborted = vec![Aborted {
            producer_id: 1,
            first_offset: 3,
        }];
        let expected = Committed {
            batches: encode(&[0, 3, 4, 7].map(|at| log[at].clone())),
            reached: 10,
            compacted_to: 0,
        };
        assert_eq!(filter(0, &encode(&log), aborted), Ok(expected));
    }

    #[test]
    fn a_cut_batch_is_left_for_the_next_fetch_and_compaction_is_noticed() {
        let bytes = encode(&[batch(&[2, 3], b"a"), batch(&[4, 6], b"b")]);
        let found = |from, len| {
            let found = filter(from, &bytes.slice(..len), Vec::new()).unwrap();
            (found.reached, found.compacted_to)
        };
        assert_eq!(found(3, 10), (3, 0));
        assert_eq!(found(3, bytes.len() - 1), (4, 0));
        assert_eq!(found(0, bytes.len() - 1), (4, 2));
        assert_eq!(found(3, bytes.len()), (7, 7));
    }
}

//! Looks up the stored text of JSON values.
//!
//! A page of records renders the JSON value `"a"` like the text `a` and the JSON value `null` like a
//! tombstone, and it drops white space around a value. The stored batches keep all three.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use pilgrimage::api::v1;
use pilgrimage::client::{Batches, Client, ReadBatches};
use pilgrimage::record::{Format, HEADER_LEN};
use pilgrimage::types::{Code, Offset, Partition, TopicName};

use crate::failure::Failure;
use crate::{json, output};

/// Partitions that are read concurrently.
const PARTITIONS_AT_ONCE: usize = 8;
/// Most unwanted records that are read past; a longer gap starts a new request.
const GAP_RECORDS_MAX: u64 = 64;
/// Most bytes of one request.
const REQUEST_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Records of one partition by offset: each one's index in the page, and its rendered value.
type Wanted<'a> = BTreeMap<u64, (usize, &'a [u8])>;

/// For each topic and record, the stored bytes of its value if that is JSON.
pub(crate) async fn look_up(
    client: &Client,
    records: &[(&str, &v1::Record)],
) -> Result<Vec<Option<Vec<u8>>>, Failure> {
    let mut partitions = BTreeMap::<_, Wanted<'_>>::new();
    for (index, (topic, record)) in records.iter().enumerate() {
        if let Some(value) = &record.value {
            let wanted = partitions.entry((*topic, record.partition)).or_default();
            wanted.insert(record.offset, (index, value.get().as_bytes()));
        }
    }
    let mut reads = stream::iter(partitions)
        .map(|((topic, partition), wanted)| read(client, topic, Partition(partition), wanted))
        .buffer_unordered(PARTITIONS_AT_ONCE);
    let mut texts = vec![None; records.len()];
    while let Some(found) = reads.try_next().await? {
        for (index, text) in found {
            texts[index] = Some(text);
        }
    }
    Ok(texts)
}

async fn read(
    client: &Client,
    topic: &str,
    partition: Partition,
    mut wanted: Wanted<'_>,
) -> Result<Vec<(usize, Vec<u8>)>, Failure> {
    let name: TopicName = topic.parse()?;
    let end = Offset(wanted.last_key_value().map_or(0, |(last, _)| last + 1));
    // The node sends as much as a request allows, even past `end`.
    let bytes: usize = wanted.values().map(|(_, v)| v.len() + HEADER_LEN).sum();
    let mut found = Vec::new();
    let mut open: Option<Batches> = None;
    while let Some((&first, _)) = wanted.first_key_value() {
        open.take_if(|batches| batches.position().0 + GAP_RECORDS_MAX < first);
        let batches = open.get_or_insert_with(|| {
            let range = ReadBatches {
                max_bytes: bytes.min(REQUEST_BYTES_MAX),
                ..ReadBatches::range(Offset(first), end)
            };
            client.batches(&name, partition, range)
        });
        let batch = match batches.next().await {
            Ok(Some(batch)) => batch,
            Ok(None) => break,
            // The page is all that is left of these records, so they are still printed.
            Err(error) if error.code() == Some(Code::OffsetTrimmed) => {
                output::warn(&format!(
                    "{topic}/{partition}: offset {first} was deleted while it was being read; up to \
                     offset {end}, JSON strings are printed as text and JSON nulls as tombstones"
                ));
                break;
            }
            Err(error) => return Err(error.into()),
        };
        let base = batch.header.base_offset;
        let corrupt = |error| Failure::failed(format!("batch at offset {base}: {error}"));
        for record in batch.unpack().map_err(corrupt)?.records() {
            let record = record.map_err(corrupt)?;
            // If the values differ, the log was replaced after the page was read. The next read
            // reports that.
            if let Some((index, rendered)) = wanted.remove(&record.offset.0)
                && let (Format::Json, Some(stored)) = (record.format, record.value)
                && json::same_tokens(stored, rendered)
            {
                found.push((index, stored.to_vec()));
            }
        }
        wanted = wanted.split_off(&batches.position().0);
    }
    Ok(found)
}

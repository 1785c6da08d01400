//! Keeps the records of deleted topics out of the copies of `__groups`, whose decisions hold the batches of
//! transactions, and those of untiered topics out of its uploads (PROTOCOL O11).

use std::error::Error;
use std::ops::Range;

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};

use super::is_groups;
use super::restore_point::off_thread;
use super::source::LocalSource;
use crate::coordinator::redact;
use crate::node::Node;
use crate::partition::PartitionHandle;
use pilgrimage_core::record::{Batch, Span};
use pilgrimage_core::types::{Offset, TopicId};
use pilgrimage_metadata::View;
use pilgrimage_storage::LogReader;
use pilgrimage_tier::StoreError;
use pilgrimage_tier::upload::{Chunk, Source};

/// A local replica as the object store may have it. Only those of `__groups` differ from their logs.
pub(super) struct WithoutUntiered<'a> {
    pub(super) local: LocalSource<'a>,
    pub(super) node: &'a Node,
}

#[async_trait]
impl Source for WithoutUntiered<'_> {
    async fn read(&self, offsets: Range<Offset>, max_bytes: usize) -> Result<Chunk, StoreError> {
        let chunk = self.local.read(offsets, max_bytes).await?;
        let is_untiered = |view: &View, id| !view.catalog.stored_tier_of(id).tiered;
        without_deleted(self.node, self.local.handle, chunk, is_untiered).await
    }

    fn first_open_transaction(&self) -> Option<Offset> {
        self.local.first_open_transaction()
    }

    async fn producers_at(&self, offset: Offset) -> Result<Bytes, StoreError> {
        self.local.producers_at(offset).await
    }
}

/// A chunk of `handle`'s log without the parts for topics that are deleted, or that `also_hides` selects.
pub(super) async fn without_deleted(
    node: &Node,
    handle: &PartitionHandle,
    chunk: Chunk,
    also_hides: fn(&View, TopicId) -> bool,
) -> Result<Chunk, StoreError> {
    let (batches, horizon) = match chunk {
        Chunk::Batches(batches, horizon) if is_groups(&handle.name().topic) => (batches, horizon),
        chunk => return Ok(chunk),
    };
    // From here on, a topic that the batches name and the view lacks was deleted.
    let is_current = node.store().read_barrier().await;
    is_current.map_err(StoreError::interrupted)?;
    let (reader, view) = (handle.reader().clone(), node.view());
    let redacted = off_thread(move || {
        let is_hidden = |id| view.topic_by_id(id).is_none() || also_hides(&view, id);
        redact_batches(batches, &reader, is_hidden).map_err(StoreError::interrupted)
    });
    Ok(Chunk::Batches(redacted.await?, horizon))
}

/// Rewrites the batches that hold records of hidden topics. Offsets and the chain stay as they are.
fn redact_batches(
    mut batches: Bytes,
    reader: &LogReader,
    is_hidden: impl Fn(TopicId) -> bool + Copy,
) -> Result<Bytes, Box<dyn Error>> {
    let mut result = BytesMut::with_capacity(batches.len());
    while !batches.is_empty() {
        let stored = Batch::take(&mut batches)?;
        let plain = Batch::take(&mut reader.decrypt(stored.bytes().clone())?)?;
        let unpacked = plain.unpack()?;
        let records: Vec<_> = unpacked.records().collect::<Result<_, _>>()?;
        let values = records.iter().map(|record| redact(record, is_hidden));
        let values: Vec<_> = values.collect::<Result<_, _>>()?;
        if values.iter().all(Option::is_none) {
            result.extend_from_slice(stored.bytes());
            continue;
        }
        let mut redacted = Vec::with_capacity(records.len());
        for (mut record, value) in records.into_iter().zip(&values) {
            record.value = value.as_deref().or(record.value);
            redacted.push(record);
        }
        let mut span = Span::new(&stored.header, stored.header.base_offset);
        span.add(&stored.header, &redacted);
        let encryptor = span.is_encrypted().then(|| reader.encryptor());
        result.extend_from_slice(span.build(None, encryptor.transpose()?.as_ref())?.bytes());
    }
    Ok(result.freeze())
}

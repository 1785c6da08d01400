//! A local replica as the source of an upload or a backup.

use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;

use crate::partition::{ColdError, PartitionHandle, chain};
use crate::replica::Replicas;
use pilgrimage_core::types::Offset;
use pilgrimage_storage::ReadError;
use pilgrimage_tier::StoreError;
use pilgrimage_tier::upload::{Chunk, Source};

pub(super) struct LocalSource<'a> {
    pub(super) replicas: &'a Replicas,
    pub(super) handle: &'a PartitionHandle,
}

impl LocalSource<'_> {
    /// Records that are lost on every replica are a gap. Others that are corrupt get repaired meanwhile.
    pub(super) async fn chunk(
        &self,
        offsets: Range<Offset>,
        max_bytes: usize,
        is_for_store: bool,
    ) -> Result<Chunk, ReadError> {
        let (handle, from) = (self.handle, offsets.start);
        let horizon = handle.reader().horizon();
        let error = match handle.read_stored(offsets, max_bytes, is_for_store).await {
            Ok(batches) => {
                return Ok(Chunk::Batches(
                    batches,
                    horizon.during(handle.reader().horizon()),
                ));
            }
            Err(error) => error,
        };
        if let Some(StoreError::Lost { end }) = ColdError::of(&error).map(|cold| &cold.cause) {
            return Ok(Chunk::Gap(*end));
        }
        if let Some(gap) = self.replicas.gap_at(handle, from).await {
            return Ok(Chunk::Gap(gap.end));
        }
        self.replicas.read_failed(handle, from, &error);
        Err(error)
    }

    pub(super) fn failure(&self, error: &ReadError) -> StoreError {
        match ColdError::of(error) {
            Some(cold) => cold.cause.clone(),
            None => StoreError::Interrupted(format!("{}: {}", self.handle.name(), chain(error))),
        }
    }
}

#[async_trait]
impl Source for LocalSource<'_> {
    async fn read(&self, offsets: Range<Offset>, max_bytes: usize) -> Result<Chunk, StoreError> {
        let chunk = self.chunk(offsets, max_bytes, true).await;
        chunk.map_err(|error| self.failure(&error))
    }

    fn first_open_transaction(&self) -> Option<Offset> {
        self.handle.reader().first_open_transaction()
    }

    async fn producers_at(&self, offset: Offset) -> Result<Bytes, StoreError> {
        let state = self.handle.producers_at(offset).await;
        state.map_err(|error| self.failure(&error))
    }
}

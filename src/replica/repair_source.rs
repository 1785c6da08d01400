//! Serves intact batches to a replica whose own are corrupt.

use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Replicas;
use crate::node::rpc::{FETCH_BYTES, PartitionKey, ask, bare};
use crate::record::Header;
use crate::storage::ReadError;
use crate::types::Offset;

/// Records that another copy cannot read: whole batches follow, from the first that this one has of
/// them. The answer is whether it could look.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Lacking {
    pub(crate) key: PartitionKey,
    pub(crate) offsets: Range<Offset>,
}

ask!(Lacking, "/partition/lacking", Bulk, bool);

impl Replicas {
    /// What another copy lacks, from this one, whoever leads.
    pub(crate) async fn lacking(&self, ask: Lacking) -> (bool, Bytes) {
        let Some(handle) = self.node.hosted(ask.key) else {
            return bare(false);
        };
        let reader = handle.reader().clone();
        // That it has deleted the first of them does not mean that it lacks the others.
        let (from, to) = (
            ask.offsets.start.max(reader.replica_start()),
            ask.offsets.end,
        );
        if to <= from {
            return bare(true);
        }
        let read = tokio::task::spawn_blocking(move || reader.read_intact(from..to, FETCH_BYTES));
        match read.await {
            Ok(Ok(batches)) => {
                let first = Header::parse(&batches).map(|first| first.base_offset);
                if first != Ok(from) {
                    // Whatever is wrong with the other copy, this one needs looking after, too.
                    self.read_failed(&handle, from, &ReadError::Corrupt { offset: from });
                }
                // What was never committed here may not be what the others have there.
                let end = committed(&batches, handle.reader().high_watermark());
                (end != 0 || batches.is_empty(), batches.slice(..end))
            }
            Ok(Err(ReadError::Trimmed { .. } | ReadError::OutOfRange { .. })) => bare(true),
            _ => bare(false),
        }
    }
}

/// Bytes of the batches that end at `high_watermark` or before.
fn committed(batches: &[u8], high_watermark: Offset) -> usize {
    let mut end = 0;
    while let Some(rest) = batches.get(end..)
        && let Ok(header) = Header::parse(rest)
        && header.end_offset() <= high_watermark
        && header.batch_len as usize <= rest.len()
    {
        end += header.batch_len as usize;
    }
    end
}

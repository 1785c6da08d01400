//! Moves valid batches to a replica whose own are corrupt.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Replicas;
use super::repair::are_given_up;
use crate::node::Node;
use crate::node::rpc::{FETCH_BYTES, PartitionKey, ask, bare};
use crate::partition::PartitionHandle;
use pilgrimage_core::record::Header;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{NodeId, Offset};
use pilgrimage_storage::{Damage, Horizon, ReadError};

/// How long another node may take to send what it has.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Records that another copy cannot read: whole batches follow, from the first that this one has of
/// them.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Lacking {
    pub(crate) key: PartitionKey,
    pub(crate) offsets: Range<Offset>,
}

ask!(Lacking, "/partition/lacking", Bulk, Source);

/// The state of the replica that responds to [`Lacking`].
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Source {
    /// Whether it could look. It was never compacted.
    Plain(bool),
    /// It could look, and is compacted up to this horizon.
    Compacted(Horizon),
}

/// Requests what is missing from one replica after the other, and adds those that supply something to `sources`.
/// Returns the replicas that may have the rest.
pub(super) async fn gather(
    local: &Node,
    partition: &PartitionHandle,
    others: &[NodeId],
    damage: &mut Damage,
    room: usize,
    sources: &mut Vec<(Offset, Horizon)>,
) -> BTreeSet<NodeId> {
    let mut unheard = BTreeSet::new();
    let (log, offsets) = (partition.reader().clone(), damage.offsets());
    let markers = tokio::task::spawn_blocking(move || log.marker_copies(offsets));
    let markers = markers.await.unwrap_or_default();
    'missing: while !damage.wanted().is_empty() && damage.found() < room {
        let wanted = damage.wanted();
        let lacking = Lacking {
            key: PartitionKey::of(partition),
            offsets: wanted.clone(),
        };
        let mut later = wanted.end;
        for node in others {
            let asked = local.peering().ask(*node, &lacking, &[]);
            let (source, batches) = match tokio::time::timeout(FETCH_TIMEOUT, asked).await {
                Ok(Ok((Source::Plain(true), batches))) => (Horizon::default(), batches),
                Ok(Ok((Source::Compacted(horizon), batches))) => (horizon, batches),
                _ => {
                    unheard.insert(*node);
                    continue;
                }
            };
            // K5: its batches may become usable once the lagging replica has compacted.
            if !batches.is_empty()
                && partition
                    .reader()
                    .horizon()
                    .with(source, wanted.start)
                    .is_none()
            {
                tracing::warn!(partition = %partition.name(), %node, "cannot repair from a replica that is compacted to another point: a deleted key could come back");
                unheard.insert(*node);
                continue;
            }
            if damage.offer(batches.clone()) {
                sources.push((wanted.start, source));
                continue 'missing;
            }
            if let Ok(first) = Header::parse(&batches)
                && wanted.start < first.base_offset
            {
                later = later.min(first.base_offset);
            }
        }
        // A copy in the marker index may be stale, so it replaces only what no replica has.
        if are_given_up(local, &unheard) {
            for marker in markers.iter().rev() {
                let at = marker.header.base_offset;
                if wanted.start < at {
                    later = later.min(at);
                } else if wanted.start == at && damage.offer(marker.bytes().clone()) {
                    continue 'missing;
                }
            }
        }
        damage.pass(later);
    }
    unheard
}

impl Replicas {
    /// What another copy lacks, from this one, whoever leads.
    #[boxed]
    pub async fn lacking(&self, ask: Lacking) -> (Source, Bytes) {
        let Some(handle) = self.node.hosted(ask.key) else {
            return bare(Source::Plain(false));
        };
        let horizon = handle.reader().horizon();
        let (has_looked, batches) = self.read_lacking(&handle, ask).await;
        let horizon = horizon.during(handle.reader().horizon());
        match has_looked && horizon != Horizon::default() {
            true => (Source::Compacted(horizon), batches),
            false => (Source::Plain(has_looked), batches),
        }
    }

    async fn read_lacking(&self, handle: &PartitionHandle, ask: Lacking) -> (bool, Bytes) {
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
                    self.read_failed(handle, from, &ReadError::Corrupt { offset: from });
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

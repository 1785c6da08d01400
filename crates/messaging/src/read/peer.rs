//! Reads that other nodes forward to a leader here.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Amount, Fetched, From, Reader};
use crate::FetchError;
use pilgrimage_core::types::{FetchPosition, LeaderEpoch, Offset, Timestamp};
use pilgrimage_node::node::rpc::{Ask, FETCH_BYTES, NotLeader, PartitionKey, ask, bare};

/// Batches from the one that holds `from`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Fetch {
    pub(crate) key: PartitionKey,
    pub(crate) from: Offset,
    /// Of the record before, which the reader has had.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) epoch: Option<LeaderEpoch>,
    pub(crate) max_bytes: usize,
    /// With it, the response may have only the pieces of batches that cover so many records. Older nodes ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) records: Option<u32>,
}

ask!(
    Fetch,
    "/partition/fetch",
    Bulk,
    Result<Result<FetchedAt, FetchError>, NotLeader>
);

/// What was found; the batches follow.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FetchedAt {
    pub(crate) next: Offset,
    /// Of the record before that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) epoch: Option<LeaderEpoch>,
    pub(crate) high_watermark: Offset,
}

impl FetchedAt {
    /// The two parts of a response.
    pub(super) fn with_batches(
        fetched: Result<Fetched, FetchError>,
    ) -> (Result<Self, FetchError>, Bytes) {
        match fetched {
            Ok(fetched) => (Ok(Self::from(&fetched)), fetched.batches),
            Err(error) => (Err(error), Bytes::new()),
        }
    }
}

impl std::convert::From<&Fetched> for FetchedAt {
    fn from(fetched: &Fetched) -> Self {
        Self {
            next: fetched.next.offset,
            epoch: fetched.next.epoch,
            high_watermark: fetched.high_watermark,
        }
    }
}

/// The offset at which a reader begins.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Resolve {
    pub(crate) key: PartitionKey,
    pub(crate) from: From,
    /// Of the record before an offset, which the reader has had.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) epoch: Option<LeaderEpoch>,
}

ask!(
    Resolve,
    "/partition/resolve",
    Bulk,
    Result<Result<Offset, FetchError>, NotLeader>
);

/// First readable offset and high watermark; and when the record at `next`, or the first behind it, was
/// appended.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Bounds {
    pub(crate) key: PartitionKey,
    pub(crate) next: Option<Offset>,
}

ask!(
    Bounds,
    "/partition/bounds",
    Bulk,
    Result<(Offset, Offset, Option<Timestamp>), NotLeader>
);

impl Reader {
    /// Serves [`Fetch`].
    pub(crate) async fn serve_fetch(&self, ask: Fetch) -> (<Fetch as Ask>::Answer, Bytes) {
        match self.node.led_partition(ask.key) {
            Err(not_leader) => bare(Err(not_leader)),
            Ok((_, handle)) => {
                let amount = Amount {
                    bytes: ask.max_bytes.min(FETCH_BYTES),
                    records: ask.records,
                };
                let from = FetchPosition {
                    offset: ask.from,
                    epoch: ask.epoch,
                };
                match self.fetch_here(&handle, from, amount).await {
                    Err(not_leader) => bare(Err(not_leader)),
                    Ok(Err(error)) => bare(Ok(Err(error))),
                    Ok(Ok(fetched)) => (Ok(Ok(FetchedAt::from(&fetched))), fetched.batches),
                }
            }
        }
    }

    /// Serves [`Resolve`].
    pub(crate) async fn serve_resolve(&self, ask: Resolve) -> (<Resolve as Ask>::Answer, Bytes) {
        bare(match self.node.led_partition(ask.key) {
            Err(not_leader) => Err(not_leader),
            Ok((_, handle)) => self.resolve_here(&handle, ask.from, ask.epoch).await,
        })
    }

    /// Serves [`Bounds`].
    pub(crate) async fn serve_bounds(&self, ask: Bounds) -> <Bounds as Ask>::Answer {
        let (_, handle) = self.node.led_partition(ask.key)?;
        self.bounds_here(&handle, ask.next).await
    }
}

//! Appends Kafka's batches to a mirror, at their own offsets.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::{MirrorError, Mirrors};
use crate::ProduceError;
use crate::write::batching::codec_of;
use crate::write::peer::split;
use pilgrimage_api::v1::MirrorAppended;
use pilgrimage_core::record::Codec;
use pilgrimage_core::record::kafka::{Conversion, Converted};
use pilgrimage_core::tasks::{boxed, bulk};
use pilgrimage_core::types::{Acks, Offset, Partition, TopicId, TopicName, limits};
use pilgrimage_node::node::rpc::{NotLeader, PartitionKey, ask, bare};
use pilgrimage_node::node::{Topic, TopicError};
use pilgrimage_node::partition::{AppendError, AppendRequest, PartitionHandle};

/// Few batches decompress to more. A larger one is tried again with the memory for the largest.
const USUAL_BATCH_BYTES: usize = 2 * 1024 * 1024;

type Response = Result<Result<(), AppendError>, NotLeader>;

/// Batches of these lengths follow, for a mirror that ends at `from`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AppendMirrored {
    key: PartitionKey,
    from: Offset,
    lengths: Vec<u32>,
}

ask!(
    AppendMirrored,
    "/partition/append-mirrored",
    Bulk,
    Response,
    false
);

impl Mirrors {
    /// Appends the committed batches for `offsets`, or for the first of them, if the partition ends at their start. Records
    /// before `first` are left out. Also returns the uncompressed size of the records.
    #[boxed]
    pub async fn append(
        &self,
        (name, id): (&TopicName, TopicId),
        partition: Partition,
        (offsets, first): (Range<Offset>, Offset),
        sent: Bytes,
    ) -> Result<(MirrorAppended, usize), MirrorError> {
        let topic = self.topic(name, id).await?;
        topic.check_partition(partition).map_err(TopicError::from)?;
        if !topic.is_mirror {
            self.find(name).await?;
            return Err(MirrorError::Moved(name.clone()));
        }
        if offsets.is_empty() || i64::try_from(offsets.end.0).is_err() {
            let why = "`to` must be above `from`, and below 2^63";
            return Err(MirrorError::Invalid(why.into()));
        }
        if !(offsets.start..=offsets.end).contains(&first) {
            let why = "`first` must be between `from` and `to`";
            return Err(MirrorError::Invalid(why.into()));
        }
        let from = offsets.start;
        let converted = self.convert(&topic, offsets, first, sent).await?;
        let counts = converted.batches.iter().map(|it| it.header.record_count);
        let appended = MirrorAppended {
            end: converted.end.0,
            records: counts.map(u64::from).sum(),
        };
        let batches = Vec::from_iter(converted.batches.into_iter().map(Bytes::from));
        let lengths = Vec::from_iter(batches.iter().map(|it| it.len() as u32));
        let stored = self.node.at_leader(
            &topic,
            partition,
            |key| AppendMirrored {
                key,
                from,
                lengths: lengths.clone(),
            },
            &batches,
            |handle| {
                let batches = Vec::from_iter(batches.iter().map(|it| BytesMut::from(&it[..])));
                async move { self.append_here(&handle, from, batches).await.map(bare) }
            },
        );
        stored.await?.0.map_err(ProduceError::from)?;
        Ok((appended, converted.decompressed))
    }

    async fn convert(
        &self,
        topic: &Topic,
        offsets: Range<Offset>,
        first: Offset,
        sent: Bytes,
    ) -> Result<Converted, MirrorError> {
        let mut batch_bytes = USUAL_BATCH_BYTES;
        loop {
            let conversion = Conversion {
                offsets: offsets.clone(),
                first,
                compresses: codec_of(topic) == Codec::Zstd,
                batch_bytes,
            };
            let (turn, sent) = (
                self.reader.decompression().take(batch_bytes).await,
                sent.clone(),
            );
            let convert = move || {
                let _turn = turn;
                conversion.run(sent)
            };
            match bulk::spawn(convert).await.or(Err(TopicError::Closing))? {
                Err(error) if error.is_too_large() && batch_bytes < limits::BATCH_BYTES => {
                    batch_bytes = limits::BATCH_BYTES;
                }
                converted => return Ok(converted?),
            }
        }
    }

    async fn append_here(
        &self,
        handle: &PartitionHandle,
        from: Offset,
        batches: Vec<BytesMut>,
    ) -> Response {
        let expected = Some(from);
        let request = AppendRequest { batches, expected };
        let reservation = match handle.reserve_mirrored(&request) {
            Ok(reservation) => reservation.ok_or_else(NotLeader::default)?,
            Err(error) => return Ok(Err(error)),
        };
        let appended = (self.writer).append_reserved(handle, reservation, request, Acks::All);
        match appended.await {
            Err(AppendError::NotLeader { .. }) => Err(NotLeader::default()),
            appended => Ok(appended.map(drop)),
        }
    }

    /// Serves [`AppendMirrored`].
    pub(crate) async fn serve_append(
        &self,
        ask: AppendMirrored,
        bytes: Bytes,
    ) -> (Response, Bytes) {
        let served = async {
            let (_, handle) = self.node.led_partition(ask.key)?;
            let Some(batches) = split(bytes, &ask.lengths) else {
                let partition = handle.name().clone();
                let reason = "the batches do not match their declared lengths".into();
                return Ok(Err(AppendError::Write { partition, reason }));
            };
            self.append_here(&handle, ask.from, batches).await
        };
        bare(served.await)
    }
}

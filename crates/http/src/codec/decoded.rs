//! `decode=true`: decodes the records of a response, a bounded number of bytes at a time.

use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use futures_util::stream::try_unfold;
use serde::Deserialize;
use utoipa::IntoParams;

use super::body::flowing;
use crate::conn::response_budget::ResponseBudget;
use crate::error::ApiError;
use pilgrimage_broker::budget::Share;
use pilgrimage_broker::{Admitted, Decoder, Features, FetchError, Polled, Portion};
use pilgrimage_core::record::{Record, RecordRef, largest_compressed_in};
use pilgrimage_core::types::{Offset, TopicName};
use pilgrimage_render::Decoded;

/// Most bytes that one pass decodes, not counting its last record. A few stored bytes can decode to megabytes.
const PASS_BYTES: usize = 16 * 1024 * 1024;
/// The same for a piece of a streamed list.
const PIECE_BYTES: usize = 1024 * 1024;

/// Whether to decode. These routes have always ignored parameters that name none of their options.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct DecodeParams {
    /// Returns keys and values in the schema registry's wire format as JSON, and adds `key_schema_id` and
    /// `schema_id` to their records.
    #[serde(default)]
    #[param(required = false)]
    pub(crate) decode: bool,
}

pub(crate) fn batches_are_not_decoded() -> ApiError {
    ApiError::invalid("binary batches are returned as they are stored: decode=true needs JSON")
}

/// The bytes of its JSON.
pub(crate) fn json_bytes(decoded: &Decoded) -> usize {
    let parts = [&decoded.key, &decoded.value].into_iter().flatten();
    parts.map(|(_, json)| json.len()).sum()
}

/// What was decoded of the first records of some portions.
#[derive(Debug, Default)]
pub(crate) struct Prefix {
    /// One entry for each record, in order.
    pub(crate) records: Vec<Decoded>,
    /// The index of the portion and the offset of the first record that was left out.
    cut: Option<(usize, Offset)>,
}

/// Decodes up to `max_records` records, and stops after the one that reaches `max_bytes`.
pub(crate) async fn decode_portions(
    features: &Features,
    portions: Vec<Portion>,
    max_records: usize,
    max_bytes: usize,
) -> Result<Prefix, FetchError> {
    let Some(topic) = portions.first().map(|first| first.topic.clone()) else {
        return Ok(Prefix::default());
    };
    let largest = largest_compressed_in(portions.iter().map(|it| &it.batches));
    let turn = features.budgets.decompression.take(largest).await;
    let pass = move |decoder: &mut Decoder<'_>| -> Result<Prefix, FetchError> {
        let _turn = &turn;
        let (mut prefix, mut left) = (Prefix::default(), max_bytes.clamp(1, PASS_BYTES));
        for (index, portion) in portions.iter().enumerate() {
            portion.each(|record: &RecordRef<'_>| {
                if left == 0 || prefix.records.len() == max_records {
                    prefix.cut.get_or_insert((index, record.offset));
                    return;
                }
                let headers = || record.headers();
                let decoded = decoder.parts(&portion.topic, record.key, record.value, headers);
                left = left.saturating_sub(size_of::<Decoded>() + json_bytes(&decoded));
                prefix.records.push(decoded);
            })?;
            if prefix.cut.is_some() {
                break;
            }
        }
        Ok(prefix)
    };
    features.enforcement.decode_topic(&topic, pass).await?
}

/// Waits for a turn to decompress the records of a poll.
pub(crate) async fn turn_for(features: &Features, polled: &Polled) -> Share {
    let largest = largest_compressed_in(polled.portions.iter().map(|it| &it.batches));
    features.budgets.decompression.take(largest).await
}

/// Decodes the records of a poll. Those beyond `max_bytes` of JSON are left to the next poll.
pub(crate) async fn decode_polled(
    features: &Features,
    polled: &mut Polled,
    max_bytes: usize,
) -> Result<Vec<Decoded>, FetchError> {
    if polled.portions.is_empty() {
        return Ok(Vec::new());
    }
    let prefix = decode_portions(features, polled.portions.clone(), usize::MAX, max_bytes).await?;
    let Some((index, offset)) = prefix.cut else {
        return Ok(prefix.records);
    };
    let mut left_out = polled.portions.split_off(index);
    if let Some(first) = left_out.first_mut() {
        let mut kept = first.clone();
        (kept.offsets.end, first.offsets.start) = (offset, offset);
        if !kept.offsets.is_empty() {
            polled.portions.push(kept);
        }
    }
    for place in &mut polled.reads_on {
        let mut portions = left_out.iter();
        let first =
            portions.find(|of| (&of.topic, of.partition) == (&place.topic, place.partition));
        place.offset = first.map_or(place.offset, |first| first.offsets.start);
    }
    Ok(prefix.records)
}

/// The body `head`, the decoded items with commas between them, and `]}`. It is streamed: messages that are locked
/// cannot be left to the next request.
pub(crate) fn decoded_list<T: Send + Sync + 'static>(
    (features, budget, read): (Admitted, ResponseBudget, Share),
    head: Vec<u8>,
    items: Vec<T>,
    record_of: fn(&T) -> (&TopicName, &Record),
    put: impl Fn(&mut Vec<u8>, &T, &Decoded) + Send + Sync + 'static,
) -> Body {
    let count = items.len();
    let render = Arc::new(move |decoder: &mut Decoder<'_>, mut next: usize| {
        let mut out = if next == 0 { head.clone() } else { Vec::new() };
        while let Some(item) = items.get(next).filter(|_| out.len() < PIECE_BYTES) {
            if next != 0 {
                out.push(b',');
            }
            let (topic, record) = record_of(item);
            put(&mut out, item, &decoder.record(topic, record));
            next += 1;
        }
        if next == count {
            out.extend_from_slice(b"]}");
        }
        (Bytes::from(out), next)
    });
    flowing(try_unfold(Some((budget, read, 0)), move |state| {
        let (features, render) = (features.clone(), render.clone());
        async move {
            let Some((budget, read, from)) = state else {
                return Ok::<_, ApiError>(None);
            };
            let rendered = features
                .enforcement
                .with_decoder(move |decoder| render(decoder, from));
            let (piece, next) = rendered.await?;
            // As without decoding, a full memory budget does not keep locked messages from their client.
            let counted = budget
                .hand_over(Share::default(), vec![piece.clone()])
                .await
                .ok();
            let piece = counted.and_then(|mut pieces| pieces.pop()).unwrap_or(piece);
            Ok(Some((
                piece,
                (next < count).then_some((budget, read, next)),
            )))
        }
    }))
}

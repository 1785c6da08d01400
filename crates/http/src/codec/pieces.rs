//! Reads a request body in bounded pieces, decompressed and, if it is text, as UTF-8.

use std::sync::Arc;

use axum::body::Body;
use axum::http::HeaderMap;
use bytes::Bytes;
use http_body_util::BodyExt;

use super::body::read_error;
use super::content_encoding::{Decoder, Encoding};
use super::text::TextDecoder;
use crate::error::ApiError;
use pilgrimage_broker::Authenticated;

/// Decompressed bytes after which other tasks get the thread: little input may expand to gigabytes.
const YIELD_BYTES: usize = 4 * 1024 * 1024;

/// Reads a body piece by piece, decoded, each piece within its bound.
pub(crate) struct Pieces {
    body: Body,
    decoder: Option<Decoder>,
    text: Option<TextDecoder>,
    since_yield: usize,
    /// Whose quota pays for what the body grows by when it is decompressed, whatever becomes of the request.
    payer: Option<Arc<Authenticated>>,
    /// Compressed bytes that the quota has counted on their arrival, and that no piece has used up.
    prepaid: usize,
}

impl Pieces {
    /// # Errors
    /// A `Content-Encoding` that is not taken.
    pub(crate) fn new(headers: &HeaderMap, body: Body) -> Result<Self, ApiError> {
        let decoder = match Encoding::of(headers)? {
            Encoding::Identity => None,
            other => Some(Decoder::new(other)?),
        };
        Ok(Self {
            body,
            decoder,
            text: None,
            since_yield: 0,
            payer: None,
            prepaid: 0,
        })
    }

    /// Counts the decompressed body against this user's quota, as if it had been sent that way.
    pub(crate) fn paid_by(self, user: Option<&Arc<Authenticated>>) -> Self {
        let payer = user
            .filter(|it| self.decoder.is_some() && it.has_byte_quota())
            .cloned();
        Self { payer, ..self }
    }

    /// For JSON, which may have a byte order mark or be UTF-16.
    pub(crate) fn of_text(headers: &HeaderMap, body: Body) -> Result<Self, ApiError> {
        let text = Some(TextDecoder::default());
        Ok(Self {
            text,
            ..Self::new(headers, body)?
        })
    }

    /// Whether the body has ended, and no decoder holds a rest of it.
    pub(crate) fn is_finished(&self) -> bool {
        self.decoder.is_none()
            && self.text.is_none()
            && hyper::body::Body::is_end_stream(&self.body)
    }

    /// See [`Decoder::window_bytes`].
    pub(crate) fn window_bytes(&self) -> usize {
        self.decoder.as_ref().map_or(0, Decoder::window_bytes)
    }

    /// The next piece; none at the end of the body. Pieces are never empty.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, ApiError> {
        loop {
            match (self.next_decompressed().await?, &mut self.text) {
                (piece, None) => return Ok(piece),
                (None, Some(text)) => return text.finish().map(|()| None),
                (Some(piece), Some(text)) => match text.feed(piece)? {
                    piece if piece.is_empty() => {}
                    piece => return Ok(Some(piece)),
                },
            }
        }
    }

    async fn next_decompressed(&mut self) -> Result<Option<Bytes>, ApiError> {
        if YIELD_BYTES <= self.since_yield {
            self.since_yield = 0;
            tokio::task::yield_now().await;
        }
        loop {
            if let Some(decoder) = &mut self.decoder
                && let Some(piece) = decoder.next_piece()?
            {
                self.since_yield += piece.len();
                let paid = self.prepaid.min(piece.len());
                self.prepaid -= paid;
                if let Some(payer) = &self.payer {
                    payer.count_received((piece.len() - paid) as u64);
                }
                return Ok(Some(piece));
            }
            let Some(frame) = self.body.frame().await else {
                if let Some(decoder) = &mut self.decoder {
                    decoder.check_complete()?;
                }
                return Ok(None);
            };
            let Ok(data) = frame.map_err(read_error)?.into_data() else {
                continue;
            };
            match &mut self.decoder {
                Some(decoder) => {
                    self.prepaid += data.len();
                    decoder.feed(data);
                }
                None if data.is_empty() => {}
                None => return Ok(Some(data)),
            }
        }
    }
}

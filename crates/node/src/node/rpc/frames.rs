//! Length-prefixed messages in a streaming body.
#![allow(missing_docs, reason = "exported only to our other crates")]

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::StreamExt;
use http_body_util::{BodyExt, BodyStream};
use hyper::body::{Body as HttpBody, Frame};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;

use pilgrimage_cluster::{Body, BodyError, WireError, decode, encode_to};
use pilgrimage_core::copy::append;

/// Bytes of one message in a stream.
const FRAME_BYTES: usize = 96 * 1024 * 1024;

/// Why a stream ended.
#[derive(Debug, thiserror::Error)]
pub enum StreamError {
    /// The connection broke.
    #[error("the connection broke: {0}")]
    Broken(String),
    /// What came is no message.
    #[error(transparent)]
    Wire(#[from] WireError),
    /// A message is longer than any can be.
    #[error("a message of {0} bytes")]
    TooLong(usize),
}

/// One message, with its length in front.
pub fn frame<C: Serialize>(control: &C, bytes: &[u8]) -> Result<Bytes, WireError> {
    let mut framed = BytesMut::new();
    put_message(&mut framed, control, bytes)?;
    Ok(framed.freeze())
}

/// Adds a message to those in `out`, which is of no use after an error.
pub(crate) fn put_message<C: Serialize>(
    out: &mut BytesMut,
    control: &C,
    bytes: &[u8],
) -> Result<(), WireError> {
    let start = out.len();
    out.reserve(512 + bytes.len());
    out.put_u32(0);
    encode_to(out, control)?;
    append(out, bytes);
    let length = (out.len() - start - size_of::<u32>()) as u32;
    if let Some(front) = out.get_mut(start..).and_then(<[u8]>::first_chunk_mut) {
        *front = length.to_be_bytes();
    }
    Ok(())
}

/// A body of what is sent into the channel; it ends with the last sender.
pub fn body(messages: mpsc::Receiver<Bytes>) -> Body {
    let stream = futures_util::stream::unfold(messages, |mut messages| async {
        let message = messages.recv().await?;
        Some((Ok::<_, BodyError>(Frame::data(message)), messages))
    });
    http_body_util::StreamBody::new(stream).boxed_unsync()
}

/// A body with these bytes in front.
pub fn behind<B>(front: Bytes, body: B) -> Body
where
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let front = futures_util::stream::iter([Ok(Frame::data(front))]);
    let rest = BodyStream::new(body.map_err(|error| BodyError::Broken(error.into())));
    http_body_util::StreamBody::new(front.chain(rest)).boxed_unsync()
}

/// Takes a body apart again.
pub struct Messages<B> {
    body: B,
    buffered: BytesMut,
}

impl<B> Messages<B>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    pub fn new(body: B) -> Self {
        Self {
            body,
            buffered: BytesMut::new(),
        }
    }

    /// The next message; none at the end.
    pub async fn next<C: DeserializeOwned>(&mut self) -> Result<Option<(C, Bytes)>, StreamError> {
        loop {
            if let Some(message) = self.complete()? {
                return Ok(Some(decode(message)?));
            }
            match self.body.frame().await {
                None => return Ok(None),
                Some(Err(error)) => return Err(StreamError::Broken(error.to_string())),
                Some(Ok(frame)) => {
                    if let Some(data) = frame.data_ref() {
                        append(&mut self.buffered, data);
                    }
                }
            }
        }
    }

    /// What follows the messages that were taken.
    pub fn rest(self) -> Body
    where
        B: Send + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        behind(self.buffered.freeze(), self.body)
    }

    fn complete(&mut self) -> Result<Option<Bytes>, StreamError> {
        let Some(length) = self.buffered.first_chunk::<4>() else {
            return Ok(None);
        };
        let length = u32::from_be_bytes(*length) as usize;
        if FRAME_BYTES < length {
            return Err(StreamError::TooLong(length));
        }
        if self.buffered.len() < 4 + length {
            self.buffered.reserve(4 + length - self.buffered.len());
            return Ok(None);
        }
        self.buffered.advance(4);
        Ok(Some(self.buffered.split_to(length).freeze()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_cluster::full;

    #[tokio::test]
    async fn messages_that_are_sent_together_are_the_same_bytes_as_one_by_one() {
        let messages = [(1_u32, "a"), (22, ""), (333, "bcd")];
        let mut together = BytesMut::new();
        for (control, bytes) in messages {
            put_message(&mut together, &control, bytes.as_bytes()).unwrap();
        }
        let apart = messages.map(|(control, bytes)| frame(&control, bytes.as_bytes()).unwrap());
        assert_eq!(together, apart.concat());
        let mut received = Messages::new(full(together));
        for (control, bytes) in messages {
            let next = received.next().await.unwrap();
            assert_eq!(next, Some((control, Bytes::from(bytes))));
        }
    }
}

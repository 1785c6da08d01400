//! Reads a produce request that is too large to hold, so that its producer gets an error and not a closed connection.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt, copy, sink};

use crate::limits::FRAME_BYTES;
use pilgrimage_kafka_wire::ApiKey;

/// Reads `input` to its end, from behind the API key. Returns the frame with null in the place of the batches that do not fit.
pub(crate) async fn without_large_batches(input: impl AsyncRead + Unpin) -> io::Result<Vec<u8>> {
    let mut frame = Copier {
        input,
        kept: ApiKey::Produce.key().to_be_bytes().to_vec(),
        is_flexible: false,
    };
    let version = frame.number(2).await? as i16;
    let _correlation_id = frame.number(4).await?;
    // The client id is never compact.
    frame.string().await?;
    frame.is_flexible = ApiKey::Produce.is_flexible(version);
    frame.tags().await?;
    if 3 <= version {
        // The transactional id.
        frame.string().await?;
    }
    let _acks_and_timeout = frame.number(6).await?;
    for _topic in 0..frame.length(4).await? {
        frame.string().await?;
        for _partition in 0..frame.length(4).await? {
            let _index = frame.number(4).await?;
            frame.batch().await?;
            frame.tags().await?;
        }
        frame.tags().await?;
    }
    frame.tags().await?;
    copy(&mut frame.input, &mut sink()).await?;
    Ok(frame.kept)
}

/// Keeps the fields that it reads, up to [`FRAME_BYTES`].
struct Copier<R> {
    input: R,
    kept: Vec<u8>,
    is_flexible: bool,
}

impl<R: AsyncRead + Unpin> Copier<R> {
    async fn keep(&mut self, len: usize) -> io::Result<&[u8]> {
        let start = self.kept.len();
        if FRAME_BYTES - start < len {
            return Err(io::ErrorKind::InvalidData.into());
        }
        self.kept.resize(start + len, 0);
        self.input.read_exact(&mut self.kept[start..]).await?;
        Ok(&self.kept[start..])
    }

    async fn number(&mut self, width: usize) -> io::Result<usize> {
        let bytes = self.keep(width).await?.iter();
        Ok(bytes.fold(0, |number, byte| number << 8 | usize::from(*byte)))
    }

    async fn varint(&mut self) -> io::Result<usize> {
        let mut number = 0;
        for shift in [0, 7, 14, 21, 28] {
            let byte = self.number(1).await?;
            number |= (byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(io::ErrorKind::InvalidData.into())
    }

    /// A length that has `width` bytes unless it is compact. Null counts as 0.
    async fn length(&mut self, width: usize) -> io::Result<usize> {
        if self.is_flexible {
            return Ok(self.varint().await?.saturating_sub(1));
        }
        let len = self.number(width).await?;
        Ok(if len >> (8 * width - 1) == 0 { len } else { 0 })
    }

    async fn string(&mut self) -> io::Result<()> {
        let len = self.length(2).await?;
        self.keep(len).await.map(drop)
    }

    async fn tags(&mut self) -> io::Result<()> {
        if self.is_flexible {
            for _ in 0..self.varint().await? {
                let (_tag, len) = (self.varint().await?, self.varint().await?);
                self.keep(len).await?;
            }
        }
        Ok(())
    }

    async fn batch(&mut self) -> io::Result<()> {
        let start = self.kept.len();
        let len = self.length(4).await?;
        // The other half is for the fields that follow.
        if start + len <= FRAME_BYTES / 2 {
            return self.keep(len).await.map(drop);
        }
        let null: &[u8] = if self.is_flexible { &[0] } else { &[0xff; 4] };
        self.kept.truncate(start);
        self.kept.extend_from_slice(null);
        let mut batch = (&mut self.input).take(len as u64);
        match copy(&mut batch, &mut sink()).await? == len as u64 {
            true => Ok(()),
            false => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}

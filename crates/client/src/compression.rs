//! Compresses the bodies of large writes, and decompresses responses.

use std::io::{self, Read};

use bytes::Bytes;
use reqwest::RequestBuilder;
use reqwest::header::CONTENT_ENCODING;

use super::Client;

/// The batch format needs its library anyway.
pub(super) const ENCODING: &str = "zstd";
const LEVEL: i32 = 1;
/// Bodies up to this size are sent as they are.
const SMALL_BYTES: usize = 4096;

impl Client {
    /// Whether to compress writes of more than 4 KiB, which the node then stores compressed, and to ask for
    /// compressed JSON responses. By default a client does, unless all of its URLs are loopback. Streams of lines
    /// and binary responses are not compressed.
    #[must_use]
    pub fn with_compression(mut self, compress: bool) -> Self {
        self.compresses = compress;
        self
    }

    /// Sets the body of a write.
    pub(super) fn with_records(&self, request: RequestBuilder, body: Bytes) -> RequestBuilder {
        match self.compresses.then(|| compress(&body)).flatten() {
            Some(smaller) => request.header(CONTENT_ENCODING, ENCODING).body(smaller),
            None => request.body(body),
        }
    }
}

/// The compressed body, or `None` if it is better sent as it is.
fn compress(body: &[u8]) -> Option<Vec<u8>> {
    if body.len() <= SMALL_BYTES {
        return None;
    }
    let frame = zstd::bulk::compress(body, LEVEL).ok()?;
    (frame.len() < body.len()).then_some(frame)
}

/// Fails if the body is corrupt, or expands to more than `max` bytes.
pub(super) fn decompress(body: &[u8], max: usize) -> io::Result<Bytes> {
    let mut plain = Vec::new();
    let decoder = zstd::stream::read::Decoder::with_buffer(body)?;
    decoder.take(max as u64 + 1).read_to_end(&mut plain)?;
    if max < plain.len() {
        return Err(io::Error::other(format!("it is larger than {max} bytes")));
    }
    Ok(plain.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{answer, peer};

    /// Text that compresses to about half.
    fn text(bytes: usize) -> Vec<u8> {
        let numbers = (0u64..).map(|n| n.wrapping_mul(0x9E37_79B9_7F4A_7C15).to_string());
        numbers.flat_map(String::into_bytes).take(bytes).collect()
    }

    #[test]
    fn a_client_compresses_unless_all_of_its_nodes_are_loopback() {
        for (urls, expected) in [
            ("localhost:8080", false),
            ("http://127.0.0.2:8080,http://[::1]:8080", false),
            ("node.example:8080", true),
            ("localhost.example:8080", true),
            ("localhost:8080,192.0.2.1:8080", true),
        ] {
            let client = Client::new(urls).unwrap();
            assert_eq!(client.compresses, expected, "{urls}");
            assert_eq!(client.with_compression(!expected).compresses, !expected);
        }
    }

    #[test]
    fn a_body_is_compressed_if_it_is_large() {
        for (body, expected) in [
            (text(SMALL_BYTES), false),
            (text(SMALL_BYTES + 1), true),
            (vec![0; 2 * 1024 * 1024], true),
        ] {
            let compressed = compress(&body);
            assert_eq!(compressed.is_some(), expected, "{} bytes", body.len());
            if let Some(compressed) = compressed {
                assert!(decompress(&compressed, body.len()).unwrap() == body);
                assert!(decompress(&compressed, body.len() - 1).is_err());
            }
        }
    }

    #[tokio::test]
    async fn a_truncated_compressed_response_is_an_error() {
        let frame = compress(&text(2 * SMALL_BYTES)).unwrap();
        let half = &frame[..frame.len() / 2];
        let (client, _) = peer(vec![answer("200 OK", "content-encoding: zstd\r\n", half)]).await;
        let error = client.with_compression(true).cluster().await.unwrap_err();
        assert!(
            error.to_string().contains("cannot be decompressed"),
            "{error}"
        );
    }
}

//! The forms of records that every consumer can read. Our decoders accept more than theirs.

use lz4_flex::block::{CompressError, compress_into, get_maximum_output_size};

use super::compression::XERIAL_MAGIC;
use crate::{Batch, Compression, Records};

/// The two versions that follow [`XERIAL_MAGIC`].
const XERIAL_VERSIONS: &[u8] = &[0, 0, 0, 1, 0, 0, 0, 1];

const LZ4_MAGIC: &[u8] = &[0x04, 0x22, 0x4d, 0x18];
// The flags of an LZ4 frame.
const INDEPENDENT_BLOCKS: u8 = 1 << 5;
const BLOCK_CHECKSUMS: u8 = 1 << 4;
const CONTENT_SIZE: u8 = 1 << 3;
const CONTENT_CHECKSUM: u8 = 1 << 2;
/// Version 1 with independent blocks, their size of 64 KiB, and the checksum of those two bytes.
pub(super) const LZ4_DESCRIPTOR: &[u8] = &[1 << 6 | INDEPENDENT_BLOCKS, 0x40, 0x82];
/// Just below 64 KiB, the compressor needs a table of half the size.
const LZ4_BLOCK_BYTES: usize = 65_000;
/// Marks the length of a block that is not compressed.
const LZ4_STORED: u32 = 1 << 31;

impl Batch {
    /// Whether the payload, which has decompressed to `records`, is one whole stream of its codec's usual form.
    pub fn has_usual_framing(&self, records: &Records) -> bool {
        let payload = &self.payload[..];
        match self.compression {
            // Some consumers misread a record whose unused attributes are set.
            Compression::None => records.lack_attributes(),
            // Each member ends with its own length.
            Compression::Gzip => payload.ends_with(&(records.bytes().len() as u32).to_le_bytes()),
            Compression::Snappy => match payload.strip_prefix(XERIAL_MAGIC) {
                Some(stream) => is_one_xerial_stream(stream).is_some(),
                None => true,
            },
            Compression::Lz4 => java_lz4_bound(payload).is_some(),
            Compression::Zstd => {
                zstd::zstd_safe::find_frame_compressed_size(payload) == Ok(payload.len())
            }
        }
    }
}

fn is_one_xerial_stream(stream: &[u8]) -> Option<()> {
    let mut rest = stream.strip_prefix(XERIAL_VERSIONS)?;
    // A second header reads as a length beyond any batch.
    while let Some((length, block)) = rest.split_first_chunk() {
        rest = block.get(u32::from_be_bytes(*length) as usize..)?;
    }
    rest.is_empty().then_some(())
}

/// The most bytes that an LZ4 frame decompresses to. None unless it has what Java's client needs: independent blocks,
/// and the mark that ends the frame.
pub(super) fn java_lz4_bound(frame: &[u8]) -> Option<usize> {
    let (&flags, descriptor) = frame.strip_prefix(LZ4_MAGIC)?.split_first()?;
    let bytes_if = |flag: u8, bytes: usize| if flags & flag == 0 { 0 } else { bytes };
    // The block size and the descriptor's checksum take a byte each.
    let mut rest = descriptor.get(2 + bytes_if(CONTENT_SIZE, 8)..)?;
    let block_bytes = 256 << (2 * ((descriptor.first()? >> 4) & 7));
    let mut bound = 0_usize;
    loop {
        let (length, block) = rest.split_first_chunk()?;
        let length = u32::from_le_bytes(*length);
        if length == 0 {
            let is_end = block.len() == bytes_if(CONTENT_CHECKSUM, 4);
            return (is_end && flags & INDEPENDENT_BLOCKS != 0).then_some(bound);
        }
        // Such a block is empty, and a streaming decoder takes it for the end.
        if length == 1 {
            return None;
        }
        bound = bound.saturating_add(block_bytes);
        rest = block.get((length & !LZ4_STORED) as usize + bytes_if(BLOCK_CHECKSUMS, 4)..)?;
    }
}

/// Compresses into such a frame. The library's own encoder of frames takes half as long again.
pub(super) fn java_lz4_frame(records: &[u8]) -> Result<Vec<u8>, CompressError> {
    let mut frame = Vec::with_capacity(records.len() / 3);
    frame.extend(LZ4_MAGIC.iter().chain(LZ4_DESCRIPTOR));
    let mut buffer = vec![0; get_maximum_output_size(records.len().min(LZ4_BLOCK_BYTES))];
    for plain in records.chunks(LZ4_BLOCK_BYTES) {
        let (mark, block) = match compress_into(plain, &mut buffer)? {
            length if length < plain.len() => (0, &buffer[..length]),
            _ => (LZ4_STORED, plain),
        };
        frame.extend((mark | block.len() as u32).to_le_bytes());
        frame.extend_from_slice(block);
    }
    frame.extend(0_u32.to_le_bytes());
    Ok(frame)
}

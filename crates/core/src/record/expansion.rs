//! How much memory batches need once they are decompressed, as far as their headers say.

use bytes::Bytes;

use super::Header;

/// The decompressed size of the largest compressed batch; 0 if there is none.
pub fn largest_compressed(batches: &[u8]) -> usize {
    largest_among(batches, |_| true)
}

/// The same of several runs of batches.
pub fn largest_compressed_in<'a>(runs: impl IntoIterator<Item = &'a Bytes>) -> usize {
    let each = runs.into_iter().map(|batches| largest_compressed(batches));
    each.max().unwrap_or(0)
}

/// The same among the batches whose headers do not say which offsets have records that groups receive: those with
/// gaps, and those with one record, which may be a redriven copy.
pub fn largest_sparse(batches: &[u8]) -> usize {
    largest_among(batches, |it| {
        it.record_count == 1 || it.record_count <= it.last_offset_delta
    })
}

fn largest_among(mut batches: &[u8], counts: impl Fn(&Header) -> bool) -> usize {
    let mut largest = 0;
    while let Ok(header) = Header::parse(batches) {
        if header.is_compressed() && counts(&header) {
            largest = largest.max(header.unpacked_len as usize);
        }
        batches = batches.get(header.batch_len as usize..).unwrap_or_default();
    }
    largest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{BatchBuilder, Codec, Producer, Record};
    use crate::types::Timestamp;

    fn batch(records: usize, codec: Codec) -> (Vec<u8>, usize) {
        let mut builder = BatchBuilder::default();
        for _ in 0..records {
            builder.push(&Record::text("x".repeat(1000)), Timestamp(0));
        }
        let batch = builder.build(codec, Producer::default()).unwrap();
        (batch.bytes().to_vec(), batch.header.unpacked_len as usize)
    }

    #[test]
    fn only_the_largest_compressed_batch_counts() {
        let ((single, small), (dense, large)) = (batch(1, Codec::Zstd), batch(5, Codec::Zstd));
        let (plain, _) = batch(9, Codec::None);
        assert_eq!(largest_compressed(&plain), 0);
        let all = [plain, dense, single].concat();
        assert_eq!(largest_compressed(&all), large);
        assert_eq!(largest_sparse(&all), small);
    }
}

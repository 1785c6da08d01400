//! Copying many bytes at the speed of the memory, wherever they lie.
//!
//! On AMD's Zen 3 and 4, `rep movsb` falls to about a fortieth of its speed when the destination begins
//! 1 to 63 bytes behind the source, modulo a page: 3 GB/s instead of 100 in the cache. glibc copies so from
//! 4 KiB on (sourceware bug 30994), and a few bytes in front of a payload are just what a frame adds.
//! Smaller copies are done with vectors, which do not mind.

use bytes::BufMut;

/// Bytes that are copied at a time.
const STEP: usize = 2048;

/// Copies as many bytes as both have.
pub fn copy(to: &mut [u8], from: &[u8]) {
    for (to, from) in to.chunks_mut(STEP).zip(from.chunks(STEP)) {
        let both = to.len().min(from.len());
        if let (Some(to), Some(from)) = (to.get_mut(..both), from.get(..both)) {
            to.copy_from_slice(from);
        }
    }
}

/// Copies the bytes behind those that are there; as `put_slice`, for which there must be room.
pub fn append(to: &mut impl BufMut, from: &[u8]) {
    from.chunks(STEP).for_each(|part| to.put_slice(part));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_a_copy_whatever_its_length() {
        let from: Vec<u8> = (0..3 * STEP + 7).map(|n| (n % 251) as u8).collect();
        for length in [0, 1, STEP - 1, STEP, STEP + 1, 3 * STEP, from.len()] {
            let mut copied = vec![0; length];
            copy(&mut copied, &from);
            assert_eq!(copied, from[..length]);
            append(&mut copied, &from[..length]);
            assert_eq!(copied[length..], from[..length]);
            let mut longer = vec![9; from.len() + 1];
            copy(&mut longer, &from[..length]);
            assert_eq!(longer[..length], from[..length]);
            assert!(longer[length..].iter().all(|byte| *byte == 9));
        }
    }
}

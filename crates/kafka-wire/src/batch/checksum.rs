//! Gives the records of a batch another header without computing their checksum again.
//!
//! CRCs are linear. Replacing the bytes before a payload changes the checksum by the difference between the checksums of
//! the old and the new bytes, shifted over the payload's length.

use super::{CRC_AT, CRC_END, HEADER_BYTES};

/// The polynomial of CRC-32C. As in a checksum, the highest bit stands for x⁰.
const POLYNOMIAL: u32 = 0x82f6_3b78;
const ONE: u32 = 1 << 31;

/// The factor that shifts a checksum over `n * 256^row` bytes is in that row at `n`.
static SHIFTS: [[u32; 256]; size_of::<u32>()] = shifts();

/// What is known of a payload's CRC-32C.
#[derive(Debug, Clone, Copy)]
pub struct PayloadCrc {
    /// The checksum of some header followed by the payload, and that of the header alone.
    whole: u32,
    header: u32,
    len: u32,
}

impl PayloadCrc {
    /// For the last `len` of these `bytes`, whose checksum is `crc`.
    pub fn of_suffix(bytes: &[u8], crc: u32, len: usize) -> Self {
        let (header, payload) = bytes.split_at(bytes.len().saturating_sub(len));
        Self {
            whole: crc,
            header: crc32c::crc32c(header),
            len: payload.len() as u32,
        }
    }

    /// For the records of an encoded batch that [`Batch::produced`](super::Batch::produced) has accepted.
    pub fn of_batch(batch: &[u8]) -> Option<Self> {
        let crc = u32::from_be_bytes(*batch.get(CRC_AT..)?.first_chunk()?);
        let len = batch.len().checked_sub(HEADER_BYTES)?;
        Some(Self::of_suffix(&batch[CRC_END..], crc, len))
    }

    /// The checksum of `header` followed by the payload.
    pub fn after(self, header: &[u8]) -> u32 {
        let mut difference = self.header ^ crc32c::crc32c(header);
        for (row, n) in SHIFTS.iter().zip(self.len.to_le_bytes()) {
            if n != 0 {
                difference = multiply(difference, row[usize::from(n)]);
            }
        }
        self.whole ^ difference
    }

    /// The payload's length in bytes.
    pub fn payload_len(self) -> usize {
        self.len as usize
    }
}

/// The `crc32c` crate can shift a checksum too, but that takes longer than computing one of 100 kB.
const fn shifts() -> [[u32; 256]; size_of::<u32>()] {
    let mut rows = [[ONE; 256]; size_of::<u32>()];
    // One byte is x⁸.
    let (mut step, mut row) = (ONE >> 8, 0);
    while row < rows.len() {
        let mut n = 1;
        while n < 256 {
            rows[row][n] = multiply(rows[row][n - 1], step);
            n += 1;
        }
        step = multiply(rows[row][255], step);
        row += 1;
    }
    rows
}

/// The product of two polynomials, modulo that of the CRC.
const fn multiply(a: u32, mut b: u32) -> u32 {
    let (mut product, mut bit) = (0, u32::BITS);
    while bit != 0 {
        bit -= 1;
        product ^= b & ((a >> bit) & 1).wrapping_neg();
        b = (b >> 1) ^ (POLYNOMIAL & (b & 1).wrapping_neg());
    }
    product
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_derived_checksum_equals_the_computed_one_for_every_digit_of_the_length() {
        let bytes = Vec::from_iter((0..17_000_000_u32).map(|n| (n % 251) as u8));
        for len in [
            0, 1, 255, 256, 257, 16_384, 65_535, 65_536, 999_999, 16_999_000,
        ] {
            for (old, new) in [(0, &b"new"[..]), (61, b""), (900, &[0; 40])] {
                let stored = &bytes[..old + len];
                let known = PayloadCrc::of_suffix(stored, crc32c::crc32c(stored), len);
                let expected = crc32c::crc32c_append(crc32c::crc32c(new), &stored[old..]);
                assert_eq!(known.after(new), expected, "{old} {len}");
            }
        }
    }
}

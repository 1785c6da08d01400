//! LEB128 variable-length integers, zigzag for signed ones.

/// Appends an integer.
#[inline]
pub fn put(to: &mut Vec<u8>, mut value: u64) {
    while 0x80 <= value {
        to.push((value & 0x7f) as u8 | 0x80);
        value >>= 7;
    }
    to.push(value as u8);
}

/// Appends a signed integer.
#[inline]
pub fn put_signed(to: &mut Vec<u8>, value: i64) {
    put(to, zigzag(value));
}

#[inline]
pub(super) fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

/// The number of bytes that [`put`] writes.
#[inline]
pub(super) fn len(value: u64) -> usize {
    (value | 1).ilog2() as usize / 7 + 1
}

/// Takes one integer off the front of `from`. `None`: cut short, or longer than 64 bits.
#[inline]
pub fn take(from: &mut &[u8]) -> Option<u64> {
    if let [byte @ ..0x80, rest @ ..] = *from {
        *from = rest;
        return Some((*byte).into());
    }
    let mut value = 0u64;
    for shift in (0..64).step_by(7) {
        let (&byte, rest) = from.split_first()?;
        *from = rest;
        let bits = u64::from(byte & 0x7f);
        if shift == 63 && 1 < bits {
            return None;
        }
        value |= bits << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

/// As [`take`], for a signed integer.
#[inline]
pub fn take_signed(from: &mut &[u8]) -> Option<i64> {
    let raw = take(from)?;
    Some((raw >> 1) as i64 ^ -((raw & 1) as i64))
}

/// Bytes of the integer at the front of `from`; 0 if there is none.
pub(super) fn len_at(from: &[u8]) -> usize {
    let mut rest = from;
    take(&mut rest).map_or(0, |_| from.len() - rest.len())
}

/// A length that must fit what is left, as a slice of it.
#[inline]
pub(super) fn take_bytes<'a>(from: &mut &'a [u8], len: u64) -> Option<&'a [u8]> {
    let (bytes, rest) = from.split_at_checked(usize::try_from(len).ok()?)?;
    *from = rest;
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn any_integer_comes_back_and_no_prefix_is_taken_for_it(value: i64) {
            let mut bytes = Vec::new();
            put_signed(&mut bytes, value);
            proptest::prop_assert_eq!(take_signed(&mut bytes.as_slice()), Some(value));
            for cut in 0..bytes.len() {
                proptest::prop_assert_eq!(take_signed(&mut &bytes[..cut]), None);
            }
        }
    }

    #[test]
    fn more_than_64_bits_are_refused() {
        assert_eq!(
            take(
                &mut [0xff; 9]
                    .iter()
                    .copied()
                    .chain([0x02])
                    .collect::<Vec<_>>()
                    .as_slice()
            ),
            None
        );
        assert_eq!(take(&mut [0xff; 11].as_slice()), None);
    }
}

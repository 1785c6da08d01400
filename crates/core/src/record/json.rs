//! What JSON values may not be, so that whoever reads them can take them apart.

use super::InvalidRecord;
use crate::types::limits;

/// Checks what skipping over a value leaves unchecked: nesting, and surrogate escapes that are not
/// pairs (which could never be read back as text). The value is known to be JSON otherwise.
pub fn check_json(json: &str) -> Result<(), InvalidRecord> {
    let bytes = json.as_bytes();
    let (mut at, mut depth, mut in_string) = (0, 0, false);
    while let Some(&byte) = bytes.get(at) {
        match (in_string, byte) {
            (_, b'"') => in_string = !in_string,
            (true, b'\\') => {
                if let Some(unit) = escaped_unit(bytes, at) {
                    let is_pair = (0xd800..0xdc00).contains(&unit)
                        && escaped_unit(bytes, at + 6)
                            .is_some_and(|low| (0xdc00..0xe000).contains(&low));
                    if (0xd800..0xe000).contains(&unit) && !is_pair {
                        return Err(InvalidRecord::HalfSurrogate);
                    }
                    at += if is_pair { 11 } else { 5 };
                } else {
                    at += 1;
                }
            }
            (false, b'[' | b'{') => {
                depth += 1;
                if limits::JSON_DEPTH < depth {
                    return Err(InvalidRecord::TooDeep);
                }
            }
            (false, b']' | b'}') => depth -= 1,
            _ => {}
        }
        at += 1;
    }
    Ok(())
}

/// The code unit of the `\uXXXX` that begins at `at`.
fn escaped_unit(bytes: &[u8], at: usize) -> Option<u16> {
    let digits = bytes.get(at..at + 6)?.strip_prefix(b"\\u")?;
    u16::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
}

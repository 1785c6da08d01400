//! What JSON values may not be, so that whoever reads them can take them apart.

use bytes::Bytes;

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

/// Whether `text` is a JSON object or array that a record may hold. Other text costs a look at its first
/// character. A number or a quoted word is as likely to be meant as text.
pub fn is_json_document(text: &str) -> bool {
    matches!(text.trim_ascii_start().as_bytes(), [b'{' | b'[', ..])
        && super::is_json(text)
        && check_json(text).is_ok()
}

/// The JSON text with `\ufffd` in place of each escaped half of a surrogate pair. Such a half remains when JavaScript
/// cuts a string inside an emoji, and many parsers refuse it. Text without one is returned without a copy.
pub fn well_formed_json(json: Bytes) -> Bytes {
    replace_half_surrogates(&json, REPLACEMENT_ESCAPE).map_or(json, Bytes::from)
}

/// The escape of U+FFFD, the replacement character.
pub const REPLACEMENT_ESCAPE: &[u8; 6] = br"\ufffd";

/// The JSON text with the escape `with` in place of each half of a surrogate pair. None if it has no such half.
pub fn replace_half_surrogates(json: &[u8], with: &[u8; 6]) -> Option<Vec<u8>> {
    if !may_have_surrogates(json) {
        return None;
    }
    let (mut at, mut replaced) = (0, None);
    let next_escape =
        |from: usize| Some(from + json.get(from..)?.iter().position(|it| *it == b'\\')?);
    while let Some(escape) = next_escape(at) {
        let is_before_low = || matches!(escaped_unit(json, escape + 6), Some(0xdc00..0xe000));
        at = match escaped_unit(json, escape) {
            Some(0xd800..0xdc00) if is_before_low() => escape + 12,
            Some(0xd800..0xe000) => {
                let copy = replaced.get_or_insert_with(|| json.to_vec());
                copy[escape..escape + 6].copy_from_slice(with);
                escape + 6
            }
            _ => escape + 2,
        };
    }
    replaced
}

/// Whether `\ud` occurs. Every write passes here, so the loop has no branch and is vectorised.
fn may_have_surrogates(json: &[u8]) -> bool {
    let (Some(second), Some(third)) = (json.get(1..), json.get(2..)) else {
        return false;
    };
    let triples = json.iter().zip(second).zip(third);
    json.contains(&b'\\')
        && triples.fold(false, |found, ((slash, u), d)| {
            found | ((*slash == b'\\') & (*u == b'u') & ((*d | 0x20) == b'd'))
        })
}

/// The code unit of the `\uXXXX` that begins at `at`.
fn escaped_unit(bytes: &[u8], at: usize) -> Option<u16> {
    let digits = bytes.get(at..at + 6)?.strip_prefix(b"\\u")?;
    u16::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{BatchBuilder, Codec, Format, Producer, Record};
    use crate::types::{Timestamp, TopicSettings};

    #[test]
    fn only_the_halves_of_surrogate_pairs_are_replaced() {
        for (json, wanted) in [
            (r#""a\ud83d""#, r#""a\ufffd""#),
            (r#"{"\uDE00":"\uD83D\n"}"#, r#"{"\ufffd":"\ufffd\n"}"#),
            (r#""\ude00\ud83d""#, r#""\ufffd\ufffd""#),
            (r#""\ud83d\ud83d\ude00""#, r#""\ufffd\ud83d\ude00""#),
            (r#""\\ud83d\ude00""#, r#""\\ud83d\ufffd""#),
            (r#""\\\ud83d\u0041""#, r#""\\\ufffd\u0041""#),
            (r#""\\ud83d \ud7ff""#, r#""\\ud83d \ud7ff""#),
        ] {
            assert_eq!(well_formed_json(json.into()), wanted);
            assert_eq!(check_json(wanted), Ok(()));
            for end in 0..json.len() {
                assert_eq!(well_formed_json(json[..end].into()).len(), end);
            }
        }
    }

    #[test]
    fn a_batch_is_admitted_with_the_halves_in_its_json_values_replaced() {
        let (now, half) = (Timestamp(1), r#"["\ud83d"]"#);
        let mut builder = BatchBuilder::marked(64, crate::record::Extension::default());
        for format in [Format::Text, Format::Json, Format::Json] {
            let record = Record::text(half);
            builder.push(&Record { format, ..record }, now);
        }
        let batch = builder.build(Codec::None, Producer::default()).unwrap();
        let admitted = batch.admit(&TopicSettings::default(), now, |_| Ok(()));
        let admitted = admitted.unwrap();
        let unpacked = admitted.unpack().unwrap();
        let values = unpacked.records().map(|it| it.unwrap().value.unwrap());
        let wanted = [half, r#"["\ufffd"]"#, r#"["\ufffd"]"#].map(str::as_bytes);
        assert_eq!(values.collect::<Vec<_>>(), wanted);
    }
}

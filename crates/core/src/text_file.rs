//! Small text files that an operator writes, such as passwords, settings and PEM.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Largest file; room for a bundle of all public CAs.
const MAX_BYTES: u64 = 4 * 1024 * 1024;

fn invalid(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

fn read_raw(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let length = File::open(path)?
        .take(MAX_BYTES + 1)
        .read_to_end(&mut bytes)?;
    if MAX_BYTES < length as u64 {
        return Err(invalid("the file is larger than 4 MiB"));
    }
    Ok(bytes)
}

/// Reads a file and [decodes](decode) it. Blocking.
pub fn read(path: &Path) -> io::Result<String> {
    decode(read_raw(path)?)
}

/// A file's text without its byte order mark. It is UTF-8, or UTF-16 as PowerShell writes it.
pub fn decode(mut bytes: Vec<u8>) -> io::Result<String> {
    let utf16 = |text: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, rest) = text.as_chunks::<2>();
        let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
        match String::from_utf16(&units) {
            Ok(text) if rest.is_empty() => Ok(text),
            _ => Err(invalid("the file is not valid UTF-16")),
        }
    };
    match bytes.as_slice() {
        [0xff, 0xfe, text @ ..] => return utf16(text, u16::from_le_bytes),
        [0xfe, 0xff, text @ ..] => return utf16(text, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, ..] => drop(bytes.drain(..3)),
        _ => {}
    }
    String::from_utf8(bytes).map_err(|_| invalid("the file is not UTF-8 text"))
}

/// The bytes that add `text` to a file with these contents, in the file's encoding.
pub fn encode_like(contents: &[u8], text: &str) -> Vec<u8> {
    match contents {
        [0xff, 0xfe, ..] => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        [0xfe, 0xff, ..] => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        _ => text.into(),
    }
}

/// Reads a PEM file and [normalizes](normalize_pem) it. Blocking.
pub fn read_pem(path: &Path) -> io::Result<String> {
    Ok(normalize_pem(&read_raw(path)?))
}

/// PEM text that a strict parser reads, however its parts were saved and concatenated.
pub fn normalize_pem(bytes: &[u8]) -> String {
    // PEM is ASCII, so this removes every byte order mark and decodes UTF-16, even if only some parts are in it.
    let ascii = bytes.iter().filter(|byte| (1..0x80).contains(*byte));
    let text: String = ascii.copied().map(char::from).collect();
    // A certificate that was commented out must stay so.
    let lines = text.split(['\r', '\n']).map(str::trim);
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    let mut pem = String::with_capacity(text.len());
    for mut line in lines {
        // A part without a final newline puts its last line and the next part's first line together.
        if let Some(at) = line.find("-----BEGIN ").filter(|at| 0 < *at) {
            pem.extend([&line[..at], "\n"]);
            line = &line[at..];
        }
        pem.extend([line, "\n"]);
    }
    pem
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The starts of files in UTF-8 without and with a byte order mark, and in both kinds of UTF-16.
    const MARKS: [&[u8]; 4] = [b"", b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff"];

    fn saved(mark: &[u8], text: &str) -> Vec<u8> {
        [mark, &encode_like(mark, text)].concat()
    }

    #[test]
    fn text_is_the_same_in_every_encoding() {
        for mark in MARKS {
            assert_eq!(decode(saved(mark, "Köln\r\n")).unwrap(), "Köln\r\n");
        }
        assert_eq!(saved(b"\xff\xfe", "ö"), b"\xff\xfe\xf6\0");
        for bytes in [&b"K\xf6ln"[..], b"\xff\xfea"] {
            assert!(decode(bytes.into()).is_err());
        }
    }

    #[test]
    fn pem_is_the_same_however_it_was_concatenated() {
        let part = "-----BEGIN X-----\nAA==\n-----END X-----\n";
        let forms = [part, part.trim_end(), &part.replace('\n', " \r\n\t")];
        let parts = forms
            .map(|form| MARKS.map(|mark| saved(mark, form)))
            .concat();
        for first in &parts {
            for second in &parts {
                let joined = [&first[..], second].concat();
                assert_eq!(normalize_pem(&joined), part.repeat(2), "{joined:?}");
            }
        }
        assert!(!normalize_pem(format!("# {part}").as_bytes()).contains("BEGIN"));
    }
}

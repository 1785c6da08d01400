//! Text files as people save them: records, passwords, settings and PEM.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use encoding_rs::{DecoderResult, UTF_8};
use zeroize::Zeroizing;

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

/// The text of a whole file, as a [`Decoder`] reads it.
pub fn decode(bytes: Vec<u8>) -> io::Result<String> {
    // The file may be a secret.
    Decoder::default().decode(&Zeroizing::new(bytes), true)
}

/// Decodes a stream of UTF-8, or of UTF-16 with a byte order mark, and drops the marks.
pub struct Decoder {
    inner: encoding_rs::Decoder,
    line_feeds: usize,
    follows_line_feed: bool,
    keeps_later_marks: bool,
}

impl Default for Decoder {
    fn default() -> Self {
        Self {
            inner: UTF_8.new_decoder(),
            line_feeds: 0,
            follows_line_feed: false,
            keeps_later_marks: false,
        }
    }
}

impl Decoder {
    /// For a format in which a line can begin inside a value. Its parser must drop the marks of joined files.
    pub fn keeping_later_marks() -> Self {
        Self {
            keeps_later_marks: true,
            ..Self::default()
        }
    }

    fn restart(&mut self) {
        *self = Self {
            keeps_later_marks: self.keeps_later_marks,
            ..Self::default()
        };
    }

    /// The characters that are complete with this chunk. After the last one, a new stream starts.
    ///
    /// # Errors
    /// If the bytes are not text. The error names the line.
    pub fn decode(&mut self, chunk: &[u8], is_last: bool) -> io::Result<String> {
        let inner = &mut self.inner;
        let room = inner.max_utf8_buffer_length_without_replacement(chunk.len());
        let mut text = String::with_capacity(room.ok_or(io::ErrorKind::OutOfMemory)?);
        let (result, _) = inner.decode_to_string_without_replacement(chunk, &mut text, is_last);
        let nul = text.find('\0');
        self.line_feeds += text[..nul.unwrap_or(text.len())].matches('\n').count();
        if nul.is_some() || result != DecoderResult::InputEmpty {
            let why = match nul {
                Some(_) => "has a NUL byte, as UTF-16 without a byte order mark does".to_owned(),
                None => format!("is not {}", inner.encoding().name()),
            };
            let line = self.line_feeds + 1;
            self.restart();
            return Err(invalid(&format!(
                "line {line}: the text {why}; save it as UTF-8"
            )));
        }
        // Files that were concatenated have a mark at the start of each.
        if !self.keeps_later_marks && text.contains('\u{feff}') {
            let start = text.strip_prefix('\u{feff}');
            let start = start.filter(|_| self.follows_line_feed).unwrap_or(&text);
            text = start.replace("\n\u{feff}", "\n");
        }
        if is_last {
            self.restart();
        } else if !text.is_empty() {
            self.follows_line_feed = text.ends_with('\n');
        }
        Ok(text)
    }
}

/// A secret without what a file adds to it: a byte order mark, the line end and blank lines. Spaces on its
/// own line are part of it.
pub fn trim_secret(text: &str) -> &str {
    let text = text.trim_start_matches('\u{feff}');
    let end = text.trim_ascii_end().len();
    let text = &text[..text[end..]
        .find(['\r', '\n'])
        .map_or(text.len(), |at| end + at)];
    let start = text.len() - text.trim_ascii_start().len();
    &text[text[..start].rfind(['\r', '\n']).map_or(0, |at| at + 1)..]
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
    }

    #[test]
    fn a_stream_may_be_cut_anywhere_and_join_several_files() {
        for (mark, step) in MARKS.iter().flat_map(|it| [(it, 1), (it, 3), (it, 99)]) {
            let (mut decoder, bytes) = (Decoder::default(), saved(mark, "a\n\u{feff}Ł🦀\n"));
            let chunks = bytes.chunks(step);
            let text = String::from_iter(chunks.map(|it| decoder.decode(it, false).unwrap()));
            assert_eq!(text, "a\nŁ🦀\n");
            assert_eq!(decoder.decode(&[], true).unwrap(), "");
        }
    }

    #[test]
    fn what_is_not_text_is_refused_with_its_line() {
        for (bytes, expected) in [
            (&b"a\nK\xf6ln\n"[..], "line 2: the text is not UTF-8"),
            (b"\xff\xfe\n\0\0\xdc", "line 2: the text is not UTF-16LE"),
            (b"\xff\xfea", "line 1: the text is not UTF-16LE"),
            (b"a\nb\0\n\0", "line 2: the text has a NUL"),
            (b"\xff\xfe\0\0a\0\0\0", "line 1: the text has a NUL"),
        ] {
            let error = decode(bytes.into()).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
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

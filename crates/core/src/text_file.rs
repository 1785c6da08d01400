//! Small text files that an operator writes, such as passwords and PEM.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Largest file; room for a bundle of all public CAs.
const MAX_BYTES: u64 = 1024 * 1024;

/// Reads a file and drops its byte order mark. UTF-16, which PowerShell writes, is converted to UTF-8. Blocking.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    let invalid = |why| io::Error::new(io::ErrorKind::InvalidData, why);
    let mut bytes = Vec::new();
    let length = File::open(path)?
        .take(MAX_BYTES + 1)
        .read_to_end(&mut bytes)?;
    if MAX_BYTES < length as u64 {
        return Err(invalid("the file is larger than 1 MiB"));
    }
    let utf16 = |text: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, rest) = text.as_chunks::<2>();
        let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
        match String::from_utf16(&units) {
            Ok(text) if rest.is_empty() => Ok(text.into_bytes()),
            _ => Err(invalid("the file is not valid UTF-16")),
        }
    };
    match bytes.as_slice() {
        [0xef, 0xbb, 0xbf, text @ ..] => Ok(text.to_vec()),
        [0xff, 0xfe, text @ ..] => utf16(text, u16::from_le_bytes),
        [0xfe, 0xff, text @ ..] => utf16(text, u16::from_be_bytes),
        _ => Ok(bytes),
    }
}

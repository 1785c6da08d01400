//! Reads passwords and tokens from the terminal or from stdin, never from the command line.

use std::cell::RefCell;
use std::io::{IsTerminal, Read, Write};

use pilgrimage::types::Secret;
use pilgrimage_core::text_file::{self, Decoder};

use crate::failure::Failure;

/// Longest line that is read. An OIDC token can have several KiB.
const LINE_BYTES_MAX: usize = 64 * 1024;

thread_local! {
    /// Decodes stdin. Only the first line shows the encoding, and `passwd` reads two.
    static DECODER: RefCell<Decoder> = RefCell::default();
}

pub(crate) fn is_interactive() -> bool {
    std::io::stdin().is_terminal()
}

/// Prompts on a terminal for a line that is not secret.
pub(crate) fn text(label: &str) -> Result<String, Failure> {
    write!(std::io::stderr(), "{label}: ")?;
    let mut line = String::new();
    std::io::stdin().read_line(&mut line)?;
    Ok(line.trim().to_owned())
}

/// Prompts without echo on a terminal. Otherwise reads the next line of stdin, if `from_stdin` allows it.
pub(crate) fn secret(label: &str, from_stdin: bool) -> Result<Secret, Failure> {
    let what = label.to_lowercase();
    let secret = match (is_interactive(), from_stdin) {
        (true, _) => rpassword::prompt_password(format!("{label}: "))
            .map_err(|error| Failure::failed(format!("read the {what}: {error}")))?,
        (false, true) => line(label)?,
        (false, false) => {
            return Err(
                Failure::usage(format!("there is no terminal to prompt for the {what}"))
                    .hint("--password-stdin reads it from stdin"),
            );
        }
    };
    match secret.is_empty() {
        true => Err(Failure::usage(format!("the {what} is empty"))),
        false => Ok(secret.into()),
    }
}

/// Prompts for one secret on a terminal. Otherwise each line of stdin is one.
pub(crate) fn secrets(label: &str) -> Result<Vec<Secret>, Failure> {
    if is_interactive() {
        return Ok(vec![secret(label, true)?]);
    }
    let mut input = Vec::new();
    let read = std::io::stdin()
        .take(LINE_BYTES_MAX as u64)
        .read_to_end(&mut input);
    read.map_err(|error| Failure::failed(format!("read stdin: {error}")))?;
    let text =
        text_file::decode(input).map_err(|error| Failure::usage(format!("stdin: {error}")))?;
    Ok(text
        .lines()
        .filter(|it| !it.trim().is_empty())
        .map(Secret::from)
        .collect())
}

/// A new password. On a terminal it is typed twice.
pub(crate) fn new_password(from_stdin: bool) -> Result<Secret, Failure> {
    let password = secret("New password", from_stdin)?;
    if is_interactive() && secret("New password again", from_stdin)? != password {
        return Err(Failure::failed("the passwords do not match"));
    }
    Ok(password)
}

/// The next line of stdin, which is UTF-8 or UTF-16, without its line ending. Spaces are kept, since a password may end in one.
fn line(label: &str) -> Result<String, Failure> {
    let cannot = |why: String| {
        Failure::usage(format!(
            "read the {} from stdin: {why}",
            label.to_lowercase()
        ))
    };
    let mut line = String::new();
    let mut stdin = std::io::stdin().lock();
    // Byte by byte, so that the next line stays in the buffer of stdin.
    while !line.ends_with('\n') {
        let mut byte = [0];
        let count = stdin
            .read(&mut byte)
            .map_err(|error| cannot(error.to_string()))?;
        let decoded = DECODER.with_borrow_mut(|decoder| decoder.decode(&byte[..count], count == 0));
        line += &decoded.map_err(|error| cannot(error.to_string()))?;
        if LINE_BYTES_MAX < line.len() {
            return Err(cannot("the line is longer than 64 KiB".into()));
        }
        if count == 0 {
            break;
        }
    }
    let line = line.lines().next().unwrap_or_default();
    Ok(line.trim_end_matches('\r').to_owned())
}

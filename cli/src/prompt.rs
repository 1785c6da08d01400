//! Reads passwords and tokens from the terminal or from stdin, never from the command line.

use std::io::{BufRead, IsTerminal, Read, Write};

use pilgrimage::types::Secret;

use crate::failure::Failure;

/// Longest line that is read. An OIDC token can have several KiB.
const LINE_BYTES_MAX: u64 = 64 * 1024;

pub(crate) fn is_interactive() -> bool {
    std::io::stdin().is_terminal()
}

/// Prompts for a line that is not secret.
pub(crate) fn text(label: &str) -> Result<String, Failure> {
    write!(std::io::stderr(), "{label}: ")?;
    Ok(line(label)?.trim().to_owned())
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

/// A new password. On a terminal it is typed twice.
pub(crate) fn new_password(from_stdin: bool) -> Result<Secret, Failure> {
    let password = secret("New password", from_stdin)?;
    if is_interactive() && secret("New password again", from_stdin)? != password {
        return Err(Failure::failed("the passwords do not match"));
    }
    Ok(password)
}

/// The next line of stdin without its line ending or a byte order mark. Spaces are kept, since a password may end in one.
fn line(label: &str) -> Result<String, Failure> {
    let cannot = |why: String| {
        Failure::usage(format!(
            "read the {} from stdin: {why}",
            label.to_lowercase()
        ))
    };
    let mut line = String::new();
    let mut stdin = std::io::stdin().lock().take(LINE_BYTES_MAX);
    stdin
        .read_line(&mut line)
        .map_err(|error| cannot(error.to_string()))?;
    if stdin.limit() == 0 {
        return Err(cannot("the line is longer than 64 KiB".into()));
    }
    let line = line.strip_prefix('\u{feff}').unwrap_or(&line);
    let line = line.strip_suffix('\n').unwrap_or(line);
    Ok(line.strip_suffix('\r').unwrap_or(line).to_owned())
}

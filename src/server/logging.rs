//! The process's log.

use std::io;

use tracing_subscriber::EnvFilter;

use crate::config::LogFormat;

/// Libraries of which only errors are told. What openraft refuses, such as a second change of
/// members at once, is not one: whoever asked gets it as an answer.
const QUIET: &str =
    "openraft=error,openraft::raft::api::management=off,chitchat=error,object_store=warn";

/// Sends log lines to stderr. Called twice, the first call counts.
pub fn log_to_stderr(format: LogFormat, level: &str) {
    // What libraries tell of their inner life is for those who ask for it by name.
    let filter = EnvFilter::builder().parse_lossy(format!("{QUIET},{level}"));
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        // It would be told to stderr, too, and panic where that is closed.
        .log_internal_errors(false)
        .with_writer(io::stderr);
    // Fails only if log lines go somewhere already.
    let _ = match format {
        LogFormat::Text => lines
            .with_ansi(io::IsTerminal::is_terminal(&io::stderr()))
            .try_init(),
        LogFormat::Json => lines.json().try_init(),
    };
}

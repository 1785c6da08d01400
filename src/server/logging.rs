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
    let level = with_moved_targets(&with_crate_targets(level));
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

/// Adds the real target for each directive that names a module by its path in this crate, such as
/// `pilgrimage::broker=debug`. The original stays, because the modules of the command have such targets.
fn with_crate_targets(filter: &str) -> String {
    let translated = filter.split(',').filter_map(|directive| {
        let path = directive.trim().strip_prefix("pilgrimage::")?;
        let module = path.split([':', '=', '[']).next()?;
        let prefix = match module {
            "api" | "broker" | "client" | "cluster" | "http" | "metadata" | "schema"
            | "storage" => "pilgrimage_",
            "controller" | "coordinator" | "membership" | "node" | "partition" | "replica" => {
                "pilgrimage_node::"
            }
            _ => "pilgrimage_core::",
        };
        Some(format!(",{prefix}{path}"))
    });
    filter.to_owned() + &translated.collect::<String>()
}

/// Targets of earlier releases, and the crates that now hold their code.
const MOVED: [(&str, &str); 8] = [
    ("pilgrimage_broker", "pilgrimage_messaging"),
    ("pilgrimage_broker", "pilgrimage_push"),
    ("pilgrimage_broker", "pilgrimage_schedules"),
    ("pilgrimage_broker", "pilgrimage_admin"),
    ("pilgrimage_broker::subscriptions", "pilgrimage_push"),
    ("pilgrimage_broker::schedules", "pilgrimage_schedules"),
    ("pilgrimage_broker::admin", "pilgrimage_admin"),
    ("pilgrimage_delivery", "pilgrimage_push"),
];

/// Adds the new targets for each directive that names one of [`MOVED`].
fn with_moved_targets(filter: &str) -> String {
    let translated = filter.split(',').flat_map(|directive| {
        let translate = |(old, new)| Some(format!(",{new}{}", directive.trim().strip_prefix(old)?));
        MOVED.map(translate).into_iter().flatten()
    });
    filter.to_owned() + &translated.collect::<String>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_follow_code_that_has_left_the_broker() {
        assert_eq!(
            with_moved_targets("info,pilgrimage_node"),
            "info,pilgrimage_node"
        );
        for (given, added) in [
            ("pilgrimage_broker=debug", "pilgrimage_admin=debug"),
            (
                "warn,pilgrimage_broker::write",
                "pilgrimage_messaging::write",
            ),
            (
                "pilgrimage_broker::subscriptions::delivery=off",
                "pilgrimage_push::delivery=off",
            ),
        ] {
            let filter = with_moved_targets(given);
            assert!(filter.split(',').any(|it| it == added), "{filter}");
        }
    }

    #[test]
    fn filters_name_modules_as_before_the_split_into_crates() {
        assert_eq!(
            with_crate_targets("info,pilgrimage=debug"),
            "info,pilgrimage=debug"
        );
        for (given, added) in [
            (
                "pilgrimage::broker::write=debug",
                "pilgrimage_broker::write=debug",
            ),
            ("warn,pilgrimage::replica", "pilgrimage_node::replica"),
            (
                "pilgrimage::tasks[task]=off",
                "pilgrimage_core::tasks[task]=off",
            ),
        ] {
            assert_eq!(with_crate_targets(given), format!("{given},{added}"));
        }
    }
}

//! The rows inside `crates/messaging/src/`, and what protocols and the command line may name.

use std::collections::BTreeMap;

use super::source::{self, Source, find_word, first_word, line, names_after};

/// The row of every part. A part uses only lower rows; those of the top row may use each other.
const ROWS: &[(&str, u8)] = &[
    ("connections", 0),
    ("error", 0),
    ("budget", 1),
    ("objects", 2),
    ("coordinators", 3),
    ("schemas", 3),
    ("topics", 4),
    ("read", 5),
    ("enforcement", 6),
    ("write", 7),
    ("local", 8),
    ("groups", 8),
    ("queues", 9),
    ("dead_letters", 10),
    ("transactions", 11),
    ("consumers", 11),
    ("retention_floor", 11),
    ("auth", 12),
    ("kafka_transactions", 12),
    ("jobs", 13),
    ("kafka_groups", 13),
    ("move_tasks", 13),
    ("mirrors", 13),
    ("definitions", 13),
    ("coordinator_host", TOP),
    ("features", TOP),
    ("deduplication", TOP),
    ("memory", TOP),
    ("peer_server", TOP),
];
const TOP: u8 = 14;

fn row(part: &str) -> Option<u8> {
    let found = ROWS.iter().find(|(name, _)| *name == part);
    found.map(|(_, row)| *row)
}

/// The part that a file belongs to; none for tests and for the facade itself.
fn part(source: &Source) -> Option<&str> {
    let part = first_word(source.path.strip_prefix("crates/messaging/src/")?);
    (part != "lib" && !source.product.is_empty()).then_some(part)
}

fn violations(sources: &[Source]) -> Vec<String> {
    let files = || sources.iter().filter_map(|file| Some((part(file)?, file)));
    let mut items: BTreeMap<&str, &str> = ROWS.iter().map(|(part, _)| (*part, *part)).collect();
    for facade in sources
        .iter()
        .filter(|s| s.path == "crates/messaging/src/lib.rs")
    {
        for export in facade.product.split("pub use ").skip(1) {
            let part = first_word(export);
            // Another crate's module may have the name of a part.
            if row(part).is_none() {
                continue;
            }
            let names = names_after(&export[..export.find(';').unwrap() + 1], "::");
            items.extend(names.map(|(_, name)| (name, part)));
        }
    }

    let mut found = Vec::new();
    for (from, file) in files() {
        let Some(own) = row(from) else {
            found.push(format!("{}: {from} has no row", file.path));
            continue;
        };
        let code = &file.product;
        let imports = names_after(code, "crate::")
            .chain(names_after(code, "super::").filter(|_| file.is_top_module()))
            .filter_map(|(at, name)| Some((at, name, *items.get(name)?)));
        for (at, name, to) in imports {
            if to != from && own != TOP && row(to).is_some_and(|row| own <= row) {
                let place = format!("{}:{}", file.path, line(code, at));
                found.push(format!("{place}: {from} may not use {name} of {to}"));
            }
        }
    }
    found
}

#[test]
fn the_parts_of_messaging_use_only_lower_rows() {
    assert_eq!(violations(&source::all()), [""; 0]);
}

#[test]
fn imports_and_re_exports_that_point_up_or_sideways_are_found() {
    let sources = [
        (
            "lib",
            "pub use groups::{Place, Poll}; pub use features::Messaging; pub use pilgrimage_core::read::Y;",
        ),
        ("groups/poll", "use crate::read::Reader;"),
        ("read/mod", "use super::{Poll, topics};"),
        ("local/a", "use crate::groups::X;\nuse crate::Messaging;"),
        ("other", "fn f() {}"),
    ];
    let sources =
        sources.map(|(path, text)| Source::new(&format!("crates/messaging/src/{path}.rs"), text));
    assert_eq!(
        violations(&sources),
        [
            "crates/messaging/src/read/mod.rs:1: read may not use Poll of groups",
            "crates/messaging/src/local/a.rs:1: local may not use groups of groups",
            "crates/messaging/src/local/a.rs:2: local may not use Messaging of features",
            "crates/messaging/src/other.rs: other has no row",
        ]
    );
}

/// The files in these folders whose product code has one of the words.
fn naming(folders: &[&str], words: &[&str]) -> Vec<String> {
    let mut sources = source::all();
    sources.retain(|it| folders.iter().any(|folder| it.path.starts_with(folder)));
    assert!(!sources.is_empty());
    sources.retain(|it| {
        words
            .iter()
            .any(|word| find_word(&it.product, word).next().is_some())
    });
    sources.into_iter().map(|it| it.path).collect()
}

#[test]
fn protocols_have_no_broker_or_node_with_which_to_bypass_admission() {
    assert_eq!(
        naming(
            &["crates/http/src/", "crates/kafka/src/", "crates/sqs/src/"],
            &[
                "Broker",
                "Brokers",
                "pilgrimage_node",
                "pilgrimage_messaging"
            ]
        ),
        [""; 0]
    );
}

#[test]
fn what_commands_share_imports_no_command() {
    let shared = [
        "cli/src/connection/",
        "cli/src/input/",
        "cli/src/output/",
        "cli/src/failure.rs",
    ];
    assert_eq!(naming(&shared, &["commands"]), [""; 0]);
}

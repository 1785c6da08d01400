//! Every example runs to its end by itself and proves what it says it proves.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

/// Where the examples are built. After a whole `cargo test`, Cargo has nothing to do here, but a run of these tests
/// alone must not use stale programs. The variables that Cargo sets for a test are removed, because `ring` and all
/// that depends on it are built again when `CARGO_MANIFEST_DIR` or `OUT_DIR` changes.
static EXAMPLES: LazyLock<PathBuf> = LazyLock::new(|| {
    let tests = std::env::current_exe().unwrap();
    // This program is PROFILE/build/PACKAGE/HASH/out/NAME.
    let profile = tests.ancestors().nth(5).unwrap();
    let mut build = Command::new(env!("CARGO"));
    build
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .args(["build", "--examples", "--locked"]);
    let told = std::env::vars_os().map(|(name, _)| name);
    let told = told.filter(|name| {
        let name = name.to_string_lossy();
        name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") || name == "OUT_DIR"
    });
    told.for_each(|name| {
        build.env_remove(name);
    });
    if !profile.ends_with("debug") {
        build.arg("--profile").arg(profile.file_name().unwrap());
    }
    let built = build.output().unwrap();
    assert!(
        built.status.success(),
        "{}",
        String::from_utf8_lossy(&built.stderr)
    );
    profile.join("examples")
});

/// Runs an example and checks that it prints these lines, in this order, and nothing on stderr.
/// `..` in an expected line stands for anything (a time that was measured).
fn proves(name: &str, expected: &[&str]) {
    let output = Command::new(EXAMPLES.join(name))
        .env_remove("RUST_LOG")
        .output()
        .unwrap();
    let stdout = String::from_utf8(output.stdout).unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(
        output.status.success(),
        "{name}: {}\n{stdout}{stderr}",
        output.status
    );
    let lines: Vec<&str> = stdout.lines().collect();
    assert!(
        lines.len() == expected.len()
            && lines
                .iter()
                .zip(expected)
                .all(|(line, wanted)| matches(line, wanted)),
        "{name} printed {lines:#?}, expected {expected:#?}"
    );
    assert_eq!(stderr, "", "{name}");
}

fn matches(line: &str, wanted: &str) -> bool {
    match wanted.split_once("..") {
        None => line == wanted,
        Some((before, after)) => {
            before.len() + after.len() <= line.len()
                && line.starts_with(before)
                && line.ends_with(after)
        }
    }
}

#[test]
fn every_example_is_run_here() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR"));
    let source = std::fs::read_to_string(dir.join("tests/examples.rs")).unwrap();
    for entry in std::fs::read_dir(dir.join("examples")).unwrap() {
        let path = entry.unwrap().path();
        // These are programs in Python and JavaScript, which `tests/it/cli/guides.rs` and `tests/it/clients/` run.
        if ["billing", "django", "express", "jobs", "live_page", "shop"]
            .iter()
            .any(|it| path.ends_with(it))
        {
            continue;
        }
        let name = path.file_stem().unwrap().to_str().unwrap();
        assert!(source.contains(&format!("\"{name}\"")), "{name} is not run");
    }
}

#[test]
fn a_message_is_sent_received_and_survives_a_restart() {
    proves(
        "simple_send_receive",
        &[
            "created greetings with 3 partitions",
            "acknowledged in partition 0 at offset 1",
            "received Some(\"Hello, World!\")",
            "received Some(\"Hello again!\") after a restart",
            "nothing is left to receive",
        ],
    );
}

#[test]
fn each_kind_of_credential_authenticates_until_it_is_revoked() {
    proves(
        "authentication",
        &[
            "password: ada with roles [\"consumer\"]",
            "wrong password: refused, the user name or the password is wrong",
            "session: ada with roles [\"consumer\"]",
            "session after logout: refused, the session has ended; log in again",
            "API key: ada with roles [\"consumer\"]",
            "revoked API key: refused, the API key is not valid",
        ],
    );
}

#[test]
fn an_authenticated_handle_has_only_the_rights_of_its_user() {
    proves(
        "authenticated_send_receive",
        &[
            "shop sent offset 0",
            "billing received order 17",
            "refused: user shop may not read topic orders",
            "refused: user billing may not write topic orders",
            "refused: user shop may not create topic orders.eu, which does not exist",
            "refused: the password has changed, or the user was deleted",
        ],
    );
}

#[test]
fn many_messages_come_once_and_in_order_under_each_key() {
    proves(
        "many_messages",
        &[
            "sent 100000 messages in .., each on stable storage when acknowledged",
            "received 100000 messages in ..",
            "every message came once, and in order under each of 1000 keys",
        ],
    );
}

#[test]
fn what_is_sent_again_is_there_once_even_after_it_is_deleted() {
    proves(
        "exactly_once",
        &[
            "order-17 is at offset 0, appended now: true, false",
            "1000 messages sent 3 times each: 1000 are there",
            "in the order in which they were sent",
            "after a restart, with every message deleted: offset 0, appended now: false",
        ],
    );
}

#[test]
fn threads_share_a_broker_and_each_message_is_received_by_one_of_them() {
    proves(
        "several_threads",
        &["4 threads sent 200 messages, 4 threads received each of them exactly once"],
    );
}

#[test]
fn sealed_values_are_opaque_to_the_broker_and_its_disk() {
    proves(
        "encryption",
        &[
            "the broker holds 53 sealed bytes",
            "the consumer opened \"the vault opens at 04:17\"",
            "another key does not open it",
            "a changed byte does not open",
            "no file of the broker holds the plaintext",
        ],
    );
}

#[test]
fn subscribers_see_everything_from_where_they_began() {
    proves(
        "publish_subscribe",
        &[
            "published 102 at offset 2",
            "published 103 at offset 3",
            "the subscriber from the beginning saw 100, 101, 102, 103",
            "the subscriber from now on saw 102, 103",
            "the topic is deleted and its subscriptions have ended",
        ],
    );
}

#[test]
fn members_of_a_group_share_the_work_and_take_over_what_others_leave() {
    proves(
        "consumer_group",
        &[
            "a member took 20 orders and died",
            "200 orders of 10 customers are billed",
            "each customer's in their order: true",
        ],
    );
}

#[test]
fn messages_of_a_queue_are_accepted_given_back_or_rejected() {
    proves(
        "work_queue",
        &[
            "ada (delivery 1): Accept",
            "bob (delivery 1): Release { delay_ms: Some(0) }",
            "not an address (delivery 1): Reject { reason: \"no such address\" }",
            "carl (delivery 1): Accept",
            "bob (delivery 2): Accept",
            "dead letter: no such address",
        ],
    );
}

#[test]
fn a_receiver_verifies_pushed_records_and_gets_a_failed_one_again() {
    proves(
        "push_subscription",
        &[
            "accepted order 1",
            "failed to process order 2",
            "accepted order 2",
            "accepted order 3",
            "refused a request with an invalid signature",
            "a test delivery signed with a new secret got status 401",
        ],
    );
}

#[test]
fn what_is_read_and_what_is_made_of_it_are_one_step() {
    proves(
        "exactly_once_pipeline",
        &["10 workers, 100 squares of 100 numbers"],
    );
}

#[test]
fn a_schema_evolves_and_a_topic_enforces_it() {
    proves(
        "schema_evolution",
        &[
            "version 1 has id 1",
            "incompatible: reader field currency has no default..",
            "registration refused with error code 409",
            "version 2 has id 2",
            r#"accepted {"id":2,"currency":"CHF"}"#,
            r#"refused {"id":"three"}: .."#,
        ],
    );
}

//! Suites in other languages as one test for each file, page or case, so that no test runs for minutes.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::ROOT;

/// Declares a test for each name, which calls `run` with that name, and the constant `LISTED` with all names.
macro_rules! one_test_each {
    ($run:ident: $($name:ident),+ $(,)?) => {
        const LISTED: &[&str] = &[$(stringify!($name)),+];

        $(#[test]
        fn $name() {
            $run(stringify!($name));
        })+
    };
}
pub(crate) use one_test_each;

/// Fails unless the same names exist and have a test.
pub(crate) fn assert_listed(listed: &[impl AsRef<str>], existing: &[String]) {
    let listed = BTreeSet::from_iter(listed.iter().map(|name| name.as_ref()));
    let existing = BTreeSet::from_iter(existing.iter().map(String::as_str));
    let differing = Vec::from_iter(listed.symmetric_difference(&existing));
    assert!(
        differing.is_empty(),
        "these have no test, or no longer exist: {differing:?}"
    );
}

/// What is between `prefix` and `suffix` in the names of the files of a directory of the repository.
pub(crate) fn file_stems(directory: &str, prefix: &str, suffix: &str) -> Vec<String> {
    let entries = std::fs::read_dir(Path::new(ROOT).join(directory)).unwrap();
    let stems = entries.filter_map(|entry| {
        let name = entry.unwrap().file_name().into_string().unwrap();
        Some(name.strip_prefix(prefix)?.strip_suffix(suffix)?.to_owned())
    });
    stems.collect()
}

/// The lines that a script prints for `--list`, of those that start with `prefix`, and without it.
pub(crate) fn printed_list(mut script: Command, prefix: &str) -> Vec<String> {
    script.arg("--list").stderr(Stdio::inherit());
    let output = script.output().unwrap();
    assert!(output.status.success());
    let text = String::from_utf8(output.stdout).unwrap();
    let names = text.lines().filter_map(|line| line.strip_prefix(prefix));
    names.map(str::to_owned).collect()
}

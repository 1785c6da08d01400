//! The tables of guarantees name tests that exist, and every run of the gate has one test of each row.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::{ROOT, quoted, read, section, sources};

/// Each guarantee, with the names of its tests.
fn guarantees(page: &str) -> Vec<(&str, Vec<&str>)> {
    let tables = section(page, "## Guarantees and their tests").split("| Guarantee | Tests |\n");
    let rows = tables.skip(1).flat_map(|table| {
        let rows = table.lines().skip(1);
        rows.take_while(|row| !row.is_empty())
    });
    let cells = rows.map(|row| row.split_once(" | ").unwrap());
    let is_name = |name: &&str| name.contains('_') && !name.contains('/');
    let named = |tests| quoted(tests).into_iter().filter(is_name).collect();
    cells.map(|(text, tests)| (text, named(tests))).collect()
}

/// The names of the functions in these folders, other than those that are marked for the soak, and of those.
fn functions(folders: &[&str]) -> (BTreeSet<String>, BTreeSet<String>) {
    let (mut files, mut gate, mut soak) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    for folder in folders {
        sources(&Path::new(ROOT).join(folder), &mut files);
    }
    for file in files {
        let mut is_marked = false;
        for line in fs::read_to_string(file).unwrap().lines() {
            is_marked |= line.trim_start().starts_with("#[ignore = \"soak: ");
            if let Some((_, rest)) = line.split_once("fn ") {
                let names = if is_marked { &mut soak } else { &mut gate };
                names.extend(rest.split('(').next().map(str::to_owned));
                is_marked = false;
            }
        }
    }
    (gate, soak)
}

/// The full names of the core's tests.
fn core() -> Vec<String> {
    let config = read(".config/nextest.toml");
    let (_, profile) = config.split_once("[profile.core]").unwrap();
    let entries = profile.split("'''").nth(1).unwrap().split("test(=").skip(1);
    let name = |entry: &str| entry.split_once(')').unwrap().0.to_owned();
    entries.map(name).collect()
}

/// Nextest says nothing about a name that matches no test.
#[test]
fn every_test_of_the_core_is_in_the_module_that_its_name_gives() {
    let (_, soak) = functions(&["tests/it"]);
    for test in core() {
        let (module, name) = test.rsplit_once("::").unwrap();
        let folder = Path::new(ROOT)
            .join("tests/it")
            .join(module.replace("::", "/"));
        // A macro may have declared the last module, and the test.
        let files = (folder.ancestors().take(2))
            .flat_map(|it| [it.with_extension("rs"), it.join("mod.rs")]);
        let text = files.into_iter().find_map(|it| fs::read_to_string(it).ok());
        let text = text.unwrap_or_default();
        let mut words = text.split(|it: char| !it.is_alphanumeric() && it != '_');
        assert!(words.any(|it| it == name) && !soak.contains(name), "{test}");
    }
}

#[test]
fn every_promise_names_tests_that_exist_and_one_that_the_gate_always_runs() {
    let page = read("src/docs/internals/verification.md");
    let (unit, unit_soak) = functions(&["src", "crates", "cli/src", "tests/smoke"]);
    let (system, system_soak) = functions(&["tests/it"]);
    let core = core();
    let is_in_core = |name| core.iter().any(|it| it.rsplit("::").next() == Some(name));

    let guarantees = guarantees(&page);
    assert!(50 < guarantees.len(), "{guarantees:?}");
    let mut complaints = Vec::new();
    for (guarantee, tests) in guarantees {
        let all = [&unit, &unit_soak, &system, &system_soak];
        let absent = tests
            .iter()
            .filter(|it| !all.iter().any(|of| of.contains(**it)));
        complaints.extend(absent.map(|name| format!("there is no test {name}")));
        if !tests.iter().any(|it| unit.contains(*it) || is_in_core(*it)) {
            complaints.push(format!(
                "neither cargo test nor the core has a test {guarantee}"
            ));
        }
    }
    assert_eq!(complaints, [""; 0]);
}

//! Every test is in one tier: `cargo test`, the gate or the soak. All three share the build of `cargo run`.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::Value;

use super::{ROOT, source};

fn cargo(line: &str) -> String {
    let mut cargo = Command::new(env!("CARGO"));
    let output = cargo
        .current_dir(ROOT)
        .args(line.split(' '))
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn cargo_test_leaves_out_only_the_system_tests_and_the_benchmarks() {
    let workspace: Value = cargo("metadata --no-deps --format-version=1")
        .parse()
        .unwrap();
    let defaults = workspace["workspace_default_members"].as_array().unwrap();
    for package in workspace["packages"].as_array().unwrap() {
        let name = package["name"].as_str().unwrap();
        let is_apart = ["pilgrimage-benches", "pilgrimage-system-tests"].contains(&name);
        assert_eq!(defaults.contains(&package["id"]), !is_apart, "{name}");
        // These would also hide a target from `cargo clippy --all-targets`.
        let path = package["manifest_path"].as_str().unwrap();
        let manifest = std::fs::read_to_string(path).unwrap();
        let hides = |line| ["test = false", "bench = false"].contains(&line);
        assert!(!manifest.lines().any(hides), "{path}");
    }
}

#[test]
fn every_ignored_test_is_run_by_the_gate_or_the_soak() {
    let sources = source::all();
    let lines = sources.iter().flat_map(|source| source.text.lines());
    let functions = Vec::from_iter(lines.filter_map(|line| Some(line.split_once("fn ")?.1)));
    let mut checked = 0;
    for source in &sources {
        let mut lines = source.text.lines().map(str::trim);
        while let Some(mark) = lines.find(|line| line.starts_with("#[ignore")) {
            let is_gate =
                source.path.starts_with("tests/it/") && mark == "#[ignore = \"needs root\"]";
            let is_soak = mark.starts_with("#[ignore = \"soak: ");
            assert!(is_gate || is_soak, "{}: {mark}", source.path);
            // The scripts select marked tests by name, and would take a namesake out of the gate.
            let (_, name) = lines.find_map(|line| line.split_once("fn ")).unwrap();
            let namesakes = functions.iter().filter(|it| **it == name);
            assert_eq!(namesakes.count(), 1, "{name}");
            checked += 1;
        }
    }
    assert_ne!(checked, 0);
    let parts = std::fs::read_to_string(format!("{ROOT}/.ci/soak-parts.txt")).unwrap();
    assert!(parts.ends_with(" all()\n"));
}

#[test]
fn cargo_run_cargo_test_and_the_system_tests_select_the_same_features() {
    let features = |options: &str| {
        let tree = cargo(&format!(
            "tree --locked --prefix=none --format={{p}}:{{f}} {options}"
        ));
        BTreeSet::from_iter(tree.lines().map(|line| line.replace(" (*)", "")))
    };
    let all = features("--workspace");
    for selection in ["--edges=no-dev", "--edges=normal,build,dev"] {
        let selected = features(selection);
        let rebuilt = Vec::from_iter(selected.difference(&all));
        assert!(
            rebuilt.is_empty(),
            "turn on the features that other packages add to these in cli/Cargo.toml: {rebuilt:#?}"
        );
    }
}

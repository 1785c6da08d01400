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

fn last_line(path: &str) -> Vec<String> {
    let text = std::fs::read_to_string(format!("{ROOT}/{path}")).unwrap();
    let words = text.lines().last().unwrap().split_whitespace();
    words.map(str::to_owned).collect()
}

#[test]
fn the_gate_adds_exactly_the_targets_that_cargo_test_leaves_out() {
    let workspace: Value = cargo("metadata --no-deps --format-version=1")
        .parse()
        .unwrap();
    let defaults = workspace["workspace_default_members"].as_array().unwrap();
    let command = last_line(".ci/test");
    let (mut left_out, mut tested) = (BTreeSet::new(), Vec::new());
    for package in workspace["packages"].as_array().unwrap() {
        let is_default = defaults.contains(&package["id"]);
        for target in package["targets"].as_array().unwrap() {
            let runs = target["test"] == true && is_default;
            if target["kind"][0] == "test" && !runs {
                left_out.insert(target["name"].as_str().unwrap());
            } else if target["kind"][0] != "test" && runs {
                let name = package["name"].as_str().unwrap();
                tested.push(name.trim_start_matches("pilgrimage-"));
            }
        }
    }
    tested.sort_unstable();
    let filter = format!("package(/^pilgrimage-({})$/)'", tested.join("|"));
    let script = std::fs::read_to_string(format!("{ROOT}/.ci/test")).unwrap();
    assert!(script.contains(&filter), "{filter}");
    let named = command.windows(2).filter(|pair| pair[0] == "--test");
    assert_eq!(BTreeSet::from_iter(named.map(|pair| &*pair[1])), left_out);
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
            let is_gate = match source.path.starts_with("tests/it/") {
                true => mark == "#[ignore = \"needs root\"]",
                false => {
                    mark.starts_with("#[ignore = \"gate: ") && source.path.starts_with("crates/")
                }
            };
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
    assert_eq!(last_line(".ci/soak-parts.txt")[2..], ["all()"]);
}

#[test]
fn tests_select_the_same_features_as_cargo_run() {
    let features = |options: &str| {
        let tree = cargo(&format!(
            "tree --locked --prefix=none --format={{p}}:{{f}} {options}"
        ));
        BTreeSet::from_iter(tree.lines().map(|line| line.replace(" (*)", "")))
    };
    let (run, test) = (features("--edges=no-dev"), features("--workspace"));
    let rebuilt = Vec::from_iter(run.difference(&test));
    assert!(
        rebuilt.is_empty(),
        "turn on the features that tests add to these in cli/Cargo.toml: {rebuilt:#?}"
    );
}

//! Which steps `.ci/run` runs, in a repository whose other scripts only note that they were called.

use std::fs;
use std::process::Command;

use tempfile::TempDir;

use crate::ROOT;

const SLICES: usize = 20;

/// A step fails if its command line is in the file `target/failing`.
const REPOSITORY: &str = r#"
git init --quiet
mkdir .ci target
echo /target >.gitignore
cp "$ROOT"/.ci/{run,common.sh,path.sh} .ci
touch target/failing
for script in .ci/{check,test,install,install-test-tools} target/cargo; do
  printf '#!/bin/sh\necho "%s $*" >>target/calls\n! grep -qxF -e "%s $*" target/failing\n' "${script##*/}"{,} >"$script"
  chmod +x "$script"
done
"#;

struct Gate(TempDir);

impl Gate {
    fn new() -> Self {
        let gate = Self(tempfile::tempdir().unwrap());
        assert!(gate.shell(REPOSITORY));
        gate
    }

    fn shell(&self, script: &str) -> bool {
        let mut bash = Command::new("bash");
        bash.args([
            "-ec",
            &format!(
                "unset CI CARGO_TARGET_DIR GATE_SECONDS SUDO_UID; PATH=$PWD/target:$PATH\n{script}"
            ),
        ]);
        let status = bash.current_dir(&self.0).env("ROOT", ROOT).status();
        status.unwrap().success()
    }

    /// Returns whether it passed, and the steps that check something.
    fn run(&self, line: &str) -> (bool, Vec<String>) {
        let calls = self.0.path().join("target/calls");
        fs::write(&calls, "").unwrap();
        let has_passed = self.shell(line);
        let calls = fs::read_to_string(calls).unwrap();
        let prepares = |call: &str| ["install", "--no-run"].iter().any(|it| call.contains(it));
        let checks = calls.lines().filter(|call| !prepares(call));
        (
            has_passed,
            checks.map(|call| call.trim().to_owned()).collect(),
        )
    }

    fn may_be_released(&self) -> bool {
        self.shell("git add --all; test -e target/passed/$(git write-tree)-$EUID/all")
    }
}

#[test]
fn a_gate_without_time_left_runs_the_core_and_no_slice() {
    let gate = Gate::new();
    let (has_passed, steps) = gate.run("GATE_SECONDS=0 .ci/run");
    assert!(has_passed && !gate.may_be_released());
    assert_eq!(steps, ["check", "cargo test", "test --core"]);
    assert_eq!(gate.run(".ci/run").1.len(), SLICES);
}

#[test]
fn all_runs_only_what_has_not_passed_on_the_same_files() {
    let gate = Gate::new();
    let (has_passed, mut steps) = gate.run("echo 'test --slice 7/20' >target/failing; .ci/run all");
    assert!(!has_passed && !gate.may_be_released());
    let mut slices = Vec::from_iter((1..=SLICES).map(|it| format!("test --slice {it}/{SLICES}")));
    slices.sort();
    steps[3..].sort();
    assert_eq!(steps[3..], slices);

    let resumed = gate.run(": >target/failing; .ci/run all");
    assert_eq!(resumed, (true, vec!["test --slice 7/20".to_owned()]));
    assert!(gate.may_be_released());

    assert!(gate.shell("echo new >untracked") && !gate.may_be_released());
    assert_eq!(gate.run(".ci/run all").1.len(), 3 + SLICES);
}

#[test]
fn a_failed_check_ends_the_gate_and_a_failed_install_precedes_the_tests() {
    for failing in ["check ", "install-test-tools "] {
        let line = format!("echo '{failing}' >target/failing; .ci/run");
        assert_eq!(Gate::new().run(&line), (false, vec!["check".to_owned()]));
    }
}

#[test]
fn a_signal_during_a_slice_ends_the_run_and_the_next_one_continues_there() {
    let gate = Gate::new();
    let interrupt = r#"echo '[ $1 = --core ] || [ ! -e target/signal ] || kill $PPID' >>.ci/test"#;
    let line = format!("{interrupt}; touch target/signal; .ci/run all >target/output");
    let (has_passed, steps) = gate.run(&line);
    assert_eq!((has_passed, steps.len()), (false, 4));
    assert!(gate.shell("grep 'in all: interrupted' target/output"));
    let (has_passed, rest) = gate.run("rm target/signal; .ci/run all");
    assert_eq!(
        (has_passed, rest.len(), &rest[0]),
        (true, SLICES, &steps[3])
    );
}

#[test]
fn files_that_are_edited_during_a_run_have_not_passed() {
    let gate = Gate::new();
    assert!(gate.run("echo 'date >edited' >>.ci/test; .ci/run all").0);
    assert!(gate.shell("rm edited") && !gate.may_be_released());
    assert_eq!(gate.run(".ci/run all").1.len(), 1 + SLICES);
}

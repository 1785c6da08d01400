//! The release workflow: what it publishes, in which order, and where it writes.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::{Repository, isolated, text};

const WORKFLOW: &str = include_str!("../../../../.github/workflows/release.yml");

/// The shell script of the named step.
fn script(step: &str) -> String {
    let (_, rest) = WORKFLOW.split_once(&format!("- name: {step}\n")).unwrap();
    let (_, block) = rest.split_once("run: |\n").unwrap();
    block
        .lines()
        .map_while(|line| line.strip_prefix("          "))
        .collect::<Vec<_>>()
        .join("\n")
}

#[test]
fn publishing_to_crates_io_is_optional_and_comes_after_the_release() {
    let (before, last_job) = WORKFLOW.split_once("\n  crates:\n").unwrap();
    assert!(before.contains("gh release create"));
    assert!(!before.contains("cargo publish") && !before.contains("--publish"));
    for line in [
        "needs: [version, publish]",
        "if: ${{ vars.PUBLISH_CRATES == 'true' }}",
        "run: cargo publish --workspace --locked",
    ] {
        assert!(last_job.lines().any(|has| has.trim() == line), "{line}");
    }
}

#[test]
fn the_archive_is_built_outside_the_package_root_and_attached_to_the_release() {
    let repository = Repository::released();
    repository.write(".gitignore", "/target\n");
    for file in ["README.md", "LICENSE", "target/release/pilgrimage"] {
        repository.write(file, "");
    }
    repository.git(&["add", "."]);
    repository.commit("docs: add what the archive contains");
    let before = repository.state();
    let temp = tempfile::tempdir().unwrap();
    let run = |directory: &Path, script: &str| {
        // Nothing is compiled or uploaded: `gh` only prints its arguments.
        let stubs = "cargo() { :; }; gh() { printf '%s\\n' \"$@\"; }";
        let output = isolated(
            Command::new("bash")
                .current_dir(directory)
                .args(["-ec", &format!("{stubs}\n{script}")])
                .env("RUNNER_TEMP", temp.path())
                .env("TAG", "v0.1.0"),
        );
        assert!(output.status.success(), "{}", text(&output.stderr));
        text(&output.stdout)
    };

    run(repository.path(), &script("Build the binary"));
    assert_eq!(repository.state(), before);

    let downloads = tempfile::tempdir().unwrap();
    let arguments = run(
        repository.path(),
        &script("Publish the notes and the binary"),
    );
    for asset in arguments.lines().filter(|word| word.contains(".tar.gz")) {
        let asset = repository.path().join(asset);
        fs::rename(&asset, downloads.path().join(asset.file_name().unwrap())).unwrap();
    }
    let name = "pilgrimage-v0.1.0-x86_64-unknown-linux-gnu";
    let check = format!(
        "sha256sum --check --quiet {name}.tar.gz.sha256; tar -xzf {name}.tar.gz; LC_ALL=C ls {name}"
    );
    assert_eq!(
        run(downloads.path(), &check),
        "CHANGELOG.md\nLICENSE\nREADME.md\npilgrimage\n"
    );
}

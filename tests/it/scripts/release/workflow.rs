//! The release workflow: what it publishes, in which order, and where it writes.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::{ROOT, Repository, isolated, text};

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
fn no_version_is_tagged_before_the_gate_and_the_soak_have_passed() {
    for [before, job] in [["test", "plan"], ["plan", "soak"], ["soak", "version"]] {
        assert!(
            WORKFLOW.contains(&format!("\n  {job}:\n    needs: {before}\n")),
            "{job}"
        );
    }
    assert!(WORKFLOW.contains("uses: ./.github/workflows/soak.yml"));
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
fn the_packages_are_built_in_an_ignored_directory_and_attached_with_checksums() {
    let repository = Repository::released();
    for file in [".ci/release", ".gitignore", "README.md", "LICENSE"] {
        repository.write(file, "");
        fs::copy(Path::new(ROOT).join(file), repository.path().join(file)).unwrap();
    }
    repository.write(
        "target/dist/main.c",
        "#include <stdio.h>\nint main(void) { puts(\"pilgrimage 0.1.0\"); }\n",
    );
    repository.git(&["add", "."]);
    repository.commit("docs: add what the packages contain");
    let before = repository.state();
    let run = |script: &str| {
        // `cargo` builds a program that only prints a version, and `gh` only prints its arguments.
        let stubs = "cargo() { cc target/dist/main.c -o target/dist/pilgrimage; }\n\
                     gh() { printf '%s\\n' \"$@\"; }";
        let output = isolated(
            Command::new("bash")
                .current_dir(repository.path())
                .args(["-ec", &format!("{stubs}\n{script}")])
                .env("LC_ALL", "C")
                .env("TAG", "v0.1.0"),
        );
        assert!(output.status.success(), "{}", text(&output.stderr));
        text(&output.stdout)
    };

    // In place of `.ci/build-dist`.
    run("cargo");
    let built = run(&script("Build the archive and the wheel"));
    assert_eq!(built.lines().count(), 3, "{built}");
    run(&script("Build the archive for macOS"));
    let name = "pilgrimage-v0.1.0-aarch64-apple-darwin";
    let macos = format!("dist/{name}.tar.gz");
    let contents = ["", "CHANGELOG.md", "LICENSE", "README.md", "pilgrimage"];
    assert_eq!(
        run(&format!("tar -tzf {macos} | sort")),
        contents.map(|file| format!("{name}/{file}\n")).concat()
    );
    // The other jobs' files come without a checksum.
    repository.write("dist/client.tgz", "");
    let arguments = run(&script("Publish the notes and the packages"));
    assert_eq!(repository.state(), before);

    let attached: Vec<&str> = arguments
        .lines()
        .filter_map(|word| word.strip_prefix("./"))
        .collect();
    let mut expected: Vec<String> = ["dist/client.tgz", &macos]
        .into_iter()
        .chain(built.lines())
        .map(|path| path.strip_prefix("dist/").unwrap())
        .flat_map(|name| [name.to_owned(), format!("{name}.sha256")])
        .collect();
    expected.sort();
    assert_eq!(attached, expected);
}

//! The crates of the workspace: their order, and what is needed to ship them.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use serde_json::Value;

use super::ROOT;

const ARCHITECTURE: &str = include_str!("../../../../src/docs/internals/architecture.md");
const DOCKERIGNORE: &str = include_str!("../../../../.dockerignore");

fn cargo(arguments: &str) -> String {
    let output = Command::new(env!("CARGO"))
        .current_dir(ROOT)
        .args(arguments.split(' '))
        .args(["--locked", "--offline"])
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    String::from_utf8(output.stdout).unwrap()
}

/// A member of the workspace.
struct Package {
    name: String,
    /// From the root of the repository; empty for the root crate.
    folder: String,
    /// The members that it depends on, also for tests and builds.
    uses: Vec<String>,
    /// The root file of each target, from the root of the repository.
    targets: Vec<String>,
    published: bool,
}

fn packages() -> Vec<Package> {
    let metadata = cargo("metadata --no-deps --format-version 1");
    let metadata: Value = serde_json::from_str(&metadata).unwrap();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let root = text(&metadata["workspace_root"]);
    let package = |package: &Value| {
        let manifest = text(&package["manifest_path"]);
        let folder = manifest[root.len() + 1..].trim_end_matches("Cargo.toml");
        let dependencies = package["dependencies"].as_array().unwrap().iter();
        // Any test may speak Kafka's protocol as a client.
        let is_client = |it: &Value| it["name"] == "pilgrimage-kafka-wire" && it["kind"] == "dev";
        let ours = dependencies.filter(|it| it["path"].is_string() && !is_client(it));
        let targets = package["targets"].as_array().unwrap().iter();
        let inside = |target: &Value| text(&target["src_path"]).split_off(root.len() + 1);
        Package {
            name: text(&package["name"]),
            folder: folder.to_owned(),
            uses: ours.map(|dependency| text(&dependency["name"])).collect(),
            targets: targets.map(inside).collect(),
            published: package["publish"].is_null(),
        }
    };
    let members = metadata["packages"].as_array().unwrap();
    members.iter().map(package).collect()
}

/// What each crate in the page's table may use: those that it builds on, and whatever they may use.
fn documented_order(page: &str) -> BTreeMap<&str, BTreeSet<&str>> {
    let (_, table) = page.split_once("\n| Crate | Builds on |").unwrap();
    let mut order: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for row in table.lines().skip(2).take_while(|row| !row.is_empty()) {
        let names = |cell| {
            let cell = row.split('|').nth(cell).unwrap();
            cell.split('`').skip(1).step_by(2)
        };
        let mut usable = BTreeSet::new();
        for base in names(2) {
            let below = order.get(base);
            usable.extend(below.unwrap_or_else(|| panic!("{base} has no earlier row: {row}")));
            usable.insert(base);
        }
        order.insert(names(1).next().unwrap(), usable);
    }
    order
}

fn short(name: &str) -> &str {
    name.trim_start_matches("pilgrimage-")
}

fn violations(page: &str, packages: &[Package]) -> Vec<String> {
    let mut order = documented_order(page);
    // These tests must run without building the library.
    order.extend(["model", "repository"].map(|name| (name, BTreeSet::new())));
    let product = BTreeSet::from_iter(order.keys().copied());
    order.extend(["benches", "system-tests"].map(|name| (name, product.clone())));
    let mut found = Vec::new();
    for package in packages {
        let name = short(&package.name);
        let Some(usable) = order.get(name) else {
            found.push(format!("{name} has no row in architecture.md"));
            continue;
        };
        let used = package.uses.iter().map(|used| short(used));
        let forbidden = used.filter(|used| !usable.contains(used));
        found.extend(forbidden.map(|used| format!("{name} may not depend on {used}")));
    }
    found
}

#[test]
fn dependencies_between_our_crates_follow_the_documented_order() {
    assert_eq!(violations(ARCHITECTURE, &packages()), [""; 0]);
}

#[test]
fn dependencies_outside_the_documented_order_are_found() {
    let page = "\n| Crate | Builds on |\n|---|---|\n\
        | `a` | |\n| `b` | `a` |\n| `c` | `a` |\n| `d` | `b` |\n";
    let package = |(name, used): (&str, &str)| Package {
        name: format!("pilgrimage-{name}"),
        folder: String::new(),
        uses: vec![format!("pilgrimage-{used}")],
        targets: Vec::new(),
        published: true,
    };
    let packages = [
        ("a", "b"),
        ("d", "a"),
        ("d", "c"),
        ("e", "a"),
        ("model", "a"),
    ];
    assert_eq!(
        violations(page, &packages.map(package)),
        [
            "a may not depend on b",
            "d may not depend on c",
            "e has no row in architecture.md",
            "model may not depend on a",
        ]
    );
}

#[test]
fn the_client_needs_no_sqlite_raft_or_schema_compiler() {
    let tree =
        cargo("tree --package pilgrimage-client --all-features --edges normal --prefix none");
    let names: BTreeSet<&str> = tree
        .lines()
        .filter_map(|line| line.split(' ').next())
        .collect();
    assert!(names.contains("reqwest"), "{tree}");
    for heavy in [
        "sqlx",
        "sqlx-core",
        "libsqlite3-sys",
        "openraft",
        "jsonschema",
        "protox",
    ] {
        assert!(!names.contains(heavy), "the client depends on {heavy}");
    }
}

/// `cargo publish --workspace` skips a member with `publish = false`.
#[test]
fn every_package_outside_the_tests_and_benchmarks_is_published() {
    for package in packages() {
        let is_test = package.folder.starts_with("tests/") || package.folder == "benches/";
        assert_eq!(package.published, !is_test, "{}", package.name);
    }
}

/// Cargo loads every member, even to build only one, and silently does without a missing `build.rs`.
#[test]
fn the_docker_context_contains_every_target() {
    for target in packages().iter().flat_map(|package| &package.targets) {
        let top = target.split('/').next().unwrap();
        let admitted = DOCKERIGNORE.lines().any(|line| line == format!("!{top}"));
        assert!(admitted, ".dockerignore leaves out {target}");
    }
}

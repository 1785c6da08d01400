//! The programs in `tests/downstream` work as packages of their own, with the features that a user's build gets.
//!
//! Other features mean that nothing compiled for the workspace can be reused, so only the soak builds the packages.
//! The other tests check the features that Cargo resolves for them, which compiles nothing.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::ROOT;
use crate::support::Node;
use crate::support::shell::{self, Ran};

// As modules, the programs are type-checked, linted and formatted with the workspace.
#[expect(dead_code)]
#[path = "../../downstream/https_client/src/main.rs"]
mod https_client;
#[expect(dead_code)]
#[path = "../../downstream/own_reqwest/src/main.rs"]
mod own_reqwest;

#[test]
fn we_enable_no_feature_in_the_reqwest_of_a_program() {
    let features = Package::copy("own_reqwest").features_of("reqwest@0.13");
    assert_eq!(features, [""; 0]);
}

#[test]
fn default_features_bring_tls_and_a_crypto_provider() {
    let package = Package::copy("https_client");
    for (dependency, feature) in [("reqwest", "rustls-tls-manual-roots"), ("rustls", "ring")] {
        let features = package.features_of(dependency);
        let enabled = features.iter().any(|it| it == feature);
        assert!(enabled, "{dependency} lacks {feature}: {features:?}");
    }
}

#[tokio::test]
#[ignore = "soak: compiles the library and its dependencies again"]
async fn a_program_builds_its_own_reqwest_client_before_it_uses_ours() {
    let program = Package::copy("own_reqwest").build();
    for roots in [None, Some("empty.pem")] {
        let (dir, node) = (tempfile::tempdir().unwrap(), Node::start().await);
        let ran = run(&program, dir.path(), &[&node.url(), "embedded"], roots);
        let expected = [
            "reqwest got status 200",
            "the client read 1 record",
            "the broker stored offset 0",
        ];
        assert_eq!(Vec::from_iter(ran.text().lines()), expected, "{roots:?}");
    }
}

#[tokio::test]
#[ignore = "soak: compiles the library and its dependencies again"]
async fn a_program_with_default_features_uses_the_client_over_https() {
    const CA: &str = "tls/ca.pem";
    const OTHER_CA: &str = "other/ca.pem";
    let program = Package::copy("https_client").build();
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    for name in ["tls", "other"] {
        shell::run(dir, &["tls", "init", "--dir", name]).ok();
    }
    let mut start = shell::command(dir);
    start.args(["start", "--tls-cert", "tls/server.pem"]);
    start.args(["--tls-key", "tls/server-key.pem"]);
    let node = Node::start_as(start, &dir.join("data"), "127.0.0.1:0").await;
    let url = node.url();
    assert!(url.starts_with("https://"), "{url}");

    let with_ca_pem = run(&program, dir, &[&url, CA], Some("empty.pem"));
    assert_eq!(with_ca_pem.text(), "records in the topic: 1");
    let with_system_roots = run(&program, dir, &[&url], Some(CA));
    assert_eq!(with_system_roots.text(), "records in the topic: 2");

    let refused = |arguments: &[&str], roots, why| {
        let ran = run(&program, dir, arguments, Some(roots));
        assert_eq!(ran.code, Some(1), "{}", ran.err);
        assert!(ran.err.contains(why), "{}", ran.err);
    };
    refused(&[&url], OTHER_CA, "not signed by a trusted CA");
    refused(&[&url], "empty.pem", "No CA certificates");
    // `ca_pem` replaces the system's roots.
    refused(&[&url, OTHER_CA], CA, "not signed by a trusted CA");
}

/// Runs `program` in `dir`. The file `roots`, which may be `empty.pem`, replaces the system's CA certificates.
fn run(program: &Path, dir: &Path, arguments: &[&str], roots: Option<&str>) -> Ran {
    let mut command = Command::new(program);
    // reqwest would use a proxy from the environment.
    command.env_clear().current_dir(dir).args(arguments);
    if let Some(roots) = roots {
        std::fs::write(dir.join("empty.pem"), "").unwrap();
        std::fs::create_dir_all(dir.join("empty")).unwrap();
        command.envs([("SSL_CERT_FILE", roots), ("SSL_CERT_DIR", "empty")]);
    }
    Ran::new(arguments, command.output().unwrap())
}

/// A temporary copy of a package in `tests/downstream`, so that Cargo writes no lock file into the checkout.
struct Package {
    name: &'static str,
    dir: TempDir,
}

impl Package {
    /// Starts from the workspace's lock file: Cargo keeps those versions and adds what only the program needs.
    fn copy(name: &'static str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (checkout().join("tests/downstream").join(name), dir.path());
        let manifest = std::fs::read_to_string(from.join("Cargo.toml")).unwrap();
        let absolute = serde_json::to_string(checkout()).unwrap();
        let manifest = manifest.replace(r#""../../..""#, &absolute);
        std::fs::write(to.join("Cargo.toml"), manifest).unwrap();
        std::fs::copy(checkout().join("Cargo.lock"), to.join("Cargo.lock")).unwrap();
        std::fs::create_dir(to.join("src")).unwrap();
        std::fs::copy(from.join("src/main.rs"), to.join("src/main.rs")).unwrap();
        Self { name, dir }
    }

    /// The features that a build of the program enables in `dependency`.
    fn features_of(&self, dependency: &str) -> Vec<String> {
        let tree = ["tree", "--edges=normal", "--depth=0", "--format={f}"];
        let tree = [&tree[..], &["--invert", dependency]].concat();
        // The registry is needed only until the crates that the workspace does not use are downloaded.
        let mut ran = self.cargo(&[&tree[..], &["--offline"]].concat());
        if ran.code != Some(0) {
            ran = self.cargo(&tree);
        }
        ran.text().split_terminator(',').map(Into::into).collect()
    }

    /// Builds the program and returns its path.
    fn build(&self) -> PathBuf {
        // The packages share this directory, and it outlives the run.
        let target = concat!(env!("CARGO_TARGET_TMPDIR"), "/downstream");
        self.cargo(&["build", "--target-dir", target]).ok();
        Path::new(target).join("debug").join(self.name)
    }

    fn cargo(&self, arguments: &[&str]) -> Ran {
        let mut cargo = Command::new(env!("CARGO"));
        cargo.current_dir(checkout()).args(arguments);
        cargo.arg("--manifest-path");
        cargo.arg(self.dir.path().join("Cargo.toml"));
        cargo.env("CARGO_PROFILE_DEV_DEBUG", "false");
        cargo.env("CARGO_INCREMENTAL", "0");
        // These describe the test's package. `ring` is rebuilt when one of them changes.
        for (name, _) in std::env::vars_os() {
            let text = name.to_string_lossy();
            if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
                cargo.env_remove(&name);
            }
        }
        Ran::new(arguments, cargo.output().unwrap())
    }
}

fn checkout() -> &'static Path {
    Path::new(ROOT)
}

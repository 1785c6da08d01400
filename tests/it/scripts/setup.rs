//! What `.ci/install` installs, on imitated machines. No real package manager is on their `PATH`.

use std::fs;
use std::process::{Command, Output};

use crate::ROOT;

/// An arm64 machine that lacks only MinIO.
const MACHINE: &str = r#"
stub() { printf '#!/bin/sh\n%s\n' "$2" >"$1"; chmod +x "$1"; }
mkdir bin .ci
cp "$ROOT"/.ci/{install,path.sh,install-conda,install-minio} .ci
for real in bash chmod cp dirname env flock ln mkdir realpath rm sha256sum touch; do
  ln -s "$(type -P $real)" bin
done
for present in apt-get cargo cc chromedriver chromium curl faketime git iptables-legacy jq kcat kill mvn npm \
  promtool python3 shellcheck ss strace sudo unzip zstd; do
  stub bin/$present ''
done
stub bin/uname 'echo Linux aarch64'
stub bin/node 'echo v26.0.0'
stub bin/go 'echo go version go1.26.0'
stub bin/javac 'echo javac 25.0.1'
stub pinned-node 'echo v99.0.0'
stub bin/micromamba 'echo "${9%%=*}" >>installed; mkdir -p "$5/bin"; cp pinned-node "$5/bin/node"'
install() {
  .ci/install
  .ci/install-minio >/dev/null
  (source .ci/path.sh && node --version)
}
export PATH=$PWD/bin XDG_CACHE_HOME=$PWD/cache
unset PILGRIMAGE_MINIO INSTALLED_TOOLS_ONLY
"#;

/// Changes the machine with a script and installs twice, each time printing the version of Node.js that tests
/// then find. Also returns the packages from conda-forge.
fn run_twice(change: &str) -> (Output, String) {
    let dir = tempfile::tempdir().unwrap();
    let output = Command::new("bash")
        .args(["-ec", &format!("{MACHINE}{change}\ninstall\ninstall")])
        .current_dir(dir.path())
        .env("ROOT", ROOT)
        .output()
        .unwrap();
    let installed = fs::read_to_string(dir.path().join("installed"));
    (output, installed.unwrap_or_default())
}

#[test]
fn only_what_is_missing_or_too_old_is_installed_and_only_once() {
    for (change, package, node) in [
        ("", "", "v26.0.0\n"),
        ("stub bin/node 'echo v28.0.0'", "", "v28.0.0\n"),
        ("stub bin/node 'echo v18.20.4'", "nodejs\n", "v99.0.0\n"),
        ("stub bin/node 'echo v24.11.0'", "nodejs\n", "v99.0.0\n"),
        ("rm bin/node", "nodejs\n", "v99.0.0\n"),
        ("stub bin/go 'echo go1.19.8'", "go-nocgo\n", "v26.0.0\n"),
        ("stub bin/javac 'echo javac 21'", "openjdk\n", "v26.0.0\n"),
        ("stub bin/python3 'exit 1'", "python\n", "v26.0.0\n"),
        (
            "stub bin/cargo '[ $1 != nextest ]'",
            "cargo-nextest\n",
            "v26.0.0\n",
        ),
    ] {
        let (output, installed) = run_twice(change);
        assert!(output.status.success(), "{change}: {output:?}");
        assert_eq!(
            (installed, String::from_utf8(output.stdout).unwrap()),
            (format!("{package}minio-server\n"), node.repeat(2)),
            "{change}"
        );
    }
}

#[test]
fn without_micromamba_it_stops_before_the_tests_and_names_the_remedy() {
    for (change, hint) in [
        (
            "stub bin/node 'echo v18.20.4'",
            "node is missing or too old",
        ),
        ("", "set PILGRIMAGE_MINIO"),
    ] {
        let (output, _) = run_twice(&format!("rm bin/micromamba\n{change}"));
        let error = String::from_utf8(output.stderr).unwrap();
        assert_eq!((output.status.code(), output.stdout), (Some(1), vec![]));
        assert!(error.contains("needs micromamba on the PATH"), "{error}");
        assert!(error.contains(hint), "{error}");
    }
}

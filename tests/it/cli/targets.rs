//! A command reaches the cluster that it names, and names the cluster that it reaches.

use std::path::Path;
use std::process::{Command, Stdio};

use crate::support::shell::{Ran, Shell, command};
use crate::support::{Node, own_address, released};

fn with_url(dir: &Path, url: &str, line: &[&str]) -> Ran {
    let ran = command(dir).env("PILGRIMAGE_URL", url).args(line).output();
    Ran::new(line, ran.unwrap())
}

/// What a command shows on a terminal whose user confirms nothing.
fn on_terminal(dir: &Path, line: &str) -> String {
    let own = command(dir);
    let mut script = Command::new("script");
    for (name, value) in own.get_envs() {
        match value {
            Some(value) => script.env(name, value),
            None => script.env_remove(name),
        };
    }
    let line = format!("{} {line}", own.get_program().display());
    script.args(["-qc", &line, "/dev/null"]);
    let mut child = script
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = child.stdin.take().unwrap();
    std::io::Write::write_all(&mut stdin, b"no\n").unwrap();
    String::from_utf8(child.wait_with_output().unwrap().stdout).unwrap()
}

#[tokio::test]
async fn what_overrides_a_context_is_named_and_so_is_the_cluster_of_a_deletion() {
    let (shell, other) = (Shell::start(&[]).await, Node::start().await);
    let (dir, staging, production) = (shell.dir.path(), shell.node.url(), other.url());
    for line in [
        &["context", "set", "staging", &staging][..],
        &["context", "use", "staging"],
        &["context", "list"],
    ] {
        let ran = with_url(dir, &production, line);
        assert!(!ran.text().contains("now go to"), "{}", ran.text());
        let truth = format!("PILGRIMAGE_URL is set, so commands go to {production}");
        assert!(ran.err.contains(&truth), "{line:?}: {}", ran.err);
    }
    let agreeing = with_url(dir, &staging, &["context", "use", "staging"]);
    assert_eq!(
        agreeing.text(),
        format!("commands now go to staging ({staging})")
    );

    let whoami = with_url(dir, &production, &["whoami"]);
    assert!(
        whoami
            .text()
            .contains(&format!("{production} (from PILGRIMAGE_URL)"))
    );
    let whoami = shell.run(&["whoami", "-o", "json"]).json();
    assert_eq!(
        [&whoami["url"], &whoami["context"]],
        [staging.as_str(), "staging"]
    );
    for kind in ["topic", "user", "schema"] {
        let shown = on_terminal(dir, &format!("{kind} delete orders"));
        assert!(
            shown.contains(&format!("{staging} (context staging)?")),
            "{shown}"
        );
    }

    let both = ["whoami", "--url", &production, "--context", "staging"];
    with_url(dir, &production, &both).failed(2, "not both");
    shell
        .run(&["whoami", "--url", ""])
        .failed(2, "--url is empty");
    for url in [staging.as_str(), ""] {
        shell
            .run(&["whoami", "--url", url, "--context", "staging"])
            .ok();
    }
}

#[tokio::test]
async fn a_script_may_pass_its_url_to_commands_that_work_on_a_directory() {
    let (shell, other) = (Shell::start(&[]).await, Node::start().await);
    let (own, other) = (shell.node.url(), other.url());
    let warns = |ran: Ran| {
        ran.ok();
        assert!(ran.err.contains("no effect"), "{}", ran.err);
    };
    warns(shell.run(&["whoami", "--url", ""]));
    shell.line(&format!("--url {own} backup saved")).ok();
    warns(shell.line(&format!("--url {own} restore saved --storage restored")));

    let (stopped, _) = released::extract("store-a651178", "cluster");
    let recover = format!("cluster recover -s {}/cluster/n1", stopped.path().display());
    warns(shell.line(&format!("--url {other} {recover} --dry-run")));
    shell
        .line(&format!("--url {other} {recover} --yes"))
        .failed(2, "belongs to cluster");
    let down = own_address();
    warns(shell.line(&format!("--url http://{down} {recover} --yes")));
}

#[tokio::test]
async fn a_broker_of_another_cluster_on_this_machine_is_not_stopped() {
    let (shell, other) = (Shell::start(&["--id", "mine"]).await, Node::start().await);
    let stop = shell.run(&["stop", "--id", "mine", "--url", &other.url()]);
    stop.failed(1, "has no broker mine");
    shell.run(&["status", "--id", "mine"]).ok();
}

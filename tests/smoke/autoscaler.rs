//! `pilgrimage autoscaler status|set|disable`.

use serde_json::json;

use crate::support::shell::{Ran, Shell};
use crate::support::wait_for;

fn autoscaler(shell: &Shell, arguments: &str) -> Ran {
    let line = format!("autoscaler {arguments}");
    shell.run(&line.split_whitespace().collect::<Vec<_>>())
}

/// The lines of the output, with single spaces between their words.
fn lines(ran: &Ran) -> Vec<String> {
    let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    ran.text().lines().map(words).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn set_changes_only_what_is_named_and_disable_keeps_the_policy() {
    let shell = Shell::start(&[]).await;
    let run = |arguments| autoscaler(&shell, arguments);
    assert_eq!(lines(&run("")), ["Autoscaler disabled", "Nodes 1"]);
    run("set --cpu 0.6").failed(2, "--min-nodes and --max-nodes");

    run("set --min-nodes 1 --max-nodes 1 --cpu 33.3% --bytes-in 20MB --scale-up-after 2m").ok();
    let mut policy = json!({
        "enabled": true, "min_nodes": 1, "max_nodes": 1,
        "target": {"cpu": 0.333, "bytes_in_per_second": 20_000_000},
        "scale_up_after": "2m", "scale_down_after": "5m",
    });
    assert_eq!(run("status -o json").json()["policy"], policy);

    policy["target"] = json!({"bytes_in_per_second": 20_000_000, "disk": 0.7});
    let changed = run("set --cpu none --disk 0.7 -o json");
    assert_eq!(changed.json()["policy"], policy);

    for share in ["60", "0", "101%", "NaN", "much"] {
        autoscaler(&shell, &format!("set --cpu {share}")).failed(2, "such as 0.6 or 60%");
    }
    let contradictory = run("set --min-nodes 2");
    assert_ne!(contradictory.code, Some(0));
    assert!(contradictory.err.contains("max_nodes"));

    assert_eq!(run("disable").text(), "The autoscaler is disabled.");
    policy["enabled"] = json!(false);
    assert_eq!(run("status -o json").json()["policy"], policy);
    policy["enabled"] = json!(true);
    assert_eq!(run("set -o json").json()["policy"], policy);
}

#[tokio::test(flavor = "multi_thread")]
async fn status_shows_the_load_the_decisions_and_a_failing_provider() {
    let shell = Shell::start(&["--scaler", "command", "--scaler-command", "/bin/false"]).await;
    autoscaler(&shell, "set --min-nodes 2 --max-nodes 3 --bytes-in 1MiB").ok();
    let shown = wait_for("a failure and a measurement", || async {
        let shown = lines(&autoscaler(&shell, "status"));
        let has = |start: &str| shown.iter().any(|line| line.starts_with(start));
        (has("Failure ") && has("Provider ")).then_some(shown)
    })
    .await;
    for expected in [
        "Autoscaler enabled",
        "Provider command",
        "Nodes 1",
        "Desired 2: ",
        "Range 2 to 3 nodes",
        "Bytes in 0 B/s 1.0 MiB/s",
        " scale_out 1 2 ",
    ] {
        let is_shown = shown.iter().any(|line| line.contains(expected));
        assert!(is_shown, "{expected:?} is not in {shown:#?}");
    }
}

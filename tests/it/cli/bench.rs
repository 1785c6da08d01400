//! Benchmarks are only worth something if they cannot be fast and wrong.

use serde_json::{Value, json};

use crate::support::shell::{Shell, run};

#[tokio::test]
async fn every_benchmark_verifies_what_it_measured() {
    let shell = Shell::start(&[]).await;
    for (what, format, more) in [
        (
            "produce",
            "binary",
            &["--compress", "--partitions", "2", "--topics", "2"][..],
        ),
        ("produce", "json", &["--rate", "20000"]),
        ("produce", "ndjson", &["--http2"]),
        ("produce", "publish", &["--no-baseline"]),
        ("consume", "binary", &["--partitions", "3", "--fan-out"]),
        ("consume", "json", &[]),
        ("consume", "ndjson", &["--no-baseline"]),
        ("end-to-end", "binary", &["--connections", "1"]),
    ] {
        let common = [
            "bench", what, "--format", format, "-n", "400", "--batch", "50", "--warmup", "20ms",
            "--rounds", "3", "-o", "json",
        ];
        let ran = shell.run(&[&common[..], more].concat());
        let report = ran.json();
        assert_eq!(report["verified"]["wrong"], json!([]), "{}", ran.line);
        assert!(
            400 <= report["verified"]["records"].as_u64().unwrap(),
            "{}",
            ran.line
        );
        assert!(
            0.0 < report["request"]["p50_us"].as_f64().unwrap(),
            "{}",
            ran.line
        );
        let baselines = report["baselines"].as_array().unwrap();
        assert_eq!(baselines.is_empty(), more.contains(&"--no-baseline"));
        assert_eq!(rounds(&report), 3, "{}", ran.line);
        for baseline in baselines {
            assert_eq!(rounds(baseline), 3, "{}: {baseline}", ran.line);
            let [least, median, most] =
                ["min", "median", "max"].map(|end| baseline["ratio"][end].as_f64().unwrap());
            assert!(0.0 < least && least <= most, "{}: {baseline}", ran.line);
            assert!(0.0 < median, "{}: {baseline}", ran.line);
        }
    }
    assert_eq!(
        shell.run(&["topic", "list", "-o", "json"]).json(),
        json!([]),
        "topics stayed behind"
    );
}

/// How many rounds were taken; each moved something, and together they are what is reported.
fn rounds(of: &Value) -> usize {
    let rounds = of["rounds"].as_array().unwrap();
    let records = |of: &Value| of["rate"]["records"].as_u64().unwrap();
    assert!(rounds.iter().all(|round| 0 < records(round)), "{of}");
    assert_eq!(rounds.iter().map(records).sum::<u64>(), records(of), "{of}");
    rounds.len()
}

#[tokio::test]
async fn a_log_that_is_larger_than_what_the_baseline_holds_is_still_compared_in_full() {
    let shell = Shell::start(&[]).await;
    let report = shell
        .run(&[
            "bench",
            "consume",
            "--format",
            "binary",
            "-n",
            "72",
            "--record-size",
            "1MiB",
            "--batch",
            "3",
            "--connections",
            "1",
            "--warmup",
            "0s",
            "--rounds",
            "2",
            "-o",
            "json",
        ])
        .json();
    assert_eq!(report["verified"]["wrong"], json!([]));
    assert_eq!(report["rate"]["records"], 144);
    let baseline = &report["baselines"][0];
    assert_eq!(
        baseline["rate"]["records"], 144,
        "63 records from the beginning, then 9 more, twice"
    );
    assert_eq!(
        baseline["does"],
        "axum; streams from memory the first 64.0 MiB of the same batches again and again, as many \
         records as the node"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: takes half a minute"]
async fn clusters_are_measured_and_give_back_what_they_acknowledged() {
    let dir = tempfile::tempdir().unwrap();
    let bench = |line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        run(dir.path(), &[&["bench", "-o", "json"], &words[..]].concat()).json()
    };

    let produced =
        bench("produce --spawn --nodes 3 -n 400 --batch 50 --warmup 20ms --rounds 2 --format json");
    assert_eq!(produced["verified"]["wrong"], json!([]));
    let baselines = produced["baselines"].as_array().unwrap();
    let names: Vec<&Value> = baselines.iter().map(|baseline| &baseline["name"]).collect();
    assert_eq!(
        names,
        [
            "append + fdatasync, one copy after another",
            "one node",
            "acks=leader",
            "through another node"
        ]
    );

    let failover = bench("failover --kills 2");
    assert_eq!(failover["writes_resume"]["count"], 2);
    assert_eq!(failover["lost"], 0);
    assert_eq!(
        failover["acknowledged"], 42,
        "20 before each kill, one after it"
    );

    let copied = bench("catch-up --size 4MiB");
    assert_eq!(copied["verified"]["wrong"], json!([]));
    assert_eq!(copied["copied"]["bytes"], 2 * 4 * 1024 * 1024);
    assert!(0 < copied["alone"]["count"].as_u64().unwrap());

    let gossip = bench("gossip --nodes 5 --duration 500ms");
    assert_ne!(gossip["packets_per_second"], json!(0.0));

    let idle = bench("idle --partitions 30 --duration 1s");
    let costs = idle["costs"].as_array().unwrap();
    let partitions: Vec<&Value> = costs.iter().map(|cost| &cost["partitions"]).collect();
    assert_eq!(partitions, [0, 30]);
    assert!(
        costs
            .iter()
            .all(|cost| 0 < cost["memory"].as_u64().unwrap())
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: 2,000 groups form, which takes minutes"]
async fn consumers_are_measured_and_every_figure_is_one() {
    let shell = Shell::start(&[]).await;
    let line = "bench consumers -n 1000 --duration 100ms --members 4 --partitions 8 -o json";
    let words: Vec<&str> = line.split(' ').collect();
    let figures = shell.run(&words).json();
    let figures = figures.as_array().unwrap();
    assert!(10 < figures.len(), "{figures:?}");
    for figure in figures {
        assert!(0.0 < figure["value"].as_f64().unwrap(), "{figure}");
    }
}

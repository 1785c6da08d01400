//! A wall clock that a test sets while a node runs (libfaketime, loaded into the node).

use std::path::{Path, PathBuf};

use serde_json::json;

use crate::support::caller::Caller;
use crate::support::wait_until;

pub struct FakeClock(PathBuf);

impl FakeClock {
    /// The clock of the node `name`, whose offset is in a file in `dir`.
    pub fn of(dir: &Path, name: &str) -> Self {
        Self(dir.join(format!("{name}.clock")))
    }

    /// The variables that give a process this clock, and with `monotonic` a monotonic one that jumps along.
    pub fn environment(&self, monotonic: bool) -> Vec<(&'static str, String)> {
        // Where Debian and Ubuntu put it.
        let dirs = std::fs::read_dir("/usr/lib").unwrap().flatten();
        let mut found = dirs.map(|dir| dir.path().join("faketime/libfaketimeMT.so.1"));
        let library = found.find(|library| library.exists());
        let library = library.expect("libfaketime is not installed: run .ci/install");
        let mut environment = vec![
            ("LD_PRELOAD", library.display().to_string()),
            ("FAKETIME_TIMESTAMP_FILE", self.0.display().to_string()),
            ("FAKETIME_CACHE_DURATION", "1".into()),
            ("NO_FAKE_STAT", "1".into()),
        ];
        if !monotonic {
            environment.push(("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()));
        }
        environment
    }

    /// Sets the offset, such as `-30d`. The file is replaced as a whole, because the node reads it at any time.
    pub fn set(&self, offset: &str) {
        let new = self.0.with_extension("new");
        std::fs::write(&new, format!("{offset}\n")).unwrap();
        std::fs::rename(new, &self.0).unwrap();
    }
}

/// Returns after retention has run once more on the node that leads the new topic `canary`, which it cuts by size.
pub async fn retention_runs(caller: &Caller, canary: &str) {
    let settings = json!({"partitions": 1, "segment_bytes": 16_384, "retention_bytes": 16_384});
    let path = format!("/v1/topics/{canary}");
    caller.put(&path, settings).await.expect(201);
    for _ in 0..3 {
        caller.publish(canary, &"x".repeat(20_000)).await.success();
    }
    wait_until("a run of retention", || async {
        caller.read(canary).await.values().len() < 3
    })
    .await;
}

/// The findings about clocks and holds, each with its hint.
pub async fn clock_findings(caller: &Caller) -> Vec<String> {
    let cluster = caller.get("/v1/cluster").await.expect(200).json();
    let findings = cluster["findings"].as_array().unwrap().iter();
    let lines = findings.map(|it| {
        let [text, hint] = ["text", "hint"].map(|field| it[field].as_str().unwrap_or_default());
        format!("{text} | {hint}")
    });
    lines
        .filter(|line| line.contains("clock") || line.contains("held"))
        .collect()
}

/// How many seconds the timestamp of a new record in `topic` is ahead of the test's clock.
pub async fn stamp_error_s(caller: &Caller, topic: &str, record: serde_json::Value) -> i64 {
    let path = format!("/v1/topics/{topic}/records");
    let written = caller.post(&path, json!({"records": [record]})).await;
    let stamp = written.success().json()["records"][0]["timestamp"].as_i64();
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() as i64;
    stamp.unwrap() / 1000 - now
}

//! Key compaction in `topic create|alter|describe|compact`.

use clap::Args;
use pilgrimage::api::v1::{Compacted, CompactionStatus, Topic};
use pilgrimage::types::{CleanupPatch, CleanupPolicy, InvalidSettings, TopicName};

use crate::input;
use crate::output::{self, bytes, millis};

#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct CleanupArgs {
    /// How old records are removed: `delete` (retention), `compact` (keep the latest record of each key, without
    /// retention) or `compact,delete`.
    #[arg(long, value_name = "POLICY", value_parser = policy)]
    cleanup: Option<CleanupPolicy>,
    /// How long compaction keeps a tombstone.
    #[arg(long, value_name = "DURATION", value_parser = input::span_ms)]
    tombstone_retention: Option<u64>,
    /// Age below which compaction removes no record.
    #[arg(long, value_name = "DURATION", value_parser = input::span_ms)]
    min_compaction_lag: Option<u64>,
}

fn policy(text: &str) -> Result<CleanupPolicy, InvalidSettings> {
    text.replace(' ', "").to_ascii_lowercase().parse()
}

impl CleanupArgs {
    pub(crate) fn patch(self) -> CleanupPatch {
        let mut patch = CleanupPatch::default();
        patch.cleanup = self.cleanup;
        patch.tombstone_retention_ms = self.tombstone_retention;
        patch.min_compaction_lag_ms = self.min_compaction_lag;
        patch
    }
}

/// The fields that a topic's description has about cleanup.
pub(crate) fn fields(topic: &Topic) -> Vec<(&'static str, String)> {
    let mut fields = vec![("Cleanup", topic.cleanup.to_string())];
    if topic.cleanup.compacts() {
        let tombstones = format!("kept for {}", millis(topic.tombstone_retention_ms));
        let lag = format!("at least {}", millis(topic.min_compaction_lag_ms));
        fields.extend([("Tombstones", tombstones), ("Compaction lag", lag)]);
    }
    fields.extend(
        topic
            .compaction
            .as_ref()
            .map(|it| ("Compaction", status(it))),
    );
    fields
}

fn status(of: &CompactionStatus) -> String {
    let known = match &of.last_run {
        None => "has not run yet".to_owned(),
        Some(at) => format!(
            "saved {}, removed {} records; last run at {at}, in {}",
            bytes(of.saved_bytes),
            of.removed_records,
            millis(of.last_run_ms)
        ),
    };
    match of.unknown_partitions {
        0 => known,
        n => format!("{known} (without {n} partitions whose leaders do not respond)"),
    }
}

/// What `topic compact` prints.
pub(crate) fn report(name: &TopicName, result: &Compacted) -> String {
    let rows = result.partitions.iter().map(|it| {
        vec![
            it.partition.to_string(),
            it.removed_records.to_string(),
            bytes(it.saved_bytes),
            bytes(it.bytes),
            it.compacted_to.to_string(),
        ]
    });
    let headings = [
        "PARTITION>",
        "REMOVED>",
        "SAVED>",
        "BYTES>",
        "COMPACTED TO>",
    ];
    format!(
        "topic {name} compacted in {}: removed {} records, saved {}\n{}",
        millis(result.duration_ms),
        result.removed_records,
        bytes(result.saved_bytes),
        output::table(&headings, rows.collect())
    )
}

//! Object storage in `topic create|alter|describe|offload` and `cluster status`.

use clap::{ArgAction, Args};
use pilgrimage::api::v1::{ObjectStoreState, Offloaded, PartitionInfo, Topic};
use pilgrimage::types::{TierPatch, TopicName};

use crate::commands::topics::{Bound, optional};
use crate::input;
use crate::output::{self, bytes, millis};

#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct TierArgs {
    /// Whether the topic is uploaded to the object store [default: true if the cluster has one].
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", action = ArgAction::Set)]
    tiered: Option<bool>,
    /// How long uploaded records also stay on disk: 1h, 0, none (as long as --retention).
    #[arg(long, value_name = "DURATION", value_parser = optional(input::span_ms))]
    local_retention: Option<Bound>,
    /// Size per partition above which uploaded records leave the disk: 1GiB, 0, none.
    #[arg(long, value_name = "SIZE", value_parser = optional(input::size))]
    local_retention_bytes: Option<Bound>,
}

impl TierArgs {
    pub(crate) fn patch(self) -> TierPatch {
        let mut patch = TierPatch::default();
        patch.tiered = self.tiered;
        patch.local_retention_ms = self.local_retention.map(|bound| bound.0);
        patch.local_retention_bytes = self.local_retention_bytes.map(|bound| bound.0);
        patch
    }
}

/// The fields that a topic's description has about the object store.
pub(crate) fn fields(topic: &Topic) -> Vec<(&'static str, String)> {
    if !topic.tiered {
        return vec![("Tiered", "no".into())];
    }
    let limits = [
        topic.local_retention_ms.map(millis),
        topic.local_retention_bytes.map(bytes),
    ];
    let limits = limits.into_iter().flatten().reduce(|a, b| a + ", " + &b);
    vec![
        ("Tiered", "yes".into()),
        (
            "Local retention",
            limits.unwrap_or_else(|| "same as retention".into()),
        ),
        ("Local bytes", bytes(topic.local_bytes.unwrap_or(0))),
        ("Remote bytes", bytes(topic.remote_bytes)),
    ]
}

/// A paragraph on where the partitions' records are; empty unless the topic is tiered.
pub(crate) fn describe(topic: &Topic, partitions: &[PartitionInfo]) -> String {
    if !topic.tiered {
        return String::new();
    }
    let rows = partitions.iter().map(|it| {
        vec![
            it.partition.to_string(),
            it.local_start.to_string(),
            it.uploaded_to.to_string(),
            bytes(it.local_bytes),
            bytes(it.remote_bytes),
        ]
    });
    let headings = [
        "PARTITION>",
        "LOCAL START>",
        "UPLOADED TO>",
        "LOCAL>",
        "REMOTE>",
    ];
    format!("\n\n{}", output::table(&headings, rows.collect()))
}

/// What `topic offload` prints.
pub(crate) fn report(name: &TopicName, result: &Offloaded) -> String {
    let rows = result.partitions.iter().map(|it| {
        vec![
            it.partition.to_string(),
            it.local_start.to_string(),
            it.uploaded_to.to_string(),
            bytes(it.remote_bytes),
        ]
    });
    let headings = ["PARTITION>", "LOCAL START>", "UPLOADED TO>", "REMOTE>"];
    format!(
        "topic {name} offloaded: {} in the object store\n{}",
        bytes(result.remote_bytes),
        output::table(&headings, rows.collect())
    )
}

/// The line of `cluster status`.
pub(crate) fn summary(store: &ObjectStoreState) -> String {
    let state = match store.restore_point_age_ms {
        _ if store.taken_over => "taken over by another cluster".into(),
        _ if !store.in_use => "not in use yet".into(),
        Some(age) => format!("restore point {} old", output::span(age)),
        None => "no restore point yet".into(),
    };
    format!("{}: {}, {state}", store.url, bytes(store.remote_bytes))
}

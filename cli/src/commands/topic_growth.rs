//! `--max-partitions` of `topic create` and `topic alter`: how far the autoscaler may grow a topic.

use std::str::FromStr;

use pilgrimage::client::Client;
use pilgrimage::types::{CleanupPatch, TopicName, TopicPatch};
use pilgrimage_core::types::limits;

use crate::failure::{Failure, is_absent};
use crate::output;

/// A maximum, or none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MaxPartitions(pub(crate) Option<u32>);

impl FromStr for MaxPartitions {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.parse() {
            _ if text.eq_ignore_ascii_case("none") => Ok(Self(None)),
            Ok(max @ 1..=limits::PARTITIONS_PER_TOPIC) => Ok(Self(Some(max))),
            _ => Err(format!(
                "give 1 to {}, or none",
                limits::PARTITIONS_PER_TOPIC
            )),
        }
    }
}

/// Refuses a maximum below `--partitions`, before either is applied.
pub(crate) fn check(max: Option<MaxPartitions>, partitions: Option<u32>) -> Result<(), Failure> {
    match (max.and_then(|max| max.0), partitions) {
        (Some(max), Some(partitions)) if max < partitions => Err(Failure::usage(format!(
            "--max-partitions {max} is below --partitions {partitions}"
        ))),
        _ => Ok(()),
    }
}

/// Refuses a maximum together with compaction, before either is applied.
pub(crate) fn check_cleanup(
    max: Option<MaxPartitions>,
    patch: &CleanupPatch,
) -> Result<(), Failure> {
    match (max.and_then(|max| max.0), patch.cleanup) {
        (Some(_), Some(policy)) if policy.compacts() => Err(Failure::usage(
            "--max-partitions does not apply: a compacted topic cannot grow",
        )),
        _ => Ok(()),
    }
}

/// Has the node refuse a maximum before `patch` is applied, if it would refuse it afterwards.
pub(crate) async fn check_on_node(
    client: &Client,
    topic: &TopicName,
    given: Option<MaxPartitions>,
    patch: &TopicPatch,
) -> Result<(), Failure> {
    let Some(MaxPartitions(max)) = given else {
        return Ok(());
    };
    let probe = match client.topic(topic).await {
        // The node checks the caller's rights before it misses the topic.
        Err(error) if is_absent(&error) => None,
        found => {
            let found = found?;
            let cleanup = patch.cleanup.unwrap_or(found.cleanup);
            match max {
                Some(max) if max < found.partitions || cleanup.compacts() => Some(max),
                _ => return Ok(()),
            }
        }
    };
    match client.set_max_partitions(topic, probe).await {
        Err(error) if !is_absent(&error) => Err(error.into()),
        _ => Ok(()),
    }
}

/// Stores the maximum, if one was given.
pub(crate) async fn set(
    client: &Client,
    topic: &TopicName,
    given: Option<MaxPartitions>,
) -> Result<(), Failure> {
    let Some(MaxPartitions(max)) = given else {
        return Ok(());
    };
    client.set_max_partitions(topic, max).await?;
    // The caller may not be allowed to see the policy.
    if max.is_some() && client.autoscaler().await.is_ok_and(|it| !it.policy.enabled) {
        output::remark("note: the topic grows only while the autoscaler is enabled");
    }
    Ok(())
}

/// What `topic describe` adds.
pub(crate) fn describe(max: Option<u32>) -> String {
    let line = |max| format!("\n\nThe autoscaler may grow it to {max} partitions.");
    max.map(line).unwrap_or_default()
}

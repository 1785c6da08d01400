//! Prepares the submit of jobs that are unique or expire, so that their queue can tell which of a name is the newest.

use std::collections::HashMap;
use std::time::Duration;

use crate::AdmittedApp;
use crate::error::ApiError;
use pilgrimage_api::v1::Addressed;
use pilgrimage_core::record::{JOB_EXPIRES, JOB_UNIQUE, TASK, partition_for_key};
use pilgrimage_core::types::{GroupName, Partition, TopicName};

/// What the jobs of one request have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Terms {
    None,
    Some,
    /// Also names whose other jobs may be in another partition, where only timestamps order them.
    ScatteredNames,
}

impl Terms {
    /// Call it before and after the append, so that no earlier or later submit has the same timestamp.
    pub(super) async fn separate(self) {
        if self == Self::ScatteredNames {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

/// Tells the queue of the jobs' terms, and places the unique ones.
pub(super) async fn prepare(
    app: &AdmittedApp,
    (queue, topic): (&GroupName, &TopicName),
    records: &mut [Addressed],
) -> Result<Terms, ApiError> {
    let has = |header| records.iter().any(|it| it.1.header_text(header).is_some());
    let has_names = has(JOB_UNIQUE);
    if !has_names && !has(JOB_EXPIRES) {
        return Ok(Terms::None);
    }
    app.jobs.admit_terms(queue, topic, has_names).await?;
    let partitions = app.reader.partition_count(topic).unwrap_or(1);
    let is_chosen = 1 < partitions && place_by_name(records, partitions);
    Ok(
        match is_chosen || (has_names && topic.as_str() != queue.as_str()) {
            true => Terms::ScatteredNames,
            false => Terms::Some,
        },
    )
}

/// Gives the jobs of a name the partition of the last one, which replaces the others. Returns whether a key or the caller
/// has chosen one of those, and not the name.
fn place_by_name(records: &mut [Addressed], partitions: u32) -> bool {
    let (mut places, mut is_chosen) = (HashMap::new(), false);
    for (partition, record) in records.iter_mut().rev() {
        let Some(name) = record.header_text(JOB_UNIQUE) else {
            continue;
        };
        let (key, task) = (record.key.as_deref(), record.header_text(TASK));
        is_chosen |= key.is_some() || partition.is_some();
        if let Some(place) = places.get(&(task, name)) {
            *partition = Some(*place);
            continue;
        }
        let hashed = Partition(partition_for_key(
            key.unwrap_or(name.as_bytes()),
            partitions,
        ));
        places.insert((task, name), partition.unwrap_or(hashed));
        *partition = partition.or(key.is_none().then_some(hashed));
    }
    is_chosen
}

//! The metrics of topics.

use std::collections::BTreeMap;

use super::lock;
use super::scrape::{Scrape, seconds};
use super::total::{Origin, Total};
use crate::AdmittedApp;
use crate::auth::caller::Caller;
use pilgrimage_broker::{ReplicaCounts, TopicCounts};
use pilgrimage_core::auth::Resource;
use pilgrimage_core::telemetry::{
    COMPACTION_LAST_RUN, COMPACTION_LAST_RUN_SECONDS, COMPACTION_REMOVED_RECORDS,
    COMPACTION_SAVED_BYTES, TOPIC_BYTES, TOPIC_RECORDS, TOPIC_REMOTE_BYTES,
};
use pilgrimage_core::types::{Partition, TopicId, TopicName};
use pilgrimage_storage::CompactionStats;

/// The most topics with series of their own.
const TOPICS: usize = 1_000;

/// Each counter of each topic, over its replicas by partition and generation.
pub(super) type TopicTotals = BTreeMap<(TopicId, &'static str), Total<(Partition, u64)>>;

struct Row {
    name: TopicName,
    bytes: u64,
    records: Option<u64>,
    /// The totals and the latest run.
    compaction: Option<CompactionStats>,
}

pub(super) fn put(scrape: &mut Scrape, app: &AdmittedApp, caller: &Caller) {
    let sees = |topic: &TopicName| caller.sees(Resource::Topic(topic.clone()));
    let mut rows = rows(app);
    rows.retain(|it| sees(&it.name));

    let largest = scrape.cap("topics", TOPICS, &rows, |it| it.bytes);
    let each = || largest.iter().map(|it| ([it.name.as_str()], it));
    scrape.put(TOPIC_BYTES, each().map(|(topic, it)| (topic, it.bytes)));
    scrape.put(
        TOPIC_RECORDS,
        each().filter_map(|(topic, it)| Some((topic, it.records?))),
    );

    let compacted = rows
        .iter()
        .filter_map(|it| Some(([it.name.as_str()], it.compaction?)));
    let compacted = scrape.cap("compacted_topics", TOPICS, compacted, |it| it.1.saved_bytes);
    let mut put = |name, value: fn(&CompactionStats) -> Option<f64>| {
        scrape.put(
            name,
            compacted
                .iter()
                .filter_map(|(topic, it)| Some((*topic, value(it)?))),
        );
    };
    put(COMPACTION_SAVED_BYTES, |it| Some(it.saved_bytes as f64));
    put(COMPACTION_REMOVED_RECORDS, |it| {
        Some(it.removed_records as f64)
    });
    // With 0, an alert on its age also covers a topic that was never compacted.
    put(COMPACTION_LAST_RUN, |it| {
        Some(it.last_run.map_or(0.0, |at| at.0 as f64 / 1e3))
    });
    put(COMPACTION_LAST_RUN_SECONDS, |it| {
        it.last_run.map(|_| seconds(it.last_run_ms))
    });

    let topics = app.admin.topic_ids().into_iter();
    let remote = topics.map(|(name, id)| (name, app.object_storage.usage(id).remote_bytes));
    let remote = remote.filter(|(name, bytes)| 0 < *bytes && sees(name));
    let remote = scrape.cap("remote_topics", TOPICS, remote, |it| it.1);
    scrape.put(
        TOPIC_REMOTE_BYTES,
        remote.iter().map(|(name, bytes)| ([name.as_str()], bytes)),
    );
}

fn rows(app: &AdmittedApp) -> Vec<Row> {
    // The replicas are read under the lock, so that concurrent scrapes advance the totals in order.
    let mut totals = lock(&app.shared.metric_totals.topics);
    let mut before = std::mem::take(&mut *totals);
    let rows = app.admin.topic_counts().into_iter().map(|topic| {
        let mut count = |metric, read: Reading| {
            let key = (topic.id, metric);
            let total = advance(before.remove(&key), &topic, read)?;
            Some(totals.entry(key).or_insert(total).value)
        };
        let records = count(TOPIC_RECORDS, records);
        let runs = topic.replicas.iter().map(|it| it.compaction);
        let latest = runs
            .max_by_key(|it| it.last_run)
            .filter(|_| topic.is_compacted);
        let compaction = latest.and_then(|latest| {
            Some(CompactionStats {
                saved_bytes: count(COMPACTION_SAVED_BYTES, |it| {
                    (it.compaction.saved_bytes, Origin::Here)
                })?,
                removed_records: count(COMPACTION_REMOVED_RECORDS, |it| {
                    (it.compaction.removed_records, Origin::Here)
                })?,
                ..latest
            })
        });
        Row {
            bytes: topic.replicas.iter().map(|it| it.bytes).sum(),
            name: topic.name,
            records,
            compaction,
        }
    });
    rows.collect()
}

type Reading = fn(&ReplicaCounts) -> (u64, Origin);

fn records(replica: &ReplicaCounts) -> (u64, Origin) {
    let origin = match (replica.is_in_sync, replica.is_original) {
        (false, _) => Origin::Arriving,
        (true, true) => Origin::Here,
        (true, false) => Origin::Elsewhere,
    };
    (replica.high_watermark.0, origin)
}

/// Advances a total, or starts it once that is possible.
///
/// After a restart, a counter must continue where it was or start at 0. Only if no replica has ever moved do the
/// replicas say where it was, and only when they have caught up.
fn advance(
    total: Option<Total<(Partition, u64)>>,
    topic: &TopicCounts,
    read: Reading,
) -> Option<Total<(Partition, u64)>> {
    let parts = topic.replicas.iter().map(|it| {
        let (count, origin) = read(it);
        ((it.partition, it.generation), count, origin)
    });
    let arriving = parts.clone().filter(|it| it.2 == Origin::Arriving).count();
    let start = match total {
        Some(_) => None,
        None if topic.has_moved && arriving < topic.replicas.len() => Some(0),
        None if arriving == 0 => Some(parts.clone().map(|it| it.1).sum()),
        None => return None,
    };
    let mut total = total.unwrap_or_default();
    let advanced = total.advance(parts);
    total.value = start.unwrap_or(advanced);
    Some(total)
}

//! Stores what the command that copies reports. It is in the metadata, so every node knows it, also after a restart.

use std::sync::Arc;

use super::{MirrorError, Mirrors};
use crate::topics::mirror_reports::{CHANGES, StoredReport, add_changes, describe};
use pilgrimage_api::v1::{MirrorChange, MirrorReport, MirrorReports};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Capability, Partition, TopicName};
use pilgrimage_metadata::Catalog;
use pilgrimage_node::node::TopicError;

/// A later report replaces an earlier one whatever that said, so the edit rests on an entry that never exists.
const NO_GUARD: &str = "mirror-report";
/// A command may promise its next report for at most this much later.
const LONGEST_SILENCE_MS: u64 = 600_000;

impl Mirrors {
    /// The reports that this node has on the topics that are or were mirrors and that `is_listed` accepts, by name.
    pub fn known_reports(&self, is_listed: &dyn Fn(&TopicName) -> bool) -> Vec<MirrorReport> {
        let (view, now) = (self.node.view(), self.node.now());
        let copied = view
            .topics()
            .filter(|it| view.catalog.has_copied_records(it.id));
        let listed = copied.filter(|it| is_listed(&it.name));
        Vec::from_iter(listed.filter_map(|it| describe(&view.catalog, it, now)))
    }

    /// The same, with every report that any node has acknowledged.
    #[boxed]
    pub async fn reports(
        &self,
        is_listed: &(dyn Fn(&TopicName) -> bool + Sync),
    ) -> Vec<MirrorReport> {
        self.node.serve_catch_up().await;
        self.known_reports(is_listed)
    }

    /// Stores these reports in one step. Those on mirrors that have moved or were deleted are ignored.
    #[boxed]
    pub async fn report(&self, given: &MirrorReports) -> Result<(), MirrorError> {
        self.require_reports().await?;
        if Some(LONGEST_SILENCE_MS) < given.next_within_ms {
            let why = format!("next_within_ms must be at most {LONGEST_SILENCE_MS}");
            return Err(MirrorError::Invalid(why));
        }
        let decide = |catalog: Arc<Catalog>| {
            let (view, now) = (self.node.view(), self.node.now());
            let writes = given.reports.iter().filter_map(|report| {
                let topic = view.topic(&report.topic.parse().ok()?)?;
                let is_current = report.id == topic.id.0.to_string() && catalog.is_mirror(topic.id);
                let partitions = report
                    .partitions
                    .iter()
                    .take(topic.settings.partitions as usize);
                let before = StoredReport::of(&catalog, topic.id);
                let after = StoredReport::new(
                    before,
                    partitions.cloned().collect(),
                    given.next_within_ms,
                    now,
                );
                is_current.then(|| after.write(topic.id))
            });
            std::future::ready(Ok((writes.collect(), ())))
        };
        self.node.edit_catalog(NO_GUARD, decide).await
    }

    /// Notes where a mirror will differ from its origin.
    #[boxed]
    pub async fn note_changes(
        &self,
        name: &TopicName,
        changes: &[MirrorChange],
    ) -> Result<(), MirrorError> {
        self.require_reports().await?;
        let (topic, _) = self.find(name).await?;
        if !topic.is_mirror {
            return Err(MirrorError::Moved(name.clone()));
        }
        for change in changes {
            let partition = topic.check_partition(Partition(change.partition));
            partition.map_err(TopicError::from)?;
            if change.last < change.first {
                return Err(MirrorError::Invalid(
                    "`last` must not be below `first`".into(),
                ));
            }
        }
        let id = topic.entry.id;
        let decide = |catalog: Arc<Catalog>| {
            std::future::ready(Ok((Vec::from_iter(add_changes(&catalog, id, changes)), ())))
        };
        self.node
            .edit_catalog(&Catalog::topic_key(id, CHANGES), decide)
            .await
    }

    async fn require_reports(&self) -> Result<(), MirrorError> {
        let allowed = self
            .node
            .require(Capability::MirrorReports, "a report on a mirror");
        (allowed.await).map_err(|refusal| MirrorError::Conflict(refusal.to_string()))
    }
}

//! Changes a topic's settings, replicas and catalog entry together (PROTOCOL G-2).

use std::sync::Arc;

use super::catalog::EDIT_ATTEMPTS;
use super::{CatalogError, Node};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Partition, PartitionEpoch, TopicId};
use pilgrimage_metadata::{ApplyError, Catalog, CatalogEdit, Command, Rejected, TopicChange};

/// How often a command is proposed while its partition keeps changing.
const PARTITION_ATTEMPTS: usize = 8;

/// The name of a topic's catalog entry, and what becomes of its latest value.
pub type EntryEdit<'a> = (
    &'static str,
    &'a (dyn Fn(Option<Arc<str>>) -> Option<Arc<str>> + Sync),
);

impl Node {
    /// Applies all of `change` and `entry`, or nothing, and waits until this node works by it.
    #[boxed]
    pub async fn change_topic(
        self: &Arc<Self>,
        mut change: TopicChange,
        entry: Option<EntryEdit<'_>>,
    ) -> Result<(), CatalogError> {
        if change.moves.is_empty() && change.edit.is_none() && entry.is_none() {
            if let Some((command, cleanup, tier)) = change.settings {
                self.change_with(command, (cleanup, tier)).await?;
            }
            return Ok(());
        }
        // A refusal is left to the controller, whose metadata may be newer.
        if !change.moves.is_empty()
            && let Ok(after) = change.rehearse(&self.view()).and_then(|it| it.whole())
        {
            self.pause_until(change.topic, &after).await;
        }
        for _ in 0..EDIT_ATTEMPTS {
            if let Some((name, edit)) = entry {
                let key = Catalog::topic_key(change.topic, name);
                let before = self.store.catalog().get(&key).cloned();
                change.edit = Some(CatalogEdit {
                    writes: vec![(key.clone(), edit(before.clone()))],
                    expected: (key, before),
                });
            }
            match self.store.change_topic(change.clone()).await {
                Ok(false) if entry.is_none() => break,
                Ok(false) => {}
                applied @ (Ok(true) | Err(ApplyError::Rejected(_))) => {
                    self.settle().await;
                    return Ok(applied.map(drop)?);
                }
                Err(error) => return Err(error.into()),
            }
        }
        Err(CatalogError::Contended)
    }

    /// Proposes a command for the partition's current epoch. The controller may change the partition meanwhile.
    pub async fn change_partition(
        &self,
        topic: TopicId,
        partition: Partition,
        command: impl Fn(PartitionEpoch) -> Command,
    ) -> Result<(), ApplyError> {
        let known = (self.view().partition(topic, partition)).map(|it| it.partition_epoch);
        let (mut epoch, mut attempts) = (known.unwrap_or_default(), 1);
        loop {
            match self.change(command(epoch)).await {
                Err(ApplyError::Rejected(Rejected::StalePartition { current }))
                    if attempts < PARTITION_ATTEMPTS =>
                {
                    (epoch, attempts) = (current, attempts + 1);
                }
                applied => return applied.map(drop),
            }
        }
    }
}

//! Stores which topics the dead letters or the results of jobs in a topic come from, so that a deny on one of them
//! covers it.

use std::collections::BTreeSet;
use std::future::ready;
use std::sync::{Arc, Weak};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::DeadLetters;
use crate::GroupError;
use crate::coordinators::coordinator_request;
use crate::queues::results::records::results_topic;
use pilgrimage_core::auth::LetterSources;
use pilgrimage_core::tasks::{boxed, wait_while_held};
use pilgrimage_core::types::{Capability, GroupName, TopicName};
use pilgrimage_metadata::Catalog;
use pilgrimage_node::node::{CatalogError, Topic, TopicError};

/// The pause before each attempt to store the sources of earlier letters.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Lists the dead-letter topic of each queue, with the topics that the queue consumes. From cluster level 10.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindLetterSources {}

coordinator_request!(
    FindLetterSources,
    "/queue/letter-routes",
    Vec<(GroupName, (Option<TopicName>, BTreeSet<TopicName>))>,
    |_asked, context| {
        let queues = context.queues().map(|(name, queue)| {
            let settings = queue.settings();
            let to = settings.dead_letter.clone();
            (name.clone(), (to, settings.topics.clone()))
        });
        Ok(queues.collect())
    }
);

fn stored(catalog: &Catalog, topic: &Topic) -> LetterSources {
    let (id, name) = (topic.entry.id, &topic.entry.name);
    let stored = catalog.letter_sources(id);
    stored.unwrap_or_else(|| LetterSources::new(id, name.clone()))
}

/// The sources of `to` with these topics, unless it has them all.
fn extended(catalog: &Catalog, to: &Topic, topics: &[Arc<Topic>]) -> Option<LetterSources> {
    let before = stored(catalog, to);
    let mut after = before.clone();
    for topic in topics {
        after.add(&stored(catalog, topic));
    }
    (after != before).then_some(after)
}

impl DeadLetters {
    /// Must succeed before a letter from `source` is written to `to`.
    #[boxed]
    pub(super) async fn note_source(
        &self,
        source: &TopicName,
        to: &TopicName,
    ) -> Result<(), GroupError> {
        if !self.node.allows(Capability::LetterSources) {
            return Ok(());
        }
        let source = self.node.existing_topic(source).await?;
        let to = self.node.existing_topic(to).await?;
        let noted = self.note_sources(&to, &[source]).await;
        Ok(noted.map_err(|error| TopicError::Metadata(error.to_string()))?)
    }

    /// Must succeed before progress or results of jobs from `sources` are written to `results`.
    pub(crate) async fn note_job_sources(
        &self,
        sources: BTreeSet<TopicName>,
        results: &Topic,
    ) -> Result<(), GroupError> {
        if !self.node.allows(Capability::LetterSources) {
            return Ok(());
        }
        // A worker may still finish a job whose topic is deleted.
        let sources = Vec::from_iter(sources.iter().filter_map(|it| self.node.find_topic(it)));
        let noted = Box::pin(self.note_sources(results, &sources)).await;
        Ok(noted.map_err(|error| TopicError::Metadata(error.to_string()))?)
    }

    async fn note_sources(&self, to: &Topic, topics: &[Arc<Topic>]) -> Result<(), CatalogError> {
        if extended(&self.node.store().catalog(), to, topics).is_none() {
            return Ok(());
        }
        let decide = |catalog: Arc<Catalog>| {
            let sources = extended(&catalog, to, topics);
            let writes =
                sources.map(|it| Catalog::letter_sources_writes(&it, Uuid::new_v4().to_string()));
            ready(Ok((writes.unwrap_or_default(), ())))
        };
        self.node
            .edit_catalog(Catalog::LETTER_SOURCES, decide)
            .await
    }

    /// Takes the present topics of each queue for sources of its dead letters and results. False if it must be repeated.
    async fn note_earlier_sources(&self) -> bool {
        if !self.node.allows(Capability::LetterSources) {
            return false;
        }
        let found = self.coordinators.request_all(FindLetterSources {}).await;
        let mut is_complete = found.missing.is_none();
        for (queue, (letters, topics)) in found.all {
            let topics = Vec::from_iter(topics.iter().filter_map(|it| self.node.find_topic(it)));
            for to in [letters, results_topic(&queue).ok()] {
                if let Some(to) = to.and_then(|it| self.node.find_topic(&it)) {
                    is_complete &= self.note_sources(&to, &topics).await.is_ok();
                }
            }
        }
        is_complete
    }
}

/// Covers the letters and results that were written below cluster level 10, once after each start.
pub(crate) async fn note_earlier(weak: Weak<DeadLetters>) {
    let Some(stop) = weak.upgrade().map(|it| it.node.tasks().stopping()) else {
        return;
    };
    let noting = async {
        loop {
            tokio::time::sleep(RETRY_INTERVAL).await;
            wait_while_held("letter-sources").await;
            let Some(letters) = weak.upgrade() else {
                return;
            };
            if letters.note_earlier_sources().await {
                return;
            }
        }
    };
    stop.run_until_cancelled(noting).await;
}

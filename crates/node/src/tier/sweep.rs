//! The controller deletes the objects that no restore point needs any more (PROTOCOL O5).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::time::Instant;

use super::{Scope, Tiering, UPLOADS};
use pilgrimage_core::tasks::wait_while_held;
use pilgrimage_core::tuning;
use pilgrimage_core::types::TopicId;
use pilgrimage_metadata::View;
use pilgrimage_metadata::tier::CLAIM;
use pilgrimage_tier::claim::Claim;
use pilgrimage_tier::{Dir, StoreError, sweep};

/// Each sweep writes a restore point, and retention drops objects all the time.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// The whole store is listed after so many upload intervals.
const INTERVALS_PER_SURVEY: u32 = 60;

/// For each partition, the sequence numbers of its last upload and of the last one that dropped records.
type Sequences = BTreeMap<Dir, (u64, u64)>;

/// What this controller's sweeps have dealt with.
#[derive(Default)]
struct Progress {
    surveyed: Option<(Instant, Option<Claim>)>,
    /// The last survey was so quick that one may follow each deletion of a topic.
    is_small: bool,
    swept: Sequences,
    /// Topics that may have objects.
    topics: BTreeSet<TopicId>,
    /// Deleted topics that are swept once more: an upload may have been under way.
    again: BTreeSet<TopicId>,
}

fn sequences(view: &View) -> Sequences {
    let all = view.topics().flat_map(|topic| {
        view.catalog.pointers(topic.id).map(|(partition, pointer)| {
            let dir = Dir {
                topic: topic.id,
                partition,
            };
            (dir, (pointer.upload.sequence, pointer.upload.dropped))
        })
    });
    all.collect()
}

impl Progress {
    fn dropped(&self, now: &Sequences) -> Vec<Dir> {
        let is_new =
            |(dir, new): &(&Dir, &(u64, u64))| self.swept.get(dir).map_or(0, |old| old.1) < new.1;
        now.iter().filter(is_new).map(|(dir, _)| *dir).collect()
    }
}

impl Tiering {
    pub(super) async fn run_sweeps(self: Arc<Self>, interval: Duration) {
        let survey_interval = interval.saturating_mul(INTERVALS_PER_SURVEY);
        let mut progress = Progress::default();
        loop {
            let watching = self.note_topics(&mut progress.topics);
            let _ = tokio::time::timeout(tuning::interval(POLL_INTERVAL), watching).await;
            wait_while_held("sweeps").await;
            let view = self.node.view();
            if !(self.node.store().is_leader() && view.catalog.has_object_store()) {
                progress = Progress::default();
                continue;
            }
            let now = sequences(&view);
            let surveyed = progress.surveyed.as_ref();
            let surveys = surveyed.is_none_or(|(at, claim)| {
                survey_interval <= at.elapsed() || *claim != self.current_claim()
            });
            let surveys = surveys || (progress.is_small && !progress.again.is_empty());
            let is_due = surveys
                || !progress.again.is_empty()
                || progress
                    .topics
                    .iter()
                    .any(|id| view.topic_by_id(*id).is_none())
                || !progress.dropped(&now).is_empty();
            if is_due && let Err(error) = self.sweep(&mut progress, surveys).await {
                tracing::warn!(%error, "cannot sweep the object store");
                tokio::time::sleep(tuning::interval(POLL_INTERVAL)).await;
            }
        }
    }

    /// Never returns. A topic may be created, uploaded and deleted between two sweeps.
    async fn note_topics(&self, topics: &mut BTreeSet<TopicId>) {
        let (mut views, mut seen) = (self.node.store().view(), Arc::new(View::default()));
        loop {
            let view = views.borrow_and_update().clone();
            if !view.same_topics(&seen) {
                topics.extend(view.topics().map(|topic| topic.id));
            }
            seen = view;
            if views.changed().await.is_err() {
                std::future::pending().await
            }
        }
    }

    async fn sweep(
        self: &Arc<Self>,
        progress: &mut Progress,
        surveys: bool,
    ) -> Result<(), StoreError> {
        let (store, bucket) = (self.cold_store()?, self.bucket()?);
        let saved = self.save(surveys).await?;
        let claim = saved.catalog.parsed::<Claim>(CLAIM);
        let generation = claim.map_or(0, |claim| claim.generation);
        let upload_of = |dir: Dir| saved.catalog.pointer(dir.topic, dir.partition).upload;
        // Not those that the survey finds: they may be newer than this restore point, and in a later one.
        let known = progress.topics.iter().copied();
        let deleted: BTreeSet<TopicId> = known
            .filter(|id| saved.topic_by_id(*id).is_none())
            .collect();
        let now = sequences(&saved);
        let mut untidy = progress.dropped(&now);
        let mut is_complete = true;
        if surveys {
            let began = Instant::now();
            let found = sweep::survey(bucket, generation, &upload_of).await?;
            progress.is_small = began.elapsed() < POLL_INTERVAL;
            progress.topics.extend(found.keys().map(|dir| dir.topic));
            is_complete = now
                .keys()
                .all(|dir| found.contains_key(dir) || upload_of(*dir).manifest.is_none());
            untidy = found
                .into_iter()
                .filter_map(|(dir, is_untidy)| is_untidy.then_some(dir))
                .collect();
        }
        for topic in &deleted | &progress.again {
            sweep::topic(bucket, generation, topic).await?;
        }
        progress.topics = &progress.topics - &deleted;
        progress.again = deleted;

        let each = untidy.into_iter().map(|dir| {
            let upload = upload_of(dir);
            async move { sweep::partition(store.log(dir, &upload), generation).await }
        });
        let results = stream::iter(each.collect::<Vec<_>>()).buffer_unordered(UPLOADS);
        for result in results.collect::<Vec<_>>().await {
            is_complete &= result?;
        }
        progress.swept = now;
        if surveys {
            progress.surveyed = Some((Instant::now(), claim));
            if !is_complete {
                // The round records its error, and the leaders remember what they could not repair.
                let _ = self.round(Scope::Repair).await;
            }
        }
        Ok(())
    }
}

//! Copies results from a coordinator's outbox to their topics, each once and in order. No partition waits for another.

use std::sync::Weak;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::{OptionFuture, join_all};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{JobError, Jobs};
use crate::queues::results::copies::{Findings, Portion, Schedule, Search};
use crate::queues::results::outbox::{self, Awaited, FindUncopiedResults, Lane};
use crate::read::keys::partitions_of;
use crate::transactions::completion::decided_topic;
use crate::{GroupError, ProduceError};
use pilgrimage_core::record::PartOf;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::{Acks, GroupName, Partition, TopicName};
use pilgrimage_node::coordinator::{Context, Coordinator};
use pilgrimage_node::partition::AppendRequest;

/// How long results gather, unless a request waits for them. An earlier copy would delay the next job by a flush.
const COPY_DELAY: Duration = Duration::from_millis(25);
/// How soon a new coordinator finds what the last one has left.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// One append has results up to this size, and one more request's.
const COPY_BYTES: usize = 1024 * 1024;
/// How often a request that waits for a copy checks it, if its topic does not wake it.
const AWAIT_INTERVAL: Duration = Duration::from_millis(20);
/// How long a read of a topic of results waits for the latest ones.
pub(super) const READ_TIMEOUT: Duration = Duration::from_millis(250);
/// How long a node that stops waits for its copies. Its successor or its next start makes the rest.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Copies the results of the coordinator of this partition for as long as there is one.
pub(crate) async fn run(jobs: Weak<Jobs>, coordinator: Coordinator, partition: Partition) {
    let Some(stop) = jobs.upgrade().map(|it| it.node.tasks().stopping()) else {
        return;
    };
    let copier = Copier {
        jobs,
        coordinator,
        partition,
    };
    stop.run_until_cancelled(copier.run()).await;
}

struct Copier {
    jobs: Weak<Jobs>,
    coordinator: Coordinator,
    partition: Partition,
}

enum Event {
    /// A search has ended, or failed.
    Searched(Option<Findings<Instant>>),
    /// A copy has ended. With whether its lane has more to copy.
    Copied(Lane, bool),
}

impl Copier {
    async fn run(&self) {
        let mut stored = self.coordinator.announcements();
        let mut hastened = self.coordinator.hastened_copies();
        let (mut schedule, mut running) = (Schedule::new(), FuturesUnordered::new());
        loop {
            let search = OptionFuture::from(schedule.next_search().map(sleep_until));
            tokio::select! {
                changed = stored.changed(), if schedule.is_idle() => match changed {
                    Ok(()) => schedule.plan_search(Instant::now() + COPY_DELAY),
                    Err(_) => return,
                },
                // In the past, because a timer for the present would wait for the next millisecond.
                Ok(()) = hastened.changed() => schedule.plan_search(Instant::now() - COPY_DELAY),
                () = sleep(POLL_INTERVAL).then(|()| self.coordinator.chores()), if schedule.is_idle() => {
                    schedule.plan_search(Instant::now());
                }
                Some(()) = search => {
                    stored.mark_unchanged();
                    running.push(self.search(schedule.begin_search()).boxed());
                }
                Some(event) = running.next() => match event {
                    Event::Searched(findings) => {
                        for (lane, portion) in schedule.on_searched(findings) {
                            running.push(self.copy(lane, portion).boxed());
                        }
                    }
                    Event::Copied(lane, has_more) => schedule.on_copied(lane, has_more, Instant::now()),
                },
            }
        }
    }

    async fn search(&self, search: Search<Instant>) -> Event {
        let size = threshold("copied_result_bytes", 1, COPY_BYTES);
        let findings = (self.coordinator).ask(move |context| search.run(context, size));
        Event::Searched(findings.await.ok())
    }

    async fn copy(&self, lane: Lane, portion: Portion) -> Event {
        let is_full = portion.is_full;
        let copied = self.append_and_remove(portion).await;
        if let Err(error) = &copied {
            tracing::warn!(%error, "results are committed, but not yet written to their topic");
            sleep(RETRY_BACKOFF).await;
        }
        Event::Copied(lane, is_full || copied.is_err())
    }

    async fn append_and_remove(&self, portion: Portion) -> Result<(), GroupError> {
        let Some(jobs) = self.jobs.upgrade() else {
            return Ok(());
        };
        let mut spawns = Vec::new();
        for run in portion.appends() {
            // A deleted topic takes its results with it.
            if let Some(topic) = decided_topic(&jobs.node, run[0].topic).await? {
                let request = AppendRequest {
                    batches: run.iter().map(|it| BytesMut::from(&it.batch[..])).collect(),
                    expected: None,
                };
                let appending = jobs
                    .writer
                    .append(&topic, run[0].partition, request, Acks::All);
                let appended = appending.await.map_err(ProduceError::from)?;
                for (append, appended) in run.iter().zip(&appended) {
                    if let Some((key, id, parent)) = portion.parent_of(append) {
                        let spawned = jobs.spawned((&topic, append.partition), parent, appended);
                        spawns.push((key, id, spawned.await?));
                    }
                }
            }
        }
        let removal = portion.removal();
        let removing = self.coordinator.ask(move |context| {
            spawns.retain(|(key, id, _)| outbox::contains(context, *key, *id));
            removal(context);
            spawns.into_iter().for_each(|it| it.2.conclude(context));
        });
        (removing.await).map_err(|lost| GroupError::Denied(lost.into()))?;
        for (_, transaction) in portion.transactions {
            let complete = PartOf {
                coordinator: self.partition,
                transaction: transaction.id,
            };
            (jobs.coordinators).tell_complete(complete, &transaction.appends);
        }
        Ok(())
    }
}

impl Jobs {
    /// Returns once the topic of results has all those that the queue has stored so far, or only those in the partitions
    /// of some keys.
    #[boxed]
    pub(super) async fn await_copies(
        &self,
        (queue, results): (&GroupName, &TopicName),
        keys: Option<&[Bytes]>,
        within: Duration,
    ) -> Result<(), JobError> {
        let copied = async {
            let topic = self.node.known_topic(results).await?;
            let Some(topic) = topic.filter(|_| self.coordinators.has_groups()) else {
                return Ok(());
            };
            let mut awaited = keys.map_or(Awaited::All, |keys| {
                Awaited::Partitions(
                    keys.iter()
                        .flat_map(|it| partitions_of(&topic, it))
                        .collect(),
                )
            });
            let mut progress = self.reader.progress_of(&topic);
            loop {
                progress.mark_unchanged();
                let request = FindUncopiedResults(topic.entry.id, awaited);
                let uncopied = self.coordinators.request(queue, request).await?;
                if uncopied.is_empty() {
                    return Ok::<_, GroupError>(());
                }
                awaited = Awaited::Transactions(uncopied);
                tokio::select! {
                    Ok(()) = progress.changed() => {}
                    () = sleep(AWAIT_INTERVAL) => {}
                }
            }
        };
        match timeout(within, copied).await {
            Ok(copied) => Ok(copied?),
            Err(_) => Err(JobError::Uncopied(results.clone())),
        }
    }

    /// Lets a reader of a queue's results find those that it has seen as the results of jobs. It returns at once for
    /// other topics, and soon if the results cannot be copied.
    pub async fn before_read(&self, topic: &TopicName) {
        let queue = topic
            .as_str()
            .strip_suffix(pilgrimage_api::v1::RESULTS_SUFFIX);
        if let Some(Ok(queue)) = queue.map(str::parse) {
            let _ = self
                .await_copies((&queue, topic), None, tuning::deadline(READ_TIMEOUT))
                .await;
        }
    }

    /// Waits a moment until this node's coordinators have copied their results, so that no copy follows the final upload.
    #[boxed]
    pub async fn finish_copies(&self) {
        let hosted = self.coordinators.hosted();
        let led = hosted.values().filter(|(handle, _)| handle.role().leads);
        let copies = led.map(|(_, coordinator)| async move {
            let mut had_results = false;
            loop {
                let check = move |context: &mut Context<'_>| {
                    context.hasten_copies();
                    // An idle coordinator must not delay the shutdown, even if it cannot commit.
                    if !had_results {
                        context.defer();
                    }
                    context.unfinished_in(outbox::KEYS).next().is_some()
                };
                had_results = coordinator.ask(check).await.unwrap_or(false);
                if !had_results {
                    return;
                }
                sleep(AWAIT_INTERVAL).await;
            }
        });
        let _ = timeout(SHUTDOWN_TIMEOUT, join_all(copies)).await;
    }
}

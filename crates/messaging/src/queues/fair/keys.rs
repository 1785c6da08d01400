//! Reports which keys wait in a queue, and for which limit.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use crate::GroupError;
use crate::coordinators::coordinator_request;
use crate::queues::{QueuePartition, Queues, find, full};
use pilgrimage_api::v1::{self, KeyBacklogs};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::GroupName;
use pilgrimage_engine::queue::{KeyBacklog, KeyLimit};

const LISTED_KEYS: usize = 100;
/// How long the records with those keys are read, and how many at once.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const AT_ONCE: usize = 4;

/// Returns the longest backlogs, and the number of waiting messages that no key's backlog counts. None if the queue
/// remembers no keys.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindKeys(GroupName);

coordinator_request!(
    FindKeys,
    "/queue/keys",
    Option<(Vec<KeyBacklog>, u64)>,
    |asked, context| {
        let (now, wall) = (context.now, context.wall);
        let queue = find(context, &asked.0)?;
        if !queue.knows_keys() {
            return Ok(None);
        }
        let mut backlogs = queue.key_backlogs(usize::MAX, now, wall);
        let counted: u64 = backlogs.iter().map(|it| it.waiting).sum();
        let standings = queue.describe(now, wall);
        let waiting: u64 = standings.iter().map(|it| it.counts.waiting).sum();
        backlogs.truncate(LISTED_KEYS);
        Ok(Some((backlogs, waiting.saturating_sub(counted))))
    }
);

/// A limit as the API names it.
pub(crate) fn shown_limit(limit: KeyLimit) -> v1::KeyLimit {
    match limit {
        KeyLimit::Concurrency => v1::KeyLimit::KeyConcurrency,
        KeyLimit::Rate => v1::KeyLimit::KeyRate,
        KeyLimit::Rest => v1::KeyLimit::Snooze,
        KeyLimit::QueueConcurrency => v1::KeyLimit::Concurrency,
        KeyLimit::QueueRate => v1::KeyLimit::Rate,
    }
}

/// All messages of a queue that remembers no keys.
fn without_keys(partitions: &[QueuePartition]) -> Option<KeyBacklog> {
    let mut all = KeyBacklog::default();
    for at in partitions {
        all.waiting += at.unseen() + at.standing.counts.waiting;
        all.in_flight += at.standing.counts.in_flight;
    }
    (all != KeyBacklog::default()).then_some(all)
}

impl Queues {
    /// The keys with the most waiting messages. A fair queue reads ahead first.
    #[boxed]
    pub async fn keys(&self, queue: &GroupName) -> Result<KeyBacklogs, GroupError> {
        self.message_reader.read_ahead(queue).await?;
        let described = self.describe_queue(queue).await?;
        self.known_keys(queue, &described.partitions).await
    }

    /// The same without reading ahead, for a queue with these partitions.
    #[boxed]
    pub async fn known_keys(
        &self,
        queue: &GroupName,
        partitions: &[QueuePartition],
    ) -> Result<KeyBacklogs, GroupError> {
        let state = self.message_reader.state(queue).await?;
        let is_fair = !state.fairness.is_off();
        let request = FindKeys(queue.clone());
        let found = self.coordinators.request(queue, request).await?;
        let unread: u64 = partitions.iter().map(QueuePartition::unseen).sum();
        let (backlogs, uncounted) = match found {
            Some((backlogs, uncounted)) => (backlogs, uncounted + unread),
            None => (Vec::from_iter(without_keys(partitions)), 0),
        };
        let (wanted, deadline) = (
            backlogs.len(),
            Instant::now() + tuning::deadline(READ_TIMEOUT),
        );
        let reads = Vec::from_iter(backlogs.into_iter().map(|it| self.with_key(it, deadline)));
        let read: Vec<_> = stream::iter(reads).buffered(AT_ONCE).collect().await;
        let keys = Vec::from_iter(read.into_iter().flatten());

        let (kind, name) = full::kind_and_name(queue);
        let mut warnings = Vec::new();
        if state.is_paused {
            warnings.push(format!("{kind} {name} is paused"));
        }
        if state.is_full {
            warnings.push(full::warning(queue, is_fair));
        }
        if !is_fair {
            warnings.push(format!(
                "{kind} {name} is not fair, so it may not know the keys of its backlog; to see them all and let them \
                 take turns, run `pilgrimage {kind} set {name} --fair`"
            ));
        }
        if uncounted != 0 {
            warnings.push(format!(
                "waiting messages that are not counted by key yet: {uncounted}"
            ));
        }
        if state.is_rebuilding {
            warnings.push(
                "the counts are too low until the waiting messages have been read again".into(),
            );
        }
        if partitions.iter().any(|at| at.end.is_none()) {
            warnings.push("messages may be missing, because a partition has no leader".into());
        }
        if keys.len() < wanted {
            let missing = wanted - keys.len();
            warnings.push(format!(
                "keys that are left out because their records cannot be read: {missing}"
            ));
        }
        Ok(KeyBacklogs { keys, warnings })
    }

    /// Reads the key from a record, because the queue has only its hash. None if that fails.
    async fn with_key(&self, backlog: KeyBacklog, deadline: Instant) -> Option<v1::KeyBacklog> {
        let mut shown = v1::KeyBacklog {
            key: None,
            key_base64: None,
            waiting: backlog.waiting,
            in_flight: backlog.in_flight,
            limit: backlog.limit.map(shown_limit),
        };
        if backlog.record.is_some() {
            let reading = self.message_reader.reread(backlog.record.as_slice());
            let mut records = timeout_at(deadline, reading).await.ok()??;
            let key = records.pop()??.record.key?;
            match std::str::from_utf8(&key) {
                Ok(text) => shown.key = Some(text.to_owned()),
                Err(_) => shown.key_base64 = Some(STANDARD.encode(&key)),
            }
        }
        Some(shown)
    }
}

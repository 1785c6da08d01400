//! What callers look up in the kept attempts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::format::{QueueId, Row};
use super::search::{CLOCK_SLACK_MS, Place, Rank, Search};
use crate::operations::invalid;
use crate::store::Definition;
use crate::{SubscriptionError, Subscriptions};
use pilgrimage_api::v1::{DeliveryAttempt, DeliveryAttempts};
use pilgrimage_core::auth::Operation;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, Offset, Partition, Timestamp, TopicId, TopicName};
use pilgrimage_messaging::auth::Authenticated;
use pilgrimage_messaging::definitions::Owned;
use pilgrimage_messaging::{DelayedMessage, GroupError};

/// How long a list of attempts searches, and how long a search takes that only adds to another response.
const LIST_DURATION: Duration = Duration::from_secs(6);
const LOOKUP_DURATION: Duration = Duration::from_millis(1_200);
const ATTEMPTS_OF_A_RECORD: usize = 20;

/// A request for a page of one subscription's attempts.
pub struct AttemptSearch {
    pub message: Option<(TopicName, Partition, Offset)>,
    pub failed: Option<bool>,
    pub since: Option<Timestamp>,
    pub limit: usize,
    pub page_token: Option<String>,
}

/// The attempts of some records.
#[derive(Debug, Default)]
pub struct KeptAttempts {
    /// The newest attempts of each record by each subscription's queue, oldest first.
    pub by_record: BTreeMap<(GroupName, Partition, Offset), Vec<DeliveryAttempt>>,
    /// Attempts before this time may have been deleted, or were not searched.
    pub kept_from: Option<Timestamp>,
}

fn rank_of(page_token: &str) -> Option<Rank> {
    let (timestamp, id) = page_token.split_once('.')?;
    Some((timestamp.parse().ok()?, id.to_owned()))
}

impl Subscriptions {
    fn to_attempt(&self, (rank, (place, row)): (Rank, (Place, Row))) -> DeliveryAttempt {
        let topic = self.node.topic_by_id(place.0);
        DeliveryAttempt {
            timestamp: rank.0,
            id: rank.1,
            topic: topic.map(|it| it.entry.name.to_string()),
            partition: Some(place.1.0),
            offset: Some(place.2),
            key: None,
            key_base64: None,
            records: row.records,
            attempt: row.attempt,
            status: row.status,
            error: row.error,
            duration_ms: row.duration_ms,
        }
    }

    /// A page of a subscription's attempts, newest first.
    #[boxed]
    pub async fn subscription_attempts(
        &self,
        user: Option<&Authenticated>,
        name: &GroupName,
        request: AttemptSearch,
    ) -> Result<DeliveryAttempts, SubscriptionError> {
        let definition = self.definition(user, Operation::Describe, name).await?;
        let before = request.page_token.as_deref().map(|token| {
            let detail = "page_token is not the next_page_token of this list";
            rank_of(token).ok_or_else(|| invalid(detail))
        });
        let mut search = Search {
            queues: [QueueId::of(&definition.queue)].into(),
            records: None,
            failed: request.failed,
            since: request.since.unwrap_or_default().max(definition.created_at),
            before: before.transpose()?,
            // The last one only tells that there are more.
            limit: request.limit + 1,
        };
        if let Some((topic, partition, offset)) = request.message {
            // The response must not tell whether another topic exists.
            let topic = self.node.known_topic(&topic).await;
            let topic = topic.map_err(GroupError::from)?;
            let place = topic.map(|it| (it.entry.id, partition, offset.0));
            search.records = Some(BTreeSet::from_iter(place));
        }
        let found = self.history.search(&search, LIST_DURATION).await?;
        let newest = found.attempts.into_values().flatten().rev();
        let mut attempts = Vec::from_iter(newest.map(|it| self.to_attempt(it)));
        let has_more = request.limit < attempts.len();
        attempts.truncate(request.limit);
        self.add_keys(user, &mut attempts).await;
        let last = attempts.last().filter(|_| has_more);
        Ok(DeliveryAttempts {
            next_page_token: last.map(|it| format!("{}.{}", it.timestamp, it.id)),
            kept_from: found.kept_from.map(|time| time.0),
            attempts,
        })
    }

    /// The attempts since a time of the subscriptions with these queues, for records of one topic. It checks no rights.
    pub async fn kept_attempts(
        &self,
        topic: TopicId,
        records: &[(Partition, Offset)],
        queues: &[GroupName],
        since: Timestamp,
    ) -> Result<KeptAttempts, SubscriptionError> {
        let names = BTreeMap::from_iter(queues.iter().map(|it| (QueueId::of(it), it)));
        let search = Search {
            queues: names.keys().copied().collect(),
            records: Some(records.iter().map(|it| (topic, it.0, it.1.0)).collect()),
            since: Timestamp(since.0.saturating_sub(CLOCK_SLACK_MS)),
            limit: ATTEMPTS_OF_A_RECORD,
            ..Search::default()
        };
        let found = self.history.search(&search, LOOKUP_DURATION).await?;
        let each = found.attempts.into_iter().filter_map(|(of, newest)| {
            let (queue, (_, partition, offset)) = (GroupName::clone(names.get(&of.0)?), of.1?);
            let attempts = newest.into_iter().map(|it| self.to_attempt(it));
            Some(((queue, partition, Offset(offset)), attempts.collect()))
        });
        Ok(KeptAttempts {
            by_record: each.collect(),
            kept_from: found.kept_from,
        })
    }

    /// The last failed attempt of each of a subscription's messages, as far as it can be found. It checks no rights.
    #[boxed]
    pub async fn last_errors(
        &self,
        name: &GroupName,
        messages: &[DelayedMessage],
    ) -> Vec<Option<DeliveryAttempt>> {
        let places = Vec::from_iter(messages.iter().map(|it| {
            let topic = self.node.find_topic(&it.topic).filter(|_| it.attempts != 0);
            Some((topic?.entry.id, it.partition, it.record.offset.0))
        }));
        let records = BTreeSet::from_iter(places.iter().flatten().copied());
        let definition = Definition::existing(&self.node.store().catalog(), name).ok();
        let Some(definition) = definition.filter(|_| !records.is_empty()) else {
            return vec![None; messages.len()];
        };
        let queue = QueueId::of(&definition.queue);
        let search = Search {
            queues: [queue].into(),
            records: Some(records),
            failed: Some(true),
            since: definition.created_at,
            limit: 1,
            ..Search::default()
        };
        let found = self.history.search(&search, LOOKUP_DURATION).await;
        let mut found = found.unwrap_or_default().attempts;
        let last = |place: Option<Place>| found.remove(&(queue, Some(place?)))?.pop_last();
        let each = places.into_iter().map(last);
        each.map(|it| Some(self.to_attempt(it?))).collect()
    }
}

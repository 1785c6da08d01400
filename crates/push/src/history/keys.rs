//! Looks up the keys of attempts in their topics. A stored copy would escape the topic's ACLs and retention.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tokio::time::timeout;

use super::search::READ_BYTES;
use crate::Subscriptions;
use pilgrimage_api::v1::DeliveryAttempt;
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{Offset, Partition, TopicName};
use pilgrimage_messaging::auth::Authenticated;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// Longer keys are left out, which bounds a page of attempts.
const KEY_BYTES: usize = 1024;

/// For each partition, the indexes of the attempts at each offset.
type Wanted = BTreeMap<(TopicName, Partition), BTreeMap<Offset, Vec<usize>>>;

pub(crate) fn set_key(attempt: &mut DeliveryAttempt, key: Option<&[u8]>) {
    if let Some(key) = key.filter(|it| it.len() <= KEY_BYTES) {
        match std::str::from_utf8(key) {
            Ok(text) => attempt.key = Some(text.to_owned()),
            Err(_) => attempt.key_base64 = Some(STANDARD.encode(key)),
        }
    }
}

impl Subscriptions {
    /// Adds the keys that the caller may read, as far as they can be found in time.
    #[boxed]
    pub async fn add_keys(&self, user: Option<&Authenticated>, attempts: &mut [DeliveryAttempt]) {
        let mut wanted = Wanted::new();
        for (index, attempt) in attempts.iter().enumerate() {
            if let Some((topic, partition, offset)) = self.record_of_attempt(attempt) {
                let offsets = wanted.entry((topic, partition)).or_default();
                offsets.entry(offset).or_default().push(index);
            }
        }
        if let Some(user) = user {
            wanted
                .retain(|(topic, _), _| user.may(Operation::Read, &Resource::Topic(topic.clone())));
        }
        let _ = timeout(
            tuning::deadline(LOOKUP_TIMEOUT),
            self.read_keys(wanted, attempts),
        )
        .await;
    }

    fn record_of_attempt(&self, of: &DeliveryAttempt) -> Option<(TopicName, Partition, Offset)> {
        let topic: TopicName = of.topic.as_deref()?.parse().ok()?;
        // A later topic of the same name has other records.
        if of.timestamp < self.node.find_topic(&topic)?.entry.created_at.0 {
            return None;
        }
        Some((topic, Partition(of.partition?), Offset(of.offset?)))
    }

    async fn read_keys(&self, wanted: Wanted, attempts: &mut [DeliveryAttempt]) {
        for ((topic, partition), mut offsets) in wanted {
            while let Some((&first, _)) = offsets.first_key_value() {
                let mut memory = self.history.reads.reserve(READ_BYTES).await;
                // This reads one batch, which may also hold the records of the next attempts.
                let read = self.reader.records_from(&topic, partition, first.into(), 1);
                for stored in memory.run(read).await.map(|it| it.0).unwrap_or_default() {
                    for index in offsets.remove(&stored.offset).unwrap_or_default() {
                        set_key(&mut attempts[index], stored.record.key.as_deref());
                    }
                }
                offsets.remove(&first);
            }
        }
    }
}

//! Finds the topics that stay above their retention because a queue has not finished their records (PROTOCOL Q7).

use super::{QueuePartition, Queues};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Timestamp, TopicName};

impl Queues {
    /// The first topic in which the unfinished part of one of these partitions is older or larger than retention allows.
    #[boxed]
    pub async fn topic_above_retention(&self, partitions: &[QueuePartition]) -> Option<TopicName> {
        for of_topic in partitions.chunk_by(|one, next| one.topic == next.topic) {
            if self.exceeds_retention(of_topic).await == Some(true) {
                return Some(of_topic[0].topic.clone());
            }
        }
        None
    }

    /// None if the topic or a leader is missing.
    async fn exceeds_retention(&self, partitions: &[QueuePartition]) -> Option<bool> {
        let name = &partitions.first()?.topic;
        let topic = self.node.find_topic(name)?;
        let (settings, now) = (&topic.entry.settings, self.node.now());
        let is_expired = |time: Timestamp| {
            let limit = settings.retention_ms;
            limit.is_some_and(|limit| time.0.saturating_add_unsigned(limit) < now.0)
        };
        let statuses = match settings.retention_bytes {
            Some(_) => self.topics.partitions(name).await.ok()?,
            None => Vec::new(),
        };
        for at in partitions {
            let (partition, done) = (at.standing.partition, at.standing.done);
            if at.end.is_none_or(|end| end <= done) {
                continue;
            }
            if let Some(status) = statuses.get(partition.0 as usize) {
                // The records of a partition are taken to be of one size.
                let end = status.high_watermark.0;
                let all = end.saturating_sub(status.log_start.0).max(1);
                let share = end.saturating_sub(done.0).min(all) as f64 / all as f64;
                if settings.retention_bytes < Some((status.stats.bytes as f64 * share) as u64) {
                    return Some(true);
                }
            }
            if is_expired(topic.entry.created_at) {
                let oldest = self.reader.bounds_and_age(name, partition, Some(done));
                if oldest.await.ok()?.2.is_some_and(is_expired) {
                    return Some(true);
                }
            }
        }
        Some(false)
    }
}

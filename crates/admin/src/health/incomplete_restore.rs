//! The finding about a restore that lacks records.

use super::text::{one_topic, plural, some, verb};
use super::{Finding, Severity, finding};
use pilgrimage_core::types::Timestamp;
use pilgrimage_node::coordinator;
use pilgrimage_node::tier::IncompleteRestore;

/// Nothing can repair the loss in place, so the warning must end by itself. A notice remains for longer.
const WARNING_MS: i64 = 24 * 3_600_000;
const NOTICE_MS: i64 = 7 * WARNING_MS;

/// None once the restore is long past.
pub(crate) fn finding_of(restore: &IncompleteRestore, now: Timestamp) -> Option<Finding> {
    let severity = match now.0.saturating_sub(restore.at.0) {
        ..WARNING_MS => Severity::Warning,
        WARNING_MS..NOTICE_MS => Severity::Notice,
        _ => return None,
    };
    let topics = &restore.topics;
    let mut text = format!(
        "the restore of {} is incomplete: {} of {} {} {} the records of corrupt or missing objects",
        restore.at.rfc3339(),
        plural(restore.partitions, "partition"),
        verb(topics.len(), "topic", "topics"),
        some(topics),
        verb(restore.partitions, "lacks", "lack"),
    );
    if topics.iter().any(|it| it.as_str() == coordinator::TOPIC) {
        text += "; groups and queues may be missing, or deliver records again";
    }
    let hint = "the log of the node that restored names the objects. If you have copies of them, put them into a \
                copy of the bucket from before the restore, and restore from that";
    Some(Finding {
        hint: Some(hint.into()),
        topic: one_topic(topics.iter()),
        ..finding(severity, text)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incomplete_restore_is_a_warning_for_a_day_and_a_notice_for_a_week() {
        let restore = IncompleteRestore {
            at: Timestamp(0),
            partitions: 1,
            topics: vec!["orders".parse().unwrap()],
        };
        let at = |now| finding_of(&restore, Timestamp(now)).map(|it| it.severity);
        assert_eq!(
            [-1, WARNING_MS - 1, WARNING_MS, NOTICE_MS].map(at),
            [
                Some(Severity::Warning),
                Some(Severity::Warning),
                Some(Severity::Notice),
                None
            ]
        );
    }
}

//! Findings about Kafka transactions that hold readers back.

use super::text::{some, span};
use super::{Finding, notice, warning};
use pilgrimage_api::v1::{KafkaTransaction, KafkaTransactionState};

/// The ages from which a transaction is a notice and a warning. Flink keeps one open for each checkpoint interval.
const NOTICE_MS: u64 = 10_000;
const WARNING_MS: u64 = 15 * 60_000;
/// Only so many of the oldest are named.
const NAMED: usize = 3;

pub(crate) fn findings(oldest_first: &[KafkaTransaction]) -> impl Iterator<Item = Finding> {
    oldest_first
        .iter()
        .take(NAMED)
        .filter(|it| NOTICE_MS <= it.age_ms)
        .map(|it| {
            let held = match it.partitions.is_empty() {
                true => format!("the offsets of {}", some(&it.groups)),
                false => format!("the readers of {}", some(it.partitions.keys())),
            };
            let text = format!(
                "Kafka transaction {:?} began {} ago, and holds back {held}",
                it.id,
                span(it.age_ms)
            );
            let hint = match it.state {
                KafkaTransactionState::Open => {
                    "unless its producer will commit it, end it with `pilgrimage transaction abort`"
                }
                _ => "it is decided, and completes once all its partitions take writes",
            };
            Finding {
                hint: Some(hint.into()),
                topic: it
                    .partitions
                    .keys()
                    .next()
                    .filter(|_| it.partitions.len() == 1)
                    .and_then(|name| name.parse().ok()),
                ..if WARNING_MS <= it.age_ms {
                    warning(text)
                } else {
                    notice(text)
                }
            }
        })
}

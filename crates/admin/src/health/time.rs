//! Findings about clocks, and about the hold on deletion by age.

use super::text::{one_topic, some, span, verb};
use super::{Finding, notice, warning};
use pilgrimage_core::types::{Timestamp, TopicName};
use pilgrimage_node::node::{Hold, HoldCause};

/// Topics, with the time at which retention first deletes records from before a hold; earliest first.
pub(crate) type Expiring = Vec<(TopicName, Timestamp)>;

/// The problem of a node whose clock is `error_ms` ahead of cluster time.
pub(crate) fn wrong_clock(error_ms: i64, is_alone: bool) -> String {
    let by = span(error_ms.unsigned_abs());
    let direction = if 0 < error_ms { "ahead of" } else { "behind" };
    let remedy = match is_alone {
        true => "the node follows it after five minutes, or at its next start",
        false => "check its time synchronisation",
    };
    format!("its clock is {by} {direction} cluster time; {remedy}")
}

pub(crate) fn no_agreement() -> Finding {
    Finding {
        hint: Some("correct the clocks, and start the nodes that are down".into()),
        ..warning(
            "no majority of the nodes' clocks agrees: timestamps may be wrong, and nothing is deleted by age".into(),
        )
    }
}

/// None for a short hold that changes nothing.
pub(crate) fn hold(hold: Hold, expiring: &Expiring, now: Timestamp) -> Option<Finding> {
    let (by, since) = (span(hold.lag_ms.unsigned_abs()), hold.since.rfc3339());
    let direction = if hold.lag_ms < 0 { "back" } else { "ahead" };
    let cause = match hold.cause {
        HoldCause::Restore => format!("the cluster was restored to its state of {since}"),
        HoldCause::Start => {
            format!("the clock is {by} {direction} since the cluster last ran, at {since}")
        }
        HoldCause::Jump => format!("the clock jumped {by} {direction} at {since}"),
    };
    let left = span(hold.left_ms.unsigned_abs());
    let held = format!("deletion by age is held for {left}, because {cause}");
    let Some((first, at)) = expiring.first() else {
        let finding = match hold.lag_ms < 0 {
            true => warning(held),
            false => notice(format!("{held}; no records expire when it ends")),
        };
        let hint = "if the clock is right, end the hold: pilgrimage cluster resume-retention";
        return hold.is_far().then(|| Finding {
            hint: Some(hint.into()),
            ..finding
        });
    };
    let topics = || expiring.iter().map(|(topic, _)| topic);
    let example = topics().find(|topic| !topic.is_internal());
    Some(Finding {
        hint: Some(format!(
            "`cluster resume-retention` ends the hold now. To keep the records, correct the clock if it is wrong, or \
             raise each topic's retention before then: pilgrimage topic alter {} --retention none",
            example.unwrap_or(first)
        )),
        topic: one_topic(topics()),
        ..warning(format!(
            "{held}; retention is about to delete records of {} {}, the first in {} ({})",
            verb(expiring.len(), "topic", "topics"),
            some(topics()),
            span(at.0.saturating_sub(now.0).max(0).unsigned_abs()),
            at.rfc3339()
        ))
    })
}

//! Findings about groups, queues, subscriptions and schedules.

use super::text::span;
use super::{Finding, Severity, finding};
use pilgrimage_core::health::{ConsumerHealth, HealthState};

/// Only so many problems are named.
const NAMED: usize = 10;

pub(crate) fn findings(all: Vec<ConsumerHealth>) -> Vec<Finding> {
    let mut found = Vec::new();
    for problem in all.into_iter().flat_map(|it| it.problems) {
        let severity = match problem.state {
            // Other findings cover these, and a Kafka group without a commit is usually just idle.
            HealthState::Full | HealthState::Unknown => continue,
            // These are often intended.
            HealthState::Paused | HealthState::NoConsumers if !problem.risks_records() => {
                Severity::Notice
            }
            _ => Severity::Warning,
        };
        let text = format!(
            "{} (for at least {})",
            problem.detail,
            span(problem.duration_ms)
        );
        found.push(Finding {
            hint: Some(problem.hint),
            ..finding(severity, text)
        });
    }
    found.sort_by_key(|it| it.severity);
    if let [next, _, ..] = found.get(NAMED..).unwrap_or_default() {
        let text = format!(
            "GET /v1/consumer-health lists {} more problems",
            found.len() - NAMED
        );
        found[NAMED] = finding(next.severity, text);
        found.truncate(NAMED + 1);
    }
    found
}

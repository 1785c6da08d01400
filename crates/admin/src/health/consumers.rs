//! Findings about groups, queues, subscriptions and schedules.

use std::collections::BTreeSet;

use super::text::span;
use super::{Finding, Severity, finding};
use pilgrimage_api::v1::FindingKind;
use pilgrimage_core::health::{ConsumerHealth, ConsumerKind, ConsumerProblem, HealthState};

/// Only so many problems are named.
const NAMED: usize = 10;
/// If more subscriptions have problems with their endpoints, they share one finding.
const NAMED_ENDPOINTS: usize = 3;
const ENDPOINTS_HINT: &str = "see `pilgrimage subscription list --state probing` and `--state paused`, or GET \
    /v1/consumer-health; their undelivered records can keep topics above their retention";

pub(crate) fn findings(all: Vec<ConsumerHealth>) -> Vec<Finding> {
    let (mut others, mut of_endpoints, mut names) = (Vec::new(), Vec::new(), BTreeSet::new());
    for health in all {
        for problem in health.problems {
            let consumer = (health.kind, health.name.clone());
            if problem.endpoint {
                names.insert(health.name.clone());
                of_endpoints.push((consumer, problem));
            } else {
                others.push((consumer, problem));
            }
        }
    }
    let (mut found, mut of_endpoints) = (
        named(others, FindingKind::Consumer),
        named(of_endpoints, FindingKind::Endpoint),
    );
    if let Some(worst) = of_endpoints
        .first()
        .filter(|_| NAMED_ENDPOINTS < names.len())
    {
        let first = Vec::from_iter(names.iter().take(NAMED_ENDPOINTS).map(String::as_str));
        let text = format!(
            "{} subscriptions have failing endpoints or dead letters, which is no fault of the cluster: {} and {} more",
            names.len(),
            first.join(", "),
            names.len() - NAMED_ENDPOINTS
        );
        let folded = Finding {
            hint: Some(ENDPOINTS_HINT.to_owned()),
            kind: FindingKind::Endpoint,
            ..finding(worst.severity, text)
        };
        of_endpoints = vec![folded];
    }
    found.extend(of_endpoints);
    found.sort_by_key(|it| it.severity);
    found
}

/// A finding for each of the worst problems, worst first. One of the kind `rest` counts the others.
fn named(
    problems: Vec<((ConsumerKind, String), ConsumerProblem)>,
    rest: FindingKind,
) -> Vec<Finding> {
    let mut found = Vec::new();
    for (consumer, problem) in problems {
        let severity = match problem.state {
            // Other findings cover these, and a Kafka group without a commit is usually just idle.
            HealthState::Full | HealthState::Unknown => continue,
            // These are often intended.
            HealthState::Paused | HealthState::NoConsumers => Severity::Notice,
            _ => Severity::Warning,
        };
        let text = format!(
            "{} (for at least {})",
            problem.detail,
            span(problem.duration_ms)
        );
        let (kind, cause) = match problem.endpoint {
            true => (
                FindingKind::Endpoint,
                "the cause is its endpoint, not the cluster; ",
            ),
            false => (FindingKind::Consumer, ""),
        };
        found.push(Finding {
            hint: Some(format!("{cause}{}", problem.hint)),
            kind,
            consumer: Some(consumer),
            ..finding(severity, text)
        });
    }
    found.sort_by_key(|it| it.severity);
    if let [next, _, ..] = found.get(NAMED..).unwrap_or_default() {
        let text = format!(
            "GET /v1/consumer-health lists {} more problems",
            found.len() - NAMED
        );
        let has_source = found[NAMED..]
            .iter()
            .any(|it| matches!(it.consumer, Some((ConsumerKind::Source, _))));
        let more = Finding {
            hint: has_source.then(|| "add ?kind=source for those of sources".to_owned()),
            kind: rest,
            ..finding(next.severity, text)
        };
        found[NAMED] = more;
        found.truncate(NAMED + 1);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::health::{Monitor, Sample};
    use pilgrimage_core::types::GroupName;

    #[test]
    fn many_failing_endpoints_are_one_finding_and_hide_no_other() {
        let sample = |name: &str, state, is_held_by_endpoint| {
            let sample = Sample {
                states: vec![state],
                is_held_by_endpoint,
                ..Sample::default()
            };
            let name: GroupName = name.parse().unwrap();
            (ConsumerKind::Subscription, name, sample)
        };
        let mut all = vec![
            sample("gone", HealthState::Paused, true),
            sample("unowned", HealthState::Paused, false),
        ];
        all.extend((0..50).map(|it| sample(&format!("c{it}"), HealthState::Failing, true)));
        let reports = Vec::from_iter(Monitor::default().observe(all, 0).report(0));
        assert!(
            reports
                .iter()
                .all(|it| it.endpoint == (it.name != "unowned"))
        );
        let found = findings(reports);
        let expected = [
            (Severity::Warning, "51 subscriptions have failing endpoints"),
            (Severity::Notice, "subscription unowned is paused"),
        ];
        let about = |name: &str| Some((ConsumerKind::Subscription, name.to_owned()));
        assert_eq!(
            Vec::from_iter(found.iter().map(|it| (it.kind, it.consumer.clone()))),
            [
                (FindingKind::Endpoint, None),
                (FindingKind::Consumer, about("unowned"))
            ]
        );
        for (it, (severity, start)) in found.iter().zip(expected) {
            assert!(
                it.severity == severity && it.text.starts_with(start),
                "{}",
                it.text
            );
        }
    }
}

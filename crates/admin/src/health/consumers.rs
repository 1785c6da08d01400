//! Findings about groups, queues, subscriptions and schedules.

use std::collections::BTreeSet;

use super::text::span;
use super::{Finding, Severity, finding};
use pilgrimage_core::health::{ConsumerHealth, ConsumerProblem, HealthState};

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
            // An impending loss is never folded.
            if problem.endpoint && !problem.risks_records() {
                names.insert(health.name.clone());
                of_endpoints.push(problem);
            } else {
                others.push(problem);
            }
        }
    }
    let (mut found, mut of_endpoints) = (named(others), named(of_endpoints));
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
        of_endpoints = vec![Finding {
            hint: Some(ENDPOINTS_HINT.to_owned()),
            ..finding(worst.severity, text)
        }];
    }
    found.extend(of_endpoints);
    found.sort_by_key(|it| it.severity);
    found
}

/// A finding for each of the worst problems, worst first.
fn named(problems: Vec<ConsumerProblem>) -> Vec<Finding> {
    let mut found = Vec::new();
    for problem in problems {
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
        let hint = match problem.endpoint {
            true => format!(
                "the cause is its endpoint, not the cluster; {}",
                problem.hint
            ),
            false => problem.hint,
        };
        found.push(Finding {
            hint: Some(hint),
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
            .any(|it| it.text.starts_with("source "));
        found[NAMED] = Finding {
            hint: has_source.then(|| "add ?kind=source for those of sources".to_owned()),
            ..finding(next.severity, text)
        };
        found.truncate(NAMED + 1);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::health::{ConsumerKind, Monitor, Sample};
    use pilgrimage_core::types::GroupName;

    #[test]
    fn many_failing_endpoints_are_one_finding_and_hide_no_other() {
        let sample = |name: &str, state, is_held_by_endpoint, kept_for_ms| {
            let sample = Sample {
                states: vec![state],
                is_held_by_endpoint,
                kept_for_ms,
                ..Sample::default()
            };
            let name: GroupName = name.parse().unwrap();
            (ConsumerKind::Subscription, name, sample)
        };
        let mut all = vec![
            sample("expiring", HealthState::Paused, true, Some(0)),
            sample("gone", HealthState::Paused, true, None),
            sample("unowned", HealthState::Paused, false, None),
        ];
        all.extend((0..50).map(|it| sample(&format!("c{it}"), HealthState::Failing, true, None)));
        let reports = Vec::from_iter(Monitor::default().observe(all, 0).report(0));
        assert!(
            reports
                .iter()
                .all(|it| it.endpoint == (it.name != "unowned"))
        );
        let found = findings(reports);
        let expected = [
            (Severity::Warning, "subscription expiring is paused"),
            (Severity::Warning, "51 subscriptions have failing endpoints"),
            (Severity::Notice, "subscription unowned is paused"),
        ];
        assert_eq!(found.len(), expected.len());
        for (it, (severity, start)) in found.iter().zip(expected) {
            assert!(
                it.severity == severity && it.text.starts_with(start),
                "{}",
                it.text
            );
        }
    }
}

//! Findings about mirrors of Kafka topics that are not being copied.

use super::text::plural;
use super::{Finding, Severity, finding};
use pilgrimage_api::v1::{MirrorReport, MirrorState};

/// Only so many mirrors get a finding of their own.
const NAMED: usize = 5;

/// The worst come first.
pub(crate) fn findings(mut reports: Vec<MirrorReport>) -> Vec<Finding> {
    reports.retain(|it| it.problem.is_some());
    reports.sort_by_key(|it| (severity(it), std::cmp::Reverse(it.state)));
    let unnamed = reports.split_off(reports.len().min(NAMED));
    let named = reports.iter().map(|report| {
        let (topic, problem) = (&report.topic, report.problem.as_deref().unwrap_or_default());
        Finding {
            topic: topic.parse().ok(),
            ..finding(
                severity(report),
                format!("mirror {topic} is not being copied: {problem}"),
            )
        }
    });
    let others = unnamed.first().map(|worst| Finding {
        hint: Some("list them with: pilgrimage mirror status".into()),
        ..finding(
            severity(worst),
            format!(
                "the same holds for {}",
                plural(unnamed.len(), "more mirror")
            ),
        )
    });
    named.chain(others).collect()
}

/// An operator who has ended the command knows of it.
fn severity(report: &MirrorReport) -> Severity {
    match report.state {
        Some(MirrorState::Retrying | MirrorState::Silent | MirrorState::Stopped) => {
            Severity::Warning
        }
        _ => Severity::Notice,
    }
}

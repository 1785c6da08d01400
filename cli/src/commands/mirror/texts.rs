//! What `mirror` prints for people.

use pilgrimage_mirror::{Check, Moved, Progress, Status, TopicStatus, describe_change};

use crate::output::{self, printer};

/// The most lines on the partitions of one topic, and the most on its changes.
const LINES: usize = 10;

/// Kafka's names and messages must not steer the terminal.
pub(super) fn shown(text: &str) -> String {
    printer::shown(text.as_bytes()).into_owned()
}

pub(super) fn check_text(check: &Check) -> String {
    let rows = check.topics.iter().map(|it| {
        let (state, partitions) = (output::word(&it.state), it.partitions.to_string());
        vec![shown(&it.topic), state, partitions]
    });
    let mut lines = vec![output::table(
        &["TOPIC", "STATE", "PARTITIONS"],
        rows.collect(),
    )];
    for topic in &check.topics {
        let problem = topic
            .problem
            .iter()
            .map(|why| format!("cannot be copied: {why}"));
        let notes = problem.chain(topic.notes.iter().cloned());
        lines.extend(notes.map(|note| shown(&format!("{}: {note}", topic.topic))));
    }
    lines.extend(
        check
            .unmatched
            .iter()
            .chain(&check.notes)
            .map(|note| shown(note)),
    );
    lines.join("\n")
}

pub(super) fn status_text(status: &Status) -> String {
    let rows = status.topics.iter().map(|it| {
        vec![
            shown(&it.topic),
            output::word(&it.state),
            it.partitions.to_string(),
            it.lag.map_or("-".into(), |lag| lag.to_string()),
            shown(&output::list(&it.groups_at_kafka)),
            shown(&output::list(&it.moved_groups)),
            last_progress(it),
        ]
    });
    let headings = [
        "TOPIC",
        "STATE",
        "PARTITIONS",
        "LAG",
        "GROUPS AT KAFKA",
        "MOVED GROUPS",
        "LAST PROGRESS",
    ];
    let problems = status.topics.iter().flat_map(details).map(|it| shown(&it));
    let table = output::table(&headings, rows.collect());
    Vec::from_iter([table].into_iter().chain(problems)).join("\n")
}

pub(super) fn progress_text(progress: &Progress) -> String {
    let Progress {
        copied,
        lag,
        partitions,
        ..
    } = progress;
    let bytes = output::bytes(progress.bytes);
    let mut text =
        format!("copied {copied} records ({bytes}); lag {lag} in {partitions} partitions");
    if progress.held_back != 0 {
        text += &format!(
            "; {} offsets wait for open transactions",
            progress.held_back
        );
    }
    if progress.stopped != 0 {
        text += &format!("; {} stopped", progress.stopped);
    }
    if let Some(why) = &progress.failure {
        text += &format!("; retrying: {}", shown(why));
    }
    text
}

pub(super) fn moved_text(moved: &Moved) -> String {
    let groups = moved.groups.iter().map(|(group, topics)| {
        shown(&format!(
            "group {group} continues here in {}",
            output::list(topics)
        ))
    });
    let topics = (moved.topics.iter()).map(|topic| format!("topic {topic} is written here"));
    Vec::from_iter(groups.chain(topics)).join("\n")
}

/// How long ago the slowest partition last advanced, or was complete.
fn last_progress(topic: &TopicStatus) -> String {
    let partitions = topic.report.iter().flat_map(|it| &it.partitions);
    let idle_ms = partitions.filter_map(|it| it.idle_ms).max();
    idle_ms.map_or("-".into(), |ms| format!("{} ago", output::span(ms)))
}

/// Why a topic is not being copied, the partitions that have a cause, and how it differs from its origin.
fn details(topic: &TopicStatus) -> Vec<String> {
    let (name, mut lines) = (&topic.topic, Vec::from_iter(topic.problem.clone()));
    let Some(report) = &topic.report else {
        return lines;
    };
    let reported = report.problem.as_ref().map(|why| format!("{name}: {why}"));
    lines.extend(reported.filter(|it| topic.problem.as_ref() != Some(it)));
    let troubled = report
        .partitions
        .iter()
        .enumerate()
        .filter(|it| it.1.cause.is_some());
    for (index, it) in troubled.take(LINES) {
        let lag = it.lag.map_or("unknown".into(), |lag| lag.to_string());
        let progress = it.idle_ms.map_or("no progress yet".into(), |ms| {
            format!("last progress {} ago", output::span(ms))
        });
        let cause = it
            .cause
            .as_ref()
            .filter(|cause| !lines.iter().any(|line| line.ends_with(*cause)));
        let cause = cause.map_or(String::new(), |cause| format!(": {cause}"));
        lines.push(format!(
            "{name}/{index}: {} with lag {lag}, {progress}{cause}",
            it.state.as_str()
        ));
    }
    lines.extend(
        report
            .changes
            .iter()
            .take(LINES)
            .map(|it| describe_change(name, it)),
    );
    let more = report.changes.len().saturating_sub(LINES);
    lines.extend(
        (more != 0).then(|| format!("{name}: {more} more changes are listed with -o json")),
    );
    lines
}

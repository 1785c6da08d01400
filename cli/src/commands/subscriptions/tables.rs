//! Subscriptions, delivery attempts and dead letters as tables.

use pilgrimage::api::v1::{DeliveryAttempt, Record, Subscription, SubscriptionFilter};

use crate::commands::fairness;
use crate::commands::queues::{header, source_of};
use crate::output::printer;
use crate::output::{self, millis};

/// Text from an endpoint or another user, which must not control the terminal.
fn shown(text: &str) -> String {
    printer::shown(text.as_bytes()).into_owned()
}

fn endpoint(one: &Subscription) -> String {
    let note = if one.redacted { " (path hidden)" } else { "" };
    format!("{}{note}", shown(&one.url))
}

/// A key as text, or in base64 if it is binary.
fn key(text: Option<&str>, base64: Option<&str>) -> String {
    shown(text.or(base64).unwrap_or_default())
}

fn count(count: Option<u64>) -> String {
    count.map_or_else(|| "unknown".into(), |count| count.to_string())
}

/// The error of a failed attempt, or the status of an accepted one.
pub(super) fn result(attempt: &DeliveryAttempt) -> String {
    match (&attempt.error, attempt.status) {
        (Some(error), _) => shown(error),
        (None, Some(status)) => format!("status {status}"),
        (None, None) => "accepted".into(),
    }
}

pub(super) fn list(subscriptions: &[Subscription]) -> String {
    let rows = subscriptions.iter().map(|one| {
        vec![
            one.name.clone(),
            one.state.as_str().into(),
            one.topics.join(","),
            count(one.backlog),
            format!("{:.1}", one.rate),
            count(one.counts.map(|counts| counts.dead)),
            endpoint(one),
        ]
    });
    let headings = [
        "NAME",
        "STATE",
        "TOPICS",
        "BACKLOG>",
        "RECORDS/S>",
        "DEAD>",
        "ENDPOINT",
    ];
    output::table(&headings, rows.collect())
}

fn conditions(filter: &SubscriptionFilter) -> Vec<String> {
    let key = filter.key.iter().map(|key| ("key", key));
    let headers = filter.header.iter().map(|header| ("header", header));
    let json = filter.json.iter().map(|json| ("json", json));
    let text = filter.text.iter().map(|text| ("text", text));
    let any_header = filter.any_header.iter().map(|it| ("any_header", it));
    let any_json = filter.any_json.iter().map(|it| ("any_json", it));
    let all = key.chain(headers).chain(json).chain(text);
    let all = all.chain(any_header).chain(any_json);
    all.map(|(kind, value)| format!("{kind}={}", shown(value)))
        .collect()
}

pub(super) fn describe(one: &Subscription) -> String {
    if let Some(warning) = &one.warning {
        output::warn(&shown(warning));
    }
    let none = || "none".to_owned();
    let state = match &one.paused_reason {
        Some(reason) => format!("paused ({})", shown(reason)),
        None => one.state.as_str().into(),
    };
    let rate_limit = match one.rate_limit {
        0 => none(),
        limit => format!("{limit} requests/s"),
    };
    let [backoff, max_backoff] = [one.backoff_ms, one.max_backoff_ms].map(|ms| millis(ms.into()));
    let last_error = one.last_error.as_ref().map_or_else(none, |attempt| {
        format!("{} {}", output::time(attempt.timestamp), result(attempt))
    });
    let filter = match one.redacted {
        true => "hidden".to_owned(),
        false => output::list(&conditions(&one.filter)),
    };
    let event_types = match &one.event_type_from {
        _ if one.redacted => "hidden".to_owned(),
        Some(from) if !one.event_types.is_empty() => {
            shown(&format!("{} (from {from})", one.event_types.join(", ")))
        }
        _ => "all".to_owned(),
    };
    let head = output::fields(&[
        ("Subscription", one.name.clone()),
        ("State", state),
        ("Endpoint", endpoint(one)),
        ("Topics", one.topics.join(", ")),
        ("Filter", filter),
        ("Event types", event_types),
        (
            "Order",
            if one.key_ordered { "by key" } else { "none" }.into(),
        ),
        (
            "Per key",
            if one.latest_per_key {
                "latest only"
            } else {
                "every record"
            }
            .into(),
        ),
        ("Concurrency", one.concurrency.to_string()),
        ("Rate limit", rate_limit),
        (
            "Fair",
            fairness::summary(one.fair, one.key_concurrency, &one.key_rate),
        ),
        ("Batch", one.batch.to_string()),
        ("Timeout", millis(one.timeout_ms.into())),
        ("Deliveries", format!("at most {}", one.max_deliveries)),
        ("Backoff", format!("{backoff} to {max_backoff}")),
        (
            "Give up after",
            one.give_up_after_ms.map_or_else(|| "never".into(), millis),
        ),
        (
            "Pause after",
            one.pause_after_ms.map_or_else(|| "never".into(), millis),
        ),
        (
            "Stable ids",
            if one.stable_ids { "yes" } else { "no" }.to_owned(),
        ),
        ("Extra headers", one.header_count.to_string()),
        ("Dead letters", one.dead_letter.clone()),
        ("Owner", one.owner.as_deref().map_or_else(none, shown)),
        ("Node", one.node.clone().unwrap_or_else(none)),
        ("Backlog", count(one.backlog)),
        ("Delayed", count(one.counts.map(|counts| counts.delayed))),
        ("Dead", count(one.counts.map(|counts| counts.dead))),
        ("Rate", format!("{:.1} records/s", one.rate)),
        ("Last error", last_error),
    ]);
    match one.recent_attempts.as_slice() {
        [] => head,
        recent => format!("{head}\n\n{}", attempts(recent)),
    }
}

pub(super) fn attempts(attempts: &[DeliveryAttempt]) -> String {
    let rows = attempts.iter().map(|attempt| {
        let first = match (&attempt.topic, attempt.partition, attempt.offset) {
            (Some(topic), Some(partition), Some(offset)) => format!("{topic}/{partition}:{offset}"),
            _ => String::new(),
        };
        vec![
            output::time(attempt.timestamp),
            first,
            attempt.records.to_string(),
            attempt.attempt.to_string(),
            format!("{}ms", attempt.duration_ms),
            result(attempt),
            key(attempt.key.as_deref(), attempt.key_base64.as_deref()),
        ]
    });
    let headings = [
        "TIME",
        "MESSAGE",
        "RECORDS>",
        "ATTEMPT>",
        "DURATION>",
        "RESULT",
        "KEY",
    ];
    output::table(&headings, rows.collect())
}

pub(super) fn dead_letters(letters: &[Record]) -> String {
    let rows = letters.iter().map(|letter| {
        vec![
            output::time(letter.timestamp),
            shown(&source_of(letter)),
            shown(header(letter, "dead-letter-attempts")),
            format!("{}:{}", letter.partition, letter.offset),
            shown(header(letter, "dead-letter-reason")),
            key(letter.key.as_deref(), letter.key_base64.as_deref()),
        ]
    });
    output::table(
        &["TIME", "MESSAGE", "DELIVERIES>", "LETTER", "REASON", "KEY"],
        rows.collect(),
    )
}

//! `trace`: what has happened to the records of a key, or to one record.

use std::ffi::OsString;

use clap::Args;
use pilgrimage::api::v1::{
    ConsumerTrace, DeliveryAttempt, MessageState, TraceSearch, TracedRecord,
};
use pilgrimage::client::TraceOptions;
use pilgrimage::types::{Offset, Partition, TopicName};
use pilgrimage_core::record::{TASK, task_name};

use crate::commands::addresses;
use crate::connection::target::Target;
use crate::failure::Failure;
use crate::input::address::Address;
use crate::input::key::key_bytes;
use crate::output::printer::shown;
use crate::output::{self, Output};

/// Characters of a value that the table shows.
const VALUE_CHARS: usize = 80;

/// Show the state of a key's records, or of one record, in every group, queue and subscription.
#[derive(Debug, Args)]
pub(crate) struct TraceArgs {
    /// The topic, with --key. Or one message: TOPIC/PARTITION:OFFSET, or its job's id.
    #[arg(value_name = "TOPIC|MESSAGE", value_parser = subject)]
    subject: Subject,
    /// The key.
    #[arg(long, short, allow_negative_numbers = true)]
    key: Option<OsString>,
    /// KEY is in base64, as `consume` shows binary keys.
    #[arg(long)]
    base64: bool,
    /// Maximum number of records, up to 100. The newest are shown.
    #[arg(long, short = 'n', default_value_t = 20)]
    limit: usize,
    /// Search only this partition.
    #[arg(long, short)]
    partition: Option<u32>,
    /// Search only below this offset of the partition.
    #[arg(long, value_name = "OFFSET", requires = "partition")]
    before: Option<u64>,
    /// Instead of a key, trace the record at this offset of the partition.
    #[arg(long, requires = "partition", conflicts_with_all = ["key", "base64", "limit", "before"])]
    offset: Option<u64>,
    /// Also list the subscriptions whose filter or event types exclude a record. JSON always has them.
    #[arg(long)]
    all: bool,
}

#[derive(Debug, Clone)]
enum Subject {
    Topic(TopicName),
    Message(Address),
}

fn subject(text: &str) -> Result<Subject, String> {
    match text.contains(['/', ':']) {
        true => Ok(Subject::Message(text.parse()?)),
        false => text
            .parse::<TopicName>()
            .map(Subject::Topic)
            .map_err(|error| error.to_string()),
    }
}

impl TraceArgs {
    /// The topic, and the message unless a key is traced.
    fn chosen(&self) -> Result<(TopicName, Option<Address>), Failure> {
        match (self.subject.clone(), self.partition, self.offset) {
            (Subject::Message(at), None, None) if self.key.is_none() => {
                Ok((at.topic.clone(), Some(at)))
            }
            (Subject::Topic(topic), Some(partition), Some(offset)) => {
                let at = Address {
                    topic: topic.clone(),
                    partition: Partition(partition),
                    offset: Offset(offset),
                    timestamp: None,
                };
                Ok((topic, Some(at)))
            }
            (Subject::Topic(topic), ..) if self.key.is_some() => Ok((topic, None)),
            _ => Err(Failure::usage(
                "name either a topic with --key, or one message, such as mails/0:42",
            )),
        }
    }
}

/// Runs `trace`.
pub(crate) async fn run(args: TraceArgs, target: &Target, output: Output) -> Result<(), Failure> {
    let (topic, message) = args.chosen()?;
    let folds = output == Output::Table && !args.all;
    let trace = if let Some(at) = &message {
        let client = target.client()?;
        let trace = match folds {
            true => {
                client
                    .trace_record_folded(&topic, at.partition, at.offset)
                    .await?
            }
            false => client.trace_record(&topic, at.partition, at.offset).await?,
        };
        if trace
            .records
            .iter()
            .any(|it| !at.matches(it.record.timestamp))
        {
            return Err(addresses::other_record(at));
        }
        trace
    } else {
        let mut options = TraceOptions::default();
        options.limit = Some(args.limit);
        options.partition = args.partition.map(Partition);
        options.fold = folds;
        options.before = args.before.map(Offset);
        let key = key_bytes(&args.key.unwrap_or_default(), args.base64)?;
        target.client()?.trace(&topic, key, options).await?
    };
    for warning in &trace.warnings {
        output::warn(&shown(warning.as_bytes()));
    }
    output.one(&trace, || {
        let mut parts = Vec::from_iter(trace.records.iter().map(|it| story(&topic, it)));
        if message.is_none() {
            if parts.is_empty() {
                parts.push("no record with this key was found".into());
            }
            parts.push(searched(&trace.search));
        } else if parts.is_empty() {
            parts.push("no record was found at this position".into());
        }
        let attempts = trace.search.attempts_since.map(output::time);
        parts.extend(attempts.map(|time| format!("attempts before {time} may be missing")));
        parts.join("\n\n")
    })
}

fn story(
    topic: &TopicName,
    TracedRecord {
        record,
        consumers,
        excluded,
        ..
    }: &TracedRecord,
) -> String {
    let value = record.value.as_ref().map_or("(binary)", |it| it.get());
    let value: String = value.chars().take(VALUE_CHARS).collect();
    let (time, value) = (output::time(record.timestamp), shown(value.as_bytes()));
    let task = record.headers.iter().find(|it| it.0 == TASK);
    let task = task.and_then(|it| task_name(&it.1).ok());
    let task = task.map(|it| format!("task {it}  ")).unwrap_or_default();
    let head = format!(
        "{topic}/{}:{}  {time}  {task}{value}",
        record.partition, record.offset
    );
    // Among a thousand filtered subscriptions, the few that want the record come first.
    let (mut consumers, mut rows) = (Vec::from_iter(consumers), Vec::new());
    consumers.sort_by_key(|it| matches!(it.state, MessageState::Excluded | MessageState::Skipped));
    for consumer in consumers {
        let (kind, state) = (output::word(&consumer.kind), output::state(consumer.state));
        rows.push(vec![kind, consumer.name.clone(), state, details(consumer)]);
        let attempts = consumer.attempts.iter();
        rows.extend(
            attempts.map(|it| vec![String::new(), String::new(), String::new(), attempt(it)]),
        );
    }
    if let Some(count) = excluded.filter(|it| *it != 0) {
        rows.push(vec![
            "subscription".into(),
            format!("({count} folded)"),
            "excluded".into(),
            "by filter or event type; --all lists them".into(),
        ]);
    }
    match rows.is_empty() {
        true => format!("{head}\nno consumer that you may see reads this topic"),
        false => format!(
            "{head}\n{}",
            output::table(&["KIND", "NAME", "STATE", "DETAIL"], rows)
        ),
    }
}

fn details(of: &ConsumerTrace) -> String {
    let parts = [
        of.detail
            .as_ref()
            .map(|it| shown(it.as_bytes()).into_owned()),
        of.deliveries.map(|count| format!("deliveries: {count}")),
        of.due.map(|due| format!("due at {}", output::time(due))),
        of.letter
            .map(|it| format!("letter {}:{}", it.partition, it.offset)),
    ];
    Vec::from_iter(parts.into_iter().flatten()).join("; ")
}

fn attempt(of: &DeliveryAttempt) -> String {
    let status = of.status.map(|status| format!("status {status}"));
    let result = of.error.clone().or(status).unwrap_or_default();
    let (time, result) = (output::time(of.timestamp), shown(result.as_bytes()));
    format!(
        "{time}  attempt {}, {} ms: {result}",
        of.attempt, of.duration_ms
    )
}

fn searched(search: &TraceSearch) -> String {
    let since = search
        .since
        .map(|time| format!(", back to {}", output::time(time)));
    let since = since.unwrap_or_default();
    let Some(first) = search.unsearched.first() else {
        return format!("searched to the oldest stored record{since}");
    };
    let before = first.before.map(|offset| format!(" --before {offset}"));
    format!(
        "searched only in part{since}; partitions with older records: {}; continue with --partition {}{}",
        search.unsearched.len(),
        first.partition,
        before.unwrap_or_default()
    )
}

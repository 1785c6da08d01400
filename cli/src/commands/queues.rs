//! Queues: the `queue` command.

use clap::{Args, Subcommand};
use pilgrimage::api::v1::{
    self, Acknowledged, ConsumerKind, DryRunAction, GroupOffset, Queue, QueueList, QueuePatch,
    QueueReport, QueueSummary, Release, Snooze,
};
use pilgrimage::types::{GroupName, TopicName};
use pilgrimage_core::types::limits;
use serde::Serialize;

use crate::commands::fairness::{self, FairnessArgs};
use crate::commands::groups::{ResetArgs, moved};
use crate::commands::messages::{self, MessageAction, RedriveArgs};
use crate::commands::previews::Change;
use crate::connection::target::Target;
use crate::failure::Failure;
use crate::output::{self, Output, millis};

/// Create, describe, pause and delete queues; show and redrive dead letters.
#[derive(Debug, Args)]
pub(crate) struct QueueArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the queues.
    List,
    /// Show a queue's settings, message counts and workers, and what holds it back.
    Describe {
        /// The queue's name.
        queue: GroupName,
    },
    /// Create a queue, or change its settings.
    #[command(alias = "create")]
    Set {
        /// The queue's name.
        queue: GroupName,
        #[command(flatten)]
        settings: Settings,
        /// Remove topics even if they have unfinished messages.
        #[arg(long)]
        force: bool,
        /// Only show what it would give up.
        #[arg(long)]
        dry_run: bool,
    },
    /// Stop delivering until the queue is resumed. Its consumers see it empty.
    Pause {
        /// The queue's name.
        queue: GroupName,
    },
    /// Resume a paused queue.
    Resume {
        /// The queue's name.
        queue: GroupName,
    },
    /// Release a running message, for another delivery.
    Release {
        /// The queue's name.
        queue: GroupName,
        /// The token of the delivery.
        token: String,
        /// Delay before the next delivery. Default: the retry backoff.
        #[arg(long, value_name = "DURATION")]
        delay: Option<String>,
        /// Why the delivery failed. If it was the last one, the dead letter has this reason.
        #[arg(long)]
        reason: Option<String>,
    },
    /// Put off a running message, without spending a delivery.
    Snooze {
        /// The queue's name.
        queue: GroupName,
        /// The token of the delivery.
        token: String,
        /// Delay before the next delivery. Default: none.
        #[arg(long, value_name = "DURATION")]
        delay: Option<String>,
        /// Let the other messages of its key wait too, for at most an hour. The queue must be fair.
        #[arg(long, requires = "delay")]
        whole_key: bool,
    },
    /// Show the newest dead letters of a queue.
    DeadLetters {
        /// The queue's name.
        queue: GroupName,
        /// Maximum number of dead letters.
        #[arg(long, short = 'n', default_value_t = 20)]
        limit: usize,
        /// Only the letters with this key that are not redriven yet.
        #[arg(long)]
        key: Option<String>,
    },
    /// Send dead letters back to their source topics, for this queue only.
    Redrive(RedriveArgs),
    #[command(flatten)]
    Message(MessageAction),
    /// Move a queue to another position. The tokens of running messages become invalid.
    Reset {
        /// The queue's name.
        queue: GroupName,
        #[command(flatten)]
        reset: ResetArgs,
    },
    /// Delete a queue. Its topics are kept.
    ///
    /// A running worker creates the queue again with the same settings, and gets its unfinished messages. To be rid of those, use `queue reset --to latest`.
    Delete {
        /// The queue's name.
        queue: GroupName,
        /// Do not wait for dead letters that are still being copied. They are lost.
        #[arg(long)]
        force: bool,
        /// Only show what it would give up.
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(Debug, Clone, Args)]
struct Settings {
    /// A topic that the queue consumes; may be repeated. Replaces the current topics. Default: the topic with the queue's name.
    #[arg(long = "topic", short, value_name = "TOPIC")]
    topics: Vec<TopicName>,
    /// Start position of a new queue: earliest, latest, or a time (2026-01-31, RFC 3339, -1h,
    /// timestamp:MILLISECONDS).
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    start: Option<String>,
    /// Lock duration (visibility timeout) of a delivered message: 30s, 5m.
    #[arg(long, value_name = "DURATION")]
    lock: Option<String>,
    /// Maximum deliveries before a message becomes a dead letter.
    #[arg(long)]
    max_deliveries: Option<u32>,
    /// Retry backoff after the first failed delivery; doubles with each further one.
    #[arg(long, value_name = "DURATION")]
    backoff: Option<String>,
    /// Maximum retry backoff.
    #[arg(long, value_name = "DURATION")]
    max_backoff: Option<String>,
    /// Deliver messages with the same key one at a time, in order.
    #[arg(long, num_args = 0..=1, default_missing_value = "true")]
    key_ordered: Option<bool>,
    /// A newer record replaces its key's undelivered message, and a tombstone only cancels it. Cannot be turned off.
    #[arg(long, num_args = 0..=1, default_missing_value = "true")]
    latest_per_key: Option<bool>,
    #[command(flatten)]
    fairness: FairnessArgs,
    /// Maximum running messages, across all partitions and workers. Default: 0, which means no limit.
    #[arg(long, value_name = "N")]
    concurrency: Option<u32>,
    /// Maximum deliveries of the whole queue in a period of up to an hour: 100/1m, 10/s. Default: none.
    #[arg(long, value_name = "N/DURATION|none")]
    rate: Option<String>,
    /// One of the queue's topics whose messages go before all others; may be repeated.
    #[arg(long, value_name = "TOPIC")]
    urgent: Vec<TopicName>,
    /// Make no topic urgent.
    #[arg(long, conflicts_with = "urgent")]
    no_urgent: bool,
    /// Dead-letter topic; an empty string means none.
    #[arg(long, value_name = "TOPIC")]
    dead_letter: Option<String>,
    /// Maximum running messages per partition.
    #[arg(long)]
    max_in_flight: Option<u32>,
    /// Whether retention and compaction keep unacknowledged messages and pending dead letters.
    #[arg(long, value_name = "true|false")]
    keep_unfinished: Option<bool>,
}

#[derive(Debug, Serialize)]
struct Deleted {
    deleted: GroupName,
}

#[derive(Debug, Serialize)]
struct Described {
    #[serde(flatten)]
    details: Queue,
    #[serde(skip_serializing_if = "Option::is_none")]
    report: Option<QueueReport>,
}

/// Runs `queue`.
pub(crate) async fn run(args: QueueArgs, target: &Target, output: Output) -> Result<(), Failure> {
    let client = target.client()?;
    match args.action {
        Action::List => {
            let QueueList {
                queues, missing, ..
            } = client.queues().await?;
            if let Some(missing) = missing {
                output::remark(&format!("the list may be incomplete: {missing}"));
            }
            output.many(&queues, || list(&queues))
        }
        Action::Describe { queue } => {
            // A queue with an offline partition has no report.
            let report = async { Ok(client.queue_report(&queue).await.ok()) };
            let (details, report) = tokio::try_join!(client.queue(&queue), report)?;
            let queue = Described { details, report };
            output.one(&queue, || describe(&queue.details, queue.report.as_ref()))
        }
        Action::Set {
            queue,
            settings,
            force,
            dry_run,
        } => {
            let topics = settings
                .topics
                .into_iter()
                .map(String::from)
                .collect::<Vec<_>>();
            let urgent = Vec::from_iter(settings.urgent.into_iter().map(String::from));
            let patch = QueuePatch {
                topics: (!topics.is_empty()).then_some(topics),
                start: settings.start,
                lock: settings.lock,
                max_deliveries: settings.max_deliveries,
                backoff: settings.backoff,
                max_backoff: settings.max_backoff,
                key_ordered: settings.key_ordered,
                dead_letter: settings.dead_letter,
                max_in_flight: settings.max_in_flight,
                keep_unfinished: settings.keep_unfinished,
                latest_per_key: settings.latest_per_key,
                fair: settings.fairness.fair,
                key_concurrency: settings.fairness.key_concurrency,
                key_rate: settings.fairness.key_rate,
                concurrency: settings.concurrency,
                rate: settings.rate,
                urgent: (settings.no_urgent || !urgent.is_empty()).then_some(urgent),
            };
            if dry_run {
                return Change::new(DryRunAction::Put, "queue", &queue)
                    .with(&patch)?
                    .print(&client, output)
                    .await;
            }
            let queue = match force {
                true => client.force_put_queue(&queue, &patch).await?,
                false => client.put_queue(&queue, &patch).await?,
            };
            output.one(&queue, || describe(&queue, None))
        }
        Action::Pause { queue } => {
            let paused = client.pause_queue(&queue).await?;
            output.one(&paused, || format!("queue {queue} paused"))
        }
        Action::Resume { queue } => {
            let resumed = client.resume_queue(&queue).await?;
            output.one(&resumed, || format!("queue {queue} resumed"))
        }
        Action::Release {
            queue,
            token,
            delay,
            reason,
        } => {
            let mut release = Release::from(token);
            (release.delay, release.reason) = (delay, reason);
            let released = client.release(&queue, &[release]).await?;
            acknowledged(&released, "message released", output)
        }
        Action::Snooze {
            queue,
            token,
            delay,
            whole_key,
        } => {
            let mut snooze = Snooze::from(token);
            (snooze.delay, snooze.whole_key) = (delay, whole_key);
            let snoozed = client.jobs(&queue).snooze(&[snooze]).await?;
            acknowledged(&snoozed, "message snoozed", output)
        }
        Action::DeadLetters { queue, limit, key } => {
            let messages = client.queue_messages(&queue);
            let found = match key {
                Some(key) => messages.dead_letters_with_key(&key, limit).await?,
                None => client.dead_letters(&queue, limit).await?,
            };
            let none = || Failure::failed(format!("queue {queue} has no dead-letter topic"));
            let (topic, letters) = (found.topic.ok_or_else(none)?, found.records);
            // How far redrive has come is kept as the offsets of this group.
            let redriven = match format!("{queue}.redrive").parse() {
                Ok(group) => client.group(&group).await.ok(),
                Err(_) => None,
            };
            let mut offsets = redriven.map_or_else(Vec::new, |group| group.offsets);
            // Those of a topic that had the letters before say nothing of these.
            offsets.retain(|at| at.topic == topic);
            output.many(&letters, || list_letters(&letters, &offsets))
        }
        Action::Message(action) => {
            messages::run(action, &client, ConsumerKind::Queue, output).await
        }
        Action::Redrive(args) => {
            messages::redrive(args, &client, ConsumerKind::Queue, Failure::from, output).await
        }
        Action::Reset { queue, reset } => {
            let result = client.reset_queue(&queue, &reset.request()).await?;
            output.one(&result, || moved(&result))
        }
        Action::Delete {
            queue,
            force,
            dry_run,
        } => {
            if dry_run {
                return Change::deletion("queue", &queue)
                    .print(&client, output)
                    .await;
            }
            match force {
                true => client.force_delete_queue(&queue).await?,
                false => client.delete_queue(&queue).await?,
            }
            output.one(
                &Deleted {
                    deleted: queue.clone(),
                },
                || format!("queue {queue} deleted"),
            )
        }
    }
}

fn acknowledged(result: &Acknowledged, done: &str, output: Output) -> Result<(), Failure> {
    if !result.lost.is_empty() {
        return Err(Failure::failed(
            "the message was redelivered or already acknowledged",
        ));
    }
    output.one(result, || done.to_owned())
}

pub(crate) fn header<'a>(letter: &'a v1::Record, wanted: &str) -> &'a str {
    let found = letter.headers.iter().find(|(name, _)| name == wanted);
    found.map_or("", |(_, value)| value)
}

/// The topic, partition and offset that a dead letter came from.
pub(crate) fn source_of(letter: &v1::Record) -> String {
    format!(
        "{}/{}:{}",
        header(letter, "dead-letter-topic"),
        header(letter, "dead-letter-partition"),
        header(letter, "dead-letter-offset")
    )
}

fn list_letters(letters: &[v1::Record], redriven: &[GroupOffset]) -> String {
    let is_back = |letter: &v1::Record| {
        let mut done = redriven.iter();
        done.any(|at| at.partition == letter.partition && Some(letter.offset) < at.offset)
    };
    let rows = letters.iter().map(|letter| {
        vec![
            output::time(letter.timestamp),
            source_of(letter),
            header(letter, "dead-letter-attempts").to_owned(),
            if is_back(letter) { "yes" } else { "no" }.to_owned(),
            format!("{}:{}", letter.partition, letter.offset),
            crate::output::printer::shown(header(letter, "dead-letter-reason").as_bytes())
                .into_owned(),
        ]
    });
    output::table(
        &[
            "TIME",
            "MESSAGE",
            "DELIVERIES>",
            "REDRIVEN",
            "LETTER",
            "REASON",
        ],
        rows.collect(),
    )
}

fn state(is_paused: bool) -> String {
    if is_paused { "paused" } else { "active" }.into()
}

fn list(queues: &[QueueSummary]) -> String {
    let rows = queues.iter().map(|queue| {
        let counts = &queue.counts;
        let counts = [counts.ready, counts.in_flight, counts.delayed, counts.dead];
        let name = std::iter::once(queue.queue.clone());
        name.chain(counts.map(|count| count.to_string()))
            .chain([state(queue.paused)])
            .collect()
    });
    output::table(
        &["NAME", "WAITING>", "RUNNING>", "DELAYED>", "DEAD>", "STATE"],
        rows.collect(),
    )
}

/// The settings of the whole queue that are set. Each makes it fair.
fn queue_limits(of: &Queue) -> Vec<(&'static str, String)> {
    let all = [
        (of.concurrency != 0).then(|| ("Concurrency", of.concurrency.to_string())),
        (of.rate != "none").then(|| ("Rate", of.rate.clone())),
        (!of.urgent.is_empty()).then(|| ("Urgent", of.urgent.join(", "))),
    ];
    all.into_iter().flatten().collect()
}

/// No name may be longer than "Dead letters", which sets the column that scripts read.
fn report_fields(report: &QueueReport) -> Vec<(&'static str, String)> {
    let (busy, idle) = (report.busy_workers, report.idle_workers);
    let oldest = match (report.due, report.oldest_due_ms) {
        (0, _) => "none".into(),
        (_, Some(ms)) => output::span(ms),
        (_, None) => "unknown".into(),
    };
    let cause = report.held_by.zip(report.detail.as_ref());
    let cause = cause.map(|(cause, detail)| format!("{}: {detail}", cause.as_str()));
    let mut fields = vec![
        ("Workers", format!("{busy} busy, {idle} idle")),
        ("Oldest due", oldest),
        ("Held by", cause.unwrap_or_else(|| "nothing".into())),
    ];
    fields.extend(report.hint.clone().map(|hint| ("Remedy", hint)));
    fields
}

fn describe(queue: &Queue, report: Option<&QueueReport>) -> String {
    if let Some(warning) = &queue.warning {
        output::warn(warning);
    }
    if let Some(error) = &queue.dead_letter_error {
        output::warn(&format!("dead letters cannot be copied: {error}"));
    }
    let (settings, counts) = (&queue.settings, &queue.counts);
    let whole = queue_limits(queue);
    let is_fair = queue.fair || !whole.is_empty();
    let mut fields = vec![
        ("Queue", queue.queue.clone()),
        ("State", state(queue.paused)),
        ("Topics", settings.topics.join(", ")),
        ("Lock", millis(settings.lock_ms.into())),
        (
            "Deliveries",
            match settings.max_deliveries {
                limits::QUEUE_DELIVERIES_UNLIMITED => "unlimited".into(),
                most => format!("at most {most}"),
            },
        ),
        (
            "Backoff",
            format!(
                "{} to {}",
                millis(settings.backoff_ms.into()),
                millis(settings.max_backoff_ms.into())
            ),
        ),
        (
            "Order",
            if settings.key_ordered {
                "by key"
            } else {
                "none"
            }
            .into(),
        ),
        (
            "Per key",
            if queue.latest_per_key {
                "latest only"
            } else {
                "every record"
            }
            .into(),
        ),
        (
            "Fair",
            fairness::summary(is_fair, queue.key_concurrency, &queue.key_rate),
        ),
    ];
    fields.extend(whole);
    fields.extend([
        (
            "Dead letters",
            settings
                .dead_letter
                .clone()
                .unwrap_or_else(|| "dropped".into()),
        ),
        (
            "Retention",
            if settings.keep_unfinished {
                "keeps unacknowledged messages"
            } else {
                "also deletes unacknowledged messages"
            }
            .into(),
        ),
        ("Waiting", counts.ready.to_string()),
    ]);
    fields.extend(queue.ready_by_priority.map(|it| {
        let (critical, high, normal, low) = (it.critical, it.high, it.normal, it.low);
        let ready = format!("{critical} critical, {high} high, {normal} normal, {low} low");
        ("By priority", ready)
    }));
    fields.extend([
        ("Running", counts.in_flight.to_string()),
        ("Delayed", counts.delayed.to_string()),
        ("Dead", counts.dead.to_string()),
        ("Expired", counts.expired.to_string()),
    ]);
    // "Dead" also counts those that were redriven or discarded.
    let pending = queue.pending_dead_letters.filter(|_| counts.dead != 0);
    fields.extend(pending.map(|count| ("Dead pending", count.to_string())));
    let lock = queue.oldest_lock_ms;
    fields.extend(lock.map(|ms| ("Oldest lock", output::span(ms))));
    let exits = queue.exits.unwrap_or_default();
    let rare = [
        ("Dying", queue.dying),
        ("Dropped", exits.dropped),
        ("Cancelled", exits.cancelled),
        ("Replaced", exits.replaced),
        ("Skipped", exits.skipped),
        ("Purged", exits.purged),
        ("Detached", exits.detached),
    ];
    let rare = rare.into_iter().filter(|(_, count)| *count != 0);
    fields.extend(rare.map(|(name, count)| (name, count.to_string())));
    fields.extend(report.into_iter().flat_map(report_fields));
    let head = output::fields(&fields);
    let rows = queue.partitions.iter().map(|at| {
        vec![
            at.topic.clone(),
            at.partition.to_string(),
            at.done.to_string(),
            at.counts.ready.to_string(),
            at.counts.in_flight.to_string(),
            at.counts.delayed.to_string(),
            at.counts.dead.to_string(),
        ]
    });
    let headings = [
        "TOPIC",
        "PARTITION>",
        "ACKED TO>",
        "WAITING>",
        "RUNNING>",
        "DELAYED>",
        "DEAD>",
    ];
    format!("{head}\n\n{}", output::table(&headings, rows.collect()))
}

//! Queues: `queue list|describe|set|dead-letters|redrive|reset|delete`.

use clap::{Args, Subcommand};
use pilgrimage::api::v1::{
    self, GroupOffset, Queue, QueueList, QueuePatch, QueueSummary, RedriveRequest,
};
use pilgrimage::types::{GroupName, TopicName};
use serde::Serialize;

use crate::failure::Failure;
use crate::groups::{ResetArgs, moved};
use crate::output::{self, Output, millis};
use crate::target::Target;

/// Make, list, describe and delete queues; look at dead letters and send them back.
#[derive(Debug, Args)]
pub(crate) struct QueueArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the queues.
    List,
    /// Show what a queue does, and where its messages are.
    Describe {
        /// Its name.
        queue: GroupName,
    },
    /// Make a queue, or change settings of one that is there.
    Set {
        /// Its name.
        queue: GroupName,
        #[command(flatten)]
        settings: Settings,
    },
    /// Show the newest dead letters of a queue.
    DeadLetters {
        /// Its name.
        queue: GroupName,
        /// Most letters.
        #[arg(long, short = 'n', default_value_t = 20)]
        limit: usize,
    },
    /// Send dead letters back to the topics that they came from.
    Redrive {
        /// Its name.
        queue: GroupName,
        /// Most letters.
        #[arg(long, short = 'n')]
        limit: Option<usize>,
    },
    /// Let a queue begin anew elsewhere. What consumers have of it is void.
    Reset {
        /// Its name.
        queue: GroupName,
        #[command(flatten)]
        reset: ResetArgs,
    },
    /// Forget a queue. Its topics stay.
    Delete {
        /// Its name.
        queue: GroupName,
    },
}

#[derive(Debug, Clone, Args)]
struct Settings {
    /// A topic whose messages it hands out; may be repeated. At first the one of the queue's name.
    #[arg(long = "topic", short, value_name = "TOPIC")]
    topics: Vec<TopicName>,
    /// Where a new queue begins: earliest, latest, or a time (2026-01-31, RFC 3339, -1h, timestamp:MILLISECONDS).
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    start: Option<String>,
    /// How long a consumer has for a message: 30s, 5m.
    #[arg(long, value_name = "SPAN")]
    lock: Option<String>,
    /// Deliveries after which a message that was not accepted is dead.
    #[arg(long)]
    max_deliveries: Option<u32>,
    /// Pause after a first delivery that failed; each further one doubles it.
    #[arg(long, value_name = "SPAN")]
    backoff: Option<String>,
    /// Longest such pause.
    #[arg(long, value_name = "SPAN")]
    max_backoff: Option<String>,
    /// Hand out messages with one key one after another.
    #[arg(long, num_args = 0..=1, default_missing_value = "true")]
    key_ordered: Option<bool>,
    /// Where dead letters go; an empty text = nowhere.
    #[arg(long, value_name = "TOPIC")]
    dead_letter: Option<String>,
    /// Most messages of one partition that consumers have at once.
    #[arg(long)]
    max_in_flight: Option<u32>,
    /// Whether retention leaves messages alone that are not finished.
    #[arg(long, value_name = "true|false")]
    keep_unfinished: Option<bool>,
}

#[derive(Debug, Serialize)]
struct Deleted {
    deleted: GroupName,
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
                output::remark(&format!("there may be others: {missing}"));
            }
            output.many(&queues, || list(&queues))
        }
        Action::Describe { queue } => {
            let queue = client.queue(&queue).await?;
            output.one(&queue, || describe(&queue))
        }
        Action::Set { queue, settings } => {
            let topics = settings
                .topics
                .into_iter()
                .map(String::from)
                .collect::<Vec<_>>();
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
            };
            let queue = client.put_queue(&queue, &patch).await?;
            output.one(&queue, || describe(&queue))
        }
        Action::DeadLetters { queue, limit } => {
            let found = client.dead_letters(&queue, limit).await?;
            let none = || Failure::failed(format!("queue {queue} keeps no dead letters"));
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
        Action::Redrive { queue, limit } => {
            let redriven = client
                .redrive(&queue, &RedriveRequest { max: limit })
                .await?;
            output.one(&redriven, || {
                format!("{} dead letters sent back", redriven.redriven)
            })
        }
        Action::Reset { queue, reset } => {
            let result = client.reset_queue(&queue, &reset.request()).await?;
            output.one(&result, || moved(&result))
        }
        Action::Delete { queue } => {
            client.delete_queue(&queue).await?;
            output.one(
                &Deleted {
                    deleted: queue.clone(),
                },
                || format!("queue {queue} deleted"),
            )
        }
    }
}

fn header<'a>(letter: &'a v1::Record, wanted: &str) -> &'a str {
    let found = letter.headers.iter().find(|(name, _)| name == wanted);
    found.map_or("", |(_, value)| value)
}

fn list_letters(letters: &[v1::Record], redriven: &[GroupOffset]) -> String {
    let is_back = |letter: &v1::Record| {
        let mut done = redriven.iter();
        done.any(|at| at.partition == letter.partition && Some(letter.offset) < at.offset)
    };
    let rows = letters.iter().map(|letter| {
        let place = format!(
            "{}/{}:{}",
            header(letter, "dead-letter-topic"),
            header(letter, "dead-letter-partition"),
            header(letter, "dead-letter-offset")
        );
        vec![
            output::time(letter.timestamp),
            place,
            header(letter, "dead-letter-attempts").to_owned(),
            if is_back(letter) { "yes" } else { "no" }.to_owned(),
            crate::printer::shown(header(letter, "dead-letter-reason").as_bytes()).into_owned(),
        ]
    });
    output::table(
        &["TIME", "FROM", "DELIVERIES>", "SENT BACK", "REASON"],
        rows.collect(),
    )
}

fn list(queues: &[QueueSummary]) -> String {
    let rows = queues.iter().map(|queue| {
        let counts = &queue.counts;
        let counts = [counts.ready, counts.in_flight, counts.delayed, counts.dead];
        let name = std::iter::once(queue.queue.clone());
        name.chain(counts.map(|count| count.to_string())).collect()
    });
    output::table(
        &["NAME", "READY>", "IN FLIGHT>", "DELAYED>", "DIED>"],
        rows.collect(),
    )
}

fn describe(queue: &Queue) -> String {
    let (settings, counts) = (&queue.settings, &queue.counts);
    let head = output::fields(&[
        ("Queue", queue.queue.clone()),
        ("Topics", settings.topics.join(", ")),
        ("Lock", millis(settings.lock_ms.into())),
        ("Deliveries", format!("at most {}", settings.max_deliveries)),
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
            "Dead letters",
            settings
                .dead_letter
                .clone()
                .unwrap_or_else(|| "dropped".into()),
        ),
        (
            "Retention",
            if settings.keep_unfinished {
                "waits for messages to be finished"
            } else {
                "deletes unfinished messages, too"
            }
            .into(),
        ),
        ("Ready", counts.ready.to_string()),
        ("In flight", counts.in_flight.to_string()),
        ("Delayed", counts.delayed.to_string()),
        ("Died", counts.dead.to_string()),
        ("Expired", counts.expired.to_string()),
    ]);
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
        "DONE TO>",
        "READY>",
        "IN FLIGHT>",
        "DELAYED>",
        "DIED>",
    ];
    format!("{head}\n\n{}", output::table(&headings, rows.collect()))
}

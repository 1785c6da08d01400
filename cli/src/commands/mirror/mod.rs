//! Moving from Kafka: `mirror check|run|status|move`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use pilgrimage::client::Client;
use pilgrimage::types::TopicName;
use pilgrimage_mirror::{
    Check, Copier, Error, Event, Handover, Mode, Moved, Patterns, Progress, Sides, Status,
};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

use crate::connection::target::Target;
use crate::failure::Failure;
use crate::input;
use crate::output::{self, Output, printer};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const UNMATCHED: &str = "of the patterns matched no topic";
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Move from Kafka: copy its topics with their offsets, and hand them over with their groups.
#[derive(Debug, Args)]
#[command(after_help = "\
A PATTERN is a topic's name, or a regular expression for whole names in which a bare * is any text.

Example:
  export PILGRIMAGE_MIRROR_FROM=client.properties
  pilgrimage mirror run 'shop.*'
  pilgrimage mirror move --group billing --topic shop.invoices")]
pub(crate) struct MirrorArgs {
    /// A client.properties with Kafka's address and login.
    #[arg(
        long,
        global = true,
        env = "PILGRIMAGE_MIRROR_FROM",
        value_name = "FILE"
    )]
    from: Option<PathBuf>,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List what cannot be copied, and change nothing.
    Check {
        /// The topics at Kafka.
        #[arg(required = true, value_name = "PATTERN")]
        topics: Vec<String>,
    },
    /// Copy topics until stopped. It continues where the copies end, so it is safe to restart.
    Run {
        /// The topics at Kafka, also those that are created later.
        #[arg(required = true, value_name = "PATTERN")]
        topics: Vec<String>,
        /// End once the copies have what Kafka had at the start, up to its open transactions.
        #[arg(long)]
        until_caught_up: bool,
        /// Go on where Kafka has deleted records before they were copied. Readers here are not told of that gap.
        #[arg(long)]
        skip_deleted: bool,
    },
    /// Show the lag of the mirrors, and the groups that still read at Kafka.
    Status {
        /// The topics; all mirrors by default.
        #[arg(value_name = "PATTERN")]
        topics: Vec<String>,
    },
    /// Copy the offsets of groups, and make topics writable for good. Stop their services first.
    #[command(group = ArgGroup::new("moved").required(true).multiple(true))]
    Move {
        /// A group that continues here; may be repeated.
        #[arg(long = "group", short, group = "moved", value_name = "GROUP")]
        groups: Vec<String>,
        /// The topics that are written here from now on; may be repeated.
        #[arg(long = "topic", short, group = "moved", value_name = "PATTERN")]
        topics: Vec<String>,
        /// How long to wait for members to leave, transactions to end and the copies to catch up.
        #[arg(long, default_value = "60s", value_name = "DURATION", value_parser = input::span)]
        timeout: Duration,
        /// Leave behind the groups that still read these topics at Kafka, offsets in topics without a mirror, and
        /// records that a shorter retention here removes.
        #[arg(long)]
        force: bool,
    },
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Node(error) => error.into(),
            Error::Settings(_) => Self::usage(error.to_string()),
            Error::Kafka(_) | Error::Refused(_) => Self::failed(error.to_string()),
        }
    }
}

/// Runs `mirror`.
pub(crate) async fn run(args: MirrorArgs, target: &Target, output: Output) -> Result<(), Failure> {
    let Some(from) = args.from else {
        return Err(Failure::usage("Kafka's address is missing").hint(
            "name a client.properties with bootstrap.servers in --from or PILGRIMAGE_MIRROR_FROM",
        ));
    };
    let sides = Sides::new(&from, target.client()?)?;
    for unused in sides.unused_settings() {
        output::warn(&shown(unused));
    }
    let patterns = |texts: &[String]| Patterns::parse(texts).map_err(Failure::usage);
    match args.action {
        Action::Check { topics } => {
            let check = sides.check(&patterns(&topics)?).await?;
            output.one(&check, || check_text(&check))?;
            let problems = check.topics.iter().filter(|it| it.problem.is_some());
            fail_if(problems.count(), "of the topics cannot be copied")?;
            fail_if(check.unmatched.len(), UNMATCHED)
        }
        Action::Run {
            topics,
            until_caught_up,
            skip_deleted,
        } => {
            let patterns = patterns(&topics)?;
            let check = sides.check(&patterns).await?;
            match output {
                Output::Table => output::line(&check_text(&check))?,
                _ => output::remark(&check_text(&check)),
            }
            let mode = if skip_deleted {
                Mode::SkipDeleted
            } else {
                Mode::Copy
            };
            copy(Copier::new(&sides, patterns, mode), until_caught_up, output).await?;
            // Otherwise such a topic may have appeared meanwhile.
            fail_if(
                if until_caught_up {
                    check.unmatched.len()
                } else {
                    0
                },
                UNMATCHED,
            )
        }
        Action::Status { topics } => {
            let status = sides.status(&patterns(&topics)?).await?;
            output.one(&status, || status_text(&status))?;
            let problems = status.topics.iter().filter(|it| it.problem.is_some());
            fail_if(problems.count(), "of the topics may lack records of Kafka")
        }
        Action::Move {
            groups,
            topics,
            timeout,
            force,
        } => {
            let handover = Handover {
                groups,
                topics: patterns(&topics)?,
                timeout,
                force,
            };
            let on_wait = |why: &str| output::remark(&format!("waiting: {}", shown(why)));
            let moved = handover.run(&sides, on_wait).await?;
            output.one(&moved, || moved_text(&moved))
        }
    }
}

async fn copy(mut copier: Copier, until_caught_up: bool, output: Output) -> Result<(), Failure> {
    let (mut terminate, mut interrupt) = (
        signal(SignalKind::terminate())?,
        signal(SignalKind::interrupt())?,
    );
    let (mut printed, mut printed_at) = (None, Instant::now());
    loop {
        let signalled = async {
            tokio::select! {
                _ = terminate.recv() => true,
                _ = interrupt.recv() => true,
                () = sleep(POLL_INTERVAL) => false,
            }
        };
        let is_signalled = copier.alongside(signalled).await?;
        for event in copier.take_events() {
            match event {
                Event::Stopped(why) => Failure::failed(why).report(),
                Event::Changed(text) => output::remark(&shown(&text)),
            }
        }
        let has_caught_up = until_caught_up && copier.has_caught_up();
        let is_last = is_signalled || has_caught_up || copier.is_finished();
        if !is_last && printed_at.elapsed() < PROGRESS_INTERVAL {
            continue;
        }
        let progress = copier.progress();
        if printed.as_ref() != Some(&progress) {
            match output {
                Output::Table => output::line(&progress_text(&progress))?,
                _ => Output::Ndjson.one(&progress, String::new)?,
            }
        }
        if is_last {
            fail_if(progress.stopped, "of the topics and partitions had to stop")?;
            return match until_caught_up && !has_caught_up {
                true => Err(Failure::failed(
                    "interrupted before the copies had caught up",
                )),
                false => Ok(()),
            };
        }
        (printed, printed_at) = (Some(progress), Instant::now());
    }
}

fn fail_if(count: usize, what: &str) -> Result<(), Failure> {
    match count {
        0 => Ok(()),
        _ => Err(Failure::failed(format!("{count} {what}"))),
    }
}

/// Kafka's names and messages must not steer the terminal.
fn shown(text: &str) -> String {
    printer::shown(text.as_bytes()).into_owned()
}

fn check_text(check: &Check) -> String {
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

fn status_text(status: &Status) -> String {
    let rows = status.topics.iter().map(|it| {
        vec![
            shown(&it.topic),
            output::word(&it.state),
            it.partitions.to_string(),
            it.lag.map_or("-".into(), |lag| lag.to_string()),
            shown(&output::list(&it.groups_at_kafka)),
            shown(&output::list(&it.moved_groups)),
        ]
    });
    let headings = [
        "TOPIC",
        "STATE",
        "PARTITIONS",
        "LAG",
        "GROUPS AT KAFKA",
        "MOVED GROUPS",
    ];
    let problems = status
        .topics
        .iter()
        .filter_map(|it| it.problem.as_deref().map(shown));
    let table = output::table(&headings, rows.collect());
    Vec::from_iter([table].into_iter().chain(problems)).join("\n")
}

fn progress_text(progress: &Progress) -> String {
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

fn moved_text(moved: &Moved) -> String {
    let groups = moved.groups.iter().map(|(group, topics)| {
        shown(&format!(
            "group {group} continues here in {}",
            output::list(topics)
        ))
    });
    let topics = (moved.topics.iter()).map(|topic| format!("topic {topic} is written here"));
    Vec::from_iter(groups.chain(topics)).join("\n")
}

/// A line for `topic describe` if the topic is a mirror.
pub(crate) async fn describe(client: &Client, topic: &TopicName) -> String {
    let mirrors = client.mirrors().await.into_iter().flat_map(|it| it.mirrors);
    let mut own = mirrors.filter(|it| it.topic == topic.as_str() && it.moved_at.is_none());
    own.next().map_or_else(String::new, |mirror| {
        let cluster = shown(&mirror.origin.cluster_id);
        format!("\n\nIt is a mirror from the Kafka cluster {cluster}, and takes no other writes until `pilgrimage mirror move`.")
    })
}

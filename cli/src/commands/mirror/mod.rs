//! Moving from Kafka: `mirror check|run|status|move`.

mod acls;
mod texts;

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::{ArgGroup, Args, Subcommand};
use pilgrimage::client::Client;
use pilgrimage::types::TopicName;
use pilgrimage_mirror::{Allowed, Copier, Error, Event, Handover, Patterns, Risk, Sides};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

use crate::connection::target::Target;
use crate::failure::Failure;
use crate::input;
use crate::output::{self, Output};
use texts::{check_text, moved_text, progress_text, shown, status_text};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// A smaller number was meant in another unit.
const LEAST_RATE: u64 = 1000;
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
    /// Fetch from every leader, list what cannot be copied, and change nothing.
    Check {
        /// The topics at Kafka.
        #[arg(required = true, value_name = "PATTERN")]
        topics: Vec<String>,
    },
    /// Print Kafka's ACLs as a definitions file, and list those that have no equivalent.
    Acls(acls::AclsArgs),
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
        /// Go on without the records that cannot be stored, such as those with a key of over 64 KiB.
        #[arg(long)]
        skip_unstorable: bool,
        /// Give a record the timestamp 0 if its own is before 1970 or after 9999, and keep that in the header
        /// kafka-timestamp.
        #[arg(long)]
        zero_bad_timestamps: bool,
        /// Fetch at most this many bytes a second from all brokers together, such as 20MB.
        #[arg(long, value_name = "SIZE", value_parser = rate)]
        rate: Option<u64>,
    },
    /// Show the lag and the last progress of the mirrors, why any has stopped, and the groups that still read at Kafka.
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
        /// Override these refusals, and no other. Without a name, it overrides a refusal if that is the only one.
        #[arg(long, value_name = "REFUSAL", num_args = 0..=1, require_equals = true, value_delimiter = ',', value_parser = risk())]
        force: Option<Vec<Risk>>,
    },
}

fn rate(text: &str) -> Result<u64, String> {
    match input::size(text.strip_suffix("/s").unwrap_or(text))? {
        ..LEAST_RATE => Err("it is in bytes a second, and must be at least 1KB".into()),
        bytes => Ok(bytes),
    }
}

fn risk() -> impl TypedValueParser<Value = Risk> {
    let names = PossibleValuesParser::new(
        Risk::ALL.map(|(_, name, help)| PossibleValue::new(name).help(help)),
    );
    names.try_map(|name| {
        Risk::ALL
            .iter()
            .find(|it| it.1 == name)
            .map(|it| it.0)
            .ok_or("no such refusal")
    })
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
        Action::Acls(args) => acls::run(args, &sides, output).await,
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
            skip_unstorable,
            zero_bad_timestamps,
            rate,
        } => {
            let patterns = patterns(&topics)?;
            let check = sides.plan(&patterns).await?;
            match output {
                Output::Table => output::line(&check_text(&check))?,
                _ => output::remark(&check_text(&check)),
            }
            let allowed = Allowed {
                skip_deleted,
                skip_unstorable,
                zero_bad_timestamps,
            };
            copy(
                Copier::for_run(&sides, patterns, allowed, rate),
                until_caught_up,
                output,
            )
            .await?;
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
            for accepted in &moved.accepted {
                output::warn(&format!("overridden by --force={}", shown(accepted)));
            }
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
        let is_signalled = match copier.alongside(signalled).await {
            Ok(is_signalled) => is_signalled,
            Err(error) => {
                copier.end(Some(&error)).await;
                return Err(error.into());
            }
        };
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
        if is_last {
            copier.end(None).await;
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

/// A line for `topic describe` if the topic is a mirror.
pub(crate) async fn describe(client: &Client, topic: &TopicName) -> String {
    let mirrors = client.mirrors().await.into_iter().flat_map(|it| it.mirrors);
    let mut own = mirrors.filter(|it| it.topic == topic.as_str() && it.moved_at.is_none());
    own.next().map_or_else(String::new, |mirror| {
        let cluster = shown(&mirror.origin.cluster_id);
        format!("\n\nIt is a mirror from the Kafka cluster {cluster}, and takes no other writes until `pilgrimage mirror move`.")
    })
}

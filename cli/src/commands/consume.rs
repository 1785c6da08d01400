//! `consume`: the next message of a broker, or any stretch of a topic.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use clap::error::ContextValue;
use futures_util::FutureExt;
use pilgrimage::api::v1::PollRequest;
use pilgrimage::client::{Client, Next, Read, Start};
use pilgrimage::types::{BrokerId, Offset, Partition, ReadReplica, TopicName};

use crate::connection::target::Target;
use crate::failure::Failure;
use crate::input;
use crate::input::json_filter::{self, JsonFilter};
use crate::output::Output;
use crate::output::printer::{Printer, RecordFormat};

const AFTER_HELP: &str = "\
Four forms:
  pilgrimage consume --topic TOPIC  the topic's records, starting at --from. Stores no position: the
                                    same command returns the same records again.
  pilgrimage consume --queue QUEUE  the messages of a queue; printed ones are accepted. At least once.
  pilgrimage consume --group GROUP --topic TOPIC
                                    as a member of a consumer group, which shares the topic's
                                    partitions; printed records are committed. At least once.
  pilgrimage consume BROKER_ID      the next message, from a position that the broker stores: each
                                    call advances it once the message is printed. --topic and --group
                                    select the position, and --wait sets how long to wait.

`--format raw` writes each value and a line feed, byte for byte what `publish --format raw` was given.
`--format text` escapes control characters on a terminal, and shows a tombstone as (tombstone).

`--format ndjson` writes one line per record, from which `pilgrimage publish --format ndjson` stores
the same value. It adds two fields where \"value\" alone is not enough:
  \"format\":\"json\"   the value is a JSON string or a JSON null, not text or a tombstone
  \"value_verbatim\"  the exact text of a JSON value that has line breaks or white space around it";

/// Read messages.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct ConsumeArgs {
    /// The broker to read the next message from.
    #[arg(value_name = "BROKER_ID", required_unless_present_any = ["topic", "group", "queue"])]
    id: Option<BrokerId>,
    /// The topic. With --group, may be repeated or be a pattern such as 'orders.*'.
    #[arg(long, short, value_parser = input::topic_or_pattern)]
    topic: Vec<String>,
    /// The consumer group; with BROKER_ID, the name of the stored position.
    #[arg(long, short)]
    group: Option<String>,
    /// Static member name in --group. After a restart the member gets its partitions back; they are held
    /// for up to 45 seconds.
    #[arg(long, requires = "group", conflicts_with_all = ["id", "queue"])]
    instance: Option<String>,
    /// Take messages from this queue, and accept them. Without a name, --group names the queue.
    #[arg(long, value_name = "NAME", num_args = 0..=1, default_missing_value = "", requires_if("", "group"), conflicts_with = "id")]
    queue: Option<String>,
    /// How long to wait for a message (with BROKER_ID).
    #[arg(long, value_name = "DURATION", requires = "id", value_parser = input::span)]
    wait: Option<Duration>,
    /// Start position: earliest, latest, an offset, a time (2026-01-31, RFC 3339, -1h,
    /// timestamp:MILLISECONDS), or PARTITION:OFFSET,... With --group: earliest, latest or a time, used
    /// where the group has no offset yet.
    #[arg(
        long,
        value_name = "POSITION",
        conflicts_with = "id",
        allow_hyphen_values = true
    )]
    from: Option<Start>,
    /// Only this partition.
    #[arg(long, short, conflicts_with = "id")]
    partition: Option<u32>,
    /// Replica to read: the leader's, or the contacted node's if it is in sync. The latter saves a hop, and
    /// may briefly lack the newest records.
    #[arg(long, conflicts_with_all = ["id", "group", "queue"], ignore_case = true, value_parser = ["leader", "local"])]
    replica: Option<String>,
    /// Keep reading new records until interrupted. Starts at the end unless --from is given.
    #[arg(long, short, conflicts_with = "id")]
    follow: bool,
    /// Stop after this many records.
    #[arg(long, short = 'n', value_name = "RECORDS", conflicts_with = "id")]
    limit: Option<u64>,
    /// Output format of the records.
    #[arg(long, value_enum, ignore_case = true, conflicts_with = "id")]
    format: Option<RecordFormat>,
    /// Only records with this key.
    #[arg(long, value_name = "KEY", conflicts_with = "id")]
    filter_key: Option<String>,
    /// Only records with this header; may be repeated.
    #[arg(long, value_name = "NAME=VALUE", conflicts_with = "id", value_parser = input::pair)]
    filter_header: Vec<(String, String)>,
    /// Only records whose JSON value matches at a JSON pointer (/customer/id=7); may be repeated.
    #[arg(long, value_name = "/POINTER=VALUE", conflicts_with = "id", value_parser = json_filter::parse)]
    filter_json: Vec<JsonFilter>,
    /// Shows keys and values in the schema registry's wire format as JSON; filters see the JSON.
    #[arg(long, conflicts_with = "id")]
    decode: bool,
    /// Also shows the copies that a redrive has appended for one queue or subscription.
    #[arg(long, conflicts_with_all = ["id", "group", "queue"])]
    redriven: bool,
}

/// Most records of one page.
const PAGE_RECORDS: usize = 10_000;

/// The hint for a topic name that was given where a broker id belongs.
pub(crate) fn topic_hint(name: &str) -> String {
    format!("to read a topic, use `pilgrimage consume --topic {name}`")
}

/// Whether a usage error concerns the positional argument of `consume`.
pub(crate) fn is_about_broker_id(error: &clap::Error) -> bool {
    error.context().any(|(_, value)| match value {
        ContextValue::String(name) => name == "[BROKER_ID]",
        ContextValue::Strings(names) => names.iter().any(|name| name == "[BROKER_ID]"),
        _ => false,
    })
}

/// Runs `consume`.
pub(crate) async fn run(args: ConsumeArgs, target: &Target, output: Output) -> Result<(), Failure> {
    if let Some(id) = &args.id {
        let wait = args.wait.unwrap_or_default();
        let topic = input::one_topic(&args.topic)?;
        return crate::commands::brokers::consume(id, topic, args.group, wait, target, output)
            .await;
    }
    let format = args.format.unwrap_or(match output {
        Output::Table => RecordFormat::Text,
        Output::Json => RecordFormat::Json,
        Output::Ndjson => RecordFormat::Ndjson,
        Output::Yaml => RecordFormat::Yaml,
    });
    if args.follow && format == RecordFormat::Json {
        return Err(Failure::usage(
            "--follow cannot write one JSON document: use --format ndjson with --follow",
        ));
    }
    match (&args.group, args.queue.as_ref().filter(|it| !it.is_empty())) {
        (Some(name), None) | (None, Some(name)) => return share(name, &args, target, format).await,
        (Some(_), Some(_)) => return Err(Failure::usage("name either a --group or a --queue")),
        (None, None) => {}
    }
    let Some(topic) = input::one_topic(&args.topic)? else {
        return Err(Failure::usage("name a --topic, a --queue or a --group"));
    };
    let start = args.from.clone().unwrap_or(if args.follow {
        Start::Latest
    } else {
        Start::Earliest
    });
    let replica = match &args.replica {
        Some(replica) if replica.eq_ignore_ascii_case("local") => ReadReplica::Local,
        _ => ReadReplica::Leader,
    };
    let client = format.client(target, args.decode)?;
    let reader = Reader {
        client: match args.redriven {
            true => client.with_redriven(),
            false => client,
        },
        decode: args.decode,
        topic,
        partition: args.partition.map(Partition),
        read: Read {
            from: start,
            replica,
            min_offset: None,
            limit: None,
            max_bytes: None,
            wait: Duration::ZERO,
            key: args.filter_key,
            headers: args.filter_header,
            json: Vec::new(),
        },
        filters: args.filter_json,
    };
    let mut printer = Printer::new(format, args.limit);
    if printer.left() != 0 {
        let work = async {
            if args.follow {
                reader.follow(&mut printer).await
            } else {
                reader.read_to_end(&mut printer).await
            }
        };
        let done = tokio::select! {
            done = work => done,
            // Ending what would not end by itself is not an error.
            () = pilgrimage::server::interrupted() => return printer.break_off().await,
        };
        if let Err(failure) = done {
            // What came before it is good.
            printer.rest().await;
            return Err(failure);
        }
    }
    printer.finish().await
}

/// Reads as a member of a consumer group, or takes messages of a queue.
async fn share(
    group: &str,
    args: &ConsumeArgs,
    target: &Target,
    format: RecordFormat,
) -> Result<(), Failure> {
    let group = group
        .parse()
        .map_err(|error| Failure::usage(format!("{error}")))?;
    let filters =
        args.filter_key.is_some() || !args.filter_header.is_empty() || !args.filter_json.is_empty();
    if args.partition.is_some() || filters {
        return Err(Failure::usage(
            "--partition and --filter-* cannot be used with --group or --queue: consumers read all assigned records",
        ));
    }
    let start = match &args.from {
        Some(from @ (Start::Earliest | Start::Latest | Start::Timestamp(_)))
            if args.queue.is_none() =>
        {
            Some(from.to_string())
        }
        None => None,
        Some(_) => {
            return Err(Failure::usage(
                "with --group, --from is earliest, latest or timestamp:MILLISECONDS, and sets where a new group starts",
            )
            .hint("`pilgrimage group reset` and `pilgrimage queue reset` move an existing one"));
        }
    };
    let printer = Printer::new(format, args.limit);
    crate::commands::groups::share(
        &format.client(target, args.decode)?,
        group,
        args.queue.is_some(),
        PollRequest {
            instance: args.instance.clone(),
            start,
            ..PollRequest::default()
        },
        &args.topic,
        args.follow,
        printer,
    )
    .await
}

/// Reads a topic page by page, whatever the output format, so that the node checks every position.
struct Reader {
    client: Client,
    decode: bool,
    topic: TopicName,
    partition: Option<Partition>,
    read: Read,
    /// Kept out of `read`, which would round their numbers.
    filters: Vec<JsonFilter>,
}

impl Reader {
    /// Ends of the partitions as they are now: what arrives later is not part of a read that ends.
    async fn ends(&self) -> Result<BTreeMap<u32, Offset>, Failure> {
        // Unlike the list of partitions this waits for leaders, and fails where there is none.
        let latest = Read {
            from: Start::Latest,
            limit: Some(1),
            ..Read::default()
        };
        let page = self.client.read(&self.topic, self.partition, &latest);
        Ok(match page.await?.next.parse()? {
            Next::Each(ends) => ends
                .into_iter()
                .map(|(partition, end)| (partition, end.offset))
                .collect(),
            Next::One(end) => BTreeMap::from([(self.partition.unwrap_or_default().0, end.offset)]),
        })
    }

    async fn follow(&self, printer: &mut Printer) -> Result<(), Failure> {
        // Following retries a node that goes down, but a wrong address should fail at once.
        self.client.healthz().await?;
        let mut follow = self
            .client
            .follow(&self.topic, self.partition, self.read.clone())
            .matching(&self.filters);
        loop {
            let mut records = vec![follow.next().await?];
            let mut failure = None;
            while failure.is_none() && records.len() < PAGE_RECORDS {
                match follow.next().now_or_never() {
                    Some(Ok(record)) => records.push(record),
                    Some(Err(error)) => failure = Some(error),
                    None => break,
                }
            }
            if printer.page(records, false)? {
                return Ok(());
            }
            printer.flush().await?;
            if let Some(error) = failure {
                return Err(error.into());
            }
        }
    }

    async fn read_to_end(&self, printer: &mut Printer) -> Result<(), Failure> {
        let mut read = Read {
            max_bytes: Some(4 * 1024 * 1024),
            ..self.read.clone()
        };
        loop {
            let wanted = usize::try_from(printer.left()).unwrap_or(usize::MAX);
            read.limit = Some(wanted.min(PAGE_RECORDS));
            let (client, topic, filters) = (&self.client, &self.topic, &self.filters);
            let (is_done, next) = if self.decode {
                let page = client.read_decoded(topic, self.partition, &read, filters);
                let page = page.await?;
                (printer.page(page.records, false)?, page.next)
            } else {
                let page = client.read_matching(topic, self.partition, &read, filters);
                let page = page.await?;
                (printer.page(page.records, false)?, page.next)
            };
            if is_done {
                return Ok(());
            }
            printer.make_room().await?;
            // Not before: who wants a few records that are there does not wait for a leader that is not.
            if printer.bound.is_empty() {
                printer.bound = self.ends().await?;
            }
            let next: Next = next.parse()?;
            let reached = |(&p, &end): (&u32, &Offset)| end <= next.of(p).unwrap_or_default();
            let stands_still = read.from == Start::Next(next.clone());
            if stands_still || printer.bound.iter().all(reached) {
                return Ok(());
            }
            read.from = Start::Next(next);
        }
    }
}

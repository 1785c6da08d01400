//! `consume`: the next message of a broker, or any stretch of a topic.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Args, ValueEnum};
use pilgrimage::api::v1::PollRequest;
use pilgrimage::client::{Batches, Client, Next, Read, ReadBatches, Start};
use pilgrimage::record::{Batch, Format, RecordRef};
use pilgrimage::types::{BrokerId, Offset, Partition, ReadReplica, TopicName};
use tokio::task::JoinSet;

use crate::failure::Failure;
use crate::input;
use crate::output::Output;
use crate::printer::Printer;
use crate::target::Target;

const AFTER_HELP: &str = "\
Three forms:
  pilgrimage consume BROKER_ID      the next message, by a position that the broker keeps: asking
                                    again gives the message after it. --topic, --group and --wait
                                    say whose position and for how long.
  pilgrimage consume --topic TOPIC  records of the topic from --from on. Moves no position: the same
                                    command gives the same records again.
  pilgrimage consume --group GROUP --topic TOPIC
                                    as a member of a consumer group, which shares the topic's
                                    partitions; what was printed is committed. With --queue message
                                    by message, from the queue of that name.

`--format raw` writes each value and a line feed, byte for byte what `pilgrimage produce` was given. With --group a JSON
text comes without its quotes.
The other forms are lines too; what could steer a terminal is escaped in `text`.";

/// Read messages.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct ConsumeArgs {
    /// The broker whose next message is wanted.
    #[arg(value_name = "BROKER_ID", required_unless_present_any = ["topic", "group", "queue"])]
    id: Option<BrokerId>,
    /// The topic. With --group also a pattern such as 'orders.*', and more than one.
    #[arg(long, short, value_parser = input::topic_or_pattern)]
    topic: Vec<String>,
    /// Who reads: a consumer group, with --queue a queue; with BROKER_ID, whose position goes on.
    #[arg(long, short)]
    group: Option<String>,
    /// Name under which this member of --group comes back after a restart: until then nobody else gets its
    /// partitions, for up to 45 seconds.
    #[arg(long, requires = "group", conflicts_with_all = ["id", "queue"])]
    instance: Option<String>,
    /// Take messages from the queue that --group names, and accept them.
    #[arg(long, requires = "group", conflicts_with = "id")]
    queue: bool,
    /// How long to wait for a message (with BROKER_ID).
    #[arg(long, value_name = "SPAN", requires = "id", value_parser = input::span)]
    wait: Option<Duration>,
    /// Where to begin: earliest, latest, an offset, timestamp:MILLISECONDS, or PARTITION:OFFSET,... With --group one of
    /// the words or a time: where the group has no offset yet.
    #[arg(long, value_name = "POSITION", conflicts_with = "id")]
    from: Option<Start>,
    /// Only this partition.
    #[arg(long, short, conflicts_with = "id")]
    partition: Option<u32>,
    /// Which copy is read: the leader's, or that of the node which is asked, if it has one in sync. That spares a hop,
    /// and may lack the newest records for a moment.
    #[arg(long, conflicts_with_all = ["id", "group"], value_parser = ["leader", "local"])]
    replica: Option<String>,
    /// Goes on with what arrives, until it is interrupted. Begins at the end unless --from says otherwise.
    #[arg(long, short, conflicts_with = "id")]
    follow: bool,
    /// Ends after so many records.
    #[arg(long, short = 'n', value_name = "RECORDS", conflicts_with = "id")]
    limit: Option<u64>,
    /// How records are written.
    #[arg(long, value_enum, conflicts_with = "id")]
    format: Option<RecordFormat>,
    /// Only records with this key.
    #[arg(long, value_name = "KEY", conflicts_with = "id")]
    filter_key: Option<String>,
    /// Only records with this header; may be repeated.
    #[arg(long, value_name = "NAME=VALUE", conflicts_with = "id", value_parser = input::pair)]
    filter_header: Vec<(String, String)>,
    /// Only records whose JSON value has this at a JSON pointer (/customer/id=7); may be repeated.
    #[arg(long, value_name = "/POINTER=VALUE", conflicts_with = "id", value_parser = input::json_pair)]
    filter_json: Vec<(String, serde_json::Value)>,
}

/// How records are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum RecordFormat {
    /// PARTITION:OFFSET, time, key and value for people.
    Text,
    /// One JSON document with all records.
    Json,
    /// One JSON record per line.
    Ndjson,
    /// A YAML list of records.
    Yaml,
    /// Each value and a line feed, byte for byte.
    Raw,
    /// Each value in hexadecimal.
    Hex,
}

/// Partitions that are followed at once byte for byte: each takes a connection.
const FOLLOWED_PARTITIONS_MAX: usize = 256;

/// How often it is looked whether a topic has got more partitions.
const GROWTH_LOOK: Duration = Duration::from_secs(2);

/// Runs `consume`.
pub(crate) async fn run(args: ConsumeArgs, target: &Target, output: Output) -> Result<(), Failure> {
    if let Some(id) = &args.id {
        let wait = args.wait.unwrap_or_default();
        let topic = input::one_topic(&args.topic)?;
        return crate::brokers::consume(id, topic, args.group, wait, target, output).await;
    }
    let format = args.format.unwrap_or(match output {
        Output::Table => RecordFormat::Text,
        Output::Json => RecordFormat::Json,
        Output::Ndjson => RecordFormat::Ndjson,
        Output::Yaml => RecordFormat::Yaml,
    });
    if args.follow && format == RecordFormat::Json {
        return Err(Failure::usage(
            "a JSON document must end: use --format ndjson with --follow",
        ));
    }
    if let Some(group) = &args.group {
        return share(group, &args, target, format).await;
    }
    let Some(topic) = input::one_topic(&args.topic)? else {
        return Err(Failure::usage("name a BROKER_ID, a --topic or a --group"));
    };
    let start = args.from.clone().unwrap_or(if args.follow {
        Start::Latest
    } else {
        Start::Earliest
    });
    let exact = matches!(format, RecordFormat::Raw | RecordFormat::Hex);
    let replica = match args.replica.as_deref() {
        Some("local") if exact => {
            return Err(Failure::usage(
                "--format raw and hex read from leaders: --replica local does not go with them",
            ));
        }
        Some("local") => ReadReplica::Local,
        _ => ReadReplica::Leader,
    };
    let reader = Reader {
        client: target.client()?,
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
            json: args.filter_json,
        },
        follow: args.follow,
    };
    let mut printer = Printer::new(format, args.limit);
    if printer.left() != 0 {
        let work = async {
            if exact {
                reader.exact(&mut printer).await
            } else {
                reader.rendered(&mut printer).await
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
            "a group's members take what comes: --partition and --filter-* do not go with --group",
        ));
    }
    let start = match &args.from {
        Some(from @ (Start::Earliest | Start::Latest | Start::Timestamp(_))) if !args.queue => {
            Some(from.to_string())
        }
        None => None,
        Some(_) => {
            return Err(Failure::usage(
                "with --group, --from is earliest, latest or timestamp:MILLISECONDS, and says where a new group begins",
            )
            .hint("`pilgrimage group reset` and `pilgrimage queue reset` set where one goes on"));
        }
    };
    let printer = Printer::new(format, args.limit);
    crate::groups::share(
        &target.client()?,
        group,
        args.queue,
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

/// Where the reading takes place.
struct Reader {
    client: Client,
    topic: TopicName,
    partition: Option<Partition>,
    read: Read,
    follow: bool,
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

    /// Records as the node renders and filters them.
    async fn rendered(&self, printer: &mut Printer) -> Result<(), Failure> {
        if self.follow {
            // Who follows is patient with a node that goes, and need not be with one that never was.
            self.client.healthz().await?;
            let mut follow = self
                .client
                .follow(&self.topic, self.partition, self.read.clone());
            loop {
                let record =
                    match tokio::time::timeout(Duration::from_millis(5), follow.next()).await {
                        Ok(record) => record?,
                        Err(_) => {
                            printer.flush().await?;
                            follow.next().await?
                        }
                    };
                if printer.record(&record)? {
                    return Ok(());
                }
                printer.make_room().await?;
            }
        }
        let mut read = Read {
            limit: Some(10_000),
            max_bytes: Some(4 * 1024 * 1024),
            ..self.read.clone()
        };
        loop {
            let wanted = usize::try_from(printer.left()).unwrap_or(usize::MAX);
            read.limit = Some(wanted.min(10_000));
            let page = self.client.read(&self.topic, self.partition, &read).await?;
            for record in &page.records {
                if printer.record(record)? {
                    return Ok(());
                }
            }
            printer.make_room().await?;
            // Not before: who wants a few records that are there does not wait for a leader that is not.
            if printer.bound.is_empty() {
                printer.bound = self.ends().await?;
            }
            let next: Next = page.next.parse()?;
            let reached = |(&p, &end): (&u32, &Offset)| end <= next.of(p).unwrap_or_default();
            let stands_still = read.from == Start::Next(next.clone());
            if stands_still || printer.bound.iter().all(reached) {
                return Ok(());
            }
            read.from = Start::Next(next);
        }
    }

    /// Values byte for byte: batches as they stand in the log.
    async fn exact(&self, printer: &mut Printer) -> Result<(), Failure> {
        let ends = self.ends().await?;
        let mut starts = Vec::with_capacity(ends.len());
        for (&partition, &end) in &ends {
            let from = self.start_of(Partition(partition)).await?;
            if end < from {
                // What is wrong with that, the node says best.
                let read = Read {
                    from: Start::Offset(from),
                    ..Read::default()
                };
                self.client
                    .read(&self.topic, Some(Partition(partition)), &read)
                    .await?;
            }
            starts.push((Partition(partition), from, end));
        }
        if self.follow {
            return self.exact_follow(starts, printer).await;
        }
        for (partition, from, end) in starts {
            let mut batches =
                self.client
                    .batches(&self.topic, partition, ReadBatches::range(from, end));
            while let Some(batch) = batches.next().await? {
                if self.print(&batch, from, end, printer)? {
                    return Ok(());
                }
                printer.make_room().await?;
            }
        }
        Ok(())
    }

    async fn exact_follow(
        &self,
        starts: Vec<(Partition, Offset, Offset)>,
        printer: &mut Printer,
    ) -> Result<(), Failure> {
        if FOLLOWED_PARTITIONS_MAX < starts.len() {
            return Err(Failure::usage(format!(
                "{} has {} partitions, at most {FOLLOWED_PARTITIONS_MAX} can be followed byte for byte",
                self.topic,
                starts.len()
            ))
            .hint("choose one with --partition, or use --format ndjson"));
        }
        let mut readers = JoinSet::new();
        let follow = |partition, from| {
            let read = ReadBatches::follow(from);
            step(self.client.batches(&self.topic, partition, read), from)
        };
        let mut followed = starts.len() as u32;
        for (partition, from, _) in starts {
            readers.spawn(follow(partition, from));
        }
        let mut looks = tokio::time::interval(GROWTH_LOOK);
        loop {
            let done = tokio::select! {
                Some(done) = readers.join_next() => done,
                _ = looks.tick(), if self.partition.is_none() => {
                    // A topic that is gone ends its readers.
                    if let Ok(topic) = self.client.topic(&self.topic).await {
                        for partition in followed..topic.partitions {
                            readers.spawn(follow(Partition(partition), Offset::ZERO));
                        }
                        followed = followed.max(topic.partitions);
                    }
                    continue;
                }
                else => break,
            };
            let (batches, from, batch) =
                done.map_err(|error| Failure::failed(error.to_string()))??;
            if let Some(batch) = batch
                && self.print(&batch, from, Offset(u64::MAX), printer)?
            {
                return Ok(());
            }
            printer.flush().await?;
            readers.spawn(step(batches, from));
        }
        Ok(())
    }

    async fn start_of(&self, partition: Partition) -> Result<Offset, Failure> {
        if let Start::Offset(offset) = self.read.from {
            return Ok(offset);
        }
        if let Start::Next(next) = &self.read.from
            && let Some(offset) = next.of(partition.0)
        {
            return Ok(offset);
        }
        let from = match &self.read.from {
            Start::Next(_) => Start::Earliest,
            other => other.clone(),
        };
        // The node knows where "earliest" and times are: ask for one record and see where it stands.
        let read = Read {
            from,
            limit: Some(1),
            ..Read::default()
        };
        let page = self
            .client
            .read(&self.topic, Some(partition), &read)
            .await?;
        match page.records.first() {
            Some(record) => Ok(Offset(record.offset)),
            None => Ok(page
                .next
                .parse::<Next>()?
                .of(partition.0)
                .unwrap_or_default()),
        }
    }

    /// Prints the records of a batch that stand in `[from, end)` and pass the filters; true when the
    /// last that is wanted was among them.
    fn print(
        &self,
        batch: &Batch,
        from: Offset,
        end: Offset,
        printer: &mut Printer,
    ) -> Result<bool, Failure> {
        let damaged = |error| {
            Failure::failed(format!(
                "batch at offset {}: {error}",
                batch.header.base_offset
            ))
        };
        for record in batch.unpack().map_err(damaged)?.records() {
            let record = record.map_err(damaged)?;
            let wanted = (from..end).contains(&record.offset) && self.takes(&record);
            if wanted && printer.value(record.value)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The filters, on bytes and as the node has them: a JSON rendering would not tell the text `7`
    /// from the number 7.
    fn takes(&self, record: &RecordRef<'_>) -> bool {
        let key = self.read.key.as_ref();
        if key.is_some_and(|key| record.key != Some(key.as_bytes())) {
            return false;
        }
        let has = |(name, value): &(String, String)| {
            record
                .headers()
                .any(|(n, v)| n.eq_ignore_ascii_case(name) && v == value.as_bytes())
        };
        if !self.read.headers.iter().all(has) {
            return false;
        }
        if self.read.json.is_empty() {
            return true;
        }
        let value = record.value.filter(|_| record.format == Format::Json);
        let value = value.unwrap_or_default();
        serde_json::from_slice::<serde_json::Value>(value).is_ok_and(|value| {
            self.read
                .json
                .iter()
                .all(|(pointer, wanted)| value.pointer(pointer) == Some(wanted))
        })
    }
}

type Step = (Batches, Offset, Option<Batch>);

async fn step(mut batches: Batches, from: Offset) -> Result<Step, Failure> {
    let batch = batches.next().await?;
    Ok((batches, from, batch))
}

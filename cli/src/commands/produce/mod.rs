//! `publish`: values from arguments, lines, JSON, CSV or a file into a topic.

mod csv;
mod encoded;
mod json_array;
mod json_values;
mod lines;
mod lookalike;
mod maker;
mod one_request;
mod reader;
mod sender;
mod split;
pub(crate) mod transaction;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::{Args, ValueEnum};
use indicatif::{ProgressBar, ProgressStyle};
use pilgrimage::api::v1::{ProduceRequest, TopicSchema, VersionId};
use pilgrimage::client::{Acks, Client, ClientOptions, ProduceOptions};
use pilgrimage::record::Codec;
use pilgrimage::types::{Code, TopicName};
use pilgrimage_core::record::DELIVER_AFTER;
use pilgrimage_core::types::limits;

use crate::connection::target::{self, Target};
use crate::failure::{Exit, Failure};
use crate::input;
use crate::output::{self, Output};
use csv::{Csv, FieldTypes};
use json_array::JsonArray;
use json_values::JsonValues;
use lines::{Lines, TextLines};
use lookalike::WatchedLines;
use maker::Maker;
use reader::Reader;
use sender::{Sender, Summary};
use split::Split;

const AFTER_HELP: &str = "\
Records with the same key go to the same partition, in order. Records without a key all go to one
partition, so that their order is kept; --partition chooses it. Acknowledgements are cumulative:
on a failure, the error says how many records are acknowledged.

With --idempotency-key, the command is safe to run again with the same input: it stores nothing twice,
and prints the same offsets. It sends the whole input in one request, of up to 100,000 records and 32 MiB.

Input is UTF-8, or UTF-16 with a byte order mark, and its lines end in LF or CRLF. Only the formats raw
and binary-file keep every byte. Blank lines are skipped, except by raw, and by lines without
--key-separator.

The format csv detects the separator (comma, semicolon, tab or |) and a title above the header from
the first 50 lines. With both --separator and --header-line it does not wait for those lines.
A file without a header needs --no-header or --columns. If the topic has a schema, cells become the
numbers, booleans and nulls that its fields take.
A repeated header is skipped. A row of empty values is a record, except at the end and with --key-field.";

/// Write records into a topic: each VALUE, or each line of stdin or of a file.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct ProduceArgs {
    /// The topic. One that does not exist is created with the node's defaults, if the node allows it.
    topic: TopicName,
    /// Values, one record each: text, or JSON with --format json. Without any, stdin is read.
    #[arg(value_name = "VALUE", conflicts_with = "file")]
    values: Vec<String>,
    /// Read this file instead of stdin.
    #[arg(long, short, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Input format.
    #[arg(long, value_enum, ignore_case = true, default_value_t)]
    format: InputFormat,
    /// Key of every record.
    #[arg(long, short)]
    key: Option<String>,
    /// Write one tombstone, which deletes --key from a compacted topic.
    #[arg(long, requires = "key", conflicts_with_all = ["values", "file", "format", "key_separator", "key_field"])]
    tombstone: bool,
    /// Split each line into key and value at the first occurrence of this separator.
    #[arg(long, value_name = "TEXT", conflicts_with = "key", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    key_separator: Option<String>,
    /// Take each record's key from this CSV column, or from this member of a JSON object. Case is ignored
    /// unless a name matches exactly.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["key", "key_separator"])]
    key_field: Option<String>,
    /// Separator of CSV fields: one character, or `tab` [default: detected].
    #[arg(long, value_name = "CHARACTER", value_parser = csv::separator)]
    separator: Option<u8>,
    /// Line of the CSV header; the lines above it are skipped [default: detected].
    #[arg(long, value_name = "LINE", value_parser = clap::value_parser!(u64).range(1..))]
    header_line: Option<u64>,
    /// The CSV input has no header. Its columns are called column_1, column_2 and so on, or as in --columns.
    #[arg(long, conflicts_with = "header_line")]
    no_header: bool,
    /// Names of the CSV columns, separated by commas. The input has no header, unless --header-line names one to
    /// skip.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = csv::column)]
    columns: Vec<String>,
    /// Header of every record; may be repeated.
    #[arg(long = "header", short = 'H', value_name = "NAME=VALUE", value_parser = input::pair)]
    headers: Vec<(String, String)>,
    /// Queues and subscriptions deliver each record only after this time: 30s, 5m.
    #[arg(long, value_name = "DURATION", value_parser = input::span_ms)]
    delay: Option<u64>,
    /// Write to this partition; with --format ndjson, only records that name none.
    #[arg(long, short)]
    partition: Option<u32>,
    /// Store the records only once, however often the command runs with this key and the same input.
    #[arg(long, value_name = "KEY", value_parser = input::idempotency_key, conflicts_with_all = ["batch", "compress"])]
    idempotency_key: Option<String>,
    /// Acknowledgement level.
    #[arg(long, value_enum, ignore_case = true, default_value_t)]
    acks: AcksArg,
    /// Maximum records per request.
    #[arg(long, value_name = "RECORDS", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=limits::BATCH_RECORDS as i64))]
    batch: u32,
    /// Compress the records with zstd.
    #[arg(long)]
    compress: bool,
    /// Stores JSON in the wire format of the subjects that the topic is bound to.
    #[arg(long, conflicts_with = "compress")]
    encode: bool,
    /// Do not show progress.
    #[arg(long, short)]
    quiet: bool,
}

/// Input format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
enum InputFormat {
    /// Each line of text is one value.
    #[default]
    Lines,
    /// The bytes up to each line feed are one value, as `consume --format raw` writes them.
    Raw,
    /// JSON values, one after another. One that takes several lines is stored without its indentation.
    Json,
    /// One JSON array; each element is one value, without the white space between its tokens.
    JsonArray,
    /// Each line is one whole record in JSON: {"key":..,"value":..,"headers":..}.
    Ndjson,
    /// CSV; each row is one JSON object.
    Csv,
    /// The whole file is one value.
    BinaryFile,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
enum AcksArg {
    /// Wait for every in-sync replica, at the topic's durability.
    #[default]
    All,
    /// Wait for the leader only, at the topic's durability.
    Leader,
    /// Do not wait for an acknowledgement.
    None,
}

impl From<AcksArg> for Acks {
    fn from(acks: AcksArg) -> Self {
        match acks {
            AcksArg::All => Self::All,
            AcksArg::Leader => Self::Leader,
            AcksArg::None => Self::None,
        }
    }
}

/// How long an interrupted command waits for what is on its way.
const SETTLE: Duration = Duration::from_secs(5);
/// How often a batch is offered to a node that is too busy or just restarting: it was there when the
/// topic was looked up, and giving up half-way is the last thing that anybody wants.
const ATTEMPTS: u32 = 30;
/// How long a record waits for company when the input falls silent.
const LINGER: Duration = Duration::from_millis(20);
/// Longest line that may hold a key and a value.
const LINE_BYTES_MAX: usize = limits::RECORD_BYTES_MAX as usize + limits::KEY_BYTES + 64;
/// Longest JSON value or NDJSON line: escapes make a value up to six times as long.
const JSON_BYTES_MAX: usize = 6 * LINE_BYTES_MAX;

/// Runs `publish`.
pub(crate) async fn run(
    mut args: ProduceArgs,
    target: &Target,
    output: Output,
) -> Result<(), Failure> {
    let delay = args
        .delay
        .map(|ms| (DELIVER_AFTER.to_owned(), format!("{ms}ms")));
    args.headers.extend(delay);
    check_options(&args)?;
    let patient = ClientOptions {
        attempts: ATTEMPTS,
        ..target::options()
    };
    let endpoint = target.endpoint()?;
    let (client, sending) = (
        endpoint.client(target::options())?,
        endpoint.client(patient)?.with_warnings(target::say_warning),
    );
    let begun = Instant::now();
    let summary = values(&args, &client, sending).await?;
    output.one(&summary, || summary.say(&args.topic, begun.elapsed()))
}

/// A bar that counts bytes.
pub(crate) fn progress(quiet: bool, total: Option<u64>) -> ProgressBar {
    if quiet {
        return ProgressBar::hidden();
    }
    // Draws on stderr, and only where that is a terminal.
    let (bar, style) = match total {
        Some(total) => (
            ProgressBar::new(total),
            "{bar:30} {percent:>3}% {binary_bytes}/{binary_total_bytes} {binary_bytes_per_sec} {msg}",
        ),
        None => (
            ProgressBar::new_spinner(),
            "{spinner} {binary_bytes} {binary_bytes_per_sec} {msg}",
        ),
    };
    if let Ok(style) = ProgressStyle::with_template(style) {
        bar.set_style(style);
    }
    bar
}

/// Refuses options that the input format would ignore.
fn check_options(args: &ProduceArgs) -> Result<(), Failure> {
    use InputFormat::{Csv, Json, JsonArray, Lines, Ndjson, Raw};
    let has_key = args.key.is_some() || args.key_separator.is_some() || args.key_field.is_some();
    let is_for_csv = args.separator.is_some()
        || args.header_line.is_some()
        || args.no_header
        || !args.columns.is_empty();
    let why = match args.format {
        format if !args.values.is_empty() && !matches!(format, Lines | Raw | Json) => {
            "a VALUE is text, or JSON with --format json; the other formats read stdin or --file"
        }
        Ndjson if has_key || !args.headers.is_empty() => {
            "with --format ndjson each line has its own key and headers"
        }
        Csv | JsonArray if args.key_separator.is_some() => {
            "--key-separator splits lines; with this format, use --key-field"
        }
        format if args.key_field.is_some() && !matches!(format, Csv | Json | JsonArray) => {
            "--key-field needs --format csv, json or json-array"
        }
        format if format != Csv && is_for_csv => {
            "--separator, --header-line, --no-header and --columns need --format csv"
        }
        _ if BTreeSet::from_iter(&args.columns).len() < args.columns.len() => {
            "--columns names a column twice"
        }
        _ => return Ok(()),
    };
    Err(Failure::usage(why))
}

async fn values(args: &ProduceArgs, client: &Client, sending: Client) -> Result<Summary, Failure> {
    let encodes_keys = args.encode && encoded::binds_keys(client, &args.topic).await?;
    let topic = match client.topic(&args.topic).await {
        Err(error) if error.code() == Some(Code::TopicNotFound) => {
            // Whether topics come into being by being written to is for the node to say.
            let nothing = ProduceRequest::default();
            let options = ProduceOptions::default();
            client.produce(&args.topic, &nothing, &options).await?;
            client.topic(&args.topic).await?
        }
        other => other?,
    };
    let is_compacted = topic.cleanup.compacts();
    let is_csv = args.format == InputFormat::Csv;
    // A node refuses what it cannot take, so a failure here does no harm.
    let schema = match is_compacted || is_csv {
        true => client.topic_schema(&args.topic).await.unwrap_or_default(),
        false => TopicSchema::default(),
    };
    let types = match schema.value.filter(|_| is_csv) {
        Some(bound) => field_types(client, &bound.subject).await,
        None => FieldTypes::default(),
    };
    // Only batches are compressed, and their keys must already have the form that the topic stores.
    let converts_keys = is_compacted && schema.key.is_some() && !args.compress;
    let codec = if args.compress {
        Codec::Zstd
    } else {
        Codec::None
    };
    let batch = args.batch as usize;
    let mut sender = Sender::new(sending, args.topic.clone(), args.acks.into(), codec, batch);
    if args.encode || converts_keys {
        sender.send_as_json(args.encode);
    }
    // A second run must send the same request, also if the topic has grown, so the node chooses the partitions.
    let is_repeatable = args.idempotency_key.is_some();
    if let Some(key) = &args.idempotency_key {
        sender.send_whole(key.clone());
    }
    let made = Maker {
        partitions: topic.partitions,
        max_record_bytes: topic.max_record_bytes,
        // Any will do, but not the same one for everybody.
        sticky: match is_repeatable {
            true => encoded::CHOSEN_BY_NODE,
            false => rand::random_range(0..topic.partitions.max(1)),
        },
        partition: args.partition,
        key: args.key.clone().map(Bytes::from),
        key_field: args.key_field.clone(),
        separator: args.key_separator.clone().map(String::into_bytes),
        headers: args
            .headers
            .iter()
            .map(|(name, value)| (name.clone(), Bytes::from(value.clone())))
            .collect(),
        format: args.format,
        node_places_keys: encodes_keys || converts_keys || is_repeatable,
        is_compacted,
    };
    let result = tokio::select! {
        result = feed(args, &made, types, &mut sender) => result,
        _ = tokio::signal::ctrl_c() => Err(Failure::failed("interrupted")),
    };
    sender.bar.finish_and_clear();
    match result {
        Ok(()) => Ok(sender.summary),
        Err(failure) => {
            // What is still on its way is waited for, so that the count is right; but not for a node
            // that does not answer, nor by somebody who insists.
            let is_settled = tokio::select! {
                () = sender.settle() => true,
                () = tokio::time::sleep(SETTLE) => false,
                _ = tokio::signal::ctrl_c() => false,
            };
            let n = sender.summary.records;
            let rest = match is_settled {
                true => "",
                false => "; the records sent last may or may not be stored",
            };
            // Whoever hears that nothing happened, or to try again later, sends all of it once more.
            let exit = match failure.exit {
                Exit::NotFound | Exit::Refused | Exit::Unavailable
                    if n != 0 || !is_settled || sender.unknown =>
                {
                    Exit::Failed
                }
                exit => exit,
            };
            Err(Failure {
                exit,
                message: format!("{} ({n} records are acknowledged{rest})", failure.message),
                ..failure
            })
        }
    }
}

/// The types of the fields in the latest version of a subject.
async fn field_types(client: &Client, subject: &str) -> FieldTypes {
    match client.schema_version(subject, VersionId::Latest).await {
        Ok(latest) => FieldTypes::of(latest.definition.schema_type, &latest.definition.schema),
        Err(error) => {
            output::warn(&format!(
                "cells are sent as strings, because subject {subject:?} cannot be read: {error}"
            ));
            FieldTypes::default()
        }
    }
}

async fn feed(
    args: &ProduceArgs,
    made: &Maker,
    types: FieldTypes,
    sender: &mut Sender,
) -> Result<(), Failure> {
    if args.tombstone {
        sender.push(made.tombstone()?).await?;
        return sender.finish().await;
    }
    if !args.values.is_empty() {
        let mut has_json = false;
        for (i, value) in args.values.iter().enumerate() {
            let (partition, record) = made.record(value.clone().into_bytes(), i as u64 + 1)?;
            has_json |= record.value.as_deref().is_some_and(lookalike::is_json);
            sender.push((partition, record)).await?;
        }
        sender.finish().await?;
        if has_json && args.format == InputFormat::Lines && !args.encode {
            output::warn(
                "a value looks like JSON, but is stored as plain text, which no JSON filter matches; \
                 use --format json",
            );
        }
        return Ok(());
    }
    let (input, total) = reader::open(args.file.as_deref()).await?;
    let split: Box<dyn Split> = match args.format {
        InputFormat::Lines | InputFormat::Json if args.key_separator.is_some() => {
            Box::new(TextLines::filled(LINE_BYTES_MAX))
        }
        InputFormat::Lines => Box::new(WatchedLines::new(TextLines::all(LINE_BYTES_MAX))),
        InputFormat::Raw => Box::new(Lines::new(LINE_BYTES_MAX)),
        InputFormat::Json => Box::new(JsonValues::new(JSON_BYTES_MAX)),
        InputFormat::Ndjson => Box::new(TextLines::filled(JSON_BYTES_MAX)),
        InputFormat::JsonArray => Box::new(JsonArray::new(JSON_BYTES_MAX)),
        InputFormat::Csv => {
            let given = csv::Given {
                separator: args.separator,
                header_line: args.header_line,
                no_header: args.no_header
                    || (!args.columns.is_empty() && args.header_line.is_none()),
            };
            let is_keyed = args.key_field.is_some();
            Box::new(Csv::new(given, args.columns.clone(), types, is_keyed))
        }
        InputFormat::BinaryFile => {
            let mut value = Vec::new();
            let mut input = tokio::io::AsyncReadExt::take(input, LINE_BYTES_MAX as u64);
            tokio::io::AsyncReadExt::read_to_end(&mut input, &mut value)
                .await
                .map_err(|e| Failure::failed(e.to_string()))?;
            sender.push(made.record(value, 1)?).await?;
            return sender.finish().await;
        }
    };
    sender.bar = progress(args.quiet, total);
    let mut reader = Reader::new(input, args.format, split);
    while !reader.has_ended() {
        let read = match tokio::time::timeout(LINGER, reader.fill()).await {
            Ok(read) => read?,
            // The input is silent, so the records collected so far go out.
            Err(_) => {
                sender.flush().await?;
                reader.fill().await?
            }
        };
        while let Some(item) = reader.item()? {
            sender.push(made.record(item.bytes, item.line)?).await?;
        }
        sender.bar.inc(read as u64);
    }
    sender.finish().await
}

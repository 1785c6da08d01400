//! `get`: the latest value of a key in a compacted topic.

use std::ffi::OsString;
use std::io::{IsTerminal, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use pilgrimage::client::LatestValue;
use pilgrimage::types::{Partition, TopicName};
use serde::Serialize;
use serde_json::value::RawValue;

use crate::connection::target::Target;
use crate::failure::{Exit, Failure};
use crate::input::key::key_bytes;
use crate::output::printer::shown;
use crate::output::{self, Output};

const AFTER_HELP: &str = "\
Into a pipe or a file, the value is written byte for byte. --output json adds its partition, offset and
time. The exit code is 3 if the key has no value.";

/// Show the latest value of a key in a compacted topic.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct GetArgs {
    /// The topic.
    topic: TopicName,
    /// The key.
    #[arg(allow_negative_numbers = true)]
    key: OsString,
    /// KEY is in base64, as `consume` shows binary keys.
    #[arg(long)]
    base64: bool,
    /// Search only this partition.
    #[arg(long, short)]
    partition: Option<u32>,
    /// Shows a value in the schema registry's wire format as JSON.
    #[arg(long)]
    decode: bool,
}

/// A record with the field names of `consume`.
#[derive(Serialize)]
struct Shown {
    partition: u32,
    offset: u64,
    timestamp: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
}

impl Shown {
    fn new(latest: &LatestValue) -> Self {
        let record = &latest.record;
        let kind = record.content_type.as_deref().unwrap_or_default();
        let is_json = kind
            .split(';')
            .next()
            .is_some_and(|it| it.ends_with("json"));
        let value = std::str::from_utf8(&record.value).ok().and_then(|text| {
            let json = is_json.then(|| serde_json::from_str(text).ok()).flatten();
            json.or_else(|| serde_json::value::to_raw_value(text).ok())
        });
        Self {
            partition: latest.partition.0,
            offset: latest.offset.0,
            timestamp: record.timestamp.map(|time| time.0),
            value_base64: value.is_none().then(|| STANDARD.encode(&record.value)),
            value,
        }
    }
}

/// Runs `get`.
pub(crate) async fn run(args: GetArgs, target: &Target, output: Output) -> Result<(), Failure> {
    let key = key_bytes(&args.key, args.base64)?;
    let client = match args.decode {
        true => target.client()?.with_decoding(),
        false => target.client()?,
    };
    let (topic, partition) = (&args.topic, args.partition.map(Partition));
    let Some(latest) = client.latest_value(topic, key, partition).await? else {
        let message = format!("topic {topic} has no value for the key {:?}", args.key);
        return Err(Failure::new(Exit::NotFound, message));
    };
    if output != Output::Table {
        return output.one(&Shown::new(&latest), String::new);
    }
    let mut out = std::io::stdout();
    if out.is_terminal() {
        let text = String::from_utf8_lossy(&latest.record.value);
        let lines: Vec<_> = text.lines().map(|line| shown(line.as_bytes())).collect();
        return output::line(&lines.join("\n"));
    }
    out.write_all(&latest.record.value)?;
    Ok(out.flush()?)
}

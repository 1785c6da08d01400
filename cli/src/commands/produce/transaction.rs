//! `transaction publish`: records for several topics, stored all together or not at all.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::Args;
use pilgrimage::api::v1::record_of_line;
use pilgrimage::client::{Client, ClientError};
use pilgrimage::types::TopicName;
use serde::Serialize;
use serde_json::value::RawValue;

use super::encoded::as_batches;
use super::lines::TextLines;
use super::one_request::RequestSize;
use super::reader::{self, Reader};
use super::sender::Summary;
use super::split::Item;
use super::{InputFormat, JSON_BYTES_MAX};
use crate::failure::Failure;
use crate::input::{self, at_line};
use crate::output::{Output, json};

const AFTER_HELP: &str = "\
Each line of the input is a record with its topic, and optionally a key, headers and a partition:
  {\"topic\":\"invoices\",\"key\":\"17\",\"value\":{\"total\":42}}

Nothing is sent before the input has ended. A transaction holds up to 100,000 records and 10 MiB, for
up to 100 partitions. Input is UTF-8, or UTF-16 with a byte order mark. Blank lines are skipped.";

const EXAMPLE: &str = r#"each line is a record such as {"topic":"orders","value":1}"#;

/// Write the NDJSON records of stdin or of a file to their topics: all of them, or none.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct PublishArgs {
    /// Read this file instead of stdin.
    #[arg(long, short, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Store the records only once, however often the command runs with this key and the same input.
    #[arg(long, value_name = "KEY", value_parser = input::idempotency_key)]
    idempotency_key: Option<String>,
    /// Store JSON in the wire format of the subjects that the topics are bound to.
    #[arg(long)]
    encode: bool,
}

/// The body of the request.
#[derive(Default, Serialize)]
struct Request {
    records: BTreeMap<TopicName, Part>,
}

/// The records for one topic, as they are written in the input.
#[derive(Default, Serialize)]
#[serde(transparent)]
struct Part {
    records: Vec<Box<RawValue>>,
    /// The line of each record.
    #[serde(skip)]
    lines: Vec<u64>,
    /// The bytes of the records as they are stored.
    #[serde(skip)]
    bytes: u64,
}

impl Request {
    async fn read(file: Option<&Path>) -> Result<Self, Failure> {
        let (input, _) = reader::open(file).await?;
        let lines = Box::new(TextLines::filled(JSON_BYTES_MAX));
        let mut reader = Reader::new(input, InputFormat::Ndjson, lines);
        let (mut request, mut size) = (Self::default(), RequestSize::default());
        while !reader.has_ended() {
            reader.fill().await?;
            while let Some(item) = reader.item()? {
                request.add(&item, &mut size)?;
            }
        }
        Ok(request)
    }

    fn add(&mut self, Item { line, bytes }: &Item, size: &mut RequestSize) -> Result<(), Failure> {
        let invalid = |why| at_line(*line, why).hint(EXAMPLE);
        let (_, record) = record_of_line(bytes).map_err(invalid)?;
        let topic = topic_of(bytes).map_err(invalid)?;
        let json: Box<RawValue> = serde_json::from_slice(bytes)?;
        size.add(&json).map_err(|why| at_line(*line, why))?;
        let part = self.records.entry(topic).or_default();
        part.records.push(json);
        part.lines.push(*line);
        part.bytes += record.size() as u64;
        Ok(())
    }

    /// Adds the line of the record that the node has refused, if it names one.
    fn failure(&self, error: ClientError) -> Failure {
        let line = if let ClientError::Problem { problem, .. } = &error
            && let (Some(topic), Some(index)) = (&problem.topic, problem.record)
            && let Some((_, part)) = self.records.iter().find(|(it, _)| it.as_str() == topic)
        {
            part.lines.get(index)
        } else {
            None
        };
        let mut failure = Failure::from(error);
        if let Some(line) = line {
            failure.message = at_line(*line, &failure.message).message;
        }
        failure
    }
}

fn topic_of(record: &[u8]) -> Result<TopicName, String> {
    let members = json::members(record).map_err(|_| "the line is not a JSON object")?;
    let topic = members.get("topic").ok_or("the record has no topic")?;
    let name: String = serde_json::from_str(topic.get()).map_err(|_| "topic must be a string")?;
    TopicName::try_from(name.as_str()).map_err(|error| error.to_string())
}

/// Runs `transaction publish`.
pub(crate) async fn run(args: PublishArgs, client: Client, output: Output) -> Result<(), Failure> {
    let begun = Instant::now();
    let request = Request::read(args.file.as_deref()).await;
    let request = request.map_err(|failure| Failure {
        message: format!("{} (nothing is written)", failure.message),
        ..failure
    })?;
    let mut summaries = BTreeMap::<&TopicName, Summary>::new();
    if request.records.is_empty() {
        return output.one(&summaries, || "0 records: nothing to do".into());
    }
    let client = match args.encode {
        true => client.with_encoding(),
        false => client,
    };
    let key = args.idempotency_key;
    let key = key.unwrap_or_else(|| format!("{:032x}", rand::random::<u128>()));
    let body = serde_json::to_vec(&request)?;
    let done = client.transact_json(key, body.into()).await;
    let mut done = done.map_err(|error| request.failure(error))?;
    for (topic, part) in &request.records {
        let positions = done.records.remove(topic.as_str()).unwrap_or_default();
        let batches = as_batches(&positions, done.durability);
        let summary = summaries.entry(topic).or_default();
        summary.note(&batches, part.records.len() as u64, part.bytes);
    }
    output.one(&summaries, || {
        let took = begun.elapsed();
        let texts = summaries.iter().map(|(topic, it)| it.say(topic, took));
        Vec::from_iter(texts).join("\n")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::Exit;

    fn assert_refused(text: &'static str, size: &mut RequestSize, why: &str) {
        let item = Item {
            line: 4,
            bytes: text.into(),
        };
        let Failure { exit, message, .. } = Request::default().add(&item, size).unwrap_err();
        assert_eq!(exit, Exit::Failed, "{text}");
        assert!(message.starts_with("line 4: "), "{message}");
        assert!(message.contains(why), "{message}");
    }

    #[test]
    fn a_line_that_is_no_record_of_a_topic_is_named() {
        for (text, why) in [
            (r#"{"topic":"mails","value":"#, "the line is not a record"),
            (r#"{"value":1}"#, "the record has no topic"),
            (r#"{"topic":7,"value":1}"#, "topic must be a string"),
            (r#"{"topic":"a/b","value":1}"#, "a/b"),
            (r#"{"topic":"mails"}"#, "exactly one of value"),
        ] {
            assert_refused(text, &mut RequestSize::default(), why);
        }
    }

    #[test]
    fn the_first_line_that_does_not_fit_into_the_request_is_named() {
        let mut size = RequestSize::default();
        for _ in 0..100_000 {
            size.add(RawValue::NULL).unwrap();
        }
        let text = r#"{"topic":"mails","value":1}"#;
        assert_refused(text, &mut size, "the input must fit into one request");
    }
}

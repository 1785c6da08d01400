//! Records on stdout, in the form that was asked for.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};
use std::time::Duration;

use base64::Engine;
use clap::ValueEnum;
use pilgrimage::api::v1;
use pilgrimage::types::Offset;
use serde::Serialize;
use tokio::task::JoinHandle;

use crate::connection::target::Target;
use crate::failure::Failure;
use crate::output::json;
use pilgrimage::client::Client;

/// Output format of the records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum RecordFormat {
    /// PARTITION:OFFSET, time, key and value, human-readable.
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

impl RecordFormat {
    /// A client that returns what this format needs: three of them preserve values byte for byte, and text
    /// tells a tombstone from `null`.
    pub(crate) fn client(self, target: &Target, decode: bool) -> Result<Client, Failure> {
        let client = match decode {
            true => target.client()?.with_decoding(),
            false => target.client()?,
        };
        Ok(match self {
            Self::Text | Self::Ndjson | Self::Raw | Self::Hex => client.with_exact_values(),
            Self::Json | Self::Yaml => client,
        })
    }
}

/// A record with everything that is known about it. JSON and YAML output show all of it.
pub(crate) trait Entry: Serialize {
    fn topic(&self) -> &str;
    fn record(&mut self) -> &mut v1::Record;
}

impl Entry for v1::Record {
    fn topic(&self) -> &str {
        ""
    }

    fn record(&mut self) -> &mut v1::Record {
        self
    }
}

impl Entry for v1::DecodedRecord {
    fn topic(&self) -> &str {
        ""
    }

    fn record(&mut self) -> &mut v1::Record {
        &mut self.record
    }
}

impl Entry for v1::GroupRecord {
    fn topic(&self) -> &str {
        &self.topic
    }

    fn record(&mut self) -> &mut v1::Record {
        &mut self.record
    }
}

impl Entry for v1::Message {
    fn topic(&self) -> &str {
        &self.topic
    }

    fn record(&mut self) -> &mut v1::Record {
        &mut self.record
    }
}

/// Writes records to stdout.
pub(crate) struct Printer {
    /// What is to be written next.
    out: Vec<u8>,
    /// Whoever reads has not taken what was written before.
    writing: Option<JoinHandle<std::io::Result<Vec<u8>>>>,
    format: RecordFormat,
    left: u64,
    begun: bool,
    /// Records at or beyond these offsets are not written.
    pub(crate) bound: BTreeMap<u32, Offset>,
}

impl Printer {
    pub(crate) fn new(format: RecordFormat, limit: Option<u64>) -> Self {
        Self {
            out: Vec::new(),
            writing: None,
            format,
            left: limit.unwrap_or(u64::MAX),
            begun: false,
            bound: BTreeMap::new(),
        }
    }

    /// Whether programs read something else.
    pub(crate) fn is_for_people(&self) -> bool {
        self.format == RecordFormat::Text
    }

    /// How many more records are wanted.
    pub(crate) fn left(&self) -> u64 {
        self.left
    }

    /// Writes what there is. Whoever reads it may take any time over that: meanwhile this program hears
    /// signals, and nodes hear of it.
    pub(crate) async fn flush(&mut self) -> Result<(), Failure> {
        if self.out.is_empty() {
            return Ok(());
        }
        let mut page = std::mem::take(&mut self.out);
        self.writing = Some(tokio::task::spawn_blocking(move || {
            let mut out = std::io::stdout().lock();
            out.write_all(&page)?;
            out.flush()?;
            page.clear();
            Ok(page)
        }));
        self.written().await
    }

    async fn written(&mut self) -> Result<(), Failure> {
        if let Some(writing) = &mut self.writing {
            let written = writing.await;
            self.writing = None;
            let mut page = written.map_err(|error| Failure::failed(error.to_string()))??;
            page.append(&mut self.out);
            self.out = page;
        }
        Ok(())
    }

    /// Writes what there is if it is much.
    pub(crate) async fn make_room(&mut self) -> Result<(), Failure> {
        match MUCH <= self.out.len() {
            true => self.flush().await,
            false => Ok(()),
        }
    }

    /// Writes records; true when the last one that is wanted was among them. `names_topic` puts the
    /// topic into text output.
    pub(crate) fn page(
        &mut self,
        entries: Vec<impl Entry>,
        names_topic: bool,
    ) -> Result<bool, Failure> {
        for mut entry in entries {
            let record = entry.record();
            let end = self.bound.get(&record.partition);
            if self.left != 0 && end.is_none_or(|end| record.offset < end.0) {
                self.record(&mut entry, names_topic)?;
                self.begun = true;
                self.left -= 1;
            }
        }
        Ok(self.left == 0)
    }

    fn record(&mut self, whole: &mut impl Entry, names_topic: bool) -> Result<(), Failure> {
        match self.format {
            RecordFormat::Json => {
                self.out
                    .write_all(if self.begun { b",\n  " } else { b"[\n  " })?;
                serde_json::to_writer(&mut self.out, whole)?;
            }
            RecordFormat::Ndjson => {
                let stored = take_stored_json(whole.record())?;
                json::put_line(&mut self.out, whole)?;
                if let Some(stored) = stored {
                    self.mark_json(&stored)?;
                }
                self.out.push(b'\n');
            }
            RecordFormat::Yaml => {
                // Lists of one, one after another, are one list.
                self.out
                    .write_all(crate::output::yaml(&[&*whole])?.as_bytes())?;
            }
            RecordFormat::Raw | RecordFormat::Hex => {
                let value = value_of(whole.record())?.unwrap_or_default();
                if self.format == RecordFormat::Hex {
                    for &byte in value.iter() {
                        self.out.push(HEX_DIGITS[(byte >> 4) as usize]);
                        self.out.push(HEX_DIGITS[(byte & 15) as usize]);
                    }
                } else {
                    self.out.write_all(&value)?;
                }
                self.out.push(b'\n');
            }
            RecordFormat::Text => {
                if names_topic {
                    write!(self.out, "{}/", whole.topic())?;
                }
                let record = &*whole.record();
                let time = crate::output::time(record.timestamp);
                write!(self.out, "{}:{}  {time}  ", record.partition, record.offset)?;
                if let Some(key) = record.key.as_ref().or(record.key_base64.as_ref()) {
                    write!(self.out, "{}  ", shown(key.as_bytes()))?;
                }
                writeln!(self.out, "{}", shown(&text_of(record)))?;
            }
        }
        Ok(())
    }

    /// Adds to the object just written what `produce` needs, besides `value`, to store the same JSON.
    fn mark_json(&mut self, stored: &[u8]) -> Result<(), Failure> {
        self.out.pop();
        let trimmed = stored.trim_ascii();
        if trimmed.starts_with(b"\"") || trimmed == b"null" {
            self.out.write_all(br#","format":"json""#)?;
        }
        if trimmed.len() != stored.len() || has_line_break(stored) {
            self.out.write_all(br#","value_verbatim":"#)?;
            serde_json::to_writer(&mut self.out, &String::from_utf8_lossy(stored))?;
        }
        self.out.push(b'}');
        Ok(())
    }

    /// Ends the output. A signal ends the wait for somebody who does not read it.
    pub(crate) async fn finish(self) -> Result<(), Failure> {
        unless_told(self.end()).await
    }

    /// Writes what is left after an error. A signal ends that, too.
    pub(crate) async fn rest(&mut self) {
        // If that cannot be written, the error that came before says enough.
        let _ = unless_told(self.flush()).await;
    }

    /// The same after a signal: who is only slow gets a last moment.
    pub(crate) async fn break_off(self) -> Result<(), Failure> {
        let ended = tokio::time::timeout(LAST, self.end()).await;
        ended.unwrap_or(Ok(()))
    }

    async fn end(mut self) -> Result<(), Failure> {
        self.written().await?;
        if self.format == RecordFormat::Json {
            self.out
                .write_all(if self.begun { b"\n]\n" } else { b"[]\n" })?;
        }
        self.flush().await
    }
}

async fn unless_told(work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    tokio::select! {
        done = work => done,
        () = async {
            pilgrimage::server::interrupted().await;
            tokio::time::sleep(LAST).await;
        } => Ok(()),
    }
}

/// How long the end of the output may take once a signal has come.
pub(crate) const LAST: Duration = Duration::from_secs(1);
/// Bytes that are worth a write of their own.
const MUCH: usize = 256 * 1024;
/// What text output shows in place of the value of a tombstone.
pub(crate) const TOMBSTONE: &str = "(tombstone)";
const HEX_DIGITS: &[u8; 16] = b"0123456789abcdef";

fn decode(base64: &str) -> Result<Vec<u8>, Failure> {
    let decoded = base64::engine::general_purpose::STANDARD.decode(base64);
    decoded.map_err(|error| Failure::failed(format!("value: {error}")))
}

/// The stored text of a JSON value that a line's `value` does not determine. It is removed from the
/// record if the node has sent it as `value_base64`.
fn take_stored_json(record: &mut v1::Record) -> Result<Option<Vec<u8>>, Failure> {
    let Some(value) = record.value.as_ref().map(|raw| raw.get().as_bytes()) else {
        return Ok(None);
    };
    match record.value_base64.take() {
        Some(base64) => decode(&base64).map(Some),
        None => Ok(has_line_break(value).then(|| value.to_vec())),
    }
}

fn has_line_break(json: &[u8]) -> bool {
    json.contains(&b'\n') || json.contains(&b'\r')
}

/// A record's value, byte for byte; none for a tombstone.
fn value_of(record: &v1::Record) -> Result<Option<Cow<'_, [u8]>>, Failure> {
    if let Some(base64) = &record.value_base64 {
        return Ok(Some(Cow::Owned(decode(base64)?)));
    }
    Ok((!is_tombstone(record)).then(|| text_of(record)))
}

/// With exact values, the JSON value `null` also has `value_base64`.
fn is_tombstone(record: &v1::Record) -> bool {
    record.value_base64.is_none() && record.value.as_ref().is_none_or(|raw| raw.get() == "null")
}

/// A record's value as people read it.
fn text_of(record: &v1::Record) -> Cow<'_, [u8]> {
    match (&record.value, &record.value_base64) {
        (None, Some(base64)) => Cow::Owned(format!("base64:{base64}").into_bytes()),
        (Some(raw), _) if !is_tombstone(record) && !raw.get().starts_with('"') => {
            Cow::Borrowed(raw.get().as_bytes())
        }
        (Some(raw), _) if !is_tombstone(record) => {
            match serde_json::from_str::<String>(raw.get()) {
                Ok(text) => Cow::Owned(text.into_bytes()),
                Err(_) => Cow::Borrowed(raw.get().as_bytes()),
            }
        }
        _ => Cow::Borrowed(TOMBSTONE.as_bytes()),
    }
}

/// Bytes fit for where stdout goes: on a terminal, what could steer it is escaped.
pub(crate) fn shown(bytes: &[u8]) -> Cow<'_, str> {
    let text = String::from_utf8_lossy(bytes);
    if std::io::stdout().is_terminal() {
        escape(text)
    } else {
        text
    }
}

/// Writes control characters other than tabs as escapes.
pub(crate) fn escape(text: Cow<'_, str>) -> Cow<'_, str> {
    if !text.chars().any(|c| c.is_control() && c != '\t') {
        return text;
    }
    let mut escaped = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        if c.is_control() && c != '\t' {
            escaped.extend(c.escape_default());
        } else {
            escaped.push(c);
        }
    }
    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_cannot_steer_the_terminal() {
        assert_eq!(escape("a\x1b[2Jb\nc\td".into()), "a\\u{1b}[2Jb\\nc\td");
        assert_eq!(escape("naïve ☃".into()), "naïve ☃");
    }

    #[test]
    fn values_are_shown_as_what_they_are() {
        let record = |json: &str| serde_json::from_str::<v1::Record>(json).unwrap();
        for (field, text) in [
            (r#""value":"a\"b""#, &b"a\"b"[..]),
            (r#""value":{"a": 1}"#, br#"{"a": 1}"#),
            (r#""value":null"#, b"(tombstone)"),
            (r#""value":null,"value_base64":"bnVsbA==""#, b"null"),
            (r#""value_base64":"/w==""#, b"base64:/w=="),
        ] {
            let record = record(&format!(
                r#"{{"partition":0,"offset":0,"timestamp":0,{field}}}"#
            ));
            assert_eq!(&*text_of(&record), text);
        }
    }
}

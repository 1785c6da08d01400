//! Turns refused lines into records of a dead-letter topic.

use bytes::Bytes;

use super::lines::Line;
use crate::AdmittedApp;
use crate::error::ApiError;
use pilgrimage_api::v1::Addressed;
use pilgrimage_broker::budget::DECODED_RECORD_BYTES;
use pilgrimage_core::record::{Fingerprint, Format, Record};
use pilgrimage_core::types::{Code, TopicName};

/// The least `max_record_bytes` that leaves room beside the key and the headers.
const LEAST_RECORD_BYTES: usize = 1024;
const REASON_BYTES: usize = 1024;
/// Bytes of records after which a bundle is full. It is more than the lines in front of a group's last one can take, and
/// with one more record of any size it is still one batch.
const BUNDLE_BYTES: usize = 8 * 1024 * 1024;
/// The memory of a dead letter with its headers, apart from its line and its reason.
pub(super) const LETTER_BYTES: usize = 3 * DECODED_RECORD_BYTES;
const MORE: (&str, &str) = ("refused-more", "true");

/// A line that its topic does not take.
pub(super) struct RefusedLine {
    /// Counted from 1.
    pub(super) number: u64,
    pub(super) line: Line,
    code: Code,
    reason: Bytes,
}

impl RefusedLine {
    /// Keeps as much of `why` as a dead letter has.
    pub(super) fn new(number: u64, line: Line, why: ApiError, source: &TopicName) -> Self {
        let why = why.in_topic(source.as_str());
        let detail = why.problem().detail.as_bytes();
        Self {
            number,
            line,
            code: why.problem().code,
            reason: Bytes::copy_from_slice(&detail[..cut(detail, REASON_BYTES)]),
        }
    }

    /// What its line grows by as a dead letter.
    pub(super) fn memory(&self) -> usize {
        LETTER_BYTES + self.reason.len()
    }
}

/// Dead letters that are appended together.
#[derive(Default)]
pub(super) struct Bundle {
    pub(super) records: Vec<Addressed>,
    /// The lines whose last part is among them.
    pub(super) lines: Vec<u64>,
    /// The line that goes on in the next bundle.
    pub(super) unfinished: Option<u64>,
    pub(super) bytes: usize,
    /// It leaves out the reasons, whose wording may differ in a retry.
    pub(super) fingerprint: Fingerprint,
}

/// The size that a record of the dead-letter topic may have. Fails if the topic cannot take every line.
pub(super) async fn record_bytes(app: &AdmittedApp, topic: &TopicName) -> Result<usize, ApiError> {
    let room = app.writer.room_for_any_record(topic).await?;
    let room = room.map(|it| it as usize);
    room.filter(|it| LEAST_RECORD_BYTES <= *it).ok_or_else(|| {
        ApiError::invalid(format!(
            "dead_letter: topic {topic} must take any line, so it cannot have a schema, be compacted, or have a \
             max_record_bytes below {LEAST_RECORD_BYTES}"
        ))
    })
}

/// The lines that topic `source` has refused, as records of at most `record_bytes`.
pub(super) fn bundles(
    refused: Vec<RefusedLine>,
    source: &TopicName,
    record_bytes: usize,
) -> Vec<Bundle> {
    let (mut full, mut bundle) = (Vec::new(), Bundle::default());
    let key = Bytes::copy_from_slice(source.as_str().as_bytes());
    for RefusedLine {
        number,
        line,
        code,
        reason,
    } in refused
    {
        let (mut rest, mut from) = (line.text, line.from);
        loop {
            let mut record = Record::tombstone(key.clone())
                .with_header("refused-line", number.to_string())
                .with_header("refused-code", code.as_str());
            // Room for the longest reason, so that its wording does not move the cuts.
            let reason_bytes = REASON_BYTES.min(record_bytes / 4);
            let reserved = record.size() + reason_bytes + 128;
            let part = rest.split_to(cut(&rest, record_bytes.saturating_sub(reserved)));
            record = match from {
                0 => {
                    record.with_header("refused-reason", reason.slice(..cut(&reason, reason_bytes)))
                }
                _ => record.with_header("refused-from", from.to_string()),
            };
            let continues = line.continues || !rest.is_empty();
            if continues {
                record = record.with_header(MORE.0, MORE.1);
            }
            from += part.len();
            bundle.add(record, part, (number, continues));
            if rest.is_empty() {
                break;
            }
            if BUNDLE_BYTES <= bundle.bytes {
                full.push(std::mem::take(&mut bundle));
            }
        }
    }
    full.extend(Some(bundle).filter(|it| !it.records.is_empty()));
    full
}

impl Bundle {
    fn add(&mut self, mut record: Record, part: Bytes, (line, continues): (u64, bool)) {
        self.fingerprint.add_bytes(&line.to_le_bytes());
        self.fingerprint.add_bytes(&part);
        if std::str::from_utf8(&part).is_ok() {
            record.format = Format::Text;
        }
        record.value = Some(part);
        self.bytes += record.size();
        self.records.push((None, record));
        self.unfinished = continues.then_some(line);
        self.lines.extend((!continues).then_some(line));
    }
}

/// The length of the longest start of `text` that has at most `max` bytes and ends with a whole character.
fn cut(text: &[u8], max: usize) -> usize {
    let is_boundary = |at: &usize| text.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
    let max = max.max(4).min(text.len());
    (max.saturating_sub(3)..=max)
        .rfind(is_boundary)
        .unwrap_or(max)
}

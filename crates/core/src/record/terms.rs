//! The headers that set the terms on which a queue runs a job: its unique name, its expiry and its children.

use serde::{Deserialize, Serialize};

use super::{DEAD_LETTER_QUEUE, InvalidRecord, Record, TASK, due, hash_key};
use crate::types::{Timestamp, parse_span};

/// A name that has at most one waiting and one running job.
pub const JOB_UNIQUE: &str = "job-unique";
/// For how long newer submits of the name can postpone the job.
pub const JOB_MAX_DELAY: &str = "job-max-delay";
/// How long after its due time the job's first attempt may begin.
pub const JOB_EXPIRES: &str = "job-expires";
/// The id of the job that has spawned this one.
pub const JOB_PARENT: &str = "job-parent";
/// How many of the records just before this one must end before it runs. Only a spawn writes it.
pub const JOB_CHILDREN: &str = "job-children";

const PREFIX: &str = "job-";
const NAME_BYTES: usize = 1024;

/// What those headers of one record say.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Terms {
    /// The record's timestamp, which is part of the job's id.
    pub submitted_at: Timestamp,
    /// A hash of its task and its unique name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<[u64; 2]>,
    /// Until when newer submits can postpone it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Timestamp>,
    /// When it expires unless it has begun.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Timestamp>,
    /// See [`JOB_CHILDREN`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub children: Option<u32>,
    /// Whether it is a redriven copy, whose value is older than that of any other job of its name.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_copy: bool,
}

fn span_ms(value: &[u8]) -> Option<i64> {
    let span = parse_span(str::from_utf8(value).ok()?)?;
    span.as_millis().try_into().ok()
}

fn has_prefix(header: &str) -> bool {
    let start = header.get(..PREFIX.len());
    start.is_some_and(|it| it.eq_ignore_ascii_case(PREFIX))
}

/// When a message with these headers and this timestamp is due, if they delay it.
pub fn due_time<'a>(
    headers: impl Iterator<Item = (&'a str, &'a [u8])>,
    sent: Timestamp,
) -> Option<Timestamp> {
    let (mut latest, mut deadline) = (None, Timestamp(i64::MAX));
    for (name, value) in headers {
        latest = latest.max(due(name, value, sent));
        if name.eq_ignore_ascii_case(JOB_MAX_DELAY)
            && let Some(span) = span_ms(value)
        {
            deadline = Timestamp(sent.0.saturating_add(span));
        }
    }
    latest.map(|it| it.min(deadline))
}

impl Terms {
    /// The terms of a record with this timestamp. A dead letter has none, although it keeps its job's headers.
    pub fn of(record: &Record, submitted_at: Timestamp) -> Option<Self> {
        if !record.headers.iter().any(|it| has_prefix(&it.0))
            || record.header_text(DEAD_LETTER_QUEUE).is_some()
        {
            return None;
        }
        let after = |start: Timestamp, header| {
            let span = span_ms(record.header_text(header)?.as_bytes())?;
            Some(Timestamp(start.0.saturating_add(span)))
        };
        let name = record.header_text(JOB_UNIQUE).map(|name| {
            let task = record.header_text(TASK).unwrap_or_default();
            let hash = u128::from_le_bytes(hash_key(format!("{task}\0{name}").as_bytes()));
            [hash as u64, (hash >> 64) as u64]
        });
        let due = record
            .due_time(submitted_at)
            .unwrap_or(submitted_at)
            .max(submitted_at);
        let terms = Self {
            submitted_at,
            name,
            deadline: after(submitted_at, JOB_MAX_DELAY),
            expires_at: after(due, JOB_EXPIRES),
            children: (record.header_text(JOB_CHILDREN)).and_then(|it| it.parse().ok()),
            is_copy: false,
        };
        terms.if_any()
    }

    /// The terms of a copy that runs the job again. It is due at once, and is not beside the job's children.
    pub fn of_copy(self) -> Option<Self> {
        let copy = Self {
            submitted_at: self.submitted_at,
            name: self.name,
            is_copy: true,
            ..Self::default()
        };
        copy.if_any()
    }

    fn if_any(self) -> Option<Self> {
        (self.name.is_some() || self.expires_at.is_some() || self.children.is_some())
            .then_some(self)
    }
}

impl Record {
    /// See [`due_time`].
    pub fn due_time(&self, sent: Timestamp) -> Option<Timestamp> {
        let headers = self.headers.iter();
        due_time(headers.map(|it| (it.0.as_str(), &it.1[..])), sent)
    }

    /// The first header of this name, in any case, if it is text.
    pub fn header_text(&self, name: &str) -> Option<&str> {
        let mut headers = self.headers.iter();
        str::from_utf8(&headers.find(|it| it.0.eq_ignore_ascii_case(name))?.1).ok()
    }
}

/// Refuses the headers of one record that a queue would not honour.
#[derive(Default)]
pub(super) struct TermCheck {
    has_name: bool,
    has_max_delay: bool,
}

impl TermCheck {
    pub(super) fn add(&mut self, name: &str, value: &[u8]) -> Result<(), InvalidRecord> {
        if !has_prefix(name) {
            return Ok(());
        }
        let (is_valid, rule) = match name.to_ascii_lowercase().as_str() {
            JOB_UNIQUE => {
                self.has_name = true;
                let fits = (1..=NAME_BYTES).contains(&value.len());
                let is_valid = fits && str::from_utf8(value).is_ok();
                (is_valid, "must be a text of 1 to 1,024 bytes")
            }
            JOB_MAX_DELAY => {
                self.has_max_delay = true;
                let is_valid = span_ms(value).is_some();
                (is_valid, "must be a duration with a unit, such as 5m")
            }
            JOB_EXPIRES => (
                span_ms(value).is_some_and(|it| 0 < it),
                "must be a positive duration with a unit, such as 5m",
            ),
            JOB_CHILDREN => (false, "is written only by the spawn of a job"),
            _ => return Ok(()),
        };
        require(is_valid, name, rule)
    }

    pub(super) fn finish(self) -> Result<(), InvalidRecord> {
        let is_valid = self.has_name || !self.has_max_delay;
        require(is_valid, JOB_MAX_DELAY, "needs the header job-unique")
    }
}

fn require(is_valid: bool, header: &str, rule: &'static str) -> Result<(), InvalidRecord> {
    is_valid.then_some(()).ok_or_else(|| InvalidRecord::Term {
        header: header.to_owned(),
        rule,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::DELIVER_AFTER;
    use crate::types::TopicSettings;

    const NOW: Timestamp = Timestamp(1_800_000_000_000);

    fn record(headers: &[(&str, &'static str)]) -> Record {
        (headers.iter()).fold(Record::text("1"), |it, (name, value)| {
            it.with_header(*name, *value)
        })
    }

    fn terms(headers: &[(&str, &'static str)]) -> Option<Terms> {
        Terms::of(&record(headers), NOW)
    }

    #[test]
    fn a_name_belongs_to_its_task() {
        let name = |task| terms(&[(TASK, task), ("Job-Unique", "doc")]).unwrap().name;
        assert!(name("index").is_some() && name("index") == name("index"));
        assert_ne!(name("index"), name("notify"));
    }

    #[test]
    fn the_deadline_counts_from_the_submit_and_the_expiry_from_the_due_time() {
        let headers = [
            (JOB_UNIQUE, "doc"),
            (DELIVER_AFTER, "10s"),
            (JOB_MAX_DELAY, "1m"),
            (JOB_EXPIRES, "5s"),
        ];
        let terms = terms(&headers).unwrap();
        assert_eq!(terms.deadline, Some(Timestamp(NOW.0 + 60_000)));
        assert_eq!(terms.expires_at, Some(Timestamp(NOW.0 + 15_000)));
        let copy = terms.of_copy().unwrap();
        assert_eq!((copy.name, copy.expires_at), (terms.name, None));
    }

    #[test]
    fn even_the_first_submit_waits_no_longer_than_its_own_deadline() {
        let record = record(&[(JOB_MAX_DELAY, "2s"), (DELIVER_AFTER, "1h")]);
        assert_eq!(record.due_time(NOW), Some(Timestamp(NOW.0 + 2_000)));
    }

    #[test]
    fn letters_and_other_headers_have_no_terms() {
        let letter = [(JOB_UNIQUE, "doc"), (DEAD_LETTER_QUEUE, "index")];
        let others = [("unique", "true"), ("expires", "5m"), ("job-id", "7")];
        assert_eq!((terms(&letter), terms(&others)), (None, None));
    }

    #[test]
    fn a_write_is_refused_for_terms_that_would_not_count() {
        let check = |headers: &[_]| record(headers).check_due(&TopicSettings::default(), NOW);
        assert_eq!(check(&[(JOB_MAX_DELAY, "1m"), (JOB_UNIQUE, "é")]), Ok(()));
        for header in [
            (JOB_UNIQUE, ""),
            (JOB_MAX_DELAY, "1m"),
            (JOB_EXPIRES, "300"),
            (JOB_EXPIRES, "0s"),
            (JOB_CHILDREN, "3"),
        ] {
            let error = check(&[header]).unwrap_err().to_string();
            assert!(error.contains(header.0), "{error}");
        }
    }
}

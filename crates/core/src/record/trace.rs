//! W3C Trace Context: the headers `traceparent` and `tracestate` of a write, and of its records.

use bytes::Bytes;

use super::Record;
use crate::types::limits;

/// The header that names a trace and its current span.
pub const TRACEPARENT: &str = "traceparent";
/// The header with the vendors' part of a trace.
pub const TRACESTATE: &str = "tracestate";

/// The length of a `traceparent` of version 00.
const PARENT_BYTES: usize = 55;
/// The standard's limits of a `tracestate`. Where it is too long, long members go first.
const STATE_MEMBERS: usize = 32;
const STATE_BYTES: usize = 512;
const LONG_MEMBER_BYTES: usize = 128;
/// The headers that a record keeps room for, so that it can become a dead letter and be redriven.
const SPARE_HEADERS: usize = 10;
const SPARE_HEADER_BYTES: usize = 4096;

/// A valid trace context.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TraceContext {
    /// `traceparent`, then `tracestate` if there is one.
    headers: Vec<(&'static str, Bytes)>,
}

impl TraceContext {
    /// From the values of both headers. None unless there is exactly one `traceparent`, and it is valid. An invalid
    /// `tracestate` is left out.
    pub fn parse<'a>(
        mut parents: impl Iterator<Item = &'a [u8]>,
        states: impl Iterator<Item = &'a [u8]>,
    ) -> Option<Self> {
        let parent = parent(parents.next()?).filter(|_| parents.next().is_none())?;
        let mut headers = vec![(TRACEPARENT, parent.into())];
        headers.extend(state(states).map(|state| (TRACESTATE, state.into())));
        Some(Self { headers })
    }

    /// The context in a record's headers. Of several, the last valid one counts: Kafka's tracers append theirs.
    pub fn of(record: &Record) -> Option<Self> {
        let (parents, states) = (|| values(record, TRACEPARENT), values(record, TRACESTATE));
        if parents().count() < 2 {
            return Self::parse(parents(), states);
        }
        let last = parents().filter(|it| parent(it).is_some()).last();
        Self::parse(last.into_iter(), states.last().into_iter())
    }

    /// Its headers.
    pub fn headers(&self) -> &[(&'static str, Bytes)] {
        &self.headers
    }

    /// A copy of `record` with this context, unless it has a `traceparent` of its own. A header that would take it
    /// beyond `max_bytes` or the limit of headers is left out: tracing must not fail a write.
    pub fn added_to(&self, record: &Record, max_bytes: usize) -> Record {
        let mut traced = record.clone();
        let own = record.headers.iter();
        let header_bytes: usize = own.map(|(name, value)| name.len() + value.len()).sum();
        let mut room = (limits::HEADER_BYTES - SPARE_HEADER_BYTES)
            .saturating_sub(header_bytes)
            .min(max_bytes.saturating_sub(record.size()));
        for (name, value) in &self.headers {
            let bytes = name.len() + value.len();
            if room < bytes
                || limits::HEADERS <= traced.headers.len() + SPARE_HEADERS
                || values(record, name).next().is_some()
            {
                break;
            }
            room -= bytes;
            traced.headers.push(((*name).to_owned(), value.clone()));
        }
        traced
    }
}

fn values<'a>(record: &'a Record, wanted: &'a str) -> impl Iterator<Item = &'a [u8]> {
    let headers = record.headers.iter();
    let named = headers.filter(move |(name, _)| name.eq_ignore_ascii_case(wanted));
    named.map(|(_, value)| &value[..])
}

/// A valid `traceparent` in version 00. Of a later version only the ids and the sampled flag are understood.
fn parent(value: &[u8]) -> Option<String> {
    let (known, rest) = value.trim_ascii().split_at_checked(PARENT_BYTES)?;
    let known = std::str::from_utf8(known).ok()?;
    let mut fields = known.split('-');
    let mut field = |digits: usize| {
        let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        let field = fields.next()?;
        (field.len() == digits && field.bytes().all(is_digit)).then_some(field)
    };
    let (version, trace, span, flags) = (field(2)?, field(32)?, field(16)?, field(2)?);
    let is_zero = |id: &str| id.bytes().all(|byte| byte == b'0');
    match (version, rest.first()) {
        _ if is_zero(trace) || is_zero(span) => None,
        ("00", None) => Some(known.to_owned()),
        ("00" | "ff", _) => None,
        (_, None | Some(b'-')) => {
            let sampled = u8::from_str_radix(flags, 16).ok()? & 1;
            Some(format!("00-{trace}-{span}-0{sampled}"))
        }
        (_, Some(_)) => None,
    }
}

/// The members of all `tracestate` headers as one value; none if it is empty or invalid.
fn state<'a>(values: impl Iterator<Item = &'a [u8]>) -> Option<String> {
    let members = values.flat_map(|value| value.split(|byte| *byte == b','));
    let members = members.map(<[u8]>::trim_ascii).filter(|it| !it.is_empty());
    let members = members.take(STATE_MEMBERS + 1).map(member);
    let mut members: Vec<&str> = members.collect::<Option<_>>()?;
    if STATE_MEMBERS < members.len() {
        return None;
    }
    while STATE_BYTES + 1 < members.iter().map(|it| it.len() + 1).sum() {
        let long = members.iter().rposition(|it| LONG_MEMBER_BYTES < it.len());
        members.remove(long.unwrap_or(members.len() - 1));
    }
    (!members.is_empty()).then(|| members.join(","))
}

fn member(bytes: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(bytes).ok()?;
    let (key, value) = text.split_once('=')?;
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_valid = key.starts_with(is_plain)
        && key.chars().all(|c| is_plain(c) || "_-*/@".contains(c))
        && key.len() <= 256
        && (1..=256).contains(&value.len())
        && value.chars().all(|c| matches!(c, ' '..='~') && c != '=');
    is_valid.then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDS: &str = "0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331";

    fn parse(parents: &[&str], states: &[&str]) -> Option<TraceContext> {
        let (parents, states) = (parents.iter(), states.iter());
        TraceContext::parse(
            parents.map(|it| it.as_bytes()),
            states.map(|it| it.as_bytes()),
        )
    }

    fn value(context: Option<TraceContext>, index: usize) -> Option<String> {
        String::from_utf8(context?.headers.get(index)?.1.to_vec()).ok()
    }

    #[test]
    fn only_one_valid_traceparent_counts_and_later_versions_are_read_as_the_first() {
        let valid = format!("00-{IDS}-01");
        for given in [
            valid.clone(),
            format!(" {valid}\t"),
            format!("cc-{IDS}-09"),
            format!("cc-{IDS}-01-more"),
        ] {
            assert_eq!(value(parse(&[&given], &[]), 0), Some(valid.clone()));
        }
        for given in [
            format!("{valid}-more"),
            format!("ff-{IDS}-01"),
            format!("cc-{IDS}-01.more"),
            format!("00-{IDS}-é"),
            format!("00-{}-b7ad6b7169203331-01", "0".repeat(32)),
            format!("00-{}-{}-01", "a".repeat(32), "0".repeat(16)),
            valid.to_uppercase(),
        ] {
            assert_eq!(parse(&[&given], &["a=1"]), None, "{given}");
        }
        assert!((0..valid.len()).all(|end| parse(&[&valid[..end]], &[]).is_none()));
        assert_eq!(parse(&[&valid, &valid], &[]), None);
    }

    #[test]
    fn a_tracestate_is_joined_shortened_by_whole_members_or_left_out() {
        let state = |states: &[&str]| value(parse(&[&format!("00-{IDS}-01")], states), 1);
        assert_eq!(
            state(&["a=1 , ,b@c=x y", "", "d=2"]).unwrap(),
            "a=1,b@c=x y,d=2"
        );
        let long = format!("k={}", "v".repeat(254));
        assert_eq!(
            state(&[&long, &long, "a=1"]).unwrap(),
            format!("{long},a=1")
        );
        for invalid in ["", "a", "A=1", "a=", "a=1=2", "a=é", &"a=1,".repeat(33)] {
            assert_eq!(state(&[invalid]), None, "{invalid}");
        }
    }

    #[test]
    fn a_record_gets_only_the_headers_that_it_lacks_and_has_room_for() {
        let context = parse(&[&format!("00-{IDS}-01")], &["a=1"]).unwrap();
        let added = |record: &Record, max_bytes| {
            context.added_to(record, max_bytes).headers.len() - record.headers.len()
        };
        let plain = Record::text("x");
        assert_eq!([66, 67, 79, 80].map(|max| added(&plain, max)), [0, 1, 1, 2]);
        let traced = context.added_to(&plain, 80);
        assert_eq!(TraceContext::of(&traced), Some(context.clone()));

        let with = |count| (0..count).fold(plain.clone(), |it, _| it.with_header("a", "b"));
        assert_eq!([52, 53, 54].map(|it| added(&with(it), 1000)), [2, 1, 0]);
        let own = plain.with_header("TraceParent", "anything");
        assert_eq!(added(&own, 1000), 0);
    }
}

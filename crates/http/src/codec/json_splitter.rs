//! Splits a JSON list into records while it arrives: see [`RecordList`].

use axum::body::Body;
use axum::http::HeaderMap;
use bytes::{Buf, Bytes, BytesMut};

use super::body::{Progress, announced_length, too_large};
use super::cloudevents::{event_at, events_of};
use super::growth::Keep;
use super::json_in::{Asked, record_at, records_of};
use super::pieces::Pieces;
use crate::AdmittedApp;
use crate::error::ApiError;
use crate::produce::forward::HELD;
use pilgrimage_api::v1::{Addressed, ProducerStamp};
use pilgrimage_broker::budget::Share;
use pilgrimage_broker::{ProduceError, RecordList};
use pilgrimage_core::copy::append;
use pilgrimage_core::record::well_formed_json;
use pilgrimage_core::types::{Partition, limits};

/// What a list is written as.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// `{"records": [...]}`, or the list alone.
    Records,
    /// A batch of CloudEvents.
    Events,
}

impl Form {
    /// Takes a whole body apart.
    fn whole(self, body: &Bytes, keep: Keep<'_>) -> Result<Asked, ApiError> {
        self.with_raw_values(body, &[], keep)
    }

    /// The same for a body that can have [raw values](super::raw_values).
    pub(crate) fn with_raw_values(
        self,
        body: &Bytes,
        raw: &[Bytes],
        keep: Keep<'_>,
    ) -> Result<Asked, ApiError> {
        match self {
            Self::Records => records_of(body, raw, keep),
            Self::Events => {
                let records = events_of(body, keep)?
                    .into_iter()
                    .map(|record| (None, record));
                Ok((records.collect(), None))
            }
        }
    }

    fn element(self, index: usize, text: &Bytes) -> Result<Addressed, ApiError> {
        match self {
            Self::Records => record_at(index, text),
            Self::Events => Ok((None, event_at(index, text)?)),
        }
    }

    /// Whether the list begins behind this beginning of a body, which ends in a bracket.
    fn opens(self, begun: &[u8]) -> bool {
        let end: &[u8] = match self {
            Self::Records if begun.trim_ascii_start() != b"[" => b"]}",
            Self::Records | Self::Events => b"]",
        };
        self.whole(&[begun, end].concat().into(), &mut |_| false)
            .is_ok()
    }
}

/// Whether an uncompressed body may turn out longer than a node holds for others.
pub(crate) fn may_be_long(headers: &HeaderMap) -> bool {
    announced_length(headers).is_none_or(|length| (HELD as u64) < length)
}

/// Adds the records of a body to the list, in `partition` those that name none. Gives where they stand among all
/// that their producer sends, and the memory that what is left of them here takes.
pub(crate) async fn read_into(
    list: &mut RecordList,
    app: &AdmittedApp,
    form: Form,
    partition: Option<Partition>,
    (headers, body): (&HeaderMap, Body),
) -> Result<(Option<ProducerStamp>, Share), ApiError> {
    const LIMIT: usize = limits::JSON_BODY_BYTES;
    if announced_length(headers).is_some_and(|length| (LIMIT as u64) < length) {
        return Err(too_large(LIMIT));
    }
    let (mut pieces, mut progress) = (Pieces::of_text(headers, body)?, Progress::new());
    let (mut splitter, mut length) = (Splitter::new(form), 0);
    let (requests, mut share, mut admitted) = (app.requests(), Share::default(), 0);
    while let Some(mut piece) = progress.next(&mut pieces, admitted, &requests).await? {
        length += piece.len();
        app.count_written(|| piece.len());
        if LIMIT < length {
            return Err(too_large(LIMIT));
        }
        let held = splitter.held() + list.held() + piece.len();
        if admitted < held {
            requests.cover(&mut share, held)?;
            admitted = held;
        }
        while let Some(element) = splitter.next(&mut piece) {
            let index = list.count();
            let (named, record) = form.element(index, &well_formed_json(element))?;
            if let Err(error) = list.push(&(named.or(partition), record)).await {
                let is_its_partition =
                    named.is_some() && matches!(error, ProduceError::Partition(_));
                return Err(ApiError::from(error).with_record(is_its_partition.then_some(index)));
            }
        }
    }
    let (_, stamp) = form.whole(&splitter.envelope.freeze(), &mut |_| false)?;
    Ok((stamp, share))
}

/// Cuts a JSON text into the elements of its list and the envelope around them, in which the list is empty.
///
/// It knows strings and brackets and judges nothing: if the envelope and each element are what they should be, so was
/// the text, and the other way round.
#[derive(Debug)]
struct Splitter {
    form: Form,
    envelope: BytesMut,
    /// The beginning of an element whose end has not come.
    element: BytesMut,
    stands: Stands,
    strings: Strings,
}

#[derive(Debug, Clone, Copy)]
enum Stands {
    /// In front of the list, which one of so many more brackets begins: a producer may be written as a list, too.
    Before(u8),
    /// In an element, so many brackets deep.
    Inside {
        depth: usize,
        is_first: bool,
    },
    Behind,
}

/// Where a JSON text stands as to its strings.
#[derive(Debug, Clone, Copy)]
enum Strings {
    Outside,
    Inside,
    Escaped,
}

impl Strings {
    /// Where the next bracket or comma stands, from `at` on, that is not in a string.
    fn next_sign(&mut self, bytes: &[u8], mut at: usize) -> Option<(usize, u8)> {
        loop {
            if let Self::Inside = self {
                let mut rest = bytes.get(at..)?.iter();
                at += rest.position(|byte| matches!(byte, b'"' | b'\\'))?;
            }
            *self = match (*self, *bytes.get(at)?) {
                (Self::Outside, sign @ (b'[' | b']' | b'{' | b'}' | b',')) => {
                    return Some((at, sign));
                }
                (Self::Outside, b'"') | (Self::Escaped, _) => Self::Inside,
                (Self::Inside, b'\\') => Self::Escaped,
                (Self::Outside | Self::Inside, _) => Self::Outside,
            };
            at += 1;
        }
    }
}

impl Splitter {
    fn new(form: Form) -> Self {
        Self {
            form,
            envelope: BytesMut::new(),
            element: BytesMut::new(),
            stands: Stands::Before(2),
            strings: Strings::Outside,
        }
    }

    fn held(&self) -> usize {
        self.envelope.len() + self.element.len()
    }

    /// Takes from the piece up to the end of the next element, and gives that; none when the piece is used up.
    fn next(&mut self, piece: &mut Bytes) -> Option<Bytes> {
        let mut from = 0;
        while let Some((at, sign)) = self.strings.next_sign(piece, from) {
            from = at + 1;
            match (&mut self.stands, sign) {
                (Stands::Before(left @ 1..), b'[') => {
                    append(
                        &mut self.envelope,
                        &piece.split_to(std::mem::take(&mut from)),
                    );
                    *left -= 1;
                    if self.form.opens(&self.envelope) {
                        self.stands = Stands::Inside {
                            depth: 0,
                            is_first: true,
                        };
                    }
                }
                (Stands::Inside { depth, .. }, b'[' | b'{') => *depth += 1,
                (
                    Stands::Inside {
                        depth: depth @ 1.., ..
                    },
                    b']' | b'}',
                ) => *depth -= 1,
                (Stands::Inside { depth: 0, is_first }, b',') => {
                    *is_first = false;
                    let element = self.ended_by(piece.split_to(at));
                    piece.advance(1);
                    return Some(element);
                }
                (Stands::Inside { depth: 0, is_first }, b']') => {
                    let (is_first, element) = (*is_first, self.ended_by(piece.split_to(at)));
                    (self.stands, from) = (Stands::Behind, 0);
                    let is_blank = |byte: &u8| b" \t\r\n".contains(byte);
                    if !(is_first && element.iter().all(is_blank)) {
                        return Some(element);
                    }
                }
                _ => {}
            }
        }
        match self.stands {
            Stands::Inside { .. } => append(&mut self.element, piece),
            Stands::Before(_) | Stands::Behind => append(&mut self.envelope, piece),
        }
        piece.clear();
        None
    }

    fn ended_by(&mut self, end: Bytes) -> Bytes {
        if self.element.is_empty() {
            return end;
        }
        append(&mut self.element, &end);
        std::mem::take(&mut self.element).freeze()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// What a body says that comes in pieces of this size.
    fn in_pieces(form: Form, text: &[u8], size: usize) -> Option<Asked> {
        let (mut splitter, mut records) = (Splitter::new(form), Vec::new());
        for mut piece in text.chunks(size).map(Bytes::copy_from_slice) {
            while let Some(element) = splitter.next(&mut piece) {
                records.push(form.element(records.len(), &element).ok()?);
            }
        }
        let (left, stamp) = form
            .whole(&splitter.envelope.freeze(), &mut |_| true)
            .ok()?;
        assert_eq!(left, [], "records in the envelope");
        Some((records, stamp))
    }

    fn whole(form: Form, text: &[u8]) -> Option<Asked> {
        form.whole(&Bytes::copy_from_slice(text), &mut |_| true)
            .ok()
    }

    const GOOD: [(Form, &str); 6] = [
        (Form::Records, r#"{"records":[ ]}"#),
        (
            Form::Records,
            r#" { "rec\u006frds" : [ {"value":"a],\"\\"} , {"value":[{"b":[]},"}"],"key":"["},{"value":1} ] } "#,
        ),
        (
            Form::Records,
            r#"{"records":[{"value":1,"partition":0}],"producer":{"id":1,"sequence":2}}"#,
        ),
        (
            Form::Records,
            r#"{"producer":[1,0,2],"records":[{"value":1},{"value":2}]}"#,
        ),
        (Form::Events, "[]"),
        (
            Form::Events,
            r#"[{"specversion":"1.0","id":"1","source":"/s","type":"t","data":[1,"]"]},{"specversion":"1.0","id":"2","source":"/s","type":"t"}]"#,
        ),
    ];

    #[test]
    fn a_list_says_the_same_however_it_is_cut() {
        for (form, text) in GOOD {
            let wanted = whole(form, text.as_bytes());
            assert!(wanted.is_some(), "{text}");
            for size in 1..=text.len() {
                assert_eq!(
                    in_pieces(form, text.as_bytes(), size),
                    wanted,
                    "{text} by {size}"
                );
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4096))]

        #[test]
        fn what_is_refused_as_a_whole_is_refused_in_pieces_and_nothing_else(
            (form, text) in prop::sample::select(&GOOD[..]),
            edits in prop::collection::vec((any::<prop::sample::Index>(), prop::sample::select(&b"[]{},\"\\: 1-"[..])), 1..3),
            size in 1..40_usize,
        ) {
            let mut text = text.as_bytes().to_vec();
            for (at, byte) in edits {
                match byte {
                    b'-' => drop(text.remove(at.index(text.len()))),
                    byte => text.insert(at.index(text.len() + 1), byte),
                }
            }
            prop_assert_eq!(in_pieces(form, &text, size), whole(form, &text));
        }
    }
}

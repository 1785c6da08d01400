//! Appending once what is sent again: a group of requests, judged before the log is touched.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::BytesMut;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::handle::{Appended, Reply};
use super::job::{Answer, Waiting, Written};
use super::{AppendError, SequenceError};
use pilgrimage_core::producer::{Draft, Verdict, memory};
use pilgrimage_core::record::{Header, Mark, TransactionKey, TransactionTag};
use pilgrimage_core::tuning::chosen;
use pilgrimage_core::types::{Acks, Offset, TopicPartition};
use pilgrimage_storage::LogReader;

/// How long a batch waits for the one before it (P3): HTTP/2 and several connections reorder.
pub(super) const EARLY_WAIT: Duration = Duration::from_millis(250);

/// A request that waits for the batches before its own.
pub(super) struct Early {
    pub(super) waiting: Waiting,
    /// When it has waited long enough.
    pub(super) until: Instant,
    /// What it is answered then.
    pub(super) error: SequenceError,
}

/// A request that takes part in the append, or is answered with it.
pub(super) struct Taken {
    pub(super) acks: Acks,
    pub(super) reply: Reply<Vec<Appended>, AppendError>,
    pub(super) room: OwnedSemaphorePermit,
    /// One for each of its batches: where it stands already, or none if it is appended now.
    pub(super) places: Vec<Option<Appended>>,
    /// Where its last batch ends.
    pub(super) end: Offset,
}

impl Taken {
    /// Whether nothing of it is appended now, because it was before.
    pub(super) fn is_replay(&self) -> bool {
        !self.places.is_empty() && self.places.iter().all(Option::is_some)
    }

    /// Its batches are in the log: `appended` tells of those that are new.
    pub(super) fn written(self, appended: &mut impl Iterator<Item = Appended>) -> Written {
        let replayed = self.is_replay();
        let places = self.places.into_iter();
        Written {
            acks: self.acks,
            replayed,
            end: self.end,
            appended: places
                .filter_map(|place| place.or_else(|| appended.next()))
                .collect(),
            reply: self.reply,
            _room: self.room,
        }
    }
}

/// A group that is being judged.
pub(super) struct Plan<'a> {
    name: &'a TopicPartition,
    log: LogReader,
    /// Only there when the group has marked batches.
    draft: Option<Draft<'a>>,
    /// Where the log will end.
    end: Offset,
    /// The Kafka transactions whose markers are in the group.
    ended: Vec<TransactionKey>,
    /// The offset of each Kafka transaction's first batch in the group.
    begun: BTreeMap<TransactionKey, Offset>,
    planned: Planned,
}

/// What becomes of a group.
#[derive(Default)]
pub(super) struct Planned {
    pub(super) batches: Vec<BytesMut>,
    pub(super) bytes: usize,
    pub(super) records: u64,
    pub(super) taken: Vec<Taken>,
    pub(super) early: Vec<(Waiting, SequenceError)>,
    /// Whom the log's end did not suit: what was expected, and what it was.
    pub(super) mismatched: Vec<(Reply<Vec<Appended>, AppendError>, Offset, Offset)>,
    pub(super) answers: Vec<Answer>,
}

/// What a request's batches come to.
enum Judged {
    Take(Vec<Option<Appended>>),
    Early(SequenceError),
    Refuse(SequenceError),
    MayBeDuplicate,
}

/// What producer snapshots hold.
pub(crate) fn snapshot_capacity() -> memory::Capacity {
    let default = memory::Capacity::default();
    memory::Capacity {
        producers: chosen("snapshot_producers", default.producers),
        keys: chosen("snapshot_keys", default.keys),
        overflow_bytes: chosen("snapshot_overflow", default.overflow_bytes),
        ..default
    }
}

/// Whether any batch of the group has a mark.
pub(super) fn is_marked(group: &[Waiting]) -> bool {
    group.iter().any(Waiting::is_marked)
}

impl<'a> Plan<'a> {
    pub(super) fn new(
        name: &'a TopicPartition,
        log: LogReader,
        end: Offset,
        draft: Option<Draft<'a>>,
    ) -> Self {
        Self {
            name,
            log,
            draft,
            end,
            ended: Vec::new(),
            begun: BTreeMap::new(),
            planned: Planned::default(),
        }
    }

    pub(super) fn finish(self) -> Planned {
        self.planned
    }

    /// Takes a request in, and those that waited for it.
    pub(super) fn take(&mut self, waiting: Waiting) {
        let mut next = Some(waiting);
        while let Some(waiting) = next {
            let before = self.end;
            self.take_one(waiting);
            // Whatever was appended may be what somebody waits for.
            next = match self.end == before {
                true => None,
                false => self.next_early(),
            };
        }
    }

    fn next_early(&mut self) -> Option<Waiting> {
        let ready = |(waiting, _): &(Waiting, SequenceError)| {
            !matches!(self.judge(waiting), Judged::Early(_))
        };
        let at = self.planned.early.iter().position(ready)?;
        Some(self.planned.early.remove(at).0)
    }

    fn take_one(&mut self, waiting: Waiting) {
        let judged = self.judge(&waiting);
        if self.draft.as_ref().is_some_and(memory::is_unreliable) {
            let error = AppendError::Write {
                partition: self.name.clone(),
                reason: "its idempotency keys cannot be read from the disk".into(),
            };
            return self.planned.answers.push((waiting.reply, Err(error)));
        }
        let places = match judged {
            Judged::Take(places) => places,
            Judged::Early(early) => {
                return match waiting.refused {
                    Some(error) => self.planned.answers.push((waiting.reply, Err(error))),
                    None => self.planned.early.push((waiting, early)),
                };
            }
            Judged::MayBeDuplicate => {
                let partition = self.name.clone();
                let error = AppendError::MayBeDuplicate { partition };
                return self.planned.answers.push((waiting.reply, Err(error)));
            }
            Judged::Refuse(reason) => {
                let partition = self.name.clone();
                let error = AppendError::Sequence { partition, reason };
                return self.planned.answers.push((waiting.reply, Err(error)));
            }
        };
        let replayed = places.iter().all(Option::is_some) && !places.is_empty();
        if let Some(error) = waiting.refused.filter(|_| !replayed) {
            return self.planned.answers.push((waiting.reply, Err(error)));
        }
        let expected = waiting.request.expected;
        if let Some(expected) = expected.filter(|&expected| !replayed && expected != self.end) {
            self.planned
                .mismatched
                .push((waiting.reply, expected, self.end));
            return;
        }
        let mut end = Offset::ZERO;
        let mut batches = waiting.request.batches;
        for (batch, place) in batches.iter().zip(&places) {
            if let Some(known) = place {
                let known_end = known.base_offset.0.saturating_add(u64::from(known.count));
                end = end.max(Offset(known_end));
                continue;
            }
            let header = Header::parse(batch);
            if let (Some(draft), Ok(header)) = (&mut self.draft, &header)
                && let Ok(Some(mark)) = Mark::of(header, batch)
            {
                draft.suppose(&mark, self.end);
                match TransactionTag::of(batch) {
                    Some(tag) if tag.marker.is_some() => self.ended.push(tag.key),
                    Some(tag) => _ = self.begun.entry(tag.key).or_insert(self.end),
                    None => {}
                }
            }
            // What is no batch was refused when it came; the log would refuse it too.
            if let Ok(header) = header {
                let span = u64::from(header.last_offset_delta) + 1;
                self.end = Offset(self.end.0.saturating_add(span));
                self.planned.records += u64::from(header.record_count);
            }
            end = self.end;
            self.planned.bytes += batch.len();
        }
        let mut is_new = places.iter().map(Option::is_none);
        batches.retain(|_| is_new.next() == Some(true));
        match self.planned.batches.is_empty() {
            true => self.planned.batches = batches,
            false => self.planned.batches.append(&mut batches),
        }
        self.planned.taken.push(Taken {
            acks: waiting.acks,
            reply: waiting.reply,
            room: waiting.room,
            places,
            end,
        });
    }

    /// Where this part of a transaction stands already. The transaction goes on appending it until
    /// it hears that it is there, however long that takes, and keys are forgotten some day: a part
    /// that is open is not (X4).
    fn open_part(&self, mark: &Mark) -> Option<Appended> {
        let base_offset = self.log.open_part(mark.part_of.as_ref()?)?;
        Some(Appended {
            base_offset,
            count: mark.count,
            append_time: mark.arrived,
            replayed: Some(mark.arrived),
        })
    }

    /// Whether the batch would follow the marker of its Kafka transaction, and so stay open.
    fn is_late(&self, batch: &[u8]) -> bool {
        TransactionTag::of(batch).is_some_and(|TransactionTag { key, marker }| {
            marker.is_none()
                && (self.ended.contains(&key)
                    || self.log.open_transactions(|all| all.has_ended(key)))
        })
    }

    /// A batch is a duplicate only within its Kafka transaction (Y10). librdkafka reuses the sequence numbers of batches
    /// that were unacknowledged at an abort, and would commit without their records.
    fn within_transaction(&self, key: TransactionKey, verdict: Verdict) -> Verdict {
        let holds = |offset| {
            let stored = self
                .log
                .open_transactions(|open| open.all().find(|it| it.key == key).map(|it| it.first));
            let first = stored.or(self.begun.get(&key).copied());
            first.is_some_and(|first| first <= offset)
        };
        match verdict {
            Verdict::Again(original) if holds(original.offset) => verdict,
            // Kafka's producers take either for success.
            Verdict::Again(_) | Verdict::TooOld => Verdict::SequenceReused,
            _ => verdict,
        }
    }

    fn judge(&self, waiting: &Waiting) -> Judged {
        let batches = &waiting.request.batches;
        let Some(draft) = &self.draft else {
            return Judged::Take(vec![None; batches.len()]);
        };
        // The batches of one request know of one another; most requests have one.
        let mut ahead = match batches.len() {
            0 | 1 => Cow::Borrowed(draft),
            _ => Cow::Owned(draft.clone()),
        };
        let mut places = Vec::with_capacity(batches.len());
        for (index, batch) in batches.iter().enumerate() {
            let mark = Header::parse(batch).and_then(|header| Mark::of(&header, batch));
            let Ok(Some(mark)) = mark else {
                places.push(None);
                continue;
            };
            let sequence = mark.producer.map_or(0, |producer| producer.base_sequence);
            let mut verdict = ahead.judge(&mark);
            // The original may be from before encryption was on, with an unmasked fingerprint.
            if matches!(verdict, Verdict::SequenceReused | Verdict::KeyReused)
                && let Some(sent) = waiting.sent_mark(index)
                && let again @ Verdict::Again(_) = ahead.judge(&sent)
            {
                verdict = again;
            }
            if let Some(tag) = TransactionTag::of(batch) {
                verdict = self.within_transaction(tag.key, verdict);
            }
            // A decided transaction must complete, and the log recognises its parts and markers in other ways.
            if matches!(
                verdict,
                Verdict::Fresh | Verdict::Unknown | Verdict::SequenceReused
            ) && memory::may_be_omitted(&ahead, &mark)
                && mark.part_of.is_none()
                && TransactionTag::of(batch).is_none_or(|tag| tag.marker.is_none())
            {
                return Judged::MayBeDuplicate;
            }
            if waiting.resumes && verdict == Verdict::Unknown {
                verdict = Verdict::Fresh;
            }
            let refused = match verdict {
                Verdict::Fresh if self.is_late(batch) => SequenceError::Fenced {
                    epoch: mark.producer.map_or(0, |it| it.epoch.saturating_add(1)),
                },
                Verdict::Fresh => {
                    let place = self.open_part(&mark);
                    if let (None, Cow::Owned(ahead)) = (&place, &mut ahead) {
                        ahead.suppose(&mark, self.end);
                    }
                    places.push(place);
                    continue;
                }
                Verdict::Again(original) => {
                    places.push(Some(original.into()));
                    continue;
                }
                Verdict::Early { expected } => {
                    let error = SequenceError::OutOfOrder { sequence, expected };
                    return Judged::Early(error);
                }
                Verdict::Fenced { epoch } => SequenceError::Fenced { epoch },
                Verdict::SequenceReused => SequenceError::Reused { sequence },
                Verdict::TooOld => SequenceError::TooOld { sequence },
                // Its beginning may be on the way.
                Verdict::Unknown => {
                    return Judged::Early(SequenceError::UnknownProducer { sequence });
                }
                Verdict::KeyReused => SequenceError::KeyReused,
            };
            return Judged::Refuse(refused);
        }
        Judged::Take(places)
    }
}

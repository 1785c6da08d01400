//! The states of parked messages, in Base64.
//!
//! Each is a sequence of LEB128 numbers: the offsets since the previous message, the attempt, a tag for the stage, the
//! stage's stored fields, the key's hash if the tag has the bit `HAS_KEY`, and the number of snoozes if it has `HAS_SNOOZES`.

use std::num::NonZeroU64;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pilgrimage_core::types::Timestamp;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::queue::Moment;
use crate::queue::jobs::Snoozes;
use crate::queue::parked::States;
use crate::queue::state::partition::{Entry, Stage};

const KEPT: u64 = 0;
const RELEASED: u64 = 1;
const PAUSED: u64 = 2;
const LEASED: u64 = 3;
const HELD: u64 = 4;
const HAS_KEY: u64 = 8;
const HAS_SNOOZES: u64 = 16;
const RESTS_KEY: u64 = 32;

/// Enough for the gap before a message, on average. Sparser offsets are charged more for their blocks.
const GAP_BYTES: usize = 2;

/// The numbers that follow the gap.
fn numbers(entry: &Entry) -> impl Iterator<Item = u64> {
    let (tag, length, time) = match entry.stage {
        Stage::Kept { at } => (KEPT, None, Some(at)),
        Stage::Released { .. } => (RELEASED, None, None),
        Stage::Paused { delay_ms, at, .. } => (PAUSED, Some(delay_ms), Some(at)),
        Stage::Leased { lock_ms, .. } => (LEASED, Some(lock_ms.into()), None),
        Stage::Held => (HELD, None, None),
    };
    let snoozes = Some(u64::from(entry.snoozes.count)).filter(|it| *it != 0);
    let tag = tag
        | entry.key.map_or(0, |_| HAS_KEY)
        | snoozes.map_or(0, |_| HAS_SNOOZES)
        | if entry.snoozes.rests_key {
            RESTS_KEY
        } else {
            0
        };
    let time = time.map(|at| at.0.cast_unsigned());
    let optional = [length, time, entry.key.map(NonZeroU64::get), snoozes];
    let required = [entry.attempt.into(), tag].into_iter();
    required.chain(optional.into_iter().flatten())
}

/// The bytes that a state takes before Base64.
pub(crate) fn length(entry: &Entry) -> usize {
    let lengths = numbers(entry).map(|number| (number | 1).ilog2() as usize / 7 + 1);
    GAP_BYTES + lengths.sum::<usize>()
}

fn read_number(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *bytes.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

fn read_states(mut bytes: &[u8]) -> Option<States> {
    let (mut states, mut end) = (States::default(), 0_u64);
    while !bytes.is_empty() {
        let mut next = || read_number(&mut bytes);
        let (offset, attempt, tag) = (end.checked_add(next()?)?, next()?, next()?);
        let stage = match tag & !(HAS_KEY | HAS_SNOOZES | RESTS_KEY) {
            KEPT => Stage::Kept {
                at: Timestamp(next()?.cast_signed()),
            },
            RELEASED => Stage::Released {
                since: Moment::ZERO,
            },
            PAUSED => Stage::Paused {
                delay_ms: next()?,
                at: Timestamp(next()?.cast_signed()),
                until: Moment::ZERO,
            },
            LEASED => Stage::Leased {
                lock_ms: next()?.try_into().ok()?,
                timeout_ms: None,
                until: Moment::ZERO,
                since: Moment::ZERO,
            },
            HELD => Stage::Held,
            _ => return None,
        };
        let key = match tag & HAS_KEY {
            0 => None,
            _ => Some(NonZeroU64::new(next()?)?),
        };
        let snoozes = Snoozes {
            count: match tag & HAS_SNOOZES {
                0 => 0,
                _ => next()?.try_into().ok()?,
            },
            rests_key: tag & RESTS_KEY != 0,
        };
        let entry = Entry {
            attempt: attempt.try_into().ok()?,
            key,
            stage,
            snoozes,
        };
        states.insert(offset, entry);
        end = offset.checked_add(1)?;
    }
    Some(states)
}

impl Serialize for States {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let (mut bytes, mut end) = (Vec::new(), 0);
        for (offset, entry) in self.entries() {
            for mut number in [offset - end].into_iter().chain(numbers(entry)) {
                while 0x80 <= number {
                    bytes.push(number as u8 | 0x80);
                    number >>= 7;
                }
                bytes.push(number as u8);
            }
            end = offset + 1;
        }
        to.serialize_str(&STANDARD.encode(bytes))
    }
}

impl<'de> Deserialize<'de> for States {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let bytes = STANDARD.decode(String::deserialize(from)?);
        let states = read_states(&bytes.map_err(de::Error::custom)?);
        states.ok_or_else(|| de::Error::custom("the state of a parked message is malformed"))
    }
}

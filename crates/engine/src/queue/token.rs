//! What a consumer shows to acknowledge a delivery.

use std::fmt::{self, Write};
use std::str::FromStr;

use pilgrimage_core::types::Offset;
use serde::{Deserialize, Serialize};

/// One of a queue's partitions: the number under which the queue follows the topic, and the
/// partition.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default, Serialize, Deserialize,
)]
pub struct Slot(pub(super) u32, pub(super) u32);

/// One message of a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MessageId {
    pub(crate) slot: Slot,
    pub(crate) offset: Offset,
}

impl Slot {
    /// The message at an offset of this partition.
    pub(crate) fn message(self, offset: u64) -> MessageId {
        MessageId {
            slot: self,
            offset: Offset(offset),
        }
    }
}

/// Names one delivery of one message, for ever: no other delivery of the queue has the same.
///
/// It is a fencing token (PROTOCOL Q8): of two deliveries of a message the later one has the greater
/// token, as a value and as text. Whoever keeps the greatest that it has seen can turn away a
/// consumer whose lease is over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Token {
    pub(super) generation: u64,
    pub(super) slot: Slot,
    pub(super) offset: u64,
    pub(super) attempt: u32,
}

impl Token {
    /// The message's offset.
    pub fn offset(&self) -> Offset {
        Offset(self.offset)
    }

    pub(crate) fn message(&self) -> MessageId {
        self.slot.message(self.offset)
    }

    /// It grows when a reset or a replay makes the message unseen again.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// What the tokens of all deliveries of the message have in common.
    pub fn without_attempt(self) -> Self {
        Self { attempt: 0, ..self }
    }

    /// Its generation, the two numbers of its slot, its offset and its attempt.
    pub fn numbers(self) -> [u64; 5] {
        let Slot(topic, partition) = self.slot;
        [
            self.generation,
            topic.into(),
            partition.into(),
            self.offset,
            self.attempt.into(),
        ]
    }

    /// Which delivery of the message it is: 1, 2, ...
    pub fn attempt(&self) -> u32 {
        self.attempt
    }
}

/// Not the text of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a token that this queue issued")]
pub struct InvalidToken;

/// Each number in hexadecimal, with the number of its digits (as one digit, less one) before it:
/// so texts sort like numbers, and need nothing between them.
impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::with_capacity(24);
        for number in self.numbers() {
            let digits = number.checked_ilog2().unwrap_or(0) / 4;
            write!(text, "{digits:x}{number:x}")?;
        }
        f.write_str(&text)
    }
}

impl FromStr for Token {
    type Err = InvalidToken;

    fn from_str(text: &str) -> Result<Self, InvalidToken> {
        let mut rest = text;
        let mut number = || {
            let digits = hex(rest.get(..1)?)? as usize + 1;
            let number = hex(rest.get(1..=digits)?)?;
            rest = &rest[digits + 1..];
            Some(number)
        };
        let mut token = || {
            Some(Self {
                generation: number()?,
                slot: Slot(number()?.try_into().ok()?, number()?.try_into().ok()?),
                offset: number()?,
                attempt: number()?.try_into().ok()?,
            })
        };
        let token = token().ok_or(InvalidToken)?;
        if rest.is_empty() {
            Ok(token)
        } else {
            Err(InvalidToken)
        }
    }
}

/// A number as it is written here: lower case, no zero in front.
fn hex(digits: &str) -> Option<u64> {
    let proper = |digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f');
    let shortest = digits.len() == 1 || !digits.starts_with('0');
    let valid = shortest && digits.bytes().all(proper);
    u64::from_str_radix(digits, 16).ok().filter(|_| valid)
}

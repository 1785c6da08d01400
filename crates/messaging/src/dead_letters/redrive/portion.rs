//! Divides a redrive into short requests, which end together at the letters that existed when it began.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

use pilgrimage_core::types::Offset;

/// Where a redrive ends in each partition of the dead-letter topic. Its text is opaque to clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LetterEnds(pub(super) Vec<Offset>);

impl fmt::Display for LetterEnds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ends = Vec::from_iter(self.0.iter().map(Offset::to_string));
        f.write_str(&ends.join("."))
    }
}

/// Which part of a redrive one request does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Portion {
    /// All of it, however long that takes.
    Whole,
    /// What a short time allows.
    First,
    /// The same, after an earlier request has returned these ends.
    Next(LetterEnds),
}

impl FromStr for Portion {
    type Err = ParseIntError;

    /// Parses `now`, or the text of [`LetterEnds`].
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "now" {
            return Ok(Self::First);
        }
        let ends = text.split('.').map(|it| it.parse().map(Offset));
        Ok(Self::Next(LetterEnds(ends.collect::<Result<_, _>>()?)))
    }
}

/// What one request of a redrive has done.
#[derive(Debug, Default)]
pub struct RedrivenPortion {
    /// The number of new copies.
    pub sent: usize,
    /// Present if its time has run out, so that another request must follow.
    pub until: Option<LetterEnds>,
}

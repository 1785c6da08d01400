//! Where a read begins, and where the next one goes on.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use pilgrimage_api::v1::compact;
use pilgrimage_core::types::{
    Clock, FetchPosition, Offset, SystemClock, Timestamp, parse_time, why_no_position,
};

/// Where a read begins.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Start {
    /// At the first record that is still there.
    #[default]
    Earliest,
    /// After the last record that is there now.
    Latest,
    /// At this offset (of one partition, or of each).
    Offset(Offset),
    /// At the first record of this time or later.
    Timestamp(Timestamp),
    /// Where an earlier read ended.
    Next(Next),
}

impl fmt::Display for Start {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Earliest => f.write_str("earliest"),
            Self::Latest => f.write_str("latest"),
            Self::Offset(offset) => offset.fmt(f),
            Self::Timestamp(time) => write!(f, "timestamp:{time}"),
            Self::Next(next) => next.fmt(f),
        }
    }
}

/// A text that names no position.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a position: {why}", why = why_no_position(.0))]
pub struct InvalidPosition(pub String);

impl FromStr for Start {
    type Err = InvalidPosition;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.to_ascii_lowercase().as_str() {
            "earliest" => return Ok(Self::Earliest),
            "latest" => return Ok(Self::Latest),
            _ => {}
        }
        if let Some(time) = parse_time(text, SystemClock.now()) {
            return Ok(Self::Timestamp(time));
        }
        Ok(match text.parse::<Next>()? {
            Next::One(FetchPosition {
                offset,
                epoch: None,
            }) => Self::Offset(offset),
            read => Self::Next(read),
        })
    }
}

/// Where a reader stands: what `next` of a page says, kept up to date record by record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// In the one partition that is read.
    One(FetchPosition),
    /// In each partition of a topic.
    Each(BTreeMap<u32, FetchPosition>),
}

impl Next {
    /// Takes note that the record at `offset` has been read.
    pub fn advance(&mut self, partition: u32, offset: u64) {
        self.put(partition, Offset(offset.saturating_add(1)));
    }

    pub(super) fn put(&mut self, partition: u32, offset: Offset) {
        match self {
            Self::One(next) => *next = offset.into(),
            Self::Each(next) => {
                next.insert(partition, offset.into());
            }
        }
    }

    /// The offset that is due in `partition`; none if nothing is known of it.
    pub fn of(&self, partition: u32) -> Option<Offset> {
        match self {
            Self::One(next) => Some(next.offset),
            Self::Each(next) => next.get(&partition).map(|next| next.offset),
        }
    }
}

impl fmt::Display for Next {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::One(next) => next.fmt(f),
            Self::Each(each) if each.is_empty() => f.write_str("earliest"),
            Self::Each(each) => {
                for (i, (partition, next)) in each.iter().enumerate() {
                    let comma = if i == 0 { "" } else { "," };
                    write!(f, "{comma}{partition}:{next}")?;
                }
                Ok(())
            }
        }
    }
}

impl FromStr for Next {
    type Err = InvalidPosition;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let invalid = || InvalidPosition(text.to_owned());
        let text = &*compact::expand(text);
        // Of a topic without records.
        if text == "earliest" {
            return Ok(Self::Each(BTreeMap::new()));
        }
        if !text.contains(':') {
            return FetchPosition::parse(text)
                .map(Self::One)
                .ok_or_else(invalid);
        }
        let mut each = BTreeMap::new();
        for part in text.split(',') {
            let (partition, next) = part.split_once(':').ok_or_else(invalid)?;
            let partition = partition.parse().map_err(|_| invalid())?;
            let next = FetchPosition::parse(next).ok_or_else(invalid)?;
            if each.insert(partition, next).is_some() {
                return Err(invalid());
            }
        }
        Ok(Self::Each(each))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_position_reads_back_as_it_is_written() {
        for text in [
            "earliest",
            "latest",
            "17",
            "timestamp:1700000000000",
            "17@2",
            "0:17@2,1:4",
            "3:0",
        ] {
            assert_eq!(text.parse::<Start>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn what_names_no_position_is_refused() {
        for bad in [
            "",
            "-1",
            "0:1,0:2",
            "+1",
            "1@",
            "0:",
            ":1",
            "0:1,",
            "timestamp:",
            "timestamp:now",
            "18446744073709551616",
            "newest",
        ] {
            assert_eq!(
                bad.parse::<Start>(),
                Err(InvalidPosition(bad.to_owned())),
                "{bad:?}"
            );
        }
    }

    #[test]
    fn a_reader_stands_after_the_last_record_it_was_given() {
        let mut next: Next = "0:17@2,1:4@1".parse().unwrap();
        next.advance(1, 4);
        next.advance(2, 0);
        assert_eq!(next.to_string(), "0:17@2,1:5,2:1");
        assert_eq!(next.of(1), Some(Offset(5)));
        assert_eq!(next.of(9), None);
        let mut next: Next = "earliest".parse().unwrap();
        assert_eq!(next.to_string(), "earliest");
        next.advance(0, 0);
        assert_eq!(next.to_string(), "0:1");
    }
}

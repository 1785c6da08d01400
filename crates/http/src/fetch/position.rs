//! Where a read starts, and from which replica.

use std::collections::BTreeSet;

use tokio::time::Instant;

use crate::error::ApiError;
use crate::extract::{cut, plain_number};
use pilgrimage_api::v1::compact;
use pilgrimage_broker::{Features, FetchError, From as Begin, Source};
use pilgrimage_core::types::{
    FetchPosition, Offset, Partition, ReadReplica, Timestamp, TopicName, parse_time,
    why_no_position,
};

/// The beginning of a read.
#[derive(Debug, Clone)]
pub(crate) struct Start {
    pub(crate) from: From,
    pub(crate) replica: ReadReplica,
    /// How far the copies must have come that are read.
    pub(crate) min_offset: Option<From>,
    /// All partitions share one wait for that.
    pub(crate) asked: Instant,
    /// Whether deleted records are reported as a [`Gap`](pilgrimage_api::v1::Gap) instead of an error.
    pub(crate) skips_trimmed: bool,
}

/// A reader's place in one partition.
#[derive(Debug, Clone)]
pub(crate) struct Cursor {
    pub(crate) source: Source,
    pub(crate) at: FetchPosition,
    pub(crate) high_watermark: Offset,
    /// Began at the beginning and has read nothing: goes along when that moves on.
    pub(crate) floating: bool,
}

impl Start {
    /// From `from=`, `replica=`, `min_offset=` and `trimmed=`.
    pub(crate) fn parse(
        from: &str,
        replica: ReadReplica,
        min_offset: Option<&str>,
        skips_trimmed: bool,
        now: Timestamp,
    ) -> Result<Self, ApiError> {
        let min_offset = min_offset.map(|text| match From::parse(text, now) {
            // What a reader is given as `next` that has had nothing yet is one, too.
            Ok(min @ (From::At(_) | From::Each(_) | From::Every(Begin::Earliest))) => Ok(min),
            _ => Err(ApiError::invalid(format!(
                "min_offset {:?} is neither an offset nor the next of an earlier response",
                cut(text)
            ))),
        });
        Ok(Self {
            from: From::parse(from, now)?,
            replica,
            min_offset: min_offset.transpose()?,
            asked: Instant::now(),
            skips_trimmed,
        })
    }

    /// The highest partition that it names.
    pub(crate) fn last_partition(&self) -> Option<Partition> {
        let last = |from: &From| match from {
            From::Each(each) => each.iter().map(|(partition, _)| *partition).max(),
            From::Every(_) | From::At(_) => None,
        };
        last(&self.from).max(self.min_offset.as_ref().and_then(last))
    }

    /// Where that is in a partition now.
    pub(crate) async fn cursor(
        &self,
        features: &Features,
        topic: &TopicName,
        partition: Partition,
    ) -> Result<Cursor, FetchError> {
        let mut source = features.reader.source(topic, partition, self.replica);
        if let Some(seen) = self.min_offset.as_ref().and_then(|min| min.of(partition)) {
            source.reach(seen, self.asked).await?;
        }
        let resolved = self.from.resolve(features, topic, &source).await;
        let (at, floating) = match resolved {
            // The first read reports the gap.
            Err(FetchError::Trimmed { asked, .. }) if self.skips_trimmed => (
                self.from
                    .of(partition)
                    .unwrap_or_else(|| source.position_at(asked)),
                false,
            ),
            resolved => resolved?,
        };
        let high_watermark = source.high_watermark().await?;
        Ok(Cursor {
            high_watermark,
            source,
            at,
            // Only a position that names the partition can show a gap in it. A reader at the end has left the beginning.
            floating: floating && !self.skips_trimmed && at.offset < high_watermark,
        })
    }
}

/// Where a read begins, as clients write it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum From {
    /// The same in every partition.
    Every(Begin),
    /// At this offset in every partition.
    At(FetchPosition),
    /// At an offset of its own in each; partitions that are not named begin at their beginning.
    Each(Vec<(Partition, FetchPosition)>),
}

impl From {
    /// `earliest`, `latest`, `OFFSET`, a time or `PARTITION:OFFSET,...`.
    pub(crate) fn parse(text: &str, now: Timestamp) -> Result<Self, ApiError> {
        let refused = || {
            let (shown, why) = (cut(text), why_no_position(text));
            ApiError::invalid(format!("{shown:?} is not a position: {why}"))
        };
        match text.to_ascii_lowercase().as_str() {
            "earliest" => return Ok(Self::Every(Begin::Earliest)),
            "latest" => return Ok(Self::Every(Begin::Latest)),
            _ => {}
        }
        if let Some(at) = FetchPosition::parse(text) {
            return Ok(Self::At(at));
        }
        if let Some(time) = parse_time(text, now) {
            return Ok(Self::Every(Begin::Timestamp(time)));
        }
        let (mut each, mut named) = (Vec::new(), BTreeSet::new());
        for part in compact::expand(text).split(',') {
            let (partition, at) = part.split_once(':').ok_or_else(refused)?;
            let partition = Partition(plain_number(partition).ok_or_else(refused)?);
            if !named.insert(partition) {
                return Err(refused());
            }
            each.push((partition, FetchPosition::parse(at).ok_or_else(refused)?));
        }
        Ok(Self::Each(each))
    }

    /// Lets the position in a whole topic serve for one partition, as long as nothing was read from the others.
    pub(crate) fn narrow_to(&mut self, partition: Partition) {
        if let Self::Each(each) = self
            && each.iter().any(|(named, _)| *named == partition)
        {
            each.retain(|(named, at)| *named == partition || at.offset != Offset::ZERO);
        }
    }

    /// The offset that it names for a partition.
    fn of(&self, partition: Partition) -> Option<FetchPosition> {
        match self {
            Self::Every(_) => None,
            Self::At(at) => Some(*at),
            Self::Each(each) => {
                let mut each = each.iter();
                each.find(|(named, _)| *named == partition)
                    .map(|(_, at)| *at)
            }
        }
    }

    /// Where that is in a partition now, and whether it is its beginning.
    async fn resolve(
        &self,
        features: &Features,
        topic: &TopicName,
        source: &Source,
    ) -> Result<(FetchPosition, bool), FetchError> {
        let partition = source.partition();
        if let Some(at) = self.of(partition) {
            source.check_position(at).await?;
            return Ok((at, false));
        }
        let begin = match self {
            Self::Every(begin) => *begin,
            _ => Begin::Earliest,
        };
        let mut at = source.position_at(source.resolve(begin).await?);
        // The reader may keep it for long: by the reign of the record before it is told when that one is gone.
        if begin != Begin::Earliest
            && let Some(before) = at.offset.0.checked_sub(1)
            && let Ok(read) = features
                .reader
                .fetch(topic, partition, Offset(before), 1)
                .await
        {
            at.epoch = read.next.epoch.or(at.epoch);
        }
        Ok((at, begin == Begin::Earliest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::types::{LeaderEpoch, Timestamp};

    #[test]
    fn positions_are_read_as_clients_write_them() {
        let read = |offset, epoch| FetchPosition {
            offset: Offset(offset),
            epoch: Some(LeaderEpoch(epoch)),
        };
        let at = |offset| Ok(From::At(Offset(offset).into()));
        let time = |ms| Ok(From::Every(Begin::Timestamp(Timestamp(ms))));
        let each = |pairs: &[(u32, u64)]| {
            Ok(From::Each(
                pairs
                    .iter()
                    .map(|(p, o)| (Partition(*p), Offset(*o).into()))
                    .collect(),
            ))
        };
        for (text, wanted) in [
            ("earliest", Ok(From::Every(Begin::Earliest))),
            ("latest", Ok(From::Every(Begin::Latest))),
            ("0", at(0)),
            ("18446744073709551615", at(u64::MAX)),
            ("timestamp:17", time(17)),
            ("timestamp:1970-01-01T00:00:01Z", time(1000)),
            ("0:17,1:4", each(&[(0, 17), (1, 4)])),
            ("17@3", Ok(From::At(read(17, 3)))),
            ("1:4@2", Ok(From::Each(vec![(Partition(1), read(4, 2))]))),
            ("17@", Err(())),
            ("17@+3", Err(())),
            ("17@3@4", Err(())),
            ("", Err(())),
            ("-1", Err(())),
            ("+1", Err(())),
            ("1e3", Err(())),
            ("18446744073709551616", Err(())),
            ("timestamp:-1", Err(())),
            ("timestamp:9223372036854775808", Err(())),
            ("0:1,0:2", Err(())),
            ("0:1,", Err(())),
            ("4294967296:1", Err(())),
            ("Latest", Ok(From::Every(Begin::Latest))),
            ("1970-01-02", time(86_400_000)),
            ("timestamp:1700000000", Err(())),
        ] {
            assert_eq!(
                From::parse(text, Timestamp(1_800_000_000_000)).map_err(|_| ()),
                wanted,
                "{text:?}"
            );
        }
    }
}

//! The id of a group's server-sent event, from which a client that reconnects goes on.

use std::collections::BTreeMap;

use super::groups::member;
use crate::error::ApiError;
use crate::extract::cut;
use pilgrimage_broker::Place;
use pilgrimage_core::types::{Offset, Partition, TopicName};
use pilgrimage_engine::group::MemberId;

/// Who reads, and what it has had: `MEMBER.GENERATION`, and for each topic `;TOPIC/` and
/// `PARTITION:OFFSET` of each of its partitions, with commas between them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Cursor {
    pub(super) member: Option<(MemberId, u64)>,
    pub(super) had: BTreeMap<(TopicName, Partition), Offset>,
}

impl Cursor {
    pub(super) fn parse(text: &str) -> Result<Self, ApiError> {
        let parts = || {
            let mut parts = text.split(';');
            let (id, generation) = parts.next()?.split_once('.')?;
            let mut had = BTreeMap::new();
            for part in parts {
                let (topic, places) = part.rsplit_once('/')?;
                let topic: TopicName = topic.parse().ok()?;
                for place in places.split(',') {
                    let (partition, offset) = place.split_once(':')?;
                    let place = (topic.clone(), Partition(partition.parse().ok()?));
                    had.insert(place, Offset(offset.parse().ok()?));
                }
            }
            let member = Some((member(id).ok()?, generation.parse().ok()?));
            Some(Self { member, had })
        };
        parts().ok_or_else(|| {
            ApiError::invalid(format!(
                "Last-Event-ID {:?} is not an event id of this group",
                cut(text)
            ))
        })
    }

    pub(super) fn places(&self) -> Vec<Place> {
        let had = self.had.iter().map(|((topic, partition), offset)| Place {
            topic: topic.clone(),
            partition: *partition,
            offset: *offset,
            from: None,
        });
        had.collect()
    }
}

impl std::fmt::Display for Cursor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (id, generation) = self.member.unwrap_or((MemberId(0), 0));
        write!(f, "{id}.{generation}")?;
        let mut last = None;
        for ((topic, partition), offset) in &self.had {
            match last.replace(topic) == Some(topic) {
                true => write!(f, ",{partition}:{offset}")?,
                false => write!(f, ";{topic}/{partition}:{offset}")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_member_has_had_comes_back_as_it_was_told() {
        let cursor = Cursor {
            member: Some((MemberId(17), 4)),
            had: BTreeMap::from([
                (("a.b-c_1".parse().unwrap(), Partition(0)), Offset(7)),
                (("d".parse().unwrap(), Partition(0)), Offset(3)),
                (("d".parse().unwrap(), Partition(12)), Offset(0)),
            ]),
        };
        let text = "0000000000000011.4;a.b-c_1/0:7;d/0:3,12:0";
        assert_eq!(cursor.to_string(), text);
        assert_eq!(Cursor::parse(text).unwrap(), cursor);
        for bad in [
            "",
            "x",
            "1",
            "1.2;a",
            "1.2;a/0",
            "1.2;a/0:x",
            "1.2;/0:1",
            "1.2;a/-1:1",
        ] {
            assert!(Cursor::parse(bad).is_err(), "{bad:?}");
        }
    }
}

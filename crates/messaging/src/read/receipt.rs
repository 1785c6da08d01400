//! The text with which a caller of `/consume` confirms a message.

use std::fmt;

use pilgrimage_core::types::{FetchPosition, Offset, Partition, TopicId};

/// The move of a position past one message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Receipt {
    pub(super) topic: TopicId,
    /// Where the message is.
    pub partition: Partition,
    pub(super) before: Offset,
    pub(super) after: FetchPosition,
}

impl Receipt {
    /// None unless a receipt is displayed as `text`.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(4, '.');
        let topic = TopicId(parts.next()?.parse().ok()?);
        let partition = Partition(parts.next()?.parse().ok()?);
        let before = Offset(parts.next()?.parse().ok()?);
        let after = FetchPosition::parse(parts.next()?)?;
        (before < after.offset).then_some(Self {
            topic,
            partition,
            before,
            after,
        })
    }
}

impl fmt::Display for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (topic, partition) = (self.topic, self.partition);
        write!(f, "{topic}.{partition}.{}.{}", self.before, self.after)
    }
}

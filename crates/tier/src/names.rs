//! The names of a partition's objects. Pure.

use std::fmt;

use pilgrimage_core::types::{Partition, TopicId};

pub(crate) const TOPICS: &str = "topics";

/// The prefix that holds the objects of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Dir {
    pub topic: TopicId,
    pub partition: Partition,
}

impl Dir {
    pub(crate) fn path(&self, name: &str) -> String {
        format!("{self}/{name}")
    }
}

impl fmt::Display for Dir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{TOPICS}/{}/{}", self.topic, self.partition)
    }
}

/// Which upload wrote an object. Later uploads have greater stamps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Stamp {
    pub(crate) generation: u64,
    pub(crate) sequence: u64,
}

impl Stamp {
    /// `attempt` is random, so that a late write of a failed attempt overwrites nothing.
    pub(crate) fn name(self, attempt: u32, index: u32, kind: &str) -> String {
        let (generation, sequence) = (self.generation, self.sequence);
        format!("{generation:04}-{sequence:010}-{attempt:08x}-{index}.{kind}")
    }
}

/// The directory, the name and the stamp in a path. None if we did not write it.
pub(crate) fn parse(path: &str) -> Option<(Dir, &str, Stamp)> {
    let mut parts = path.strip_prefix(TOPICS)?.strip_prefix('/')?.splitn(3, '/');
    let dir = Dir {
        topic: TopicId(parts.next()?.parse().ok()?),
        partition: Partition(parts.next()?.parse().ok()?),
    };
    let name = parts.next().filter(|name| !name.contains('/'))?;
    let mut numbers = name.split('-').map(str::parse);
    let stamp = Stamp {
        generation: numbers.next()?.ok()?,
        sequence: numbers.next()?.ok()?,
    };
    Some((dir, name, stamp))
}

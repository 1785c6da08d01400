//! The priorities of jobs, and the topics that hold them (PROTOCOL Q33).

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{InvalidName, TopicId, TopicName};

/// The priority of a job. A due job goes before all those of the later ones in this list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "their names describe them")]
pub enum Priority {
    Critical,
    High,
    Normal,
    Low,
}

impl Priority {
    /// The highest first.
    pub const ALL: [Self; 4] = [Self::Critical, Self::High, Self::Normal, Self::Low];
    /// Those that have a topic of their own.
    pub const WITH_TOPIC: [Self; 3] = [Self::Critical, Self::High, Self::Low];

    /// The value as it is written in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::High => "high",
            Self::Normal => "normal",
            Self::Low => "low",
        }
    }

    /// The name of the topic for this priority in the queue that is named after the topic `base`.
    pub fn topic(self, base: &str) -> Result<TopicName, InvalidName> {
        match self {
            Self::Normal => base.parse(),
            _ => format!("{base}.{self}").parse(),
        }
    }

    /// The base and the priority that a topic of this name has, if it is a [`PriorityTopic`].
    pub fn split(topic: &str) -> Option<(&str, Self)> {
        let (base, suffix) = topic.rsplit_once('.')?;
        let mut all = Self::WITH_TOPIC.into_iter();
        Some((base, all.find(|it| it.as_str() == suffix)?))
    }
}

impl fmt::Display for Priority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Marks a topic that a node has created for the jobs of one priority. Its name alone makes no topic one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PriorityTopic {
    /// Its id.
    pub id: TopicId,
    /// Its name.
    pub topic: TopicName,
    /// The topic with the queue's name, whose rights, settings and schema it shares.
    pub base: TopicId,
}

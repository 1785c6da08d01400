//! The requests and responses of KIP-848.

use std::collections::{BTreeMap, BTreeSet};

use pilgrimage_core::types::{Partition, TopicId, TopicName, limits};
use regex_lite::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};

use super::{ASSIGNOR, LEAVE_STATIC, RANGE_ASSIGNOR};
use crate::group::Subscription;
use crate::group::classic::Refusal;

/// Most memory of a compiled expression, which also bounds the time of a match.
const COMPILED_REGEX_BYTES: usize = 128 * 1024;

/// Partitions by topic.
pub type Partitions = BTreeMap<TopicId, BTreeSet<Partition>>;

/// A subscription by regular expression.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Pattern {
    /// It must match a topic's whole name. An empty one ends the subscription.
    #[serde(rename = "r")]
    pub regex: String,
    /// The topics that the member may read.
    #[serde(rename = "s")]
    pub scope: Subscription,
}

impl Pattern {
    pub(super) fn compile(&self) -> Result<Regex, Refusal> {
        let max = limits::SUBSCRIPTION_REGEX_BYTES;
        if max < self.regex.len() {
            return Err(Refusal::InvalidRegex(format!(
                "it has more than {max} bytes"
            )));
        }
        let build = |regex: &str| {
            let built = RegexBuilder::new(regex)
                .size_limit(COMPILED_REGEX_BYTES)
                .build();
            built.map_err(|error| Refusal::InvalidRegex(error.to_string()))
        };
        // Alone first, because the parentheses around it could balance its own.
        build(&self.regex)?;
        build(&format!("^(?:{})$", self.regex))
    }
}

/// A member joins, stays or leaves. After the join, `None` means unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Heartbeat {
    /// The member id, which the client has chosen.
    pub member: String,
    /// The epoch of its last response; 0 to join, -1 to leave, -2 for a static member that will be back.
    pub epoch: i32,
    /// The name of a static member.
    pub instance: Option<String>,
    /// The client's name for itself.
    pub client_id: String,
    /// The client's address.
    pub host: String,
    /// How long it may take to give up a partition.
    pub rebalance_timeout_ms: Option<u32>,
    /// The topics that it subscribes to by name.
    pub topics: Option<BTreeSet<TopicName>>,
    /// Those that it subscribes to by regular expression.
    pub pattern: Option<Pattern>,
    /// The assignor that it asks for.
    pub assignor: Option<String>,
    /// The partitions that it has.
    pub owned: Option<Partitions>,
}

impl Heartbeat {
    pub(super) fn validate(&self) -> Result<(), Refusal> {
        let mut ids = self.instance.iter().chain([&self.member]);
        if !ids.all(|id| (1..=limits::CLASSIC_NAME_BYTES).contains(&id.len())) {
            let why = "a member id or instance id has 1 to 255 bytes";
            return Err(Refusal::InvalidHeartbeat(why));
        }
        if self.epoch < LEAVE_STATIC {
            return Err(Refusal::InvalidHeartbeat("a member epoch is at least -2"));
        }
        if !matches!(
            self.assignor.as_deref(),
            None | Some(ASSIGNOR | RANGE_ASSIGNOR)
        ) {
            return Err(Refusal::UnsupportedAssignor);
        }
        self.pattern
            .iter()
            .try_for_each(|it| it.compile().map(drop))
    }
}

/// The response to a heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assigned {
    /// The member's epoch from now on.
    pub epoch: i32,
    /// When to send the next heartbeat.
    pub interval_ms: i32,
    /// The partitions that it may read; none if they are unchanged. It must give up all others.
    pub partitions: Option<Partitions>,
}

/// A group whose members use KIP-848.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Described {
    /// Whether every member has the partitions that it is to have.
    pub is_stable: bool,
    /// The epoch that members get with their next heartbeat.
    pub epoch: i32,
    /// The assignor in use.
    pub assignor: &'static str,
    /// The members.
    pub members: Vec<DescribedMember>,
    /// The names of the assigned topics.
    pub names: BTreeMap<TopicId, TopicName>,
}

/// A member of such a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedMember {
    /// The member id.
    pub member: String,
    /// The name of a static member.
    pub instance: Option<String>,
    /// Whether it uses the classic protocol.
    pub is_classic: bool,
    /// The last epoch that it has confirmed.
    pub epoch: i32,
    /// The client's name for itself.
    pub client_id: String,
    /// The client's address.
    pub host: String,
    /// The topics that it subscribes to by name.
    pub topics: BTreeSet<TopicName>,
    /// The regular expression that it subscribes with.
    pub regex: Option<String>,
    /// Its partitions, including those that it is to give up.
    pub owned: Partitions,
    /// The partitions that it is to have.
    pub target: Partitions,
}

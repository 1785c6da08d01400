//! The stored form of a member that uses KIP-848.

use std::collections::BTreeSet;

use pilgrimage_core::types::{Shape, TopicName, limits};
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_128;

use super::mixed::ClassicMember;
use super::{Heartbeat, Pattern, RANGE_ASSIGNOR, SESSION_MS};
use crate::group::classic::{Refusal, client_text, printable};
use crate::group::state::Member;
use crate::group::{Group, MemberId, Start, Subscription, Topics};

/// What such a member has beyond one that uses HTTP.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(in crate::group) struct Consumer {
    /// The id that the client chose.
    #[serde(rename = "i")]
    pub(super) id: String,
    #[serde(rename = "c")]
    pub(super) client_id: String,
    #[serde(rename = "h")]
    pub(super) host: String,
    #[serde(rename = "r")]
    pub(super) rebalance_ms: u64,
    #[serde(rename = "w")]
    pub(in crate::group) wanted: Wanted,
    /// A static member whose process has ended. It keeps its partitions until its session ends.
    #[serde(rename = "l", default, skip_serializing_if = "std::ops::Not::not")]
    has_left: bool,
    /// It asks for the `range` assignor.
    #[serde(rename = "a", default, skip_serializing_if = "std::ops::Not::not")]
    wants_range: bool,
    /// Present if the member itself uses the classic protocol.
    #[serde(rename = "k", default, skip_serializing_if = "Option::is_none")]
    pub(super) classic: Option<ClassicMember>,
}

/// Its subscription. A [`Subscription`] has fewer names and no regular expression, and only shows this one over HTTP.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::group) struct Wanted {
    #[serde(rename = "t")]
    pub(super) topics: BTreeSet<TopicName>,
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    pub(super) pattern: Option<Pattern>,
}

impl Wanted {
    pub(in crate::group) fn has_pattern(&self) -> bool {
        self.pattern.is_some()
    }

    /// Those of `topics` that it asks for; some of them twice.
    pub(in crate::group) fn find<'a>(
        &'a self,
        topics: &'a Topics,
    ) -> Vec<(&'a TopicName, &'a Shape)> {
        let named = self.topics.iter();
        let mut found: Vec<_> = named.filter_map(|it| topics.get_key_value(it)).collect();
        if let Some(pattern) = &self.pattern
            && let Ok(regex) = pattern.compile()
        {
            let readable = pattern.scope.find(topics);
            found.extend(readable.filter(|(name, _)| regex.is_match(name.as_str())));
        }
        found
    }
}

/// Our id for the member id that a client chose.
pub(in crate::group) fn member_id(id: &str) -> MemberId {
    MemberId(XxHash3_128::oneshot(id.as_bytes()) as u64)
}

/// Roughly the bytes that these members, apart from one, add to the stored group.
pub(in crate::group) fn stored_bytes(group: &Group, except: Option<MemberId>) -> usize {
    let members = group.members.iter().filter(|(id, _)| Some(**id) != except);
    members.map(|(_, member)| member.consumer_bytes()).sum()
}

impl Member {
    /// The member that a join in this generation describes.
    pub(super) fn joining(
        join: &Heartbeat,
        generation: u64,
        predecessor: Option<MemberId>,
    ) -> Result<Self, Refusal> {
        let subscribes = join.topics.is_some() || join.pattern.is_some();
        let mut owned = join.owned.iter().flat_map(|it| it.values());
        if join.rebalance_timeout_ms.is_none() || !subscribes || owned.any(|it| !it.is_empty()) {
            let why = "a member joins with a rebalance timeout, a subscription and no partitions";
            return Err(Refusal::InvalidHeartbeat(why));
        }
        let consumer = Consumer {
            id: join.member.clone(),
            client_id: printable(&join.client_id),
            host: printable(&join.host),
            rebalance_ms: 0,
            wanted: Wanted::default(),
            has_left: false,
            wants_range: false,
            classic: None,
        };
        let member = Self {
            joined: generation,
            instance: join.instance.clone(),
            replaced: Vec::from_iter(predecessor),
            client: Some(client_text(&consumer.client_id, &consumer.host)),
            subscription: Subscription::default(),
            session_ms: SESSION_MS,
            start: Start::default(),
            consumer: Some(Box::new(consumer)),
            owns: BTreeSet::new(),
        };
        Ok(member.updated(join).unwrap_or(member))
    }

    /// With the settings of a heartbeat; none if they change nothing.
    pub(super) fn updated(&self, heartbeat: &Heartbeat) -> Option<Self> {
        let mut consumer = self.consumer.clone()?;
        if let Some(ms) = heartbeat.rebalance_timeout_ms {
            consumer.rebalance_ms = ms.into();
        }
        if let Some(topics) = &heartbeat.topics {
            consumer.wanted.topics.clone_from(topics);
        }
        if let Some(pattern) = &heartbeat.pattern {
            consumer.wanted.pattern = (!pattern.regex.is_empty()).then(|| pattern.clone());
        }
        if let Some(assignor) = &heartbeat.assignor {
            consumer.wants_range = assignor == RANGE_ASSIGNOR;
        }
        if self.consumer.as_ref() == Some(&consumer) {
            return None;
        }
        let shown = consumer.wanted.topics.iter().map(ToString::to_string);
        let shown: Vec<_> = shown.take(limits::SUBSCRIPTION_TOPICS).collect();
        Some(Self {
            subscription: shown.try_into().unwrap_or_default(),
            consumer: Some(consumer),
            ..self.clone()
        })
    }

    /// As a static member whose process has ended.
    pub(super) fn leaving(mut self) -> Self {
        if let Some(consumer) = &mut self.consumer {
            consumer.has_left = true;
        }
        self
    }

    pub(super) fn has_left(&self) -> bool {
        self.consumer.as_ref().is_some_and(|it| it.has_left)
    }

    pub(in crate::group) fn wants_range(&self) -> bool {
        self.consumer.as_ref().is_some_and(|it| it.wants_range)
    }

    /// Text counts twice, because it is stored twice or JSON may escape it.
    pub(in crate::group) fn consumer_bytes(&self) -> usize {
        let Some(consumer) = &self.consumer else {
            return 0;
        };
        let Wanted { topics, pattern } = &consumer.wanted;
        let names = topics.iter().map(|name| name.as_str().len() + 2);
        let pattern = pattern.as_ref().and_then(|it| serde_json::to_vec(it).ok());
        let texts = [&consumer.id, &consumer.client_id, &consumer.host];
        let texts = texts.into_iter().chain(&self.instance).map(String::len);
        2 * names.chain(texts).sum::<usize>()
            + pattern.map_or(0, |json| json.len())
            + self.classic().map_or(0, ClassicMember::bytes)
    }
}

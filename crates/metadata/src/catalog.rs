//! The catalog: replicated keys and values that the layers above define, changed by compare-and-set.
//!
//! The proposer applies its feature's rules and names the entry that its decision rests on. The state machine
//! only compares and writes, so a new feature needs no new command.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::chunked::ChunkedMap;
use pilgrimage_core::types::TopicId;

/// Entries under `topic/<id>/` exist only as long as their topic.
const TOPIC_PREFIX: &str = "topic/";

/// A key with its value; none if it is absent or deleted.
pub type CatalogEntry = (String, Option<Arc<str>>);

/// The entries at one moment.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Catalog(pub(super) ChunkedMap<String, Arc<str>>);

impl Catalog {
    /// The entry that every change of a push subscription replaces.
    pub const SUBSCRIPTIONS: &str = "subscription/revision";
    /// The entry that every change of a schedule replaces.
    pub const SCHEDULES: &str = "schedule/revision";
    /// The entry that every start of an SQS move task replaces.
    pub const MOVE_TASKS: &str = "move-task/revision";

    /// Whether subscriptions, schedules, move tasks, users, ACLs or slow nodes differ, or encryption was switched on. Only such changes of
    /// the catalog wake the watchers of the view.
    pub(super) fn wakes_watchers(&self, before: &Self) -> bool {
        let keys = [
            Self::SUBSCRIPTIONS,
            Self::SCHEDULES,
            Self::MOVE_TASKS,
            super::slow_nodes::KEY,
            pilgrimage_core::auth::directory::REVISION,
        ];
        let is_encrypted = |catalog: &Self| catalog.get(super::data_keys::STATE).is_some();
        keys.iter().any(|key| self.get(key) != before.get(key))
            || is_encrypted(self) != is_encrypted(before)
    }

    /// Whether a node of this cluster has ever started with authentication. Unlike the users, this needs no parsing,
    /// so an entry that cannot be read does not hide it.
    pub fn was_secured(&self) -> bool {
        self.get("auth/initialized").is_some()
    }

    /// The key of an entry that is deleted with its topic, and cannot be written without it.
    pub fn topic_key(topic: TopicId, name: &str) -> String {
        let mut buffer = [0; 36];
        let id: &str = topic.0.hyphenated().encode_lower(&mut buffer);
        [TOPIC_PREFIX, id, "/", name].concat()
    }

    /// The value under a [`topic_key`](Self::topic_key). Every write looks one up, so a short key stays on the stack.
    pub fn topic_entry(&self, topic: TopicId, name: &str) -> Option<&Arc<str>> {
        const ID_END: usize = TOPIC_PREFIX.len() + 36;
        let mut buffer = [b'/'; 64];
        let Some(key) = buffer.get_mut(..=ID_END + name.len()) else {
            return self.get(&Self::topic_key(topic, name));
        };
        key[..TOPIC_PREFIX.len()].copy_from_slice(TOPIC_PREFIX.as_bytes());
        topic
            .0
            .hyphenated()
            .encode_lower(&mut key[TOPIC_PREFIX.len()..]);
        key[ID_END + 1..].copy_from_slice(name.as_bytes());
        self.get(std::str::from_utf8(key).ok()?)
    }

    /// The topic of a key made by [`topic_key`](Self::topic_key).
    pub(super) fn topic_of(key: &str) -> Option<TopicId> {
        let (id, _) = key.strip_prefix(TOPIC_PREFIX)?.split_once('/')?;
        id.parse().ok().map(TopicId)
    }

    /// A copy with these writes, for a dry run.
    pub fn with_writes(&self, writes: Vec<CatalogEntry>) -> Arc<Self> {
        let mut copy = self.clone();
        for (key, value) in writes {
            match value {
                Some(value) => copy.0.insert(key, value),
                None => copy.0.remove(&key),
            };
        }
        Arc::new(copy)
    }

    pub fn is_empty(&self) -> bool {
        self.0.len() == 0
    }

    pub fn get(&self, key: &str) -> Option<&Arc<str>> {
        self.0.get_borrowed(key)
    }

    /// The entries whose keys start with `prefix`, last first.
    pub fn under_reversed(&self, prefix: String) -> impl Iterator<Item = (&str, &str)> {
        let end = prefix.clone();
        self.0
            .entries_before(move |key| *key < end || key.starts_with(&end))
            .take_while(move |(key, _)| key.starts_with(&prefix))
            .map(|(key, value)| (key.as_str(), &**value))
    }

    /// The entries whose keys start with `prefix`, in order.
    pub fn under(&self, prefix: impl Into<String>) -> impl Iterator<Item = (&str, &str)> {
        let prefix = prefix.into();
        let entries = self.0.entries_from(&prefix);
        entries
            .take_while(move |(key, _)| key.starts_with(&prefix))
            .map(|(key, value)| (key.as_str(), &**value))
    }

    /// The value of the entry `name` of each topic that has one.
    pub fn of_all_topics<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let is_named = move |key: &str| key.splitn(3, '/').nth(2) == Some(name);
        let entries = self.under(TOPIC_PREFIX);
        entries.filter_map(move |(key, value)| is_named(key).then_some(value))
    }

    /// The topics that have an entry of their own.
    pub fn topics(&self) -> std::collections::BTreeSet<TopicId> {
        let entries = self.under(TOPIC_PREFIX);
        entries.filter_map(|(key, _)| Self::topic_of(key)).collect()
    }
}

/// Writes that happen together, and only if an entry still has the value that the proposer saw.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogEdit {
    pub expected: CatalogEntry,
    pub writes: Vec<CatalogEntry>,
}

impl CatalogEdit {
    /// Whether it deletes entries, and writes no other than its guard.
    pub(super) fn only_deletes(&self) -> bool {
        let mut stored = self.writes.iter().filter(|(_, value)| value.is_some());
        stored.clone().count() < self.writes.len() && stored.all(|(key, _)| *key == self.expected.0)
    }

    pub(super) fn bytes(&self) -> usize {
        let size = |(key, value): &CatalogEntry| key.len() + value.as_deref().map_or(0, str::len);
        self.writes.iter().map(size).sum()
    }
}

// Values include signing keys and password hashes, which must reach no log.
impl std::fmt::Debug for Catalog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Catalog({} entries)", self.0.len())
    }
}

impl std::fmt::Debug for CatalogEdit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "CatalogEdit({} writes)", self.writes.len())
    }
}

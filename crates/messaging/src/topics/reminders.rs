//! Marks the topics with reminders, whose keys must keep one partition and one form (PROTOCOL Q16).

use std::sync::Arc;

use pilgrimage_core::types::{Timestamp, TopicId};
use pilgrimage_metadata::{Catalog, CatalogEntry};

/// The catalog entry that gives a topic's keys one form for `latest_per_key`. It restricts what the topic accepts, so
/// it takes `alter` on the topic. Its value is the time at which a key was last found in the wrong partition, or 0.
pub(crate) fn reminders_entry(topic: TopicId) -> String {
    Catalog::topic_key(topic, "reminders")
}

/// Takes the place of that entry in a topic whose keys stay as they are written.
pub(crate) fn readers_entry(topic: TopicId) -> String {
    Catalog::topic_key(topic, "reminder-readers")
}

pub(crate) fn has_one_key_form(catalog: &Catalog, topic: TopicId) -> bool {
    catalog.get(&reminders_entry(topic)).is_some()
}

/// The value of the entry that the topic has.
pub(crate) fn misplaced_at(catalog: &Catalog, topic: TopicId) -> Option<Timestamp> {
    let value = catalog.get(&reminders_entry(topic));
    let value = value.or_else(|| catalog.get(&readers_entry(topic)))?;
    value.parse().ok().map(Timestamp)
}

/// The writes that give the topic one of the two entries.
pub(crate) fn mark_writes(
    catalog: &Catalog,
    topic: TopicId,
    one_form: bool,
    misplaced: Timestamp,
) -> Vec<CatalogEntry> {
    let latest = misplaced_at(catalog, topic).map_or(misplaced, |it| it.max(misplaced));
    let value: Arc<str> = latest.0.to_string().into();
    let mut writes = vec![
        (reminders_entry(topic), one_form.then(|| value.clone())),
        (readers_entry(topic), (!one_form).then_some(value)),
    ];
    writes.retain(|(key, value)| catalog.get(key) != value.as_ref());
    writes
}

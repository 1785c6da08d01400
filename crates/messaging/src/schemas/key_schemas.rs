//! The key forms that topics have recorded, and the schemas that those need.

use super::{Stored, TOPIC_SCHEMA, TopicSchema};
use pilgrimage_core::types::TopicId;
use pilgrimage_metadata::{Catalog, View};
use pilgrimage_schema::key_form::KeyForm;
use pilgrimage_schema::{Registry, RegistryError, SubjectName};

/// The catalog entry that holds the form. A topic that becomes compacted finds its form again.
pub(crate) fn form_entry(topic: TopicId, is_compacted: bool) -> String {
    let name = if is_compacted { "key-form" } else { "key-id" };
    Catalog::topic_key(topic, name)
}

pub(crate) fn form_in(catalog: &Catalog, entry: &str) -> Option<KeyForm> {
    serde_json::from_str(catalog.get(entry)?).ok()
}

/// The context and the id of the schema in which a compacted topic keeps its keys.
pub(crate) fn key_schema(catalog: &Catalog, topic: TopicId) -> Option<(String, u32)> {
    let form = form_in(catalog, &form_entry(topic, true))?;
    let binding = catalog.get(&Catalog::topic_key(topic, TOPIC_SCHEMA))?;
    let bound = serde_json::from_str::<TopicSchema>(binding).ok()?.key?;
    let subject = SubjectName::parse(&bound.subject).ok()?;
    Some((subject.context().to_owned(), form.id))
}

/// Whether a topic that is not compacted has this key subject. Its encoded keys follow the latest version.
pub(super) fn decides_key_ids(view: &View, subject: &SubjectName) -> bool {
    view.catalog.topics().into_iter().any(|topic| {
        let binding = Catalog::topic_key(topic, TOPIC_SCHEMA);
        let bound = view.catalog.parsed::<TopicSchema>(&binding);
        let key = bound.and_then(|it| it.key);
        key.is_some_and(|it| it.subject == subject.as_str()) && !view.cleanup_of(topic).compacts()
    })
}

/// Refuses to delete one version of a subject permanently, or all, if a compacted topic would lose its key schema.
pub(super) fn check_deletion(
    catalog: &Catalog,
    subject: &SubjectName,
    number: Option<u32>,
) -> Result<(), RegistryError> {
    let is_lost = |(context, id): &(String, u32)| {
        let stored = Stored(catalog);
        let mut uses = Registry(&stored).uses(context, *id).peekable();
        uses.peek().is_some()
            && uses.all(|it| it.subject == *subject && number.is_none_or(|one| one == it.number))
    };
    let topics = catalog.topics().into_iter();
    let mut needed = topics.filter_map(|topic| key_schema(catalog, topic));
    let Some((_, id)) = needed.find(is_lost) else {
        return Ok(());
    };
    let message = format!(
        "A compacted topic stores its keys with schema id {id}, and needs it so that equal keys meet. \
         Delete the topic's schema first"
    );
    Err(RegistryError::new(RegistryError::REFERENCED, message))
}

//! Binds topics to subjects. A binding is an entry of the catalog that is deleted with its topic.

use std::sync::Arc;

use uuid::Uuid;

use super::key_forms::has_one_form;
use super::{Enforcement, Part};
use crate::schemas::key_schemas::{form_entry, key_schema};
use crate::schemas::{REVISION, Stored, TOPIC_SCHEMA};
use crate::topics::reminders::{mark_writes, misplaced_at};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Code, Timestamp, TopicId, TopicName};
use pilgrimage_metadata::{Catalog, CatalogEntry, View};
use pilgrimage_node::node::{CatalogError, TopicError};
use pilgrimage_schema::Registry;
use pilgrimage_schema::{SubjectName, TopicSchema};

/// Why the schema of a topic could not be read or changed.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct TopicSchemaError {
    code: Code,
    message: String,
}

impl TopicSchemaError {
    fn new(code: Code, message: impl ToString) -> Self {
        let message = message.to_string();
        Self { code, message }
    }

    /// The code on the wire: `invalid_settings` if a subject is not valid or has no version.
    pub fn code(&self) -> Code {
        self.code
    }
}

impl From<TopicError> for TopicSchemaError {
    fn from(error: TopicError) -> Self {
        Self::new(error.code(), error)
    }
}

impl From<CatalogError> for TopicSchemaError {
    fn from(error: CatalogError) -> Self {
        Self::new(error.code(), error)
    }
}

/// The entry of a topic's binding. The topic of a priority has that of its base, unless it has its own.
fn stored_binding(catalog: &Catalog, topic: TopicId) -> Option<&Arc<str>> {
    let inherited = || catalog.topic_entry(catalog.priority_topic(topic)?.base, TOPIC_SCHEMA);
    catalog.topic_entry(topic, TOPIC_SCHEMA).or_else(inherited)
}

/// The binding of a topic; empty if it has none.
pub(super) fn binding(catalog: &Catalog, topic: TopicId) -> TopicSchema {
    let entry = stored_binding(catalog, topic);
    let parsed = entry.and_then(|json| serde_json::from_str(json).ok());
    parsed.unwrap_or_default()
}

/// The subject that `schema` names for keys or values.
pub(super) fn subject(schema: &TopicSchema, part: Part) -> Option<SubjectName> {
    let bound = match part {
        Part::Key => &schema.key,
        Part::Value => &schema.value,
    };
    SubjectName::parse(&bound.as_ref()?.subject).ok()
}

/// The entry to store for `wanted`, whose subjects must have a version.
fn entry(catalog: &Catalog, wanted: &TopicSchema) -> Result<Arc<str>, TopicSchemaError> {
    let invalid = |message: String| TopicSchemaError::new(Code::InvalidSettings, message);
    if *wanted == TopicSchema::default() {
        let message = r#"name a subject for the value or the key: {"value":{"subject":"NAME"}}"#;
        return Err(invalid(message.into()));
    }
    let mut stored = wanted.clone();
    for bound in stored.key.iter_mut().chain(&mut stored.value) {
        let name = SubjectName::parse(&bound.subject).map_err(|error| invalid(error.message))?;
        if Registry(&Stored(catalog)).latest_id(&name).is_none() {
            return Err(invalid(format!(
                "there is no subject {:?}; register a schema under it first",
                name.as_str()
            )));
        }
        name.as_str().clone_into(&mut bound.subject);
    }
    let json = serde_json::to_string(&stored);
    Ok(json.map_err(|error| invalid(error.to_string()))?.into())
}

impl Enforcement {
    /// The subjects that a topic's records must conform to; empty if it has none.
    pub async fn topic_schema(&self, topic: &TopicName) -> Result<TopicSchema, TopicSchemaError> {
        let id = self.node.existing_topic(topic).await?.entry.id;
        Ok(binding(&*self.node.latest_catalog().await, id))
    }

    /// Binds a topic to subjects, in place of those that it had.
    pub async fn set_topic_schema(
        &self,
        topic: &TopicName,
        schema: &TopicSchema,
    ) -> Result<(), TopicSchemaError> {
        self.bind(topic, Some(schema), None).await
    }

    /// As [`set_topic_schema`](Self::set_topic_schema), and decides whether the keys get one form for `latest_per_key`.
    #[boxed]
    pub async fn set_topic_schema_with_key_form(
        &self,
        topic: &TopicName,
        schema: &TopicSchema,
        one_key_form: bool,
    ) -> Result<(), TopicSchemaError> {
        let compacts = self.node.existing_topic(topic).await?.cleanup.compacts();
        let why = if one_key_form && schema.key.is_none() {
            "needs a key subject"
        } else if compacts && !one_key_form {
            "cannot be false for a compacted topic"
        } else {
            return self.bind(topic, Some(schema), Some(one_key_form)).await;
        };
        Err(TopicSchemaError::new(
            Code::InvalidSettings,
            format!("one_key_form {why}"),
        ))
    }

    /// Whether the topic has a key subject, and does not convert its keys to one form.
    pub(crate) fn accepts_several_key_forms(&self, topic: &TopicName) -> bool {
        let catalog = self.node.store().catalog();
        self.node.find_topic(topic).is_some_and(|topic| {
            binding(&catalog, topic.entry.id).key.is_some() && !has_one_form(&catalog, &topic)
        })
    }

    /// Whether that is so although a queue with `latest_per_key` has consumed the topic.
    pub fn may_miss_reminders(&self, topic: &TopicName) -> bool {
        let (catalog, found) = (self.node.store().catalog(), self.node.find_topic(topic));
        found.is_some_and(|it| misplaced_at(&catalog, it.entry.id).is_some())
            && self.accepts_several_key_forms(topic)
    }

    /// Stops checking the records of a topic.
    pub async fn delete_topic_schema(&self, topic: &TopicName) -> Result<(), TopicSchemaError> {
        self.bind(topic, None, None).await
    }

    /// Binds or unbinds a topic in the draft of a dry run.
    pub fn try_bind(
        &self,
        draft: &mut View,
        topic: TopicId,
        schema: Option<&TopicSchema>,
    ) -> Result<(), TopicSchemaError> {
        let value = schema.map(|it| entry(&draft.catalog, it)).transpose()?;
        let write = (Catalog::topic_key(topic, TOPIC_SCHEMA), value);
        draft.catalog = draft.catalog.with_writes(vec![write]);
        Ok(())
    }

    async fn bind(
        &self,
        topic: &TopicName,
        schema: Option<&TopicSchema>,
        one_key_form: Option<bool>,
    ) -> Result<(), TopicSchemaError> {
        if topic.is_internal() {
            return Err(TopicError::Reserved(topic.clone()).into());
        }
        let id = self.node.existing_topic(topic).await?.entry.id;
        let writes = |catalog: &Catalog| -> Result<Vec<CatalogEntry>, TopicSchemaError> {
            let key = Catalog::topic_key(id, TOPIC_SCHEMA);
            let entry = schema.map(|schema| entry(catalog, schema)).transpose()?;
            let marks = one_key_form.map(|it| mark_writes(catalog, id, it, Timestamp(0)));
            let mut writes = marks.unwrap_or_default();
            if catalog.get(&key) == entry.as_ref() && writes.is_empty() {
                return Ok(writes);
            }
            if let Some(wanted) = schema.and_then(|schema| subject(schema, Part::Key))
                && one_key_form != Some(false)
                && let Some((context, schema_id)) = key_schema(catalog, id)
                && context != wanted.context()
            {
                let message = format!(
                    "topic {topic} stores its keys with schema id {schema_id}, which means another schema in the \
                     context of that key subject; copy the records to a new topic"
                );
                return Err(TopicSchemaError::new(Code::InvalidSettings, message));
            }
            let revision = Some(Uuid::new_v4().to_string().into());
            writes.extend([(key, entry), (REVISION.to_owned(), revision)]);
            // Without a key subject, keys of any form can be written.
            if schema.is_none_or(|schema| schema.key.is_none()) {
                writes.extend([true, false].map(|compacted| (form_entry(id, compacted), None)));
            } else if one_key_form == Some(false) {
                writes.push((form_entry(id, true), None));
            }
            Ok(writes)
        };
        let decide =
            |catalog: Arc<Catalog>| std::future::ready(writes(&catalog).map(|writes| (writes, ())));
        self.node.edit_catalog(REVISION, decide).await?;
        // Writes read the local catalog, so that they need no read barrier.
        self.node.catch_up_all().await.map_err(|node| {
            let message = format!("the change is stored, but node {node} has not confirmed it");
            TopicSchemaError::new(Code::AckTimeout, message)
        })
    }

    /// Whether a topic is bound to a subject, as far as this node knows.
    pub(crate) fn has_schema(&self, topic: TopicId) -> bool {
        let catalog = self.node.store().catalog();
        !catalog.is_empty() && stored_binding(&catalog, topic).is_some()
    }
}

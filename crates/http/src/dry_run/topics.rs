//! Dry runs for topics and their records.

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{Trial, Tried};
use crate::codec::settings;
use crate::error::{ApiError, in_field};
use crate::extract::parse;
use pilgrimage_api::v1::{
    Loss, ObjectKind, RefusalCause, TopicAutoscaling, TopicSchema, loss_rules,
};
use pilgrimage_broker::{SqsEntry, TopicError};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::{
    Offset, Partition, TopicConfig, TopicId, TopicName, TopicPatch, limits,
};
use pilgrimage_schema::SubjectName;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Trim {
    partition: u32,
    before: u64,
}

fn refusal(error: TopicError, patch: &TopicPatch) -> ApiError {
    let (TopicError::Settings(invalid) | TopicError::NeedsForce(invalid)) = &error else {
        return error.into();
    };
    let field = invalid.setting.clone();
    // Settings that a new topic could have are refused because of this topic or this cluster.
    let mut defaults = TopicConfig::default();
    defaults.settings.replication_factor = limits::REPLICATION_FACTOR;
    let cause = match defaults.of_new_topic(patch) {
        Ok(_) => RefusalCause::Cluster,
        Err(_) => RefusalCause::Request,
    };
    ApiError::from(error)
        .with_field(Some(&field))
        .caused_by(cause)
}

impl Trial<'_> {
    /// The topic's name, if the caller has this right to it.
    pub(super) async fn topic(
        &self,
        operation: Operation,
        name: &str,
    ) -> Result<TopicName, ApiError> {
        let topic = TopicName::try_from(name)?;
        self.caller
            .require(operation, Resource::Topic(topic.clone()))
            .await?;
        Ok(topic)
    }

    fn id_of(&self, topic: &TopicName) -> Result<TopicId, ApiError> {
        let id = self.draft.topic(topic).map(|it| it.id);
        id.ok_or_else(|| TopicError::NotFound(topic.clone()).into())
    }

    pub(super) async fn put_topic(&mut self, name: &str, body: &[u8]) -> Tried {
        // This comes first, because the next refusal shows whether the topic exists.
        let topic = self.topic(Operation::Describe, name).await?;
        let needed = match self.draft.topic(&topic) {
            Some(_) => Operation::Alter,
            None => Operation::Create,
        };
        self.topic(needed, name).await?;
        let mut fields: Map<String, Value> = parse(body)?;
        let (schema, autoscaling) = (fields.remove("schema"), fields.remove("autoscaling"));
        if schema.is_some() || autoscaling.is_some() {
            self.topic(Operation::Alter, name).await?;
        }
        let patch: TopicPatch = settings::patch(Value::Object(fields).to_string().as_bytes())?;
        let tried = self.app.topics.try_put(&mut self.draft, &topic, &patch);
        tried.await.map_err(|error| refusal(error, &patch))?;
        if self.is_last {
            self.result.losses = self.app.losses_of_alteration(&topic, &patch).await?;
            let unforced = self.app.topics.check_growth(&topic, &patch).await;
            self.unforced = unforced.err().map(|error| refusal(error, &patch));
        }
        if let Some(schema) = schema {
            let schema = parse(schema.to_string().as_bytes()).map_err(in_field("schema"))?;
            self.bind(&topic, &schema)
                .await
                .map_err(in_field("schema"))?;
        }
        if let Some(autoscaling) = autoscaling {
            self.scale(&topic, &autoscaling, needed == Operation::Alter)
                .await
                .map_err(in_field("autoscaling"))?;
        }
        Ok(())
    }

    /// A binding without subjects stands for its deletion.
    pub(super) async fn rebind(&mut self, name: &str, body: &[u8]) -> Tried {
        let topic = self.topic(Operation::Alter, name).await?;
        let new: TopicSchema = parse(body)?;
        let old = self.app.enforcement.topic_schema(&topic).await?;
        if new != TopicSchema::default() {
            self.bind(&topic, &new).await?;
        }
        for (part, old, new) in [("values", old.value, new.value), ("keys", old.key, new.key)] {
            let detail = match (old.map(|it| it.subject), new.map(|it| it.subject)) {
                (Some(old), None) => format!("stops validating {part} against subject {old}"),
                (old, Some(new)) if old.as_ref() != Some(&new) => {
                    format!("refuses new records whose {part} do not match subject {new}")
                }
                _ => continue,
            };
            self.result.losses.push(Loss::new(detail));
        }
        Ok(())
    }

    async fn bind(&mut self, topic: &TopicName, schema: &TopicSchema) -> Tried {
        for bound in schema.key.iter().chain(&schema.value) {
            self.require_on_subject(Operation::Read, &bound.subject)
                .await?;
        }
        let id = self.id_of(topic)?;
        let mut subjects = schema.key.iter().chain(&schema.value);
        let is_valid = *schema != TopicSchema::default()
            && subjects.all(|it| SubjectName::parse(&it.subject).is_ok());
        let cause = match is_valid {
            true => RefusalCause::Cluster,
            false => RefusalCause::Request,
        };
        let bound = self
            .app
            .enforcement
            .try_bind(&mut self.draft, id, Some(schema));
        bound.map_err(|error| ApiError::from(error).caused_by(cause))
    }

    async fn scale(&mut self, topic: &TopicName, autoscaling: &Value, exists: bool) -> Tried {
        let wanted: TopicAutoscaling = parse(autoscaling.to_string().as_bytes())?;
        let scaling = &self.app.autoscaling;
        scaling.check_max_partitions(&self.draft, topic, wanted.max_partitions)?;
        if self.is_last && exists {
            let settings = |most: Option<u32>| json!({"autoscaling": {"max_partitions": most}});
            let before = settings(scaling.max_partitions(topic).await?);
            let after = settings(wanted.max_partitions);
            let losses = loss_rules::of_changes(ObjectKind::Topic, &before, &after);
            self.result.losses.extend(losses);
        }
        Ok(())
    }

    pub(super) async fn trim(&mut self, name: &str, body: &[u8]) -> Tried {
        let topic = self.topic(Operation::Alter, name).await?;
        let Trim { partition, before } = parse(body)?;
        let losses = self
            .app
            .losses_of_trim(&topic, Partition(partition), Offset(before));
        self.result.losses = losses.await?;
        Ok(())
    }

    pub(super) async fn recover(&mut self, name: &str) -> Tried {
        let topic = self.topic(Operation::Admin, name).await?;
        self.result.losses = self.app.losses_of_recovery(self.id_of(&topic)?);
        Ok(())
    }

    pub(super) async fn abort(&mut self, id: &str) -> Tried {
        if let Some(user) = self.caller.user() {
            user.authorize_transactional_id(Operation::Write, id)
                .await?;
        }
        let loss = self.app.kafka_transactions.loss_of_abort(id).await;
        let loss = loss.map_err(|error| ApiError::new(error.code(), error.to_string()))?;
        self.result.losses.push(loss);
        Ok(())
    }

    /// Later steps see only that the topic no longer binds its subjects.
    pub(super) async fn delete_topic(&mut self, name: &str) -> Tried {
        let topic = self.topic(Operation::Delete, name).await?;
        let id = self.id_of(&topic)?;
        if self.is_last {
            self.result.losses = self.app.losses_of_topic(&topic).await?;
            self.unforced = self
                .app
                .topics
                .check_mirror_deletion(&topic)
                .err()
                .map(Into::into);
        }
        Ok(self.app.enforcement.try_bind(&mut self.draft, id, None)?)
    }

    pub(super) async fn compare_topic(&mut self, name: &str, body: &[u8]) -> Tried {
        let topic = self.topic(Operation::Describe, name).await?;
        let patch: TopicPatch = settings::patch(body)?;
        let id = self.id_of(&topic)?;
        let schema = self.app.enforcement.topic_schema(&topic).await?;
        // Without an object store, every description says `tiered: false`.
        if patch.tiered == Some(self.app.topics.is_untiered(id)) {
            self.result.differs.push("tiered".into());
        }
        let sqs = self.app.topics.sqs();
        for (what, is_set) in [
            ("SQS attributes", sqs.has_profile(&topic)),
            ("SQS tags", sqs.get(id, SqsEntry::Tags).is_some()),
            (
                "one_key_form",
                schema.key.is_some() && sqs.has_reminders(id),
            ),
        ] {
            if is_set {
                self.result.omitted.push(what.into());
            }
        }
        Ok(())
    }

    /// Creates a topic in the draft if it is missing, as a queue, a subscription or a schedule does.
    pub(super) async fn use_topic(&mut self, topic: &TopicName) -> Tried {
        if let Some(user) = self.caller.user() {
            user.authorize_creation(&self.app.topics, topic).await?;
        }
        if self.app.topics.try_ensure(&mut self.draft, topic).await? {
            self.result.creates_topics.push(topic.to_string());
        }
        Ok(())
    }
}

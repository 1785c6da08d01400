//! Dry runs for topics.

use serde_json::{Map, Value};

use super::{Trial, Tried};
use crate::codec::settings;
use crate::error::{ApiError, in_field};
use crate::extract::parse;
use pilgrimage_api::v1::{RefusalCause, TopicAutoscaling, TopicSchema};
use pilgrimage_broker::{SqsEntry, TopicError};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::{TopicConfig, TopicConfigPatch, TopicId, TopicName, limits};
use pilgrimage_schema::SubjectName;

fn refusal(error: TopicError, patch: &TopicConfigPatch) -> ApiError {
    let TopicError::Settings(invalid) = &error else {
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

impl Trial {
    /// The topic's name, if the caller has this right to it.
    async fn topic(&self, operation: Operation, name: &str) -> Result<TopicName, ApiError> {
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
        let patch: TopicConfigPatch =
            settings::patch(Value::Object(fields).to_string().as_bytes())?;
        let tried = self.app.topics.try_put(&mut self.draft, &topic, &patch);
        tried.await.map_err(|error| refusal(error, &patch))?;
        if let Some(schema) = schema {
            self.bind(&topic, schema)
                .await
                .map_err(in_field("schema"))?;
        }
        if let Some(autoscaling) = autoscaling {
            self.scale(&topic, &autoscaling)
                .map_err(in_field("autoscaling"))?;
        }
        Ok(())
    }

    async fn bind(&mut self, topic: &TopicName, schema: Value) -> Tried {
        let schema: TopicSchema = parse(schema.to_string().as_bytes())?;
        for bound in schema.key.iter().chain(&schema.value) {
            self.require_on_subject(Operation::Read, &bound.subject)
                .await?;
        }
        let id = self.id_of(topic)?;
        let mut subjects = schema.key.iter().chain(&schema.value);
        let is_valid = schema != TopicSchema::default()
            && subjects.all(|it| SubjectName::parse(&it.subject).is_ok());
        let cause = match is_valid {
            true => RefusalCause::Cluster,
            false => RefusalCause::Request,
        };
        let bound = self
            .app
            .enforcement
            .try_bind(&mut self.draft, id, Some(&schema));
        bound.map_err(|error| ApiError::from(error).caused_by(cause))
    }

    fn scale(&self, topic: &TopicName, autoscaling: &Value) -> Tried {
        let wanted: TopicAutoscaling = parse(autoscaling.to_string().as_bytes())?;
        let scaling = &self.app.autoscaling;
        Ok(scaling.check_max_partitions(&self.draft, topic, wanted.max_partitions)?)
    }

    /// Later steps see only that the topic no longer binds its subjects.
    pub(super) async fn delete_topic(&mut self, name: &str) -> Tried {
        let topic = self.topic(Operation::Delete, name).await?;
        let id = self.id_of(&topic)?;
        self.app.mirrors.check_deletion(&topic)?;
        Ok(self.app.enforcement.try_bind(&mut self.draft, id, None)?)
    }

    pub(super) async fn compare_topic(&mut self, name: &str, body: &[u8]) -> Tried {
        let topic = self.topic(Operation::Describe, name).await?;
        let patch: TopicConfigPatch = settings::patch(body)?;
        let id = self.id_of(&topic)?;
        let schema = self.app.enforcement.topic_schema(&topic).await?;
        // Without an object store, every description says `tiered: false`.
        if patch.tier.tiered == Some(self.app.topics.is_untiered(id)) {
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

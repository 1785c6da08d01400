//! ACL rules: who may do what to which topics, groups and subjects.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{AuthError, KafkaOperation, names};
use crate::types::TopicName;

/// Whether a rule grants or denies. A matching `deny` wins over every grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Effect {
    /// Grants the operations.
    #[default]
    Allow,
    /// Denies the operations.
    Deny,
}

/// An operation that a rule can name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum AclOperation {
    /// See settings and state. Allowing any other operation allows this one too.
    Describe,
    /// Read a topic's records or a subject's schemas; consume as a group or queue.
    Read,
    /// Append records; register schemas.
    Write,
    /// Create a topic or a queue.
    Create,
    /// Change settings, trim records, reset offsets, redrive dead letters.
    Alter,
    /// Delete a topic, group, queue or subject.
    Delete,
    /// All of the above.
    All,
}

/// The kind of resource that a rule is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum AclResource {
    /// Topics.
    Topic,
    /// Consumer groups and queues, which share one name space.
    #[serde(alias = "queue")]
    Group,
    /// The cluster: its nodes, health and metrics. Its only name is `*`.
    Cluster,
    /// Subjects of the schema registry.
    Subject,
    /// The transactional ids of Kafka producers.
    Transaction,
}

/// One rule of the access control list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct AclRule {
    /// A user's name, `role:NAME` or `oidc:NAME`.
    pub principal: String,
    /// Whether the rule grants or denies.
    pub effect: Effect,
    /// At least one operation.
    pub operations: Vec<AclOperation>,
    /// The kind of resource.
    pub resource: AclResource,
    /// A literal name, or a prefix that ends in `*`.
    pub name: String,
    /// Limits the rule to the Kafka calls of this ACL operation of Kafka, such as `alter_configs`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kafka_operation: Option<String>,
}

impl AclRule {
    /// A rule with these fields.
    pub fn new(
        principal: impl Into<String>,
        effect: Effect,
        operations: impl Into<Vec<AclOperation>>,
        resource: AclResource,
        name: impl Into<String>,
    ) -> Self {
        Self {
            principal: principal.into(),
            effect,
            operations: operations.into(),
            resource,
            name: name.into(),
            kafka_operation: None,
        }
    }
}

impl AclRule {
    /// The rule in its one stored form, so that equal rules get equal ids.
    pub fn normalized(mut self) -> Result<Self, AuthError> {
        let principal = self.principal.trim();
        self.principal = match principal.split_once(':') {
            Some(("role", role)) => format!("role:{}", names::any_role(role)?),
            Some(("oidc", name)) => names::oidc(name)?,
            _ => names::user(principal)?.to_owned(),
        };
        self.operations.sort_unstable();
        self.operations.dedup();
        if self.operations.is_empty() {
            return Err(AuthError::invalid("an ACL needs at least one operation"));
        }
        KafkaOperation::validate(&self)?;
        self.name = self.name.trim().to_owned();
        if self.resource == AclResource::Cluster && self.name != "*" {
            return Err(AuthError::invalid(
                "the name of the cluster resource is \"*\"",
            ));
        }
        let sample = match self.name.strip_suffix('*') {
            Some(prefix) => format!("{prefix}x"),
            None => self.name.clone(),
        };
        let is_valid = match self.resource {
            // Rules are matched with a subject's stored name, which has no `:.:` for the default context.
            AclResource::Subject => {
                (1..=512).contains(&sample.len())
                    && !sample.chars().any(char::is_control)
                    && !sample.starts_with(":.:")
            }
            AclResource::Transaction => {
                (1..=crate::transaction::ID_BYTES).contains(&sample.len())
                    && !sample.chars().any(char::is_control)
            }
            _ => TopicName::try_from(sample.as_str()).is_ok(),
        };
        if !is_valid {
            return Err(AuthError::invalid(
                "an ACL's name is the name of a topic, group, subject or transactional id, or a prefix that ends in \"*\"",
            ));
        }
        let is_internal = self.resource == AclResource::Topic
            && match self.name.strip_suffix('*') {
                Some(prefix) => TopicName::is_internal_prefix(prefix),
                None => TopicName::try_from(sample).is_ok_and(|name| name.is_internal()),
            };
        if is_internal && self.effect == Effect::Allow {
            return Err(AuthError::invalid(
                "internal topics need the admin role; an ACL cannot allow them",
            ));
        }
        Ok(self)
    }
}

/// A rule is stored under the hash of this text, so the text must never change.
impl std::fmt::Display for AclRule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let effect = match self.effect {
            Effect::Allow => "allow",
            Effect::Deny => "deny",
        };
        let operations = self.operations.iter().map(|operation| match operation {
            AclOperation::Describe => "describe",
            AclOperation::Read => "read",
            AclOperation::Write => "write",
            AclOperation::Create => "create",
            AclOperation::Alter => "alter",
            AclOperation::Delete => "delete",
            AclOperation::All => "all",
        });
        let operations = Vec::from_iter(operations).join(",");
        let resource = match self.resource {
            AclResource::Topic => "topic",
            AclResource::Group => "group",
            AclResource::Cluster => "cluster",
            AclResource::Subject => "subject",
            AclResource::Transaction => "transaction",
        };
        let (principal, name) = (&self.principal, &self.name);
        write!(f, "{effect} {principal} to {operations} {resource} {name}")?;
        match &self.kafka_operation {
            Some(operation) => write!(f, ", only as Kafka's {operation}"),
            None => Ok(()),
        }
    }
}

//! Kafka's ACL operations that allow only a part of one of ours.
#![allow(missing_docs, reason = "exported only to our other crates")]

use super::{AclOperation, AclResource, AclRule, AuthError, Effect};

/// A rule with one of these allows the Kafka calls that it names, and nothing else.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KafkaOperation {
    /// Adding partitions.
    Alter,
    AlterConfigs,
    DescribeConfigs,
    /// Allows nothing more, because an idempotent producer needs only `write`.
    IdempotentWrite,
}

impl KafkaOperation {
    pub const ALL: [Self; 4] = [
        Self::Alter,
        Self::AlterConfigs,
        Self::DescribeConfigs,
        Self::IdempotentWrite,
    ];

    /// Its value in [`AclRule::kafka_operation`].
    pub const fn name(self) -> &'static str {
        match self {
            Self::Alter => "alter",
            Self::AlterConfigs => "alter_configs",
            Self::DescribeConfigs => "describe_configs",
            Self::IdempotentWrite => "idempotent_write",
        }
    }

    /// The operation of which it is a part, if it applies to this kind of resource.
    pub const fn part_of(self, resource: AclResource) -> Option<AclOperation> {
        use AclResource::{Cluster, Topic};
        match (self, resource) {
            (Self::Alter | Self::AlterConfigs, Topic) => Some(AclOperation::Alter),
            (Self::DescribeConfigs, Topic | Cluster) => Some(AclOperation::Describe),
            (Self::IdempotentWrite, Cluster) => Some(AclOperation::Write),
            _ => None,
        }
    }

    /// The one that a rule is limited to.
    pub fn of(rule: &AclRule) -> Option<Self> {
        let name = rule.kafka_operation.as_deref()?;
        Self::ALL.into_iter().find(|it| it.name() == name)
    }

    pub(super) const fn bit(self) -> u8 {
        1 << self as u8
    }

    /// The bits of all that it allows. As in Kafka, changing configs includes describing them.
    pub(super) const fn grants(self) -> u8 {
        match self {
            Self::AlterConfigs => self.bit() | Self::DescribeConfigs.bit(),
            _ => self.bit(),
        }
    }

    /// Refuses a rule whose `kafka_operation` does not fit it. A deny would not hold, because HTTP can do the same.
    pub(super) fn validate(rule: &AclRule) -> Result<(), AuthError> {
        let whole = Self::of(rule).and_then(|it| it.part_of(rule.resource));
        let fits = rule.effect == Effect::Allow && whole.is_some_and(|it| rule.operations == [it]);
        match fits || rule.kafka_operation.is_none() {
            true => Ok(()),
            false => Err(AuthError::invalid(
                "kafka_operation limits a rule that allows one operation: alter on a topic to alter or alter_configs, \
                 describe on a topic or the cluster to describe_configs, or write on the cluster to idempotent_write",
            )),
        }
    }
}

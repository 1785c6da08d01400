//! The attributes `RedrivePolicy` and `RedriveAllowPolicy`.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::error::{Kind, Result, invalid};
use super::names::QueueName;
use super::requests::{check_values, within};
use pilgrimage_core::types::{TopicName, limits};

/// The most queues that an allow policy names.
const SOURCES: usize = 10;

/// Where a queue's messages go after too many receives.
pub(crate) struct RedrivePolicy {
    pub(crate) target: TopicName,
    pub(crate) target_arn: String,
    pub(crate) max_receives: u32,
}

impl RedrivePolicy {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase", deny_unknown_fields)]
        struct Policy {
            dead_letter_target_arn: String,
            max_receive_count: Option<Value>,
        }

        check_values(text.as_bytes())?;
        let policy: Policy = serde_json::from_str(text)
            .map_err(|error| invalid(format!("RedrivePolicy: {error}")))?;
        let target = QueueName::from_arn(&policy.dead_letter_target_arn);
        let target = target.ok_or_else(|| {
            invalid("RedrivePolicy: deadLetterTargetArn is not the ARN of a queue")
        })?;
        let count = policy.max_receive_count.map_or(Some(10), |it| {
            it.as_i64().or_else(|| it.as_str()?.parse().ok())
        });
        Ok(Self {
            target: target.topic,
            target_arn: policy.dead_letter_target_arn,
            max_receives: within(
                "RedrivePolicy: maxReceiveCount",
                count.unwrap_or(-1),
                1..=limits::QUEUE_DELIVERIES_MAX,
            )?,
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Permission {
    AllowAll,
    DenyAll,
    ByQueue,
}

/// Which queues may name this one in their redrive policies. It is stored in the form that clients read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct AllowPolicy {
    redrive_permission: Permission,
    #[serde(skip_serializing_if = "Option::is_none")]
    source_queue_arns: Option<Vec<String>>,
}

impl AllowPolicy {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let refuse =
            |why: &str| Kind::InvalidAttributeValue.because(format!("RedriveAllowPolicy: {why}"));
        check_values(text.as_bytes())?;
        let policy: Self = serde_json::from_str(text).map_err(|it| refuse(&it.to_string()))?;
        let arns = policy.source_queue_arns.as_deref().unwrap_or_default();
        if arns.is_empty() == (policy.redrive_permission == Permission::ByQueue) {
            return Err(refuse(
                "byQueue needs sourceQueueArns, and other permissions take none",
            ));
        }
        if SOURCES < arns.len() || arns.iter().any(|it| QueueName::from_arn(it).is_none()) {
            return Err(refuse(&format!(
                "sourceQueueArns has at most {SOURCES} ARNs of queues"
            )));
        }
        Ok(policy)
    }

    pub(crate) fn allows(&self, source: &QueueName) -> bool {
        let mut arns = self.source_queue_arns.iter().flatten();
        self.redrive_permission == Permission::AllowAll
            || arns.any(|it| QueueName::from_arn(it).as_ref() == Some(source))
    }
}

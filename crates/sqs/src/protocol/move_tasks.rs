//! The parameters, handles and descriptions of move tasks.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use super::error::{Result, invalid};
use super::names::QueueName;
use pilgrimage_broker::{MoveStatus, MoveTask};

/// The parameters of `StartMessageMoveTask`.
#[derive(Debug)]
pub(crate) struct StartMove {
    pub(crate) source_arn: String,
    pub(crate) destination_arn: Option<String>,
    pub(crate) rate: Option<u32>,
}

pub(crate) fn queue_in(parameter: &str, arn: &str) -> Result<QueueName> {
    QueueName::from_arn(arn)
        .ok_or_else(|| invalid(format!("{parameter} is not the ARN of a queue")))
}

/// What a `TaskHandle` holds, in Base64.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Handle {
    task_id: Uuid,
    source_arn: String,
}

pub(crate) fn handle_of(task: &MoveTask) -> String {
    let handle = Handle {
        task_id: task.id,
        source_arn: task.source.1.clone(),
    };
    BASE64_STANDARD.encode(json!(handle).to_string())
}

/// The task's queue and id.
pub(crate) fn parse_handle(text: &str) -> Result<(QueueName, Uuid)> {
    let parse = || {
        let handle: Handle = serde_json::from_slice(&BASE64_STANDARD.decode(text).ok()?).ok()?;
        Some((QueueName::from_arn(&handle.source_arn)?, handle.task_id))
    };
    parse().ok_or_else(|| invalid("TaskHandle is not the handle of a move task"))
}

/// An entry of `ListMessageMoveTasks`.
pub(crate) fn describe(task: &MoveTask) -> Value {
    let mut entry = json!({
        "TaskHandle": (task.status == MoveStatus::Running).then(|| handle_of(task)),
        "Status": task.status,
        "SourceArn": task.source.1,
        "DestinationArn": task.destination.as_ref().map(|it| &it.1),
        "MaxNumberOfMessagesPerSecond": task.rate,
        "ApproximateNumberOfMessagesMoved": task.moved,
        "ApproximateNumberOfMessagesToMove": task.to_move,
        "FailureReason": task.failure,
        "StartedTimestamp": task.started.0,
    });
    if let Some(fields) = entry.as_object_mut() {
        fields.retain(|_, it| !it.is_null());
    }
    entry
}

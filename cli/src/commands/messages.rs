//! The actions on single messages and dead letters that `queue` and `subscription` share.

use clap::Subcommand;
use pilgrimage::api::v1::{DeadLetterId, DelayedMessage, RedriveRequest};
use pilgrimage::client::{ClientError, Messages};
use pilgrimage::types::{GroupName, Offset, Partition, TopicName};
use serde_json::json;

use crate::commands::fairness;
use crate::failure::Failure;
use crate::output::{self, Output};

#[derive(Debug, Subcommand)]
pub(crate) enum MessageAction {
    /// Show the keys with the most waiting messages, and the limits that hold them back.
    Keys {
        /// The name of the queue or subscription.
        name: GroupName,
    },
    /// Show the delayed messages with their due times.
    Delayed {
        /// The name of the queue or subscription.
        name: GroupName,
        /// Maximum number of messages.
        #[arg(long, short = 'n', default_value_t = 100)]
        limit: usize,
        /// Only the messages with this key.
        #[arg(long)]
        key: Option<String>,
    },
    /// Cancel a waiting or delayed message. Its record stays in the topic.
    Cancel {
        /// The name of the queue or subscription.
        name: GroupName,
        /// The message, as `delayed` shows it.
        #[arg(value_name = "TOPIC/PARTITION:OFFSET", value_parser = message)]
        message: (TopicName, Partition, Offset),
    },
    /// Discard dead letters, so that they are no longer listed or redriven.
    Discard {
        /// The name of the queue or subscription.
        name: GroupName,
        /// The dead letters, as `dead-letters` shows them under LETTER.
        #[arg(value_name = "PARTITION:OFFSET", value_parser = letter, required = true)]
        letters: Vec<DeadLetterId>,
    },
}

pub(crate) fn letter(text: &str) -> Result<DeadLetterId, String> {
    let parsed = text.split_once(':').and_then(|(partition, offset)| {
        Some(DeadLetterId::new(
            partition.parse().ok()?,
            offset.parse().ok()?,
        ))
    });
    parsed.ok_or_else(|| "expected PARTITION:OFFSET, such as 0:42".into())
}

pub(crate) fn message(text: &str) -> Result<(TopicName, Partition, Offset), String> {
    let parsed = text.split_once('/').and_then(|(topic, rest)| {
        let at = letter(rest).ok()?;
        Some((
            topic.parse().ok()?,
            Partition(at.partition),
            Offset(at.offset),
        ))
    });
    parsed.ok_or_else(|| "expected TOPIC/PARTITION:OFFSET, such as mails/0:42".into())
}

/// Runs an action on the queue or subscription that `open` finds by its name.
pub(crate) async fn run(
    action: MessageAction,
    open: impl FnOnce(&GroupName) -> Messages,
    output: Output,
) -> Result<(), Failure> {
    match action {
        MessageAction::Keys { name } => {
            let found = open(&name).keys().await?;
            for warning in &found.warnings {
                output::warn(&output::printer::shown(warning.as_bytes()));
            }
            output.many(&found.keys, || fairness::table(&found.keys))
        }
        MessageAction::Delayed { name, limit, key } => {
            let found = match key {
                Some(key) => open(&name).delayed_with_key(&key, limit).await?,
                None => open(&name).delayed(limit).await?,
            };
            if found.next_page_token.is_some() {
                output::remark("there may be more: raise --limit to see them");
            }
            output.many(&found.messages, || table(&found.messages))
        }
        MessageAction::Cancel { name, message } => {
            let (topic, partition, offset) = message;
            open(&name).cancel(&topic, partition, offset).await?;
            let cancelled = format!("{topic}/{partition}:{offset}");
            output.one(&json!({"cancelled": cancelled}), || {
                format!("message {cancelled} cancelled")
            })
        }
        MessageAction::Discard { name, letters } => {
            let done = open(&name).discard(&letters).await?;
            output.one(&done, || {
                format!("{} dead letters discarded", done.discarded)
            })
        }
    }
}

/// Redrives the chosen letters, or else up to `limit` of all. The node warns if letters remain.
pub(crate) async fn redrive(
    messages: &Messages,
    letters: &[DeadLetterId],
    limit: Option<usize>,
    failure: impl Fn(ClientError) -> Failure,
    output: Output,
) -> Result<(), Failure> {
    let summary = |count: usize| format!("{count} dead letters redriven");
    if letters.is_empty() {
        let request = RedriveRequest { max: limit };
        let done = messages.redrive_pending(&request).await.map_err(failure)?;
        return output.one(&done, || summary(done.redriven));
    }
    let done = messages.redrive(letters).await.map_err(failure)?;
    output.one(&done, || summary(done.redriven))
}

fn table(messages: &[DelayedMessage]) -> String {
    let shown = |text: &str| output::printer::shown(text.as_bytes()).into_owned();
    let mut headings = vec!["MESSAGE", "DUE", "DELIVERIES>", "KEY"];
    let has_errors = messages.iter().any(|it| it.last_error.is_some());
    headings.extend(has_errors.then_some("LAST ERROR"));
    let rows = messages.iter().map(|message| {
        let (record, last) = (&message.record, message.last_error.as_ref());
        let error = last.and_then(|it| it.error.as_deref()).unwrap_or_default();
        let mut row = vec![
            format!("{}/{}:{}", message.topic, record.partition, record.offset),
            output::time(message.due),
            message.attempts.to_string(),
            shown(record.key.as_deref().unwrap_or_default()),
        ];
        row.extend(has_errors.then(|| shown(error)));
        row
    });
    output::table(&headings, rows.collect())
}

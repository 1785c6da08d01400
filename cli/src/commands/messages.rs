//! The actions on single messages and dead letters that `queue` and `subscription` share.

use clap::{Args, Subcommand};
use pilgrimage::api::v1::{ConsumerKind, DelayedMessage, DryRunAction, RedriveRequest};
use pilgrimage::client::{Client, ClientError, Messages};
use pilgrimage::types::GroupName;
use serde_json::json;

use crate::commands::previews::Change;
use crate::commands::{addresses, fairness};
use crate::failure::Failure;
use crate::input::address::{Address, Letter};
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
    /// Cancel a waiting, delayed or retrying message. Its record stays in the topic.
    Cancel {
        /// The name of the queue or subscription.
        name: GroupName,
        /// The message: TOPIC/PARTITION:OFFSET, or its job's id.
        message: Address,
    },
    /// Discard dead letters, so that they are no longer listed or redriven.
    Discard {
        /// The name of the queue or subscription.
        name: GroupName,
        /// The dead messages: TOPIC/PARTITION:OFFSET, a job's id, or what `dead-letters` shows under LETTER.
        #[arg(value_name = "MESSAGE", required = true)]
        letters: Vec<Letter>,
    },
}

/// The options of `redrive`.
#[derive(Debug, Args)]
pub(crate) struct RedriveArgs {
    /// The name of the queue or subscription.
    name: GroupName,
    /// Redrive only these messages: TOPIC/PARTITION:OFFSET, or a job's id.
    #[arg(value_name = "MESSAGE", conflicts_with = "limit")]
    messages: Vec<Letter>,
    /// Maximum number of dead letters. Default: 1000.
    #[arg(long, short = 'n')]
    limit: Option<usize>,
    /// Redrive only this dead letter, as `dead-letters` shows it under LETTER; may be repeated.
    #[arg(
        long = "letter",
        value_name = "PARTITION:OFFSET",
        conflicts_with = "limit"
    )]
    letters: Vec<Letter>,
    /// Only show how many it would redrive.
    #[arg(long, conflicts_with_all = ["messages", "letters"])]
    dry_run: bool,
}

fn open(client: &Client, kind: ConsumerKind, name: &GroupName) -> Messages {
    match kind {
        ConsumerKind::Subscription => client.subscription_messages(name),
        _ => client.queue_messages(name),
    }
}

/// Runs an action on a queue or a subscription.
pub(crate) async fn run(
    action: MessageAction,
    client: &Client,
    kind: ConsumerKind,
    output: Output,
) -> Result<(), Failure> {
    let open = |name: &GroupName| open(client, kind, name);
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
            addresses::verify(client, &message).await?;
            open(&name)
                .cancel(&message.topic, message.partition, message.offset)
                .await?;
            let cancelled = message.to_string();
            output.one(&json!({"cancelled": cancelled}), || {
                format!("message {cancelled} cancelled")
            })
        }
        MessageAction::Discard { name, letters } => {
            let letters = addresses::letters(client, kind, &name, letters).await?;
            let done = open(&name).discard(&letters).await?;
            output.one(&done, || {
                format!("{} dead letters discarded", done.discarded)
            })
        }
    }
}

/// Redrives the chosen letters, or else up to `limit` of all. The node warns if letters remain.
pub(crate) async fn redrive(
    args: RedriveArgs,
    client: &Client,
    kind: ConsumerKind,
    failure: impl Fn(ClientError) -> Failure,
    output: Output,
) -> Result<(), Failure> {
    let request = RedriveRequest { max: args.limit };
    if args.dry_run {
        let change = Change::new(DryRunAction::Redrive, &output::word(&kind), &args.name);
        return change.with(&request)?.print(client, output).await;
    }
    let messages = open(client, kind, &args.name);
    let chosen = [args.messages, args.letters].concat();
    let letters = addresses::letters(client, kind, &args.name, chosen).await?;
    let summary = |count: usize| format!("{count} dead letters redriven");
    if letters.is_empty() {
        let done = messages.redrive_pending(&request).await.map_err(failure)?;
        return output.one(&done, || summary(done.redriven));
    }
    let done = messages.redrive(&letters).await.map_err(failure)?;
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

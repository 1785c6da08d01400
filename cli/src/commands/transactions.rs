//! `transaction`: its subcommands, and `list` and `abort` for the transactions of Kafka producers.

use clap::{Args, Subcommand};
use pilgrimage::api::v1::{DryRunAction, KafkaTransaction};
use serde_json::json;

use crate::commands::previews::Change;
use crate::commands::produce::transaction;
use crate::connection::target::Target;
use crate::failure::Failure;
use crate::output::{self, Output, printer};

/// Write to several topics atomically, or list and abort Kafka transactions.
#[derive(Debug, Args)]
pub(crate) struct TransactionArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    Publish(transaction::PublishArgs),
    /// List the Kafka transactions that are not complete and may hold readers back, the oldest first.
    List,
    /// Discard the records of an open Kafka transaction, and fence its producer.
    Abort {
        /// The producer's transactional.id.
        id: String,
        /// Only show what it would give up.
        #[arg(long)]
        dry_run: bool,
    },
}

/// Runs `transaction`.
pub(crate) async fn run(
    args: TransactionArgs,
    target: &Target,
    output: Output,
) -> Result<(), Failure> {
    let client = target.client()?;
    match args.action {
        Action::Publish(args) => transaction::run(args, client, output).await,
        Action::List => {
            let list = client.kafka_transactions().await?;
            if list.incomplete {
                output::warn(
                    "the list is incomplete: a coordinator did not respond, or has more than it lists",
                );
            }
            output.many(&list.transactions, || table(&list.transactions))
        }
        Action::Abort { id, dry_run } => {
            if dry_run {
                return Change::new(DryRunAction::Abort, "transaction", &id)
                    .print(&client, output)
                    .await;
            }
            let aborted = client.abort_kafka_transaction(&id).await;
            aborted.map_err(|error| Failure::listed_by(error, "transaction"))?;
            output.one(&json!({"aborted": id}), || {
                format!("transaction {id:?} aborted")
            })
        }
    }
}

fn table(transactions: &[KafkaTransaction]) -> String {
    let shown = |text: &String| printer::shown(text.as_bytes()).into_owned();
    let rows = transactions.iter().map(|it| {
        let topics: Vec<_> = it.partitions.keys().cloned().collect();
        let groups: Vec<_> = it.groups.iter().map(shown).collect();
        vec![
            shown(&it.id),
            output::word(&it.state),
            output::span(it.age_ms),
            output::span(it.timeout_ms),
            output::list(&topics),
            output::list(&groups),
        ]
    });
    output::table(
        &["ID", "STATE", "AGE", "TIMEOUT", "TOPICS", "GROUPS"],
        rows.collect(),
    )
}

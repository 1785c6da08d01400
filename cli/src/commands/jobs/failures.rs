//! The `job failures`, `job retry-all` and `job discard-all` commands.

use clap::Args;
use pilgrimage::client::{Client, FailureFilter, Jobs};
use serde_json::json;

use super::list::Scope;
use super::tables::escaped;
use crate::failure::Failure;
use crate::output::{self, Output};

#[derive(Debug, Args)]
pub(super) struct Filter {
    #[command(flatten)]
    scope: Scope,
    /// Only jobs with this error. Its numbers, and each #, match any number.
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    error: Option<String>,
}

impl Filter {
    fn open(self, client: &Client) -> Result<(Jobs, FailureFilter), Failure> {
        let mut filter = FailureFilter::default();
        filter.key = self.scope.key()?;
        (filter.task, filter.error) = (self.scope.task, self.error);
        Ok((client.jobs(&self.scope.queue), filter))
    }
}

pub(super) async fn show(client: &Client, args: Filter, output: Output) -> Result<(), Failure> {
    let (jobs, filter) = args.open(client)?;
    let found = jobs.failures(&filter).await?;
    if found.partial {
        output::remark("older dead letters were not read, so there may be more");
    }
    output.one(&found, || {
        let others = found.count - found.errors.iter().map(|it| it.count).sum::<u64>();
        let rows = found.errors.iter().map(|it| (it.count, escaped(&it.error)));
        let rows = rows.chain((others != 0).then(|| (others, "(other errors)".into())));
        let rows = rows.map(|(count, error)| vec![count.to_string(), error]);
        output::table(&["JOBS>", "ERROR"], rows.collect())
    })
}

pub(super) async fn retry(client: &Client, args: Filter, output: Output) -> Result<(), Failure> {
    let (jobs, filter) = args.open(client)?;
    let count = jobs.retry_failures(&filter).await?;
    output.one(&json!({"retried": count}), || {
        format!("{count} dead jobs retried")
    })
}

pub(super) async fn discard(client: &Client, args: Filter, output: Output) -> Result<(), Failure> {
    let (jobs, filter) = args.open(client)?;
    let count = jobs.discard_failures(&filter).await?;
    output.one(&json!({"discarded": count}), || {
        format!("{count} dead jobs discarded")
    })
}

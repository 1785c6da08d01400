//! The `job failures`, `job retry-all` and `job discard-all` commands.

use clap::Args;
use pilgrimage::client::{Client, FailureFilter, HandledCount, Jobs};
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
    report(jobs.retry_failures(&filter).await?, "retried", output)
}

pub(super) async fn discard(client: &Client, args: Filter, output: Output) -> Result<(), Failure> {
    let (jobs, filter) = args.open(client)?;
    report(jobs.discard_failures(&filter).await?, "discarded", output)
}

fn report(handled: HandledCount, outcome: &str, output: Output) -> Result<(), Failure> {
    let HandledCount {
        count, is_exact, ..
    } = handled;
    output.one(&json!({outcome: count, "exact": is_exact}), || {
        let bound = if is_exact { "" } else { "at least " };
        format!("{bound}{count} dead jobs {outcome}")
    })
}

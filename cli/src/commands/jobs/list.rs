//! The `job list`, `job counts` and `job children` commands.

use std::ffi::OsString;
use std::num::NonZeroUsize;

use clap::Args;
use pilgrimage::api::v1::{JobFilter, JobId, LetterState};
use pilgrimage::client::{Client, Jobs, ListJobs};
use pilgrimage::types::GroupName;
use pilgrimage_core::types::limits;

use super::tables;
use crate::failure::{Failure, NEEDED_VERSION};
use crate::input::key::key_bytes;
use crate::output::{self, Output};

/// A queue's jobs, or those of a key or a task.
#[derive(Debug, Args)]
pub(super) struct Scope {
    /// The queue's name.
    pub(super) queue: GroupName,
    /// Only jobs with this key.
    #[arg(long, short, allow_negative_numbers = true)]
    key: Option<OsString>,
    /// KEY is in base64, as `consume` shows binary keys.
    #[arg(long, requires = "key")]
    base64: bool,
    /// Only jobs of this task.
    #[arg(long, value_name = "NAME", value_parser = super::parse_task)]
    pub(super) task: Option<String>,
}

impl Scope {
    pub(super) fn key(&self) -> Result<Option<Vec<u8>>, Failure> {
        let key = self.key.as_ref();
        key.map(|it| key_bytes(it, self.base64)).transpose()
    }
}

#[derive(Debug, Args)]
pub(super) struct List {
    #[command(flatten)]
    scope: Scope,
    /// Only jobs in these states: all, waiting, delayed, running, retrying, done, dead, cancelled, expired.
    #[arg(long, value_delimiter = ',')]
    state: Vec<JobFilter>,
    /// Only dead jobs that were neither retried nor discarded.
    #[arg(long, group = "letters")]
    pending: bool,
    /// Only dead jobs that were retried or discarded.
    #[arg(long, group = "letters")]
    handled: bool,
    /// With --pending or --handled, only jobs with this error. Its numbers, and each #, match any number.
    #[arg(
        long,
        value_name = "TEXT",
        allow_hyphen_values = true,
        requires = "letters"
    )]
    error: Option<String>,
    /// Maximum number of jobs. Default: 100.
    #[arg(long, short = 'n')]
    limit: Option<NonZeroUsize>,
    /// Continue the list that has printed this token, with the same filters.
    #[arg(long, value_name = "TOKEN", allow_hyphen_values = true)]
    page_token: Option<String>,
}

pub(super) async fn run(client: &Client, args: List, output: Output) -> Result<(), Failure> {
    let (jobs, mut which) = (client.jobs(&args.scope.queue), ListJobs::default());
    (which.states, which.page_token) = (args.state, args.page_token);
    which.key = args.scope.key()?;
    (which.task, which.error) = (args.scope.task, args.error);
    which.letters = (args.pending.then_some(LetterState::Pending))
        .or(args.handled.then_some(LetterState::Handled));
    let limit = args.limit.map_or(limits::PAGE_DEFAULT, NonZeroUsize::get);
    let mut found = Vec::new();
    while found.len() < limit {
        which.limit = Some((limit - found.len()).min(limits::PAGE_MAX));
        let is_plain = which.key.is_none()
            && which.task.is_none()
            && which.letters.is_none()
            && which.page_token.is_none();
        let page = match jobs.list_page(&which).await {
            Err(error) if is_plain && error.status() == Some(400) => {
                return Err(Failure::from(error).hint(NEEDED_VERSION));
            }
            page => page?,
        };
        found.extend(page.jobs);
        which.page_token = page.next_page_token;
        if which.page_token.is_none() {
            break;
        }
    }
    output.many(&found, || tables::list(&found))?;
    if let Some(token) = which.page_token {
        output::remark(&format!("for older jobs, add --page-token {token}"));
    }
    Ok(())
}

pub(super) async fn counts(client: &Client, args: Scope, output: Output) -> Result<(), Failure> {
    let (jobs, key) = (client.jobs(&args.queue), args.key()?);
    let counts = jobs.counts(args.task.as_deref(), key.as_deref()).await?;
    let rows = [
        (JobFilter::All, counts.all),
        (JobFilter::Waiting, counts.waiting),
        (JobFilter::Delayed, counts.delayed),
        (JobFilter::Running, counts.running),
        (JobFilter::Retrying, counts.retrying),
        (JobFilter::Done, counts.done),
        (JobFilter::Dead, counts.dead),
        (JobFilter::Cancelled, counts.cancelled),
        (JobFilter::Expired, counts.expired),
    ];
    let rows = rows.map(|(state, count)| {
        let more = if counts.at_least.contains(&state) {
            "+"
        } else {
            ""
        };
        vec![state.to_string(), format!("{count}{more}")]
    });
    output.one(&counts, || output::table(&["STATE", "JOBS>"], rows.into()))
}

pub(super) async fn children(jobs: &Jobs, parent: &JobId, output: Output) -> Result<(), Failure> {
    let (mut found, mut token) = (Vec::new(), None);
    loop {
        let page = jobs
            .children(parent, limits::PAGE_MAX, token.as_deref())
            .await?;
        match output {
            // Lines need no memory for the earlier pages.
            Output::Ndjson => output.many(&page.jobs, String::new)?,
            _ => found.extend(page.jobs),
        }
        token = page.next_page_token;
        if token.is_none() {
            return output.many(&found, || tables::children(&found));
        }
    }
}

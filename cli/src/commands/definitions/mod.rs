//! `export`, `diff` and `apply`: a cluster's set-up in files.
//!
//! A new setting needs a row in the API's `setting_tables`, and a verdict in its `loss_rules` if it is lossy. A new kind of object
//! needs a variant in `model::Kind` and `Kind::ALL`, the arms that the compiler then asks for, and a dry run in the node.

mod blanks;
mod cluster;
mod descriptions;
mod dry_run;
mod export;
mod file;
mod format;
mod impact;
mod model;
mod plan;
mod prune;
mod readers;
mod reconcile;
mod report;
mod rights;
mod scope;
mod secrets;
mod signing;
mod sources;
mod spare;
mod spelling;
#[cfg(test)]
mod tests;
mod uses;
mod yaml;

use std::path::PathBuf;

use clap::Args;

use crate::connection::target::Target;
use crate::failure::{Exit, Failure};
use crate::output::{self, Output};
use format::Format;
use model::{Exact, Kind, Settings};
use plan::{Options, Step};
use reconcile::Plan;
use scope::Scope;

pub(crate) use reconcile::File;
pub(crate) use signing::{ExistingSecret, SecretsOut};

/// Print the topics, queues, subscriptions, schedules, sources, schemas, users and ACLs as a file for `apply`.
#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// Print the JSON Schema of such files instead, for an editor. It needs no node.
    #[arg(long)]
    json_schema: bool,
}

/// Show what `apply` would change.
#[derive(Debug, Args)]
pub(crate) struct DiffArgs {
    #[command(flatten)]
    source: Source,
    /// Exit with code 6 if there are changes, or differences that need --prune or --update-secrets.
    #[arg(long)]
    check: bool,
    /// Also name the cluster's objects that the file does not have.
    #[arg(long)]
    all: bool,
}

/// Create and change what a definitions file describes. Nothing is deleted without --prune.
#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    #[command(flatten)]
    source: Source,
    /// Allow changes that can lose or reorder data, such as a shorter retention or the deletion of a topic.
    #[arg(long)]
    allow_loss: bool,
    /// Directory for the signing secrets of new subscriptions, each in NAME.secret.
    #[arg(long, value_name = "DIR")]
    secrets_out: Option<PathBuf>,
    /// Replace a NAME.secret that exists.
    #[arg(long, requires = "secrets_out")]
    overwrite_secrets: bool,
}

#[derive(Debug, Args)]
struct Source {
    /// A definitions file in YAML or JSON, a directory of them, or - for standard input. Can be repeated.
    #[arg(long, short, required = true, num_args = 1..)]
    file: Vec<PathBuf>,
    /// Treat all URLs, headers, passwords and sources' secrets as changed. Without it, no password is replaced.
    #[arg(long)]
    update_secrets: bool,
    /// Let the file's subscriptions, schedules and sources run with your credential, for example a new API key.
    #[arg(long)]
    take_over: bool,
    /// Remove the rights that the file does not give its principals, and schema versions later than the file's.
    #[arg(long)]
    prune: bool,
    /// Prune only here, and also delete the objects that the file omits, as in queues, topics:shop.* or all:shop-*. Can be repeated.
    #[arg(long, value_name = "SECTION[:NAME]", requires = "prune")]
    scope: Vec<Scope>,
}

impl Source {
    fn options(&self) -> Options<'_> {
        Options {
            only_missing: false,
            update_secrets: self.update_secrets,
            take_over: self.take_over,
            prune: self.prune,
            scopes: &self.scope,
        }
    }
}

fn shown(line: &str) -> String {
    output::printer::shown(line.as_bytes()).into_owned()
}

fn warn_of(lines: &[String]) {
    for line in lines {
        output::warn(&shown(line));
    }
}

/// Prints these steps of a plan, and warns of what the plan leaves open.
fn print(plan: &Plan, steps: &[Step], summary: &str, output: Output) -> Result<(), Failure> {
    warn_of(&plan.warnings);
    warn_of(&plan.surplus);
    let lines = report::lines(steps, summary, plan.surplus.len());
    output.many(steps, || {
        Vec::from_iter(lines.iter().map(|it| shown(it))).join("\n")
    })
}

/// Runs `export`.
pub(crate) async fn export(
    args: ExportArgs,
    target: &Target,
    output: Output,
) -> Result<(), Failure> {
    let format = Format::new()?;
    if args.json_schema {
        return output::line(&serde_json::to_string_pretty(&format.0)?);
    }
    let client = target.client()?;
    let ids = cluster::list(&client, &Kind::ALL).await?;
    let mut state = cluster::observe(&client, &format, ids).await?;
    cluster::require_whole(&state, |_| true)?;
    let untiered = Settings::from_iter([("tiered".to_owned(), false.into())]);
    let topics = state.keys().filter(|id| id.0 == Kind::Topic);
    let topics = Vec::from_iter(topics.map(|id| (id.clone(), untiered.clone())));
    dry_run::compare(&client, topics, &mut state).await?;
    let file = export::file(&state, client.object_store().await?.enabled);
    warn_of(&export::omissions(
        &state,
        client.registry_config(None).await?,
    ));
    output::remark(export::NEVER_EXPORTED);
    let output = match output {
        Output::Table => Output::Yaml,
        other => other,
    };
    output.one(&Exact(&file), String::new)
}

/// Runs `diff`.
pub(crate) async fn diff(args: DiffArgs, target: &Target, output: Output) -> Result<(), Failure> {
    let client = target.client()?;
    let mut file = File::read(&args.source.file)?;
    let mut plan = file.plan(&client, args.source.options()).await?;
    let refusals = dry_run::check(&client, &file.definitions, &mut plan).await?;
    if refusals.has_mistake {
        return refusals.require_none();
    }
    // A pipeline may show the plan with a key that can only look, or before the cluster is prepared for it.
    plan.warnings.extend(refusals.warnings());
    let harms = plan
        .harms
        .iter()
        .map(|it| format!("{it}; `apply` would be refused"));
    plan.warnings.extend(harms);
    print(&plan, &plan.steps, "to apply", output)?;
    if args.all {
        for id in cluster::list(&client, &Kind::ALL).await? {
            if !file.definitions.contains_key(&id) {
                output::remark(&format!("not in the file: {} {}", id.0, shown(&id.1)));
            }
        }
    }
    let is_equal = plan.steps.is_empty() && plan.surplus.is_empty();
    match args.check && !is_equal {
        true => Err(Failure::new(Exit::Differs, "")),
        false => Ok(()),
    }
}

/// Runs `apply`.
pub(crate) async fn apply(args: ApplyArgs, target: &Target, output: Output) -> Result<(), Failure> {
    let (client, options) = (target.client()?, args.source.options());
    let mut file = File::read(&args.source.file)?;
    let mut plan = file.plan(&client, options).await?;
    let mut refusals = dry_run::check(&client, &file.definitions, &mut plan).await?;
    let secrets = SecretsOut {
        dir: args.secrets_out.as_deref(),
        is_required: true,
        existing: match args.overwrite_secrets {
            true => ExistingSecret::Overwrite,
            false => ExistingSecret::Refuse,
        },
    };
    refusals.add_mistakes(secrets.check(&file.definitions, &plan.steps)?);
    if !args.allow_loss {
        refusals.add_mistakes(report::losses(&file.definitions, &plan.steps));
    }
    refusals.require_none()?;
    if !plan.harms.is_empty() {
        return Err(Failure::new(
            Exit::Refused,
            model::refusal(plan.harms).message,
        ));
    }
    let mut done = 0;
    let applied = file
        .carry_out(&client, &plan, options, secrets, |_| done += 1)
        .await;
    if applied.is_ok() || 0 < done {
        print(&plan, &plan.steps[..done], "applied", output)?;
    }
    applied.map_err(|failure| match done {
        0 => failure,
        // The other exit codes promise that nothing has changed.
        _ => Failure::failed(failure.message)
            .hint("the listed changes are applied; running the command again does the rest"),
    })
}

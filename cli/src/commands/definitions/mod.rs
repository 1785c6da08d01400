//! `export`, `diff` and `apply`: a cluster's set-up in one file.

mod cluster;
mod export;
mod file;
mod format;
mod model;
mod plan;
mod rehearsal;
mod secrets;
#[cfg(test)]
mod tests;
mod yaml;

use std::collections::BTreeSet;
use std::io::Write;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use clap::Args;
use pilgrimage::client::Client;
use tempfile::NamedTempFile;

use crate::connection::target::Target;
use crate::failure::{Exit, Failure};
use crate::output::{self, Output};
use format::Format;
use model::{Definitions, Exact, Id, Kind, Mistake, State, Wanted};
use plan::{Options, Step};

pub(crate) use rehearsal::admin_client;

const MISTAKES_SHOWN: usize = 20;

/// Print the topics, queues, subscriptions, schedules, schemas, users and ACLs as a file for `apply`.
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
    /// Exit with code 6 if there are changes.
    #[arg(long)]
    check: bool,
    /// Also name the cluster's objects that the file does not have.
    #[arg(long)]
    all: bool,
}

/// Create and change what a definitions file describes. Nothing is ever deleted.
#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    #[command(flatten)]
    source: Source,
    /// Allow changes that can lose or reorder data, such as a shorter retention.
    #[arg(long)]
    allow_loss: bool,
    /// Directory for the signing secrets of new subscriptions, each in NAME.secret.
    #[arg(long, value_name = "DIR")]
    secrets_out: Option<PathBuf>,
}

#[derive(Debug, Args)]
struct Source {
    /// The definitions file, in YAML or JSON.
    #[arg(long, short)]
    file: PathBuf,
    /// Treat all URLs, headers and passwords as changed. They cannot be compared in full.
    #[arg(long)]
    update_secrets: bool,
}

/// A definitions file that has been read.
pub(crate) struct File {
    path: PathBuf,
    format: Format,
    definitions: Definitions,
}

/// What a file would change in a cluster.
pub(crate) struct Plan {
    state: State,
    steps: Vec<Step>,
}

impl Plan {
    /// Whether it has a subscription or schedule, which keeps running with the caller's credentials.
    pub(crate) fn needs_owner(&self) -> bool {
        let mut kinds = self.steps.iter().map(|step| step.kind);
        kinds.any(|kind| matches!(kind, Kind::Subscription | Kind::Schedule))
    }
}

impl File {
    pub(crate) fn read(path: &Path) -> Result<Self, Failure> {
        let text = pilgrimage::text_file::read(path)
            .map_err(|error| Failure::usage(format!("read {}: {error}", path.display())))?;
        let format = Format::new()?;
        let mut definitions = file::read(&format, &text).map_err(|all| refusal(path, all))?;
        let mistakes = secrets::resolve(&mut definitions, path.parent().unwrap_or(path));
        if !mistakes.is_empty() {
            return Err(refusal(path, mistakes));
        }
        let path = path.to_owned();
        Ok(Self {
            path,
            format,
            definitions,
        })
    }

    /// Leaves out users and ACLs, for a node without authentication.
    pub(crate) fn skip_access(&mut self) {
        if self.definitions.keys().any(is_access) {
            output::warn("users and acls are skipped, because the node runs without --auth");
            self.definitions.retain(|id, _| !is_access(id));
        }
    }

    /// Leaves out the objects whose marks are `applied`, and returns the marks of the others.
    pub(crate) fn skip_applied(&mut self, applied: &BTreeSet<String>) -> Vec<String> {
        self.definitions
            .retain(|id, it| !applied.contains(&mark(id, it)));
        self.definitions
            .iter()
            .map(|(id, it)| mark(id, it))
            .collect()
    }

    /// The plan that creates what the cluster lacks.
    pub(crate) async fn plan_missing(&mut self, client: &Client) -> Result<Plan, Failure> {
        let options = Options {
            only_missing: true,
            ..Options::default()
        };
        self.plan(client, options).await
    }

    async fn plan(&mut self, client: &Client, options: Options) -> Result<Plan, Failure> {
        if self.definitions.keys().any(is_access) && cluster::is_open(client).await? {
            self.skip_access();
        }
        let bound = self.definitions.values();
        let bound = bound.flat_map(|it| plan::bound_subjects(&it.settings));
        let ids = self.definitions.keys().cloned().chain(bound).collect();
        let mut state = cluster::observe(client, &self.format, ids).await?;
        cluster::recognize_versions(client, &self.definitions, &mut state).await?;
        let steps = plan::plan(&self.definitions, &state, options);
        let mut steps = steps.map_err(|all| refusal(&self.path, all))?;
        if steps.iter().any(|it| it.kind == Kind::User && !it.create) {
            // A change of the caller's own password or roles can end its access.
            let caller = client.whoami().await?.name;
            steps.sort_by_key(|it| it.kind == Kind::User && it.name == caller);
        }
        Ok(Plan { state, steps })
    }

    /// Reads a file, and plans and checks all its changes.
    async fn prepare(source: &Source, client: &Client) -> Result<(Self, Plan), Failure> {
        let mut file = Self::read(&source.file)?;
        let options = Options {
            update_secrets: source.update_secrets,
            ..Options::default()
        };
        let mut plan = file.plan(client, options).await?;
        let (state, steps) = (&plan.state, &mut plan.steps);
        let check = rehearsal::check(client, &file.format, &file.definitions, state, steps);
        let mistakes = Box::pin(check).await?;
        match mistakes.is_empty() {
            true => Ok((file, plan)),
            false => Err(refusal(&file.path, mistakes)),
        }
    }

    /// Carries out the steps in order, and tells `done` of each. The first failure ends it.
    pub(crate) async fn carry_out(
        &self,
        client: &Client,
        plan: &Plan,
        secrets_out: Option<&Path>,
        mut done: impl FnMut(String),
    ) -> Result<(), Failure> {
        for step in &plan.steps {
            // Created first, since a signing secret is returned only once.
            let dir = secrets_out.filter(|_| has_signing_secret(step));
            let secret_file = dir.map(private_file).transpose()?;
            let secret = cluster::send(client, step).await.map_err(|mut failure| {
                if let Some(wanted) = self.definitions.get(&step.id()) {
                    let mistake = wanted.refusal(&step.id(), &failure.message);
                    failure.message = refusal(&self.path, vec![mistake]).message;
                }
                failure
            })?;
            done(format!("{} {}", step.kind, step.name));
            if let (Some(dir), Some(mut file), Some(secret)) = (dir, secret_file, secret) {
                let written = writeln!(file, "{}", secret.expose())
                    .and_then(|()| file.as_file().sync_all())
                    .and_then(|()| Ok(file.persist(secret_path(dir, step))?));
                written.map_err(|error| {
                    Failure::failed(format!(
                        "write the signing secret of {}: {error}",
                        step.name
                    ))
                    .hint("`pilgrimage subscription rotate-secret` prints a new one")
                })?;
            }
        }
        Ok(())
    }
}

fn is_access(id: &Id) -> bool {
    matches!(id.0, Kind::User | Kind::Acl)
}

/// Identifies an object across starts. A subject's mark changes with its versions, so that new ones are registered.
fn mark((kind, name): &Id, wanted: &Wanted) -> String {
    let Some(versions) = wanted.settings.get("versions") else {
        return format!("{kind} {name}");
    };
    // FNV-1a, since the standard library's hash may change between releases.
    let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    let hash = versions
        .to_string()
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325, mix);
    format!("{kind} {name} {hash:016x}")
}

fn refusal(path: &Path, mut mistakes: Vec<Mistake>) -> Failure {
    mistakes.sort();
    let line = |it: &Mistake| format!("{}:{}: {}", path.display(), it.line, it.why);
    let mut lines = Vec::from_iter(mistakes.iter().take(MISTAKES_SHOWN).map(line));
    if MISTAKES_SHOWN < mistakes.len() {
        lines.push(format!("and {} more", mistakes.len() - MISTAKES_SHOWN));
    }
    Failure::usage(lines.join("\n       "))
}

fn has_signing_secret(step: &Step) -> bool {
    step.create && step.kind == Kind::Subscription
}

fn secret_path(dir: &Path, step: &Step) -> PathBuf {
    dir.join(format!("{}.secret", step.name))
}

/// A new file in `dir` that only its owner can read.
fn private_file(dir: &Path) -> Result<NamedTempFile, Failure> {
    let created = std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir);
    let file = created.and_then(|()| NamedTempFile::new_in(dir));
    file.map_err(|error| Failure::usage(format!("--secrets-out {}: {error}", dir.display())))
}

fn print(steps: &[Step], summary: &str, output: Output) -> Result<(), Failure> {
    let mut lines = Vec::new();
    for step in steps {
        let verb = if step.create { "create" } else { "change" };
        lines.push(format!("{verb} {} {}", step.kind, step.name));
        for change in step.changes.iter().filter(|_| step.kind != Kind::Acl) {
            let old = change.old.as_ref().map(|old| format!("{old} -> "));
            let loss = change.loss.map(|how| format!("  (--allow-loss: {how})"));
            let (old, loss) = (old.unwrap_or_default(), loss.unwrap_or_default());
            lines.push(format!("  {}: {old}{}{loss}", change.field, change.new));
        }
        let owner = step.previous_owner.as_ref();
        lines.extend(owner.map(|owner| format!("  owner: {owner} -> you")));
    }
    lines.push(match steps.len() {
        0 => "No changes.".into(),
        1 => format!("1 change {summary}."),
        count => format!("{count} changes {summary}."),
    });
    let shown = |line: &String| output::printer::shown(line.as_bytes()).into_owned();
    output.many(steps, || Vec::from_iter(lines.iter().map(shown)).join("\n"))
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
    let state = cluster::observe(&client, &format, cluster::list(&client).await?).await?;
    let file = export::file(&state, client.object_store().await?.enabled);
    let output = match output {
        Output::Table => Output::Yaml,
        other => other,
    };
    output.one(&Exact(&file), String::new)
}

/// Runs `diff`.
pub(crate) async fn diff(args: DiffArgs, target: &Target, output: Output) -> Result<(), Failure> {
    let client = target.client()?;
    let (file, plan) = File::prepare(&args.source, &client).await?;
    print(&plan.steps, "to apply", output)?;
    let mut existing = plan.state.keys().filter_map(|id| file.definitions.get(id));
    if !args.source.update_secrets && existing.any(|it| !it.secrets.is_empty()) {
        output::remark("secrets are not compared in full: --update-secrets sends them again");
    }
    if args.all {
        for id in cluster::list(&client).await? {
            if !file.definitions.contains_key(&id) {
                let name = output::printer::shown(id.1.as_bytes());
                output::remark(&format!("not in the file: {} {name}", id.0));
            }
        }
    }
    match args.check && !plan.steps.is_empty() {
        true => Err(Failure::new(Exit::Differs, "")),
        false => Ok(()),
    }
}

/// Runs `apply`.
pub(crate) async fn apply(args: ApplyArgs, target: &Target, output: Output) -> Result<(), Failure> {
    let client = target.client()?;
    let (file, plan) = File::prepare(&args.source, &client).await?;
    let (secrets_out, mut mistakes) = (args.secrets_out.as_deref(), Vec::new());
    for step in &plan.steps {
        let id = step.id();
        let mut refuse = |field: &str, why: String| {
            let wanted = file.definitions.get(&id);
            mistakes.extend(wanted.map(|it| it.mistake(&id, field, &why)));
        };
        for change in step.changes.iter().filter(|_| !args.allow_loss) {
            if let Some(how) = change.loss {
                let field = &change.field;
                refuse(
                    field,
                    format!("this change of {field} {how}, and needs --allow-loss"),
                );
            }
        }
        match secrets_out {
            _ if !has_signing_secret(step) => {}
            None => refuse(
                "",
                "name a directory for its signing secret with --secrets-out".into(),
            ),
            // It may be the only copy of another cluster's secret.
            Some(dir) if secret_path(dir, step).exists() => {
                let path = secret_path(dir, step);
                refuse(
                    "",
                    format!(
                        "{} exists: move it, or name another --secrets-out",
                        path.display()
                    ),
                );
            }
            Some(dir) => drop(private_file(dir)?),
        }
    }
    if !mistakes.is_empty() {
        return Err(refusal(&file.path, mistakes));
    }
    let mut done = 0;
    let applied = file
        .carry_out(&client, &plan, secrets_out, |_| done += 1)
        .await;
    if applied.is_ok() || 0 < done {
        print(&plan.steps[..done], "applied", output)?;
    }
    applied.map_err(|failure| match done {
        0 => failure,
        // The other exit codes promise that nothing has changed.
        _ => Failure::failed(failure.message)
            .hint("the listed changes are applied; running the command again does the rest"),
    })
}

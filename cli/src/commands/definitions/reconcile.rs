//! Compares definitions with a cluster, carries out the plan, and reads the result back.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use pilgrimage::client::Client;
use pilgrimage::types::Secret;
use serde_json::json;

use super::blanks::{self, Blank};
use super::format::Format;
use super::model::{Definitions, Id, Kind, Mistake, State, Wanted, mistake, refusal};
use super::plan::{self, Options, Step};
use super::signing::SecretsOut;
use super::{
    cluster, dry_run, impact, prune, readers, report, rights, scope, sources, spare, uses, warn_of,
};
use crate::failure::Failure;
use crate::output;

/// Behind a load balancer, the result may be read from a node that has yet to apply the last change.
const READ_BACK_RETRIES: u32 = 3;
const READ_BACK_BACKOFF: Duration = Duration::from_millis(500);

/// The definitions of all files that a command has read.
#[derive(Clone)]
pub(crate) struct File {
    format: Format,
    pub(super) definitions: Definitions,
    blanks: Vec<Blank>,
}

/// What a file would change in a cluster.
pub(crate) struct Plan {
    pub(super) state: State,
    pub(super) steps: Vec<Step>,
    /// The differences that the steps leave, because removing them needs an option.
    pub(super) surplus: Vec<String>,
    /// What could not be compared or checked, and what stays although the file might suggest otherwise.
    pub(super) warnings: Vec<String>,
    /// What the steps would do to the rest of the cluster that makes `apply` refuse them.
    pub(super) harms: Vec<Mistake>,
    /// The caller's name, if the plan can concern users.
    caller: Option<String>,
}

impl Plan {
    /// Whether it has a subscription, schedule or source, which keeps running with the caller's credentials.
    pub(crate) fn needs_owner(&self) -> bool {
        self.steps.iter().any(|it| it.kind.has_owner())
    }
}

impl File {
    pub(crate) fn read(paths: &[PathBuf]) -> Result<Self, Failure> {
        let format = Format::new()?;
        let (definitions, blanks) = sources::read(&format, paths)?;
        Ok(Self {
            format,
            definitions,
            blanks,
        })
    }

    /// Leaves out users and ACLs, for a node without authentication.
    pub(crate) fn skip_access(&mut self) {
        if self.definitions.keys().any(|id| id.0.is_access()) {
            output::warn("users and acls are skipped, because the node runs without --auth");
            self.definitions.retain(|id, _| !id.0.is_access());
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

    /// Everything that the file states, with the values of its secrets.
    pub(crate) fn content(&self) -> Secret {
        let all = self.definitions.iter();
        let all = Vec::from_iter(all.map(|(id, it)| (id, &it.settings, &it.secrets)));
        json!(all).to_string().into()
    }

    /// The plan that creates what the cluster lacks.
    pub(crate) async fn plan_missing(&mut self, client: &Client) -> Result<Plan, Failure> {
        self.plan(client, Options::only_missing()).await
    }

    /// Checks and carries out the result of [`plan_missing`](Self::plan_missing).
    pub(crate) async fn create_missing(
        &mut self,
        client: &Client,
        mut plan: Plan,
        secrets: SecretsOut<'_>,
    ) -> Result<(), Failure> {
        let mut refusals = dry_run::check(client, &self.definitions, &mut plan).await?;
        // A start exits with the code of the node's refusal, whatever has caused it.
        refusals.has_mistake = false;
        refusals.add_mistakes(secrets.check(&self.definitions, &plan.steps)?);
        refusals.require_none()?;
        let log = |it: &Step| tracing::info!("applied the definition of {} {}", it.kind, it.name);
        self.carry_out(client, &plan, Options::only_missing(), secrets, log)
            .await
    }

    /// Warns of every difference from the cluster, and returns whether there is none.
    pub(crate) async fn name_differences(&mut self, client: &Client) -> Result<bool, Failure> {
        let plan = self.plan(client, Options::default()).await?;
        let mut lines = plan.surplus;
        for step in &plan.steps {
            let difference = report::difference(&self.definitions, step);
            lines.push(format!(
                "{difference}; --apply leaves that to `pilgrimage apply`"
            ));
        }
        warn_of(&plan.warnings);
        warn_of(&lines);
        Ok(lines.is_empty())
    }

    pub(super) async fn plan(
        &mut self,
        client: &Client,
        options: Options<'_>,
    ) -> Result<Plan, Failure> {
        let mut listed = scope::kinds(options.scopes);
        let of_file = self.definitions.keys().any(|id| id.0.is_access());
        let mut caller = None;
        if of_file || listed.iter().any(|it| it.is_access()) {
            caller = cluster::caller(client).await?;
            if caller.is_none() {
                self.skip_access();
                listed.retain(|it| !it.is_access());
            } else if !listed.contains(&Kind::Acl) {
                listed.push(Kind::Acl);
            }
        }
        let definitions = &self.definitions;
        let mut ids = cluster::list(client, &listed).await?;
        for (id, wanted) in definitions {
            ids.insert(id.clone());
            ids.extend(uses::bound_subjects(&wanted.settings));
        }
        let mut state = cluster::observe(client, &self.format, ids).await?;
        cluster::require_whole(&state, |id| definitions.contains_key(id))?;
        cluster::recognize_versions(client, definitions, &mut state).await?;
        if !options.only_missing {
            let hidden = plan::hidden_values(definitions, &state);
            dry_run::compare(client, hidden, &mut state).await?;
        }
        let mut steps = plan::plan(definitions, &state, options).map_err(refusal)?;
        let (mut surplus, mut warnings) = (Vec::new(), Vec::new());
        if options.prune {
            let (scopes, caller) = (options.scopes, caller.as_deref());
            warnings = prune::add_deletions(definitions, &state, scopes, caller, &mut steps);
            warnings.extend(prune::outside(definitions, &state, scopes));
        } else {
            surplus = prune::surplus(definitions, &state);
        }
        // A change of the caller's own password or roles can end its access.
        steps.sort_by_key(|it| is_own(it, caller.as_deref()));
        if let Some(own) = steps
            .last()
            .filter(|it| is_own(it, caller.as_deref()) && it.prunes_roles)
        {
            let why = "--prune would take your own roles away: state them in the file";
            return Err(refusal(vec![mistake(definitions, &own.id(), "", why)]));
        }
        warnings.extend(rights::unstated_rules(definitions, &state, &steps));
        let causes = blanks::behind(&self.blanks, &steps);
        warnings.extend(Box::pin(readers::spare_topics(client, options.scopes, &mut steps)).await?);
        let mut harms = Vec::new();
        if !options.only_missing && steps.iter().any(Step::may_take_away) {
            let changes = spare::changes(&state, &steps);
            let found = Box::pin(impact::find(client, &changes)).await?;
            harms = spare::apply(
                definitions,
                options.scopes,
                (changes, found),
                &mut steps,
                &mut warnings,
            );
        }
        if !causes.is_empty() && steps.iter().any(|it| it.delete) {
            return Err(refusal(causes));
        }
        surplus.extend(report::kept_passwords(definitions, &state, &steps));
        rights::mark_widening(&state, &mut steps);
        warnings.extend(report::doubts(definitions, &state, &steps));
        Ok(Plan {
            state,
            steps,
            surplus,
            warnings,
            harms,
            caller,
        })
    }

    /// Carries out the steps in order, tells `done` of each, and checks the result. The first failure ends it.
    pub(super) async fn carry_out(
        &mut self,
        client: &Client,
        plan: &Plan,
        options: Options<'_>,
        secrets: SecretsOut<'_>,
        mut done: impl FnMut(&Step),
    ) -> Result<(), Failure> {
        let count = plan
            .steps
            .partition_point(|it| !is_own(it, plan.caller.as_deref()));
        let (others, own) = plan.steps.split_at(count);
        self.send(client, others, secrets, &mut done).await?;
        if !others.is_empty() {
            let mut surplus = Box::pin(self.read_back(client, others, options)).await?;
            // A start names them afterwards, and the caller's own step has yet to remove one.
            if !options.only_missing && own.is_empty() {
                surplus.retain(|it| !plan.surplus.contains(it));
                warn_of(&surplus);
            }
        }
        self.send(client, own, secrets, &mut done).await
    }

    async fn send(
        &self,
        client: &Client,
        steps: &[Step],
        secrets: SecretsOut<'_>,
        done: &mut impl FnMut(&Step),
    ) -> Result<(), Failure> {
        for step in steps {
            // Created first, since a signing secret is returned only once.
            let file = secrets.prepare(step)?;
            let sent = Box::pin(cluster::send(client, step)).await;
            let secret = sent.map_err(|mut failure| {
                let mistake = mistake(&self.definitions, &step.id(), "", &failure.message);
                failure.message = mistake.to_string();
                failure
            })?;
            done(step);
            if let Some(secret) = secret {
                secrets.store(step, file, &secret)?;
            }
        }
        Ok(())
    }

    /// Fails if the cluster differs from the file after these steps. Returns the differences that need an option.
    async fn read_back(
        &mut self,
        client: &Client,
        sent: &[Step],
        options: Options<'_>,
    ) -> Result<Vec<String>, Failure> {
        let options = Options {
            update_secrets: false,
            take_over: false,
            ..options
        };
        let sent = BTreeSet::from_iter(sent.iter().map(Step::id));
        let mut retries = 0;
        loop {
            let plan = self.plan(client, options).await;
            let mut plan = plan
                .map_err(|it| Failure::failed(format!("read the result back: {}", it.message)))?;
            // An object that has appeared in a scope meanwhile is left to the next run.
            plan.steps
                .retain(|it| !it.delete || sent.contains(&it.id()));
            plan.steps.retain(|it| !is_own(it, plan.caller.as_deref()));
            for step in &mut plan.steps {
                if let Some(wanted) = self.definitions.get(&step.id()) {
                    step.changes.retain(|it| !wanted.is_automatic(&it.field));
                }
            }
            plan.steps
                .retain(|it| it.create || it.delete || !it.changes.is_empty());
            if plan.steps.is_empty() {
                return Ok(plan.surplus);
            }
            if retries == READ_BACK_RETRIES {
                let all = plan
                    .steps
                    .iter()
                    .map(|it| report::difference(&self.definitions, it));
                let all = refusal(all.collect()).message;
                return Err(Failure::failed(format!(
                    "the cluster still differs from the file:\n       {all}"
                )));
            }
            retries += 1;
            tokio::time::sleep(READ_BACK_BACKOFF).await;
        }
    }
}

fn is_own(step: &Step, caller: Option<&str>) -> bool {
    step.kind == Kind::User && caller == Some(step.name.as_str())
}

/// Identifies an object across starts. A subject's mark changes with its versions, so that new ones are registered.
fn mark((kind, name): &Id, wanted: &Wanted) -> String {
    match wanted.settings.get("versions") {
        Some(versions) => format!("{kind} {name} {:016x}", hash(&versions.to_string())),
        None => format!("{kind} {name}"),
    }
}

/// FNV-1a, since the standard library's hash may change between releases.
fn hash(text: &str) -> u64 {
    let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    text.bytes().fold(0xcbf2_9ce4_8422_2325, mix)
}

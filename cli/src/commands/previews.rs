//! Asks the node what a change would give up, for `--dry-run` and for prompts.

use std::fmt::Display;
use std::io::IsTerminal;

use pilgrimage::api::v1::{DryRun, DryRunAction, DryRunResult, DryRunStep, Loss};
use pilgrimage::client::Client;
use serde::Serialize;

use crate::failure::{Failure, exit_of};
use crate::input;
use crate::output::Output;
use crate::output::printer::shown;

/// A change that is yet to be made.
pub(crate) struct Change(DryRun);

/// A loss as a line of a list.
fn line(loss: &Loss) -> String {
    let field = loss.field.as_ref().map(|it| format!("{it}: "));
    let text = format!("  {}{loss}", field.unwrap_or_default());
    shown(text.as_bytes()).into_owned()
}

fn listed(result: &DryRunResult) -> String {
    match result.losses.as_slice() {
        [] => "This change gives nothing up.\n".to_owned(),
        all => all.iter().fold("This change:\n".to_owned(), |text, it| {
            text + &line(it) + "\n"
        }),
    }
}

impl Change {
    pub(crate) fn new(action: DryRunAction, kind: &str, name: &impl Display) -> Self {
        Self(DryRun::new(DryRunStep::new(action, kind, name.to_string())))
    }

    pub(crate) fn deletion(kind: &str, name: &impl Display) -> Self {
        Self::new(DryRunAction::Delete, kind, name)
    }

    pub(crate) fn with(mut self, settings: &impl Serialize) -> Result<Self, Failure> {
        self.0.step.settings = Some(serde_json::value::to_raw_value(settings)?);
        Ok(self)
    }

    /// Prints what it would give up. It fails if the node would refuse the change even with `--force`.
    pub(crate) async fn print(self, client: &Client, output: Output) -> Result<(), Failure> {
        let result = client.dry_run(&self.0).await?;
        if let Some(refusal) = result.refusal.as_ref().filter(|it| !it.needs_force) {
            return Err(Failure::new(exit_of(refusal.code), &refusal.detail));
        }
        if result.preview.is_none() {
            return Err(Failure::failed(
                "only a node of version 0.9.0 or later counts what a change gives up",
            ));
        }
        let force = result.refusal.as_ref().map_or("", |_| "It needs --force. ");
        output.one(&result, || {
            format!("{}{force}Nothing was changed.", listed(&result))
        })
    }

    /// Lists what it would give up, and has the user type the object's name. The returned client makes the change only
    /// while that list holds.
    pub(crate) async fn confirm(self, client: &Client, question: &str) -> Result<Client, Failure> {
        let DryRunStep { kind, name, .. } = &self.0.step;
        let mut result = DryRunResult::default();
        if std::io::stdin().is_terminal() {
            result = client.dry_run(&self.0).await?;
        }
        // A node of version 0.8.0 gives no preview. Nor does one that refuses the change, as the real request then reports.
        let losses = result.preview.as_ref().map(|_| listed(&result));
        let refused = format!("{kind} {name} was not deleted");
        input::confirm(&(losses.unwrap_or_default() + question), name, &refused)?;
        Ok(result
            .preview
            .map_or_else(|| client.clone(), |it| client.with_preview(&it)))
    }
}

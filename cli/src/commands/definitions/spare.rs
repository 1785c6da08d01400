//! Describes a plan to the cluster, and takes out of it the removals that would affect other objects.

use std::collections::{BTreeMap, BTreeSet};

use pilgrimage::api::v1::{
    ChangeImpact, Impact, ObjectKind, ObjectName, PlannedAction, PlannedChange, PlannedChanges,
};

use super::model::{Definitions, Id, Kind, Mistake, Settings, State, field, mistake, typed};
use super::plan::{Step, merged};
use super::scope::{self, Scope};
use super::uses;
use crate::output;

const OBJECTS_SHOWN: usize = 3;

pub(super) fn named((kind, name): &Id) -> ObjectName {
    ObjectName::new(kind.on_the_wire(), name)
}

fn object_of(step: &Step) -> ObjectName {
    ObjectName::new(step.kind.on_the_wire(), step.name_in_path())
}

/// The steps, without the settings that concern no other object.
pub(super) fn changes(state: &State, steps: &[Step]) -> PlannedChanges {
    let (mut plan, none) = (PlannedChanges::default(), Settings::new());
    for step in steps {
        let change = |action| PlannedChange::new(action, object_of(step));
        if step.delete {
            plan.changes.push(change(PlannedAction::Delete));
            continue;
        }
        // Deleting a subject's latest version concerns the topics that deleting the subject would.
        if !step.delete_versions.is_empty() {
            plan.changes.push(change(PlannedAction::Delete));
        }
        let (id, mut put) = (step.id(), change(PlannedAction::Put));
        let after = merged(state.get(&id).map_or(&none, |it| &it.settings), &step.body);
        put.uses = uses::used(&id, &after).iter().map(named).collect();
        put.takes_over = step.kind.has_owner() && (step.create || step.previous_owner.is_some());
        put.sets_password = step.body.contains_key("password");
        match step.kind {
            Kind::Acl => put.rule = typed(&after.into()).ok(),
            Kind::User if step.prunes_roles => {
                plan.changes.push(change(PlannedAction::RemoveRoles))
            }
            Kind::User => put.roles = typed(field(&step.body, "roles")).ok(),
            _ => {}
        }
        plan.changes.push(put);
    }
    plan
}

/// The affected objects in words, and whether they are several. None if there are none.
fn affected(impact: &ChangeImpact) -> Option<(String, bool)> {
    let shown = impact.affects.iter().take(OBJECTS_SHOWN);
    let mut all = Vec::from_iter(shown.map(|it| format!("{} {}", output::word(&it.kind), it.name)));
    if OBJECTS_SHOWN < impact.affects.len() {
        all.push(format!("{} more", impact.affects.len() - OBJECTS_SHOWN));
    }
    if impact.affects_hidden {
        all.push("an object that you may not describe".into());
    }
    let last = all.pop()?;
    Some(match all.is_empty() {
        true => (last, false),
        false => (format!("{} and {last}", all.join(", ")), true),
    })
}

/// Why a removal is left out, if it is.
fn reason_to_keep(impact: &ChangeImpact, pronoun: &str) -> Option<String> {
    if impact
        .affects
        .iter()
        .any(|it| matches!(it.kind, ObjectKind::Acl | ObjectKind::User))
    {
        return Some("it narrows a right that stays".into());
    }
    let (who, are_several) = affected(impact)?;
    Some(format!(
        "{who} {} {pronoun}",
        if are_several { "use" } else { "uses" }
    ))
}

/// Leaves out the removals that affect an object, each with a warning. Returns the harms for which `apply` refuses.
pub(super) fn apply(
    definitions: &Definitions,
    scopes: &[Scope],
    (plan, impact): (PlannedChanges, Impact),
    steps: &mut Vec<Step>,
    warnings: &mut Vec<String>,
) -> Vec<Mistake> {
    let keys = plan.changes.into_iter().map(|it| (it.action, it.object));
    let mut results = BTreeMap::from_iter(keys.zip(impact.changes));
    let of_file = BTreeSet::from_iter(definitions.keys().map(named));
    let mut harms = Vec::new();
    steps.retain_mut(|step| {
        let (id, object) = (step.id(), object_of(step));
        let mut result = |action| {
            results
                .remove(&(action, object.clone()))
                .unwrap_or_default()
        };
        let mut deletion = result(PlannedAction::Delete);
        if !step.delete {
            let is_own = |it: &ObjectName| {
                of_file.contains(it)
                    || scopes.is_empty()
                    || scopes.iter().any(|scope| scope.has_topic(&it.name))
            };
            deletion
                .affects
                .retain(|it| it.kind == ObjectKind::Topic && !is_own(it));
            deletion.affects_hidden &= !scopes.is_empty();
        }
        if let Some(why) = reason_to_keep(&deletion, "it") {
            let what = if step.delete {
                "is not deleted"
            } else {
                "keeps its later versions"
            };
            warnings.push(format!("{} {} {what}, because {why}", id.0, id.1));
            return false;
        }
        step.ends_api_keys = deletion.api_keys;
        if let Some(why) = reason_to_keep(&result(PlannedAction::RemoveRoles), "them") {
            warnings.push(format!("user {} keeps its roles, because {why}", id.1));
            step.body.remove("roles");
            step.changes.retain(|it| it.field != "roles");
            return !step.changes.is_empty();
        }
        let put = result(PlannedAction::Put);
        if let Some((who, _)) = affected(&put) {
            let is_foreign =
                put.affects_hidden || put.affects.iter().any(|it| !of_file.contains(it));
            let said = |why: String| mistake(definitions, &id, "roles", &why);
            match is_foreign && !scope::permits(scopes, &id, &step.body) {
                true => harms.push(said(format!(
                    "it is outside the scope, and this change would stop {who}"
                ))),
                false => warnings.push(said(format!("this change stops {who}")).to_string()),
            }
        }
        true
    });
    // A user's ACLs go with it, all at once.
    let users = steps.iter().filter(|it| it.delete && it.kind == Kind::User);
    let users = BTreeSet::from_iter(users.map(|it| it.name.clone()));
    steps.retain(|it| scope::principal(&it.body).is_none_or(|name| !users.contains(name)));
    if impact.leaves_no_admin {
        let why =
            "no admin could log in afterwards: first give another admin a password or an API key";
        harms.push(Mistake::new(0, why));
    }
    harms
}

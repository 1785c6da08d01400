//! Decides what `--prune` would remove. `spare` then takes out what other objects need.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use pilgrimage::api::v1::loss_rules;

use super::model::{Definitions, Kind, State, field};
use super::plan::Step;
use super::rights;
use super::scope::{self, Scope};

/// Names what contradicts the file, but is removed only with `--prune`.
pub(super) fn surplus(definitions: &Definitions, state: &State) -> Vec<String> {
    let mut lines = Vec::new();
    for ((_, rule), is_more) in rights::omitted_grants(definitions, state) {
        if is_more {
            lines.push(format!(
                "acl {rule} allows more than the file does: `apply --prune` removes it"
            ));
        }
    }
    for (id, wanted) in definitions {
        let Some(found) = state.get(id) else { continue };
        if rights::has_unstated_roles(id, wanted, found) {
            let roles = field(&found.settings, "roles");
            let why = format!(
                "the file does not give it the roles {roles}: `apply --prune` removes them"
            );
            lines.push(wanted.mistake(id, "", &why).to_string());
        }
        if let Some(why) = found.misordered_versions() {
            lines.push(wanted.mistake(id, "versions", &why).to_string());
        } else if let Some(latest) = found.later_versions().last() {
            let why = format!(
                "its latest version, {latest}, is later than the file's: `apply --prune --allow-loss` goes back"
            );
            lines.push(wanted.mistake(id, "versions", &why).to_string());
        }
    }
    lines
}

/// Names what contradicts the file, but stays because it is in none of the scopes.
pub(super) fn outside(definitions: &Definitions, state: &State, scopes: &[Scope]) -> Vec<String> {
    let mut all = Vec::new();
    for (id, is_more) in rights::omitted_grants(definitions, state) {
        if is_more {
            all.push((id, "allows more than the file does".to_owned()));
        }
    }
    for (id, wanted) in definitions {
        let Some(found) = state.get(id) else { continue };
        if rights::has_unstated_roles(id, wanted, found) {
            let roles = field(&found.settings, "roles");
            all.push((
                id,
                format!("has the roles {roles}, which the file does not give it"),
            ));
        }
        if let Some(latest) = found.later_versions().last() {
            all.push((
                id,
                format!("has version {latest}, which is later than the file's"),
            ));
        }
    }
    all.retain(|(id, _)| !scope::permits(scopes, id, &state[*id].settings));
    let lines = all
        .iter()
        .map(|((kind, name), what)| format!("{kind} {name} {what}, but is outside the scope"));
    lines.collect()
}

/// Appends the deletions to the other steps, and names the users that are in a scope but have to stay.
pub(super) fn add_deletions(
    definitions: &Definitions,
    state: &State,
    scopes: &[Scope],
    caller: Option<&str>,
    steps: &mut Vec<Step>,
) -> Vec<String> {
    let grants = rights::omitted_grants(definitions, state).into_iter();
    let mut doomed = BTreeSet::from_iter(grants.map(|(id, _)| id.clone()));
    doomed.retain(|id| scope::permits(scopes, id, &state[id].settings));
    for (id, found) in state {
        if !definitions.contains_key(id) && scopes.iter().any(|it| it.includes(id, &found.settings))
        {
            doomed.insert(id.clone());
        }
    }
    let mut kept = Vec::new();
    for name in caller.into_iter().chain([rights::FIRST_USER]) {
        if doomed.remove(&(Kind::User, name.to_owned())) {
            kept.push(format!(
                "user {name} is not deleted, so that you keep your access"
            ));
            // Its roles stay too, so without its denials it could do more than before.
            let is_stated = definitions
                .values()
                .any(|it| scope::principal(&it.settings) == Some(name));
            doomed.retain(|id| {
                let rule = &state[id].settings;
                is_stated
                    || scope::principal(rule) != Some(name)
                    || *field(rule, "effect") != "deny"
            });
        }
    }
    for ((_, rule), wanted) in definitions {
        if let Some(name) = scope::principal(&wanted.settings)
            && doomed.remove(&(Kind::User, name.to_owned()))
        {
            kept.push(format!(
                "user {name} is not deleted, because acl {rule} uses it"
            ));
        }
    }
    let mut deletions = Vec::new();
    for (id, found) in state.iter().filter(|(id, _)| doomed.contains(*id)) {
        let mut step = Step::new(id);
        (step.delete, step.loss) = (true, loss_rules::of_deletion(id.0.on_the_wire()));
        if id.0 == Kind::Acl {
            step.body = found.description.as_object().cloned().unwrap_or_default();
        }
        deletions.push(step);
    }
    // A deny rule must outlast the allow rule that it narrows.
    deletions.sort_by_key(|it| (Reverse(it.kind), *field(&it.body, "effect") == "deny"));
    steps.extend(deletions);
    kept
}

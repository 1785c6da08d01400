//! Decides what `--prune` deletes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use super::model::{Definitions, Found, Id, Kind, Settings, State, field};
use super::plan::{Step, merged};
use super::{loss, rights, uses};

/// The objects that the files describe completely.
#[derive(Debug, Clone)]
pub(super) struct Scope {
    kinds: Vec<Kind>,
    /// A name, or a prefix that ends in `*`. For an ACL, it is matched with the principal.
    pattern: String,
}

impl FromStr for Scope {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (section, pattern) = match text.split_once(':') {
            // This is what remains of `topics:$PREFIX*` if the variable is not set.
            Some((section, "" | "*")) => {
                return Err(format!(
                    "the prefix is empty; for every name, write just {section}"
                ));
            }
            Some(parts) => parts,
            None => (text, "*"),
        };
        let mut kinds = Kind::ALL.to_vec();
        kinds.retain(|it| section == "all" || it.section() == section);
        if kinds.is_empty() {
            let sections = Kind::ALL.map(Kind::section).join(", ");
            return Err(format!("it must start with one of all, {sections}"));
        }
        if pattern.strip_suffix('*').unwrap_or(pattern).contains('*') {
            return Err("a name can have * only at its end".into());
        }
        let pattern = pattern.to_owned();
        Ok(Self { kinds, pattern })
    }
}

impl Scope {
    fn includes(&self, (kind, name): &Id, found: &Found) -> bool {
        let name = principal(&found.settings).unwrap_or(name);
        self.kinds.contains(kind) && rights::includes(&self.pattern, name)
    }
}

fn principal(settings: &Settings) -> Option<&str> {
    field(settings, "principal").as_str()
}

/// The kinds in these scopes, and those that may use them.
pub(super) fn kinds_to_list(scopes: &[Scope]) -> Vec<Kind> {
    let is_pruned = |kind: &Kind| scopes.iter().any(|it| it.kinds.contains(kind));
    let mut kinds = Kind::ALL.to_vec();
    kinds.retain(|it| is_pruned(it) || it.may_use().iter().any(is_pruned));
    kinds
}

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

/// What an object needs once the steps are done.
fn needs(id: &Id, found: Option<&Found>, step: Option<&Step>) -> Vec<Id> {
    let none = Settings::new();
    let before = found.map_or(&none, |it| &it.settings);
    let mut all = uses::used(id, &merged(before, step.map_or(&none, |it| &it.body)));
    let described =
        |kind: Kind, name: &str| Some((kind, found?.description[name].as_str()?.to_owned()));
    if id.0 == Kind::Subscription {
        all.extend(described(Kind::Topic, "dead_letter"));
    }
    if step.is_none_or(|it| it.previous_owner.is_none()) {
        all.extend(described(Kind::User, "owner"));
    }
    all
}

/// Appends the deletions to the other steps, and names what is in a scope but has to stay.
pub(super) fn add_deletions(
    definitions: &Definitions,
    state: &State,
    scopes: &[Scope],
    caller: Option<&str>,
    steps: &mut Vec<Step>,
) -> Vec<String> {
    let grants = rights::omitted_grants(definitions, state).into_iter();
    let mut doomed = BTreeSet::from_iter(grants.map(|(id, _)| id.clone()));
    for (id, found) in state {
        if !definitions.contains_key(id) && scopes.iter().any(|it| it.includes(id, found)) {
            doomed.insert(id.clone());
        }
    }
    let kept = spare(definitions, state, steps, caller, &mut doomed);
    let mut deletions = Vec::new();
    for (id, found) in state.iter().filter(|(id, _)| doomed.contains(*id)) {
        // A user's ACLs go with it, all at once.
        let user = principal(&found.settings).map(|it| (Kind::User, it.to_owned()));
        if user.is_some_and(|it| doomed.contains(&it)) {
            continue;
        }
        let mut step = Step::new(id);
        (step.delete, step.loss) = (true, loss::of_deletion(id.0));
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

/// Takes out of `doomed` what the remaining objects need, and says why.
fn spare(
    definitions: &Definitions,
    state: &State,
    steps: &[Step],
    caller: Option<&str>,
    doomed: &mut BTreeSet<Id>,
) -> Vec<String> {
    let mut lines = Vec::new();
    for name in caller.into_iter().chain([rights::FIRST_USER]) {
        if doomed.remove(&(Kind::User, name.to_owned())) {
            lines.push(format!(
                "user {name} is not deleted, so that you keep your access"
            ));
        }
    }
    let steps = BTreeMap::from_iter(steps.iter().map(|it| (it.id(), it)));
    // The ACLs that the file lacks do not keep their user.
    let others = state
        .keys()
        .filter(|id| id.0 != Kind::Acl && !doomed.contains(*id));
    let mut open = BTreeSet::from_iter(definitions.keys().chain(others).cloned());
    let mut keep = |by: &Id, needed: Vec<Id>, open: &mut BTreeSet<Id>| {
        for id in needed {
            if doomed.remove(&id) {
                lines.push(format!(
                    "{} {} is not deleted, because {} {} uses it",
                    id.0, id.1, by.0, by.1
                ));
                open.insert(id);
            }
        }
    };
    // The registry keeps what a schema refers to, even if that schema is soft-deleted.
    for (id, found) in state.iter().filter(|(id, _)| id.0 == Kind::Schema) {
        keep(id, uses::used(id, &found.settings), &mut open);
    }
    while let Some(id) = open.pop_first() {
        keep(
            &id,
            needs(&id, state.get(&id), steps.get(&id).copied()),
            &mut open,
        );
    }
    lines
}

//! Puts a plan into words.

use std::collections::BTreeMap;

use super::model::{Definitions, Kind, Mistake, State, mistake};
use super::plan::{self, Step};

/// The plan as it is printed. `surplus` counts the differences that the steps leave.
pub(super) fn lines(steps: &[Step], summary: &str, surplus: usize) -> Vec<String> {
    let mut lines = Vec::new();
    let marked = |how: &str| format!("  (--allow-loss: {how})");
    for step in steps {
        let verb = match (step.create, step.delete) {
            (true, _) => "create",
            (_, true) => "delete",
            _ => "change",
        };
        lines.push(format!("{verb} {} {}", step.kind, step.name));
        for change in step.changes.iter().filter(|_| step.kind != Kind::Acl) {
            let old = change.old.as_ref().map(|old| format!("{old} -> "));
            let loss = change.loss.map(marked);
            let (old, loss) = (old.unwrap_or_default(), loss.unwrap_or_default());
            lines.push(format!("  {}: {old}{}{loss}", change.field, change.new));
        }
        let (owner, topics) = (step.previous_owner.as_ref(), step.creates_topics.iter());
        lines.extend(owner.map(|owner| format!("  owner: {owner} -> you")));
        lines.extend(topics.map(|it| format!("  (creates topic {it} with default settings)")));
        let keys = step.ends_api_keys.iter();
        lines.extend(keys.map(|(id, name)| format!("  (ends API key {id}: {name})")));
        lines.extend(step.loss.map(marked));
        lines.extend(step.counted.iter().map(|it| format!("  now: {it}")));
        if step.widens_access {
            lines.push("  (widens access)".into());
        }
    }
    lines.push(match (steps.len(), surplus) {
        (0, 0) => "No changes.".into(),
        (0, 1) => "1 difference remains.".into(),
        (0, _) => format!("{surplus} differences remain."),
        (1, _) => format!("1 change {summary}."),
        (count, _) => format!("{count} changes {summary}."),
    });
    lines
}

/// What needs `--allow-loss`.
pub(super) fn losses(definitions: &Definitions, steps: &[Step]) -> Vec<Mistake> {
    let mut mistakes = Vec::new();
    for step in steps {
        if let Some(how) = step.loss {
            let why = format!("deleting it {how}, and needs --allow-loss");
            mistakes.push(mistake(definitions, &step.id(), "", &why));
        }
        for change in &step.changes {
            if let Some(how) = change.loss {
                let why = format!(
                    "this change of {} {how}, and needs --allow-loss",
                    change.field
                );
                mistakes.push(mistake(definitions, &step.id(), &change.field, &why));
            }
        }
    }
    mistakes
}

/// How the cluster differs from the file as long as this step is not done.
pub(super) fn difference(definitions: &Definitions, step: &Step) -> Mistake {
    let changes = step.changes.iter().map(|it| match &it.old {
        Some(old) => format!("{} is {old}, not {}", it.field, it.new),
        None => format!("{} should be {}", it.field, it.new),
    });
    let why = match (step.create, step.delete) {
        (true, _) => "it does not exist".into(),
        (_, true) => "it still exists".into(),
        _ => Vec::from_iter(changes).join("; "),
    };
    mistake(definitions, &step.id(), "", &why)
}

/// Names the passwords that differ from the file's and are not replaced.
pub(super) fn kept_passwords(
    definitions: &Definitions,
    state: &State,
    steps: &[Step],
) -> Vec<String> {
    let why = "its password differs from the file's: `apply --update-secrets` replaces it";
    let mut lines = Vec::new();
    for (id, found) in state {
        let sends_it = |it: &Step| it.body.contains_key("password") && it.id() == *id;
        if found.differs("password") == Some(true) && !steps.iter().any(sends_it) {
            lines.push(mistake(definitions, id, "password", why).to_string());
        }
    }
    lines
}

/// Names the values that may not hold after the steps, and the objects that will not be running.
pub(super) fn doubts(definitions: &Definitions, state: &State, steps: &[Step]) -> Vec<String> {
    let steps = BTreeMap::from_iter(steps.iter().map(|it| (it.id(), it)));
    let mut lines = Vec::new();
    for (id, wanted) in definitions {
        let step = steps.get(id).copied();
        let is_sent = |name: &str| step.is_some_and(|it| it.body.contains_key(name));
        let mut say =
            |field: &str, why: String| lines.push(wanted.mistake(id, field, &why).to_string());
        for name in wanted.settings.keys().filter(|it| wanted.is_automatic(it)) {
            say(name, format!("{name} {}", plan::MAY_NOT_LAST));
        }
        let Some(found) = state.get(id) else { continue };
        let uncompared = found.comparison.as_ref().and_then(|it| it.as_ref().err());
        for (name, secret) in wanted.secrets.iter().filter(|(name, _)| !is_sent(name)) {
            let why = match (secret, uncompared) {
                (Err(why), _) => why.clone(),
                (_, Some(why)) => format!("{why}; --update-secrets sends it again"),
                _ => continue,
            };
            say(name, format!("the secret {name} is not compared: {why}"));
        }
        if let Some(why) =
            uncompared.filter(|_| plan::may_hide_tiering(wanted, found) && !is_sent("tiered"))
        {
            let advice = "if there is no object store yet, set it with `pilgrimage topic alter`";
            say("tiered", format!("tiered is not compared: {why}; {advice}"));
        }
        let description = &found.description;
        let reason = description["paused_reason"].as_str();
        let is_resumed = reason.is_some() && step.is_some_and(|it| it.resumes.as_deref() == reason);
        if found.is_paused() && !is_resumed {
            say(
                "",
                format!(
                    "it stays paused: {}",
                    reason.unwrap_or("apply does not resume it")
                ),
            );
        } else if let Some(why) = description["error"]["detail"]
            .as_str()
            .or(description["warning"]
                .as_str()
                .filter(|_| id.0 == Kind::Source))
            .filter(|_| step.is_none())
        {
            say("", format!("it is failing: {why}"));
        }
    }
    lines
}

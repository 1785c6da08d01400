//! Decides what turns the cluster's objects into those of the file. It does no I/O.

use pilgrimage::types::{TopicConfig, TopicConfigPatch, limits};
use serde::Serialize;
use serde_json::Value;

use super::format::{SECRETS, readable};
use super::model::{
    Definitions, Found, Id, Kind, Mistake, Settings, State, Wanted, field, items, json_text, same,
    typed,
};
use super::secrets::public_part;
use crate::input;

/// The most replicas that `auto_replication` gives a partition.
const AUTOMATIC_REPLICAS: u64 = 3;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Options {
    /// Leave existing objects as they are, except that subjects get their missing versions.
    pub(super) only_missing: bool,
    pub(super) update_secrets: bool,
}

/// The creation or change of one object.
#[derive(Serialize)]
pub(super) struct Step {
    pub(super) kind: Kind,
    pub(super) name: String,
    pub(super) create: bool,
    pub(super) changes: Vec<Change>,
    /// The user from whom the caller takes the object over.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) previous_owner: Option<String>,
    /// The fields to send, with their secrets.
    #[serde(skip)]
    pub(super) body: Settings,
}

impl Step {
    pub(super) fn id(&self) -> Id {
        (self.kind, self.name.clone())
    }
}

/// One field's change, as it is shown. Of a secret, it has only the reference or the public part.
#[derive(Debug, Serialize)]
pub(super) struct Change {
    pub(super) field: String,
    pub(super) old: Option<String>,
    pub(super) new: String,
    /// How it can lose or reorder data.
    pub(super) loss: Option<&'static str>,
}

pub(super) fn plan(
    definitions: &Definitions,
    state: &State,
    options: Options,
) -> Result<Vec<Step>, Vec<Mistake>> {
    let (mut steps, mut mistakes) = (Vec::new(), Vec::new());
    for (id, wanted) in definitions {
        let found = state.get(id);
        if found.is_some() && (id.0 == Kind::Acl || (options.only_missing && id.0 != Kind::Schema))
        {
            continue;
        }
        for subject in bound_subjects(&wanted.settings) {
            if !definitions.contains_key(&subject) && !state.contains_key(&subject) {
                let why = format!("there is no subject {}: add it to schemas", subject.1);
                mistakes.push(wanted.mistake(id, "schema", &why));
            }
        }
        match step(id, wanted, found, options) {
            Ok(step) if step.create || !step.changes.is_empty() => steps.push(step),
            Ok(_) => {}
            Err((field, why)) => mistakes.push(wanted.mistake(id, &field, &why)),
        }
    }
    // An allow rule must not be in force without the deny rule that narrows it.
    steps.sort_by_key(|it| (it.kind, *field(&it.body, "effect") == "allow"));
    put_referenced_subjects_first(&mut steps);
    match mistakes.is_empty() {
        true => Ok(steps),
        false => Err(mistakes),
    }
}

/// The subjects to which these settings bind a topic.
pub(super) fn bound_subjects(settings: &Settings) -> impl Iterator<Item = Id> + '_ {
    let bindings = field(settings, "schema").as_object().into_iter().flatten();
    bindings.filter_map(|(_, it)| Some((Kind::Schema, it["subject"].as_str()?.to_owned())))
}

/// A field, and what is wrong with it.
type Refusal = (String, String);

fn step(
    id: &Id,
    wanted: &Wanted,
    found: Option<&Found>,
    options: Options,
) -> Result<Step, Refusal> {
    let (kind, none) = (id.0, Settings::new());
    let old = found.map_or(&none, |it| &it.settings);
    let (mut body, mut changes) = (Settings::new(), Vec::new());
    for (name, new) in &wanted.settings {
        let before = field(old, name);
        let mut new = new.clone();
        if name == "versions" {
            let missing = items(&new).iter().filter(|it| !items(before).contains(it));
            new = missing.cloned().collect();
        }
        let differs = match (name.as_str(), found) {
            (_, None) => true,
            ("versions", _) => !items(&new).is_empty(),
            _ if options.only_missing => false,
            // No node returns where a consumer started.
            ("start", _) => false,
            ("partitions", _) if old.contains_key("autoscaling") => before.as_u64() < new.as_u64(),
            (_, Some(found)) => match wanted.secrets.get(name) {
                Some(secret) => options.update_secrets || secret_differs(name, secret, found),
                None => !same(before, &new),
            },
        };
        if differs {
            changes.push(change(name, found.map(|_| old), &new));
            body.insert(name.clone(), new);
        }
    }
    match (kind, found) {
        (Kind::Topic, _) => check_topic(found.map(|it| &it.settings), &body)?,
        (Kind::Queue | Kind::Subscription, _) => complete_consumer(kind, wanted, found, &mut body)?,
        (Kind::Schema, None) if items(field(&body, "versions")).is_empty() => {
            return Err(("versions".into(), "versions needs a schema".into()));
        }
        // A schedule is replaced as a whole.
        (Kind::Schedule, Some(_)) => body = merged(old, &wanted.settings),
        _ => {}
    }
    for (name, secret) in &wanted.secrets {
        if let Some(value) = body.get_mut(name) {
            let secret = secret.clone();
            *value = secret.map_err(|why| (name.clone(), format!("{name}: {why}")))?;
        }
    }
    let takes_over = kind == Kind::Schedule || body.contains_key("url");
    let owner = found.and_then(|it| it.description["owner"].as_str());
    Ok(Step {
        kind,
        name: id.1.clone(),
        create: found.is_none(),
        changes,
        previous_owner: owner.filter(|_| takes_over).map(str::to_owned),
        body,
    })
}

/// An object's settings after a change.
pub(super) fn merged(old: &Settings, new: &Settings) -> Settings {
    let mut merged = old.clone();
    if new.contains_key("every") {
        merged.retain(|name, _| name != "cron" && name != "timezone");
    } else if new.contains_key("cron") {
        merged.remove("every");
    }
    merged.extend(new.clone());
    merged
}

/// Whether the little that a node tells about a secret shows that it is another one.
fn secret_differs(name: &str, secret: &Result<Value, String>, found: &Found) -> bool {
    let description = &found.description;
    match (name, secret) {
        ("password", _) => description["has_password"] == false,
        ("url", Ok(Value::String(url))) => {
            public_part(url).is_ok_and(|it| description["url"] != it)
        }
        ("headers", Ok(Value::Object(all))) => description["header_count"] != all.len(),
        ("headers", _) => description["header_count"] == 0,
        _ => false,
    }
}

/// A secret field without what the file spells out of it.
fn masked(name: &str, given: &Value) -> Value {
    let is_reference = given["env"].is_string() || given["file"].is_string();
    match given {
        Value::Object(all) if is_reference && all.len() == 1 => given.clone(),
        Value::Object(all) => all.iter().map(|(at, it)| (at, masked("", it))).collect(),
        Value::String(url) if name == "url" => public_part(url).unwrap_or_default().into(),
        _ => "(secret)".into(),
    }
}

/// `settings` are those of the existing object.
fn change(name: &str, settings: Option<&Settings>, new: &Value) -> Change {
    let old = settings.map(|it| field(it, name));
    let shown = |value: &Value| match readable(name, value) {
        Value::Array(all) if name == "versions" => all.len().to_string(),
        Value::String(text) if !text.is_empty() => text,
        other => json_text(&other),
    };
    let (old_text, new_text) = match (name, old) {
        ("versions", _) => (None, format!("{} more", shown(new))),
        _ if SECRETS.contains(&name) => (old.map(|_| "(secret)".into()), shown(&masked(name, new))),
        _ => (old.map(shown), shown(new)),
    };
    Change {
        field: name.to_owned(),
        old: old_text,
        new: new_text,
        loss: settings.and_then(|it| loss(name, it, new)),
    }
}

/// How a change of this setting can lose or reorder data.
fn loss(name: &str, settings: &Settings, new: &Value) -> Option<&'static str> {
    let old = field(settings, name);
    // `null` and `never` are no limit.
    let size = |value: &Value| {
        let span = || input::span_ms(value.as_str()?).ok();
        value.as_u64().or_else(span).unwrap_or(u64::MAX)
    };
    let shrinks = size(new) < size(old);
    let gains = |word: &str| new.to_string().contains(word) && !old.to_string().contains(word);
    let (applies, how) = match name {
        "retention_ms" | "retention_bytes" | "tombstone_retention_ms" | "min_compaction_lag_ms" => {
            (shrinks, "removes records sooner")
        }
        "cleanup" => (gains("compact") || gains("delete"), "removes more records"),
        "partitions" => (!shrinks, "moves keys to other partitions"),
        "autoscaling" => (
            old["max_partitions"].as_u64() < new["max_partitions"].as_u64(),
            "lets keys move to other partitions",
        ),
        "replication_factor" | "min_insync_replicas" => (shrinks, "keeps fewer copies"),
        "auto_replication" => (
            *new == true
                && Some(AUTOMATIC_REPLICAS) < field(settings, "replication_factor").as_u64(),
            "keeps fewer copies",
        ),
        "tiered" => (*new == false, "keeps no copy in the object store"),
        "durability" => (
            *new != "fsync",
            "acknowledges records before they are flushed",
        ),
        "unclean_election" => (
            *old == "manual" || *new == "aggressive",
            "elects leaders that may lack records",
        ),
        "topics" => (
            items(old).iter().any(|it| !items(new).contains(it)),
            "gives up a topic's unfinished messages",
        ),
        "keep_unfinished" => (*new == false, "lets retention delete unfinished messages"),
        "dead_letter" => (*new == "", "discards failed messages"),
        "latest_per_key" => (true, "skips replaced messages"),
        "give_up_after" | "max_deliveries" => (shrinks, "gives up on records sooner"),
        // Retention waits for an outage of any length, but for a pause only for a week.
        "pause_after" => (shrinks, "lets retention delete records after a long pause"),
        "missed" => (*old == "all" || *new == "skip", "skips more missed times"),
        "filter" => (
            new.as_object().is_some_and(|it| !it.is_empty()),
            "may skip records that were delivered until now",
        ),
        _ => (false, ""),
    };
    applies.then_some(how)
}

/// The part of a topic's settings that its own route takes.
pub(super) fn topic_patch(settings: &Settings) -> Value {
    let mut patch = settings.clone();
    patch.retain(|name, _| name != "schema" && name != "autoscaling");
    patch.into()
}

/// Checks a topic's changes with the node's own rules.
fn check_topic(old: Option<&Settings>, body: &Settings) -> Result<(), Refusal> {
    let patch = |settings: &Settings| {
        typed::<TopicConfigPatch>(&topic_patch(settings)).map_err(|it| (String::new(), it.message))
    };
    let mut defaults = TopicConfig::default();
    // The cluster's default is not known here.
    defaults.settings.replication_factor = limits::REPLICATION_FACTOR;
    let new = patch(body)?;
    let checked = match old.map(patch).transpose()? {
        None => defaults.of_new_topic(&new),
        Some(old) => {
            if let (Some(now), Some(fewer)) = (old.settings.partitions, new.settings.partitions)
                && fewer < now
            {
                let why = format!("partitions cannot shrink from {now} to {fewer}");
                return Err(("partitions".into(), why));
            }
            defaults.of_new_topic(&old).and_then(|it| it.with(&new))
        }
    };
    let checked = checked.map_err(|error| (error.setting.to_string(), error.to_string()));
    checked.map(drop)
}

/// Checks the changes of a queue or subscription, and adds the fields that must be sent with them.
fn complete_consumer(
    kind: Kind,
    wanted: &Wanted,
    found: Option<&Found>,
    body: &mut Settings,
) -> Result<(), Refusal> {
    let refuse = |name: &str, why: &str| Err((name.to_owned(), format!("{name} {why}")));
    let is_push = kind == Kind::Subscription;
    let Some(found) = found else {
        let needed = ["topics", "url", "start"];
        return match needed
            .into_iter()
            .find(|it| is_push && !body.contains_key(*it))
        {
            Some("start") => refuse(
                "start",
                "is needed: latest, or earliest to send the stored records too",
            ),
            Some(name) => refuse(name, "is needed"),
            None => Ok(()),
        };
    };
    for name in ["key_ordered", "latest_per_key"] {
        match body.get(name) {
            Some(_) if is_push => return refuse(name, "cannot be changed after creation"),
            Some(Value::Bool(false)) => return refuse(name, "cannot be turned off"),
            _ => {}
        }
    }
    let has_headers = found.description["header_count"] != 0;
    let topics = items(field(&found.settings, "topics"));
    let gains_topic = items(field(body, "topics"))
        .iter()
        .any(|it| !topics.contains(it));
    for (changed, needed) in [("topics", "start"), ("url", "headers")] {
        if !is_push || !body.contains_key(changed) {
            continue;
        }
        match wanted.settings.get(needed) {
            Some(value) => drop(body.insert(needed.into(), value.clone())),
            None if needed == "headers" && has_headers => {
                return refuse(
                    "url",
                    "is sent only together with the headers: add them, or headers: {}",
                );
            }
            None if needed == "start" && gains_topic => {
                return refuse(
                    "topics",
                    "has a new topic, so start is needed: latest, or earliest to send its stored records too",
                );
            }
            None => {}
        }
    }
    Ok(())
}

/// A schema can refer only to one that is registered.
fn put_referenced_subjects_first(steps: &mut [Step]) {
    let count = steps.iter().filter(|it| it.kind == Kind::Schema).count();
    for done in 0..count {
        let rest = &mut steps[done..count];
        let is_ready = |step: &Step| {
            let versions = items(field(&step.body, "versions")).iter();
            let mut references = versions.flat_map(|it| items(&it["references"]));
            let is_later = |to: &Value| *to != step.name && rest.iter().any(|it| *to == it.name);
            !references.any(|it| is_later(&it["subject"]))
        };
        let next = rest.iter().position(is_ready).unwrap_or(0);
        rest[..=next].rotate_right(1);
    }
}

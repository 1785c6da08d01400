//! Decides what turns the cluster's objects into those of the file. It does no I/O.

use std::collections::BTreeMap;

use pilgrimage::api::v1::{Loss, loss_rules};
use pilgrimage::types::{InvalidSettings, TopicConfig, TopicPatch, TopicSettings};
use pilgrimage_core::types::limits;
use serde::Serialize;
use serde_json::{Value, json};

use super::format::readable;
use super::model::{
    Definitions, Found, Id, Kind, Mistake, Settings, State, Wanted, field, items, json_text, same,
    typed,
};
use super::rights;
use super::scope::{self, Scope};
use super::secrets::{masked, public_part};
use super::uses::{bound_subjects, put_referenced_subjects_first};

pub(super) const MAY_NOT_LAST: &str =
    "may not last, because auto_replication is on: state only one of the two";

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Options<'a> {
    /// Leave existing objects as they are, except that subjects get their missing versions.
    pub(super) only_missing: bool,
    pub(super) update_secrets: bool,
    pub(super) take_over: bool,
    pub(super) prune: bool,
    pub(super) scopes: &'a [Scope],
}

impl Options<'_> {
    /// Whether the roles or versions that the file omits are removed from this object.
    fn prunes(&self, id: &Id) -> bool {
        self.prune && scope::permits(self.scopes, id, &Settings::new())
    }

    pub(super) fn only_missing() -> Self {
        Self {
            only_missing: true,
            ..Self::default()
        }
    }
}

/// The creation, change or deletion of one object.
#[derive(Serialize)]
pub(super) struct Step {
    pub(super) kind: Kind,
    pub(super) name: String,
    pub(super) create: bool,
    pub(super) changes: Vec<Change>,
    /// The user from whom the caller takes the object over.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) previous_owner: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) delete: bool,
    /// What a deletion loses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) loss: Option<&'static str>,
    /// What the cluster has counted of its losses.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) counted: Vec<Loss>,
    /// The preview under which it is sent with force, if it needs that.
    #[serde(skip)]
    pub(super) forced: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) widens_access: bool,
    /// The topics that it creates although the file does not define them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) creates_topics: Vec<String>,
    /// The names of the API keys that end with a deleted user, by their ids.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) ends_api_keys: BTreeMap<String, String>,
    /// Whether it removes a user's roles because the file states none.
    #[serde(skip)]
    pub(super) prunes_roles: bool,
    /// The fields to send, with their secrets. For the deletion of an ACL, its rule and its id.
    #[serde(skip)]
    pub(super) body: Settings,
    /// The versions of a subject to soft-delete.
    #[serde(skip)]
    pub(super) delete_versions: Vec<u32>,
    /// The subscription is resumed if it is paused for exactly this reason, which the step removes.
    #[serde(skip)]
    pub(super) resumes: Option<String>,
}

impl Step {
    /// A step that does nothing yet.
    pub(super) fn new((kind, name): &Id) -> Self {
        Self {
            kind: *kind,
            name: name.clone(),
            create: false,
            changes: Vec::new(),
            previous_owner: None,
            delete: false,
            loss: None,
            counted: Vec::new(),
            forced: None,
            widens_access: false,
            creates_topics: Vec::new(),
            ends_api_keys: BTreeMap::new(),
            prunes_roles: false,
            body: Settings::new(),
            delete_versions: Vec::new(),
            resumes: None,
        }
    }

    /// Whether it may take something away that another object needs.
    pub(super) fn may_take_away(&self) -> bool {
        !self.create || *field(&self.body, "effect") == "deny"
    }

    /// The name by which the API deletes the object.
    pub(super) fn name_in_path(&self) -> &str {
        field(&self.body, "id").as_str().unwrap_or(&self.name)
    }

    /// Shows and sends a new value. `old` are the settings of the existing object.
    fn set(&mut self, name: &str, old: Option<&Settings>, new: Value) {
        self.changes.push(change(self.kind, name, old, &new));
        self.body.insert(name.to_owned(), new);
    }

    /// Also sends the stated values that do not change, because a node derives some omitted settings from the others.
    fn restate(&mut self, wanted: &Wanted, except: &[&str]) {
        for (name, value) in &wanted.settings {
            if !except.contains(&name.as_str()) && !wanted.secrets.contains_key(name) {
                self.body.insert(name.clone(), value.clone());
            }
        }
    }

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
    options: Options<'_>,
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
    // A role must outlast the steps that replace it, or its user's subscriptions would pause in between.
    steps.sort_by_key(|it| rights::demotes(state, it));
    put_referenced_subjects_first(&mut steps);
    match mistakes.is_empty() {
        true => Ok(steps),
        false => Err(mistakes),
    }
}

/// Whether `tiered: false` only seems to hold. Without an object store, every topic is described so.
pub(super) fn may_hide_tiering(wanted: &Wanted, found: &Found) -> bool {
    *field(&wanted.settings, "tiered") == false && *field(&found.settings, "tiered") == false
}

/// The stated values of existing objects that only a node can compare.
pub(super) fn hidden_values(definitions: &Definitions, state: &State) -> Vec<(Id, Settings)> {
    let mut all = Vec::new();
    for (id, wanted) in definitions {
        let Some(found) = state.get(id) else { continue };
        let secrets = wanted.secrets.clone().into_iter();
        let mut values =
            Settings::from_iter(secrets.filter_map(|(name, it)| Some((name, it.ok()?))));
        if may_hide_tiering(wanted, found) {
            values.insert("tiered".into(), false.into());
        }
        if !values.is_empty() {
            all.push((id.clone(), values));
        }
    }
    all
}

/// A field, and what is wrong with it.
type Refusal = (String, String);

fn refuse(name: &str, why: &str) -> Result<(), Refusal> {
    Err((name.to_owned(), format!("{name} {why}")))
}

fn step(
    id: &Id,
    wanted: &Wanted,
    found: Option<&Found>,
    options: Options<'_>,
) -> Result<Step, Refusal> {
    let (mut step, old) = (Step::new(id), found.map(|it| &it.settings));
    step.create = found.is_none();
    if let Some(Ok(Value::String(url))) = wanted.secrets.get("url") {
        public_part(url).map_err(|why| ("url".to_owned(), format!("url: {why}")))?;
    }
    for (name, new) in &wanted.settings {
        if options.prune && wanted.is_automatic(name) {
            refuse(name, MAY_NOT_LAST)?;
        }
        if found.is_none_or(|found| differs(name, wanted, found, options)) {
            step.set(name, old, new.clone());
        }
    }
    if let Some(found) = found.filter(|_| id.0.has_owner()) {
        take_over(&mut step, wanted, found, options)?;
    }
    match id.0 {
        Kind::Schema => complete_subject(&mut step, wanted, found, options)?,
        Kind::Topic => complete_topic(&mut step, wanted, old)?,
        Kind::User
            if options.prunes(id)
                && found.is_some_and(|it| rights::has_unstated_roles(id, wanted, it)) =>
        {
            step.set("roles", old, json!([]));
            step.prunes_roles = true;
        }
        Kind::User | Kind::Acl | Kind::Source => {}
        Kind::Queue | Kind::Subscription => complete_consumer(&mut step, wanted, found)?,
        // A schedule is replaced as a whole.
        Kind::Schedule => step.body = merged(old.unwrap_or(&Settings::new()), &wanted.settings),
    }
    for (name, secret) in &wanted.secrets {
        if let Some(value) = step.body.get_mut(name) {
            let secret = secret.clone();
            *value = secret.map_err(|why| (name.clone(), format!("{name}: {why}")))?;
        }
    }
    let takes_over = matches!(id.0, Kind::Schedule | Kind::Source) || step.body.contains_key("url");
    let owner = found.and_then(|it| it.description["owner"].as_str());
    step.previous_owner = owner.filter(|_| takes_over).map(str::to_owned);
    Ok(step)
}

/// Whether a stated value is known not to hold. `report::doubts` names those of which that is not known.
fn differs(name: &str, wanted: &Wanted, found: &Found, options: Options<'_>) -> bool {
    let (old, new) = (field(&found.settings, name), field(&wanted.settings, name));
    match (name, wanted.secrets.get(name)) {
        _ if options.only_missing => false,
        // `start` applies only to a new topic, and `complete_subject` compares the versions.
        ("start" | "versions", _) => false,
        // Its user may have changed a password, and would be locked out by the file's.
        _ if name != "password" && found.differs(name) == Some(true) => true,
        ("partitions", _) if found.settings.contains_key("autoscaling") => {
            old.as_u64() < new.as_u64()
        }
        // An empty string removes these settings of a source, and its description then lacks them.
        ("key_from" | "id_from" | "event_type_from" | "header" | "prefix", _) if *new == "" => {
            !old.is_null()
        }
        (_, Some(secret)) => options.update_secrets || secret_differs(name, secret, found),
        (_, None) => !same(old, new),
    }
}

/// Saves an object with the caller's credential, if that is requested or its owner can no longer run it.
fn take_over(
    step: &mut Step,
    wanted: &Wanted,
    found: &Found,
    options: Options<'_>,
) -> Result<(), Refusal> {
    let stopped = found.stopped();
    if stopped.is_none() && !options.take_over {
        return Ok(());
    }
    if step.kind == Kind::Subscription {
        if !options.take_over && !matches!(wanted.secrets.get("url"), Some(Ok(_))) {
            return Ok(());
        }
        let Some(url) = wanted.settings.get("url") else {
            return refuse("url", "is needed for --take-over");
        };
        step.body.insert("url".into(), url.clone());
        step.resumes = stopped.map(str::to_owned);
    }
    step.changes.push(Change {
        field: "credential".into(),
        old: stopped.map(|why| format!("({why})")),
        new: "yours".into(),
        loss: None,
    });
    Ok(())
}

/// Makes the file's last version the subject's latest, which is the one that topics check JSON against.
fn complete_subject(
    step: &mut Step,
    wanted: &Wanted,
    found: Option<&Found>,
    options: Options<'_>,
) -> Result<(), Refusal> {
    let versions = items(field(&wanted.settings, "versions"));
    let Some(found) = found else {
        return match versions {
            [] => refuse("versions", "needs a schema"),
            _ => Ok(()),
        };
    };
    if let Some(why) = found.misordered_versions().filter(|_| options.prune) {
        return Err(("versions".into(), why));
    }
    let missing = versions
        .iter()
        .zip(&found.registered)
        .filter(|(_, number)| number.is_none());
    let missing = Vec::from_iter(missing.map(|(version, _)| version.clone()));
    if !missing.is_empty() {
        step.set("versions", Some(&found.settings), missing.into());
    }
    let later = found.later_versions();
    if options.prunes(&step.id()) && !later.is_empty() {
        step.changes.push(Change {
            field: "versions".into(),
            old: None,
            new: format!("without {later:?}"),
            loss: Some(loss_rules::DELETED_VERSIONS),
        });
        step.delete_versions = later.into_iter().rev().collect();
    }
    Ok(())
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

/// Whether the little that a description has of a secret shows that it is another one.
fn secret_differs(name: &str, secret: &Result<Value, String>, found: &Found) -> bool {
    let description = &found.description;
    match (name, secret) {
        ("password", _) => description["has_password"] == false,
        ("url", Ok(Value::String(url))) => {
            public_part(url).is_ok_and(|it| description["url"] != it)
        }
        ("headers", Ok(Value::Object(all))) => description["header_count"] != all.len(),
        ("secrets", Ok(Value::Array(all))) => description["secret_count"] != all.len(),
        ("headers", _) => description["header_count"] == 0,
        _ => false,
    }
}

/// `settings` are those of the existing object.
fn change(kind: Kind, name: &str, settings: Option<&Settings>, new: &Value) -> Change {
    let old = settings.map(|it| field(it, name));
    let shown = |value: &Value| match readable(name, value) {
        Value::Array(all) if name == "versions" => all.len().to_string(),
        Value::String(text) if !text.is_empty() => text,
        other => json_text(&other),
    };
    let (old_text, new_text): (Option<String>, String) = match (name, old) {
        ("tiered", Some(old)) if old == new => (Some("unset".into()), shown(new)),
        ("versions", _) => (None, format!("{} more", shown(new))),
        _ if kind.is_secret(name) => (old.map(|_| "(secret)".into()), shown(&masked(name, new))),
        _ => (old.map(shown), shown(new)),
    };
    Change {
        field: name.to_owned(),
        old: old_text,
        new: new_text,
        loss: settings.and_then(|it| loss_rules::of_change(kind.on_the_wire(), name, it, new)),
    }
}

/// The part of a topic's settings that its own route takes.
pub(super) fn topic_patch(settings: &Settings) -> Value {
    let mut patch = settings.clone();
    patch.retain(|name, _| name != "schema" && name != "autoscaling");
    patch.into()
}

/// The settings of a topic that a node changes along with others.
fn dependent(of: &TopicSettings) -> [(&'static str, Value); 4] {
    [
        ("auto_replication", of.auto_replication.into()),
        ("min_insync_replicas", of.min_insync_replicas.into()),
        ("retention_bytes", of.retention_bytes.into()),
        ("retention_ms", of.retention_ms.into()),
    ]
}

/// Applies the node's own rules to a topic's stated settings, and adds the changes that follow from them.
fn complete_topic(step: &mut Step, wanted: &Wanted, old: Option<&Settings>) -> Result<(), Refusal> {
    let patch = |settings: &Settings| {
        typed::<TopicPatch>(&topic_patch(settings)).map_err(|it| (String::new(), it.message))
    };
    let refusal = |error: InvalidSettings| (error.setting.to_string(), error.to_string());
    let mut defaults = TopicConfig::default();
    // The cluster's default is not known here.
    defaults.settings.replication_factor = limits::REPLICATION_FACTOR;
    let Some(old) = old else {
        return defaults
            .of_new_topic(&patch(&step.body)?)
            .map(|_| ())
            .map_err(refusal);
    };
    // These two decide whether the topic can grow as far as `autoscaling` says.
    match step.body.contains_key("cleanup") || step.body.contains_key("partitions") {
        true => step.restate(wanted, &["partitions", "schema"]),
        false => step.restate(wanted, &["partitions", "schema", "autoscaling"]),
    }
    let before = defaults.of_new_topic(&patch(old)?).map_err(refusal)?;
    let after = before.with(&patch(&step.body)?).map_err(refusal)?.settings;
    let (now, then) = (before.settings.partitions, after.partitions);
    if then < now {
        return refuse("partitions", &format!("cannot shrink from {now} to {then}"));
    }
    for ((name, was), (_, new)) in dependent(&before.settings)
        .into_iter()
        .zip(dependent(&after))
    {
        if was != new && !wanted.settings.contains_key(name) {
            step.changes
                .push(change(Kind::Topic, name, Some(old), &new));
        }
    }
    Ok(())
}

/// Checks the changes of a queue or subscription, and adds the fields that must be sent with them.
fn complete_consumer(
    step: &mut Step,
    wanted: &Wanted,
    found: Option<&Found>,
) -> Result<(), Refusal> {
    let is_push = step.kind == Kind::Subscription;
    let Some(found) = found else {
        let mut needed = ["topics", "url"].into_iter();
        return match needed.find(|it| is_push && !step.body.contains_key(*it)) {
            Some(name) => refuse(name, "is needed"),
            None => Ok(()),
        };
    };
    for name in ["key_ordered", "latest_per_key"] {
        match step.body.get(name) {
            Some(_) if is_push => return refuse(name, "cannot be changed after creation"),
            Some(Value::Bool(false)) => return refuse(name, "cannot be turned off"),
            _ => {}
        }
    }
    let topics = items(field(&found.settings, "topics"));
    let gains_topic = items(field(&step.body, "topics"))
        .iter()
        .any(|it| !topics.contains(it));
    // A topic that leaves the queue is no longer urgent.
    if let Some(Value::Array(kept)) = step.body.get("topics")
        && !wanted.settings.contains_key("urgent")
    {
        let before = items(field(&found.settings, "urgent"));
        let after = Vec::from_iter(before.iter().filter(|it| kept.contains(it)).cloned());
        if after != before {
            let follows = change(step.kind, "urgent", Some(&found.settings), &after.into());
            step.changes.push(follows);
        }
    }
    // A node does not send the stored headers to another URL.
    if step.body.contains_key("url") && found.differs("url") != Some(false) {
        if let Some(headers) = wanted.settings.get("headers") {
            step.body.insert("headers".into(), headers.clone());
        } else if found.description["header_count"] != 0 {
            return refuse(
                "url",
                "is sent only together with the headers: add them, or headers: {}",
            );
        }
    }
    match gains_topic {
        true => step.restate(wanted, &[]),
        false => step.restate(wanted, &["start"]),
    }
    Ok(())
}

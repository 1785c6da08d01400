//! Reads and changes a cluster's objects through its public API.

use std::collections::BTreeSet;

use pilgrimage::api::v1::{RegistryConfig, SchemaDefinition};
use pilgrimage::client::Client;
use pilgrimage::types::Secret;
use serde_json::{Value, json, to_value};

use super::descriptions::{self, if_present};
use super::format::Format;
use super::model::{Definitions, Found, Id, Kind, State, field, items, typed};
use super::plan::{Step, topic_patch};
use crate::failure::{Exit, Failure};

pub(super) const REQUESTS_AT_ONCE: usize = 8;

/// The caller's name. None if the node has no authentication, and so no users or ACLs.
pub(super) async fn caller(client: &Client) -> Result<Option<String>, Failure> {
    let identity = client.whoami().await?;
    if to_value(identity.method)? != "anonymous" {
        return Ok(Some(identity.name));
    }
    // A node with authentication may admit anonymous callers too, but not to its users.
    client.users().await?;
    Ok(None)
}

/// All objects of these kinds.
pub(super) async fn list(client: &Client, kinds: &[Kind]) -> Result<BTreeSet<Id>, Failure> {
    let mut ids = BTreeSet::new();
    for &kind in kinds {
        let names = names(client, kind).await?;
        ids.extend(names.into_iter().map(|name| (kind, name)));
    }
    Ok(ids)
}

async fn names(client: &Client, kind: Kind) -> Result<Vec<String>, Failure> {
    Ok(match kind {
        Kind::Schema => client.subjects().await?,
        Kind::Topic => {
            let mut all = client.all_topics(None).await?;
            // The topics of priorities come and go with their base.
            all.retain(|it| !it.topic.name.is_internal() && it.topic.priority_of.is_none());
            all.iter().map(|it| it.topic.name.to_string()).collect()
        }
        Kind::User => {
            let all = client.users().await?.users;
            all.into_iter().map(|it| it.name).collect()
        }
        Kind::Acl => acls(client).await?.into_iter().map(|it| it.0).collect(),
        Kind::Queue => {
            let list = client.queues().await?;
            if let Some(why) = list.missing {
                let why = format!("the list of queues is incomplete: {why}");
                return Err(Failure::new(Exit::Unavailable, why));
            }
            list.queues.into_iter().map(|it| it.queue).collect()
        }
        Kind::Subscription => {
            let all = client.subscriptions().await?.subscriptions;
            all.into_iter().map(|it| it.name).collect()
        }
        Kind::Source => {
            let all = client.sources().await?.sources.into_iter();
            all.map(|it| it.name).collect()
        }
        Kind::Schedule => {
            let all = client.schedules().await?.schedules;
            all.into_iter().map(|it| it.name).collect()
        }
    })
}

async fn acls(client: &Client) -> Result<Vec<(String, Value)>, Failure> {
    let (list, mut all) = (client.acls().await?, Vec::new());
    for acl in list.acls.into_iter().chain(list.transaction_acls) {
        let mut description = to_value(&acl.rule)?;
        description["id"] = acl.id.into();
        all.push((acl.rule.to_string(), description));
    }
    Ok(all)
}

/// Fails if the caller is shown only a part of an object that is needed whole.
pub(super) fn require_whole(state: &State, is_needed: impl Fn(&Id) -> bool) -> Result<(), Failure> {
    for (id, found) in state {
        if found.description["redacted"] == true && is_needed(id) {
            let why =
                "some of its settings are shown only to its owner, or with `alter` on its name";
            return Err(Failure::new(
                Exit::Refused,
                format!("{} {}: {why}", id.0, id.1),
            ));
        }
    }
    Ok(())
}

/// Those of these objects that exist.
pub(super) async fn observe(
    client: &Client,
    format: &Format,
    ids: BTreeSet<Id>,
) -> Result<State, Failure> {
    let (rules, others): (BTreeSet<_>, BTreeSet<_>) =
        ids.into_iter().partition(|id| id.0 == Kind::Acl);
    let mut described = descriptions::of(client, others).await?;
    if !rules.is_empty() {
        let all = acls(client).await?.into_iter();
        let all = all.map(|(name, rule)| ((Kind::Acl, name), rule));
        described.extend(all.filter(|(id, _)| rules.contains(id)));
    }
    let found = described.into_iter().map(|(id, description)| {
        let settings = format.settings(id.0, &description);
        let found = Found {
            settings,
            description,
            ..Found::default()
        };
        (id, found)
    });
    Ok(found.collect())
}

/// Finds the number of each of the file's versions. Only the registry can compare schemas.
pub(super) async fn recognize_versions(
    client: &Client,
    definitions: &Definitions,
    state: &mut State,
) -> Result<(), Failure> {
    for (id, wanted) in definitions {
        let Some(found) = state.get_mut(id).filter(|_| id.0 == Kind::Schema) else {
            continue;
        };
        let (known, numbers) = (
            items(field(&found.settings, "versions")),
            found.version_numbers(),
        );
        for version in items(field(&wanted.settings, "versions")) {
            let number = match known.iter().rposition(|it| it == version) {
                Some(at) => numbers.get(at).copied(),
                None => match client.find_schema(&id.1, &typed(version)?).await {
                    Ok(registered) => Some(registered.version),
                    // What is wrong with a schema is said when it is checked.
                    Err(error) if matches!(error.status(), Some(404 | 422)) => None,
                    Err(error) => return Err(error.into()),
                },
            };
            found.registered.push(number);
        }
    }
    Ok(())
}

/// Deletes an object, unless it is gone already.
async fn delete(client: &Client, kind: Kind, name: &str) -> Result<(), Failure> {
    let deleted = match kind {
        Kind::Schema => match client.delete_subject(name, false).await {
            Err(error) if error.status() != Some(404) => return Err(error.into()),
            _ => Ok(()),
        },
        Kind::Topic => client.delete_topic(&name.parse()?).await,
        Kind::User => client.delete_user(name).await,
        Kind::Acl => client.delete_acl(name).await,
        Kind::Queue => client.delete_queue(&name.parse()?).await,
        Kind::Subscription => client.delete_subscription(&name.parse()?).await,
        Kind::Schedule => client.delete_schedule(&name.parse()?).await,
        Kind::Source => client.delete_source(&name.parse()?).await,
    };
    if_present(deleted).map(|_| ())
}

/// Carries out a step, and returns the signing secret of a new subscription.
pub(super) async fn send(client: &Client, step: &Step) -> Result<Option<Secret>, Failure> {
    if step.delete {
        delete(client, step.kind, step.name_in_path()).await?;
        return Ok(None);
    }
    let (name, body) = (&step.name, Value::from(step.body.clone()));
    let forced = step.forced.as_deref().map(|it| client.with_preview(it));
    match step.kind {
        Kind::Schema => send_subject(client, step).await?,
        Kind::Topic => {
            let (name, patch) = (name.parse()?, topic_patch(&step.body));
            if step.create {
                client.create_topic(&name, &typed(&patch)?).await?;
            } else if patch != json!({}) {
                client.alter_topic(&name, &typed(&patch)?).await?;
            }
            if let Some(schema) = body.get("schema") {
                client.set_topic_schema(&name, &typed(schema)?).await?;
            }
            if let Some(most) = body["autoscaling"].get("max_partitions") {
                client.set_max_partitions(&name, typed(most)?).await?;
            }
        }
        Kind::User => {
            client.put_user(name, &typed(&body)?).await?;
        }
        Kind::Acl => {
            if let Some(warning) = client.add_acl(&typed(&body)?).await?.warning {
                crate::output::warn(&warning);
            }
        }
        Kind::Queue => {
            let (name, patch) = (name.parse()?, typed(&body)?);
            match forced {
                Some(client) => client.force_put_queue(&name, &patch).await?,
                None => client.put_queue(&name, &patch).await?,
            };
        }
        Kind::Subscription => {
            let (name, patch) = (name.parse()?, typed(&body)?);
            if step.create {
                return Ok(client.create_subscription(&name, &patch).await?.secret);
            }
            let stored = match forced {
                Some(client) => client.force_put_subscription(&name, &patch).await?,
                None => client.put_subscription(&name, &patch).await?,
            };
            if step.resumes.is_some() && stored.paused_reason == step.resumes {
                client.resume_subscription(&name).await?;
            }
        }
        Kind::Source => {
            client.put_source(&name.parse()?, &typed(&body)?).await?;
        }
        Kind::Schedule => {
            client.put_schedule(&name.parse()?, &typed(&body)?).await?;
        }
    }
    Ok(None)
}

fn subject_config(step: &Step) -> Value {
    let mut config = step.body.clone();
    config.remove("versions");
    config.into()
}

/// An exported history may have been registered under another rule than the present one.
pub(super) fn config_while_registering(step: &Step) -> Value {
    let mut config = subject_config(step);
    let is_history = step.create && 1 < items(field(&step.body, "versions")).len();
    if let Some(level) = config.get_mut("compatibility").filter(|_| is_history) {
        *level = "NONE".into();
    }
    config
}

async fn send_subject(client: &Client, step: &Step) -> Result<(), Failure> {
    let name = step.name.as_str();
    let first: RegistryConfig = typed(&config_while_registering(step))?;
    let last: RegistryConfig = typed(&subject_config(step))?;
    if first != RegistryConfig::default() {
        client.set_registry_config(Some(name), first).await?;
    }
    for &number in &step.delete_versions {
        client
            .delete_schema_version(name, number.into(), false)
            .await?;
    }
    for version in items(field(&step.body, "versions")) {
        let version: SchemaDefinition = typed(version)?;
        client.register_schema(name, &version).await?;
    }
    if last != first {
        client.set_registry_config(Some(name), last).await?;
    }
    Ok(())
}

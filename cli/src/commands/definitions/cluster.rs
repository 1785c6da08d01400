//! Reads and changes a cluster's objects through its public API.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};
use pilgrimage::api::v1::{QueueConfigPatch, RegistryConfig, SchemaDefinition};
use pilgrimage::client::{Client, ClientError};
use pilgrimage::types::{Secret, TopicName};
use serde::Serialize;
use serde_json::{Value, json, to_value};

use super::format::Format;
use super::model::{Definitions, Found, Id, Kind, State, field, items, typed, verbatim};
use super::plan::{Step, topic_patch};
use crate::failure::{Exit, Failure, is_absent};

const REQUESTS_AT_ONCE: usize = 8;

/// Whether the node has no authentication, and so no users or ACLs.
pub(super) async fn is_open(client: &Client) -> Result<bool, Failure> {
    let is_anonymous = to_value(client.whoami().await?.method)? == "anonymous";
    // A node with authentication may admit anonymous callers too, but not to its users.
    if is_anonymous {
        client.users().await?;
    }
    Ok(is_anonymous)
}

/// All objects of the cluster.
pub(super) async fn list(client: &Client) -> Result<BTreeSet<Id>, Failure> {
    let mut ids = BTreeSet::new();
    let mut add = |kind, name: String| ids.insert((kind, name));
    for subject in client.subjects().await? {
        add(Kind::Schema, subject);
    }
    for summary in client.all_topics(None).await? {
        if !summary.topic.name.is_internal() {
            add(Kind::Topic, summary.topic.name.to_string());
        }
    }
    for user in client.users().await?.users {
        add(Kind::User, user.name);
    }
    for (name, _) in acls(client).await? {
        add(Kind::Acl, name);
    }
    let queues = client.queues().await?;
    if let Some(why) = queues.missing {
        let why = format!("the list of queues is incomplete: {why}");
        return Err(Failure::new(Exit::Unavailable, why));
    }
    for summary in queues.queues {
        add(Kind::Queue, summary.queue);
    }
    for subscription in client.subscriptions().await?.subscriptions {
        add(Kind::Subscription, subscription.name);
    }
    for schedule in client.schedules().await?.schedules {
        add(Kind::Schedule, schedule.name);
    }
    Ok(ids)
}

async fn acls(client: &Client) -> Result<Vec<(String, Value)>, Failure> {
    let list = client.acls().await?;
    let all = list.acls.into_iter().chain(list.transaction_acls);
    all.map(|acl| Ok((acl.rule.to_string(), to_value(&acl.rule)?)))
        .collect()
}

/// Those of these objects that exist.
pub(super) async fn observe(
    client: &Client,
    format: &Format,
    ids: BTreeSet<Id>,
) -> Result<State, Failure> {
    let (rules, others): (BTreeSet<_>, BTreeSet<_>) =
        ids.into_iter().partition(|id| id.0 == Kind::Acl);
    let describe = |id: Id| async move {
        let description = description(client, &id).await.map_err(|mut failure| {
            failure.message = format!("{} {}: {}", id.0, id.1, failure.message);
            failure
        })?;
        Ok::<_, Failure>((id, description))
    };
    let described = stream::iter(others).map(describe);
    let mut described: Vec<_> = described.buffered(REQUESTS_AT_ONCE).try_collect().await?;
    if !rules.is_empty() {
        let all = acls(client).await?.into_iter();
        let all = all.map(|(name, rule)| ((Kind::Acl, name), Some(rule)));
        described.extend(all.filter(|(id, _)| rules.contains(id)));
    }
    let found = described.into_iter().filter_map(|(id, description)| {
        let description = description?;
        let settings = format.settings(id.0, &description);
        let found = Found {
            settings,
            description,
        };
        Some((id, found))
    });
    Ok(found.collect())
}

fn if_present<T>(response: Result<T, ClientError>) -> Result<Option<T>, Failure> {
    match response {
        Err(error) if is_absent(&error) => Ok(None),
        other => Ok(Some(other?)),
    }
}

fn described(response: Result<impl Serialize, ClientError>) -> Result<Option<Value>, Failure> {
    Ok(if_present(response)?.map(to_value).transpose()?)
}

async fn description(client: &Client, (kind, name): &Id) -> Result<Option<Value>, Failure> {
    let redacted = || {
        let why = "some of its settings are shown only to its owner, or with `alter` on its name";
        Failure::new(Exit::Refused, why)
    };
    match kind {
        Kind::Schema => subject(client, name).await,
        Kind::Topic => topic(client, &name.parse()?).await,
        Kind::User => described(client.user(name).await),
        Kind::Acl => Ok(None),
        Kind::Queue => described(client.queue_details(&name.parse()?).await),
        Kind::Subscription => match described(client.subscription(&name.parse()?).await)? {
            Some(found) if found["redacted"] == true => Err(redacted()),
            found => Ok(found),
        },
        Kind::Schedule => {
            let Some(mut schedule) = if_present(client.schedule(&name.parse()?).await)? else {
                return Ok(None);
            };
            let value = schedule.record.as_mut().ok_or_else(redacted)?.value.take();
            let mut description = to_value(schedule)?;
            if let Some(value) = value {
                description["record"]["value"] = verbatim(value.get());
            }
            Ok(Some(description))
        }
    }
}

async fn topic(client: &Client, name: &TopicName) -> Result<Option<Value>, Failure> {
    let Some(mut description) = described(client.topic_details(name).await)? else {
        return Ok(None);
    };
    let schema = to_value(client.topic_schema(name).await?)?;
    if schema != json!({}) {
        description["schema"] = schema;
    }
    if let Some(most) = client.max_partitions(name).await? {
        description["autoscaling"] = json!({"max_partitions": most});
    }
    Ok(Some(description))
}

async fn subject(client: &Client, name: &str) -> Result<Option<Value>, Failure> {
    let numbers = match client.schema_versions(name).await {
        Err(error) if error.status() == Some(404) => return Ok(None),
        other => other?,
    };
    let mut versions = Vec::new();
    for number in numbers {
        let version = client.schema_version(name, number.into()).await?;
        versions.push(to_value(version.definition)?);
    }
    let mut description = to_value(client.registry_config(Some(name)).await?)?;
    description["compatibility"] = description["compatibilityLevel"].take();
    description["versions"] = versions.into();
    Ok(Some(description))
}

/// Adds to each subject the file's spelling of the versions that it has. Only the registry can compare schemas.
pub(super) async fn recognize_versions(
    client: &Client,
    definitions: &Definitions,
    state: &mut State,
) -> Result<(), Failure> {
    for (id, wanted) in definitions {
        let known = state.get_mut(id);
        let Some(Value::Array(known)) = known.and_then(|it| it.settings.get_mut("versions")) else {
            continue;
        };
        for version in items(field(&wanted.settings, "versions")) {
            if known.contains(version) {
                continue;
            }
            match client.find_schema(&id.1, &typed(version)?).await {
                Ok(_) => known.push(version.clone()),
                // What is wrong with a schema is said when it is checked.
                Err(error) if matches!(error.status(), Some(404 | 422)) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(())
}

/// Carries out a step, and returns the signing secret of a new subscription.
pub(super) async fn send(client: &Client, step: &Step) -> Result<Option<Secret>, Failure> {
    let (name, body) = (&step.name, Value::from(step.body.clone()));
    match step.kind {
        Kind::Schema => send_subject(client, step, body).await?,
        Kind::Topic => {
            let (name, patch) = (name.parse()?, topic_patch(&step.body));
            if step.create {
                client.create_topic_with(&name, &typed(&patch)?).await?;
            } else if patch != json!({}) {
                client.alter_topic_with(&name, &typed(&patch)?).await?;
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
            // Only the parts of this type can be deserialized.
            let (mut patch, mut settings) = (QueueConfigPatch::default(), step.body.clone());
            patch.latest_per_key = typed(&settings.remove("latest_per_key").into())?;
            patch.settings = typed(&settings.into())?;
            client.put_queue_config(&name.parse()?, &patch).await?;
        }
        Kind::Subscription => {
            let (name, patch) = (name.parse()?, typed(&body)?);
            if step.create {
                return Ok(client.create_subscription(&name, &patch).await?.secret);
            }
            client.put_subscription(&name, &patch).await?;
        }
        Kind::Schedule => {
            client.put_schedule(&name.parse()?, &typed(&body)?).await?;
        }
    }
    Ok(None)
}

async fn send_subject(client: &Client, step: &Step, body: Value) -> Result<(), Failure> {
    let versions = body.get("versions").map(typed).transpose()?;
    let versions: Vec<SchemaDefinition> = versions.unwrap_or_default();
    let configure = async |mut config: Value| {
        if let Some(fields) = config.as_object_mut() {
            fields.remove("versions");
        }
        if config != json!({}) {
            let config: RegistryConfig = typed(&config)?;
            client.set_registry_config(Some(&step.name), config).await?;
        }
        Ok::<_, Failure>(())
    };
    // An exported history may have been registered under another rule than the present one.
    let is_history = step.create && 1 < versions.len() && body.get("compatibility").is_some();
    let mut first = body.clone();
    if is_history {
        first["compatibility"] = "NONE".into();
    }
    configure(first).await?;
    for version in &versions {
        client.register_schema(&step.name, version).await?;
    }
    if is_history {
        configure(body).await?;
    }
    Ok(())
}

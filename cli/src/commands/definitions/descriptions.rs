//! Reads what a cluster says about its objects: from lists if many are needed, and otherwise one by one.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use pilgrimage::api::v1::{Queue, Schedule, Topic, TopicSchema};
use pilgrimage::client::{Client, ClientError};
use pilgrimage::types::TopicName;
use serde::Serialize;
use serde_json::{Value, json, to_value};

use super::cluster::REQUESTS_AT_ONCE;
use super::model::{Id, Kind, verbatim};
use crate::failure::{Failure, is_absent};

/// For fewer objects of a kind, a list of all that the cluster has can cost more than their own requests.
const LISTED_MIN: usize = 50;

/// The descriptions of those of these objects that exist. None of them is an ACL.
pub(super) async fn of(
    client: &Client,
    mut ids: BTreeSet<Id>,
) -> Result<BTreeMap<Id, Value>, Failure> {
    let mut found = BTreeMap::new();
    for kind in Kind::ALL {
        if LISTED_MIN <= ids.iter().filter(|id| id.0 == kind).count() {
            let all = listed(client, kind).await?.into_iter();
            let all = all.map(|(name, description)| ((kind, name), description));
            found.extend(all.filter(|(id, _)| ids.remove(id)));
        }
    }
    // A list also lacks what the caller may not see, and only an object's own request tells that from its absence.
    let describe = |id: Id| async move {
        let description = description(client, &id).await.map_err(|mut failure| {
            failure.message = format!("{} {}: {}", id.0, id.1, failure.message);
            failure
        })?;
        Ok::<_, Failure>(description.map(|it| (id, it)))
    };
    let rest = stream::iter(ids).map(describe).buffered(REQUESTS_AT_ONCE);
    let rest: Vec<_> = rest.try_collect().await?;
    found.extend(rest.into_iter().flatten());
    Ok(found)
}

/// The objects of a kind that its list describes in full, by name.
async fn listed(client: &Client, kind: Kind) -> Result<Vec<(String, Value)>, Failure> {
    let mut all = Vec::new();
    match kind {
        Kind::Topic => {
            for it in unless_refused(client.topics_with_details().await)? {
                let Some(details) = it.details else { continue };
                let most = details.autoscaling.max_partitions;
                let description = of_topic(&it.topic, &details.schema, most)?;
                all.push((it.topic.name.to_string(), description));
            }
        }
        Kind::Queue => {
            let list = client.queues_with_details().await;
            for it in unless_refused(list.map(|it| it.queues))? {
                let description = it.details.map(|it| of_queue(&it)).transpose()?;
                all.extend(description.flatten().map(|found| (it.queue, found)));
            }
        }
        Kind::Subscription => {
            for it in unless_refused(client.subscriptions().await.map(|it| it.subscriptions))? {
                all.push((it.name.clone(), to_value(it)?));
            }
        }
        Kind::Source => {
            for it in unless_refused(client.sources().await.map(|it| it.sources))? {
                all.push((it.name.clone(), to_value(it)?));
            }
        }
        Kind::Schedule => {
            for it in unless_refused(client.schedules().await.map(|it| it.schedules))? {
                all.push((it.name.clone(), of_schedule(it)?));
            }
        }
        Kind::Schema | Kind::User | Kind::Acl => {}
    }
    Ok(all)
}

/// A node of an earlier release refuses `details`, and a proxy may allow only the routes of single objects.
fn unless_refused<T>(list: Result<Vec<T>, ClientError>) -> Result<Vec<T>, Failure> {
    match list {
        Err(error) if matches!(error.status(), Some(400 | 403..=405)) => Ok(Vec::new()),
        other => Ok(other?),
    }
}

pub(super) fn if_present<T>(response: Result<T, ClientError>) -> Result<Option<T>, Failure> {
    match response {
        Err(error) if is_absent(&error) => Ok(None),
        other => Ok(Some(other?)),
    }
}

fn described(response: Result<impl Serialize, ClientError>) -> Result<Option<Value>, Failure> {
    Ok(if_present(response)?.map(to_value).transpose()?)
}

async fn description(client: &Client, (kind, name): &Id) -> Result<Option<Value>, Failure> {
    match kind {
        Kind::Schema => subject(client, name).await,
        Kind::Topic => topic(client, &name.parse()?).await,
        Kind::User => described(client.user(name).await),
        Kind::Acl => Ok(None),
        Kind::Queue => match if_present(client.queue(&name.parse()?).await)? {
            Some(queue) => of_queue(&queue),
            None => Ok(None),
        },
        Kind::Subscription => described(client.subscription(&name.parse()?).await),
        Kind::Source => described(client.source(&name.parse()?).await),
        Kind::Schedule => {
            let schedule = if_present(client.schedule(&name.parse()?).await)?;
            schedule.map(of_schedule).transpose()
        }
    }
}

async fn topic(client: &Client, name: &TopicName) -> Result<Option<Value>, Failure> {
    let Some(topic) = if_present(client.topic(name).await)? else {
        return Ok(None);
    };
    let schema = client.topic_schema(name).await?;
    of_topic(&topic, &schema, client.max_partitions(name).await?).map(Some)
}

fn of_topic(
    topic: &Topic,
    schema: &TopicSchema,
    max_partitions: Option<u32>,
) -> Result<Value, Failure> {
    let (mut description, schema) = (to_value(topic)?, to_value(schema)?);
    if schema != json!({}) {
        description["schema"] = schema;
    }
    if let Some(most) = max_partitions {
        description["autoscaling"] = json!({"max_partitions": most});
    }
    Ok(description)
}

/// A queue that only holds submitted jobs is yet to be created.
fn of_queue(queue: &Queue) -> Result<Option<Value>, Failure> {
    Ok((!queue.provisional).then(|| to_value(queue)).transpose()?)
}

fn of_schedule(mut schedule: Schedule) -> Result<Value, Failure> {
    let value = schedule.record.as_mut().and_then(|it| it.value.take());
    let mut description = to_value(&schedule)?;
    description["redacted"] = schedule.record.is_none().into();
    if let Some(value) = value {
        description["record"]["value"] = verbatim(value.get());
    }
    Ok(description)
}

async fn subject(client: &Client, name: &str) -> Result<Option<Value>, Failure> {
    let numbers = match client.schema_versions(name).await {
        Err(error) if error.status() == Some(404) => return Ok(None),
        other => other?,
    };
    let mut versions = Vec::new();
    for &number in &numbers {
        let version = client.schema_version(name, number.into()).await?;
        versions.push(to_value(version.definition)?);
    }
    let mut description = to_value(client.registry_config(Some(name)).await?)?;
    description["compatibility"] = description["compatibilityLevel"].take();
    description["numbers"] = numbers.into();
    description["versions"] = versions.into();
    Ok(Some(description))
}

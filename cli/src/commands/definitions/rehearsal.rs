//! Tries a plan on a temporary node in this process. The API has no dry run, and only a node knows all its rules: the
//! ranges of settings, and the syntax of cron expressions, filters and schemas.

use pilgrimage::api::v1::NewApiKey;
use pilgrimage::client::{Client, Credentials};
use pilgrimage::config::{NodeConfig, NodeOptions};
use pilgrimage::server::Running;
use serde_json::Value;

use super::cluster;
use super::format::{Format, SECRETS};
use super::model::{Definitions, Id, Kind, Mistake, Settings, State, field, items, same, typed};
use super::plan::{Step, merged};
use crate::failure::{Exit, Failure};
use crate::output;

/// Returns what a node would refuse. Removes the changes that only spell a stored value in another way.
pub(super) async fn check(
    cluster: &Client,
    format: &Format,
    definitions: &Definitions,
    state: &State,
    steps: &mut Vec<Step>,
) -> Result<Vec<Mistake>, Failure> {
    let mut refused = Vec::new();
    for step in steps.iter() {
        refused.extend(
            incompatibility(cluster, step)
                .await?
                .map(|why| (step.id(), why)),
        );
    }
    if steps.iter().any(is_rehearsed) {
        match rehearse(format, state, steps).await {
            Ok(more) => refused.extend(more),
            Err(failure) => output::warn(&format!(
                "the cluster may refuse some values, which could not be tried on a temporary node: {}",
                failure.message
            )),
        }
    }
    steps.retain(|step| step.create || !step.changes.is_empty());
    let mistakes = refused.iter();
    let mistakes = mistakes.filter_map(|(id, why)| Some(definitions.get(id)?.refusal(id, why)));
    Ok(mistakes.collect())
}

/// Whether its schemas need others, which may not be registered yet.
fn has_references(step: &Step) -> bool {
    let mut versions = items(field(&step.body, "versions")).iter();
    versions.any(|it| !items(&it["references"]).is_empty())
}

/// Why an existing subject would refuse its next version, unless its rule changes too.
async fn incompatibility(cluster: &Client, step: &Step) -> Result<Option<String>, Failure> {
    let next = items(field(&step.body, "versions")).first();
    let is_checkable = !step.create && step.body.len() == 1 && !has_references(step);
    let Some(next) = next.filter(|_| is_checkable) else {
        return Ok(None);
    };
    match cluster.check_schema(&step.name, &typed(next)?).await {
        Ok(report) if report.is_compatible => Ok(None),
        Ok(report) => Ok(Some(format!(
            "the first of the new versions is not compatible: {}",
            report.messages.join("; ")
        ))),
        Err(error) if error.status() == Some(422) => Ok(Some(error.to_string())),
        Err(error) => Err(error.into()),
    }
}

fn is_rehearsed(step: &Step) -> bool {
    match step.kind {
        // The plan has checked them with the node's rules.
        Kind::Topic | Kind::Acl => false,
        Kind::Schema => step.create && !has_references(step),
        // The rehearsal runs as this user.
        Kind::User => step.name != "admin",
        Kind::Queue | Kind::Subscription | Kind::Schedule => true,
    }
}

type Refused = Vec<(Id, String)>;

async fn rehearse(format: &Format, state: &State, steps: &mut [Step]) -> Result<Refused, Failure> {
    let dir = tempfile::tempdir()?;
    let mut options = NodeOptions::default();
    options.base.listen = Some("127.0.0.1:0".into());
    options.base.storage = Some(dir.path().to_owned());
    options.auth = Some(true);
    options.push_allow = Some(vec!["127.0.0.1/32".into()]);
    let running = Running::start_with(NodeConfig::load(options, None)?).await?;
    let tried = async {
        let (client, _) = admin_client(&running, "admin").await?;
        let mut refused = Vec::new();
        for step in steps.iter_mut().filter(|it| is_rehearsed(it)) {
            match try_step(&client, format, state, step).await {
                Err(failure) if matches!(failure.exit, Exit::Refused | Exit::Usage) => {
                    refused.push((step.id(), failure.message));
                }
                other => other?,
            }
        }
        Ok::<_, Failure>(refused)
    };
    let tried = tried.await;
    running.shutdown().await?;
    tried
}

/// A client of a node in this process with a short-lived API key of `user`, and that key's id.
pub(crate) async fn admin_client(
    running: &Running,
    user: &str,
) -> Result<(Client, String), Failure> {
    let mut new = NewApiKey::new(user, "definitions");
    new.expires_in = Some("1h".into());
    let key = running.broker().create_api_key(&new).await;
    let key = key.map_err(|error| Failure::failed(format!("create an API key: {error}")))?;
    let token = key
        .key
        .ok_or_else(|| Failure::failed("the API key has no secret"))?;
    let client = Client::new(&format!("http://{}", running.address()))?;
    Ok((client.with_credentials(Credentials::Token(token)), key.id))
}

/// Creates the object as it would be after the step.
async fn try_step(
    client: &Client,
    format: &Format,
    state: &State,
    step: &mut Step,
) -> Result<(), Failure> {
    let (id, none) = (step.id(), Settings::new());
    let old = state.get(&id).map_or(&none, |it| &it.settings);
    let whole = merged(old, &step.body);
    let mut body = whole.clone();
    if step.kind == Kind::Subscription {
        // Nothing may be delivered to the real endpoint.
        body.insert("url".into(), format!("{}/healthz", client.url()).into());
    }
    if let Some(Value::Object(headers)) = body.get_mut("headers") {
        // The node would write them to its directory.
        headers.values_mut().for_each(|value| *value = "x".into());
    }
    if let Some(Value::String(password)) = body.get_mut("password") {
        // Its hash would be written there too. A random one lets nobody log in.
        let random = uuid::Uuid::new_v4().simple().to_string();
        *password = random
            .chars()
            .cycle()
            .take(password.chars().count())
            .collect();
    }
    // These depend on the real topic.
    body.remove("encode");
    if let Some(Value::Object(record)) = body.get_mut("record") {
        record.remove("partition");
    }
    let trial = Step {
        kind: step.kind,
        name: step.name.clone(),
        create: true,
        changes: Vec::new(),
        previous_owner: None,
        body,
    };
    cluster::send(client, &trial).await?;
    if !step.create
        && let Some(stored) = cluster::observe(client, format, [id.clone()].into())
            .await?
            .get(&id)
    {
        step.changes.retain(|change| {
            let name = change.field.as_str();
            let was_tried = !SECRETS.contains(&name) && trial.body.get(name) == whole.get(name);
            !was_tried || !same(field(&stored.settings, name), field(old, name))
        });
    }
    Ok(())
}

//! Brokers by id: `stop`, `send`, `status`, and the plain form of `consume`.

use std::time::{Duration, Instant};

use clap::Args;
use pilgrimage::api::v1::{ConsumeMessage, Health, Node, SendMessage};
use pilgrimage::types::{BrokerId, Code, TopicName};
use serde::Serialize;

use crate::commands::probe;
use crate::connection::registry::{Entry, Registry};
use crate::connection::target::{self, Target};
use crate::failure::{Exit, Failure};
use crate::output::Output;

/// Stop a broker gracefully. Its data is kept. Fails if the shutdown or the final upload to the object store does.
#[derive(Debug, Args)]
pub(crate) struct StopArgs {
    /// The broker's id.
    #[arg(long, short)]
    id: BrokerId,
}

/// Send one message through a broker on this machine. New scripts should use `publish`.
#[derive(Debug, Args)]
pub(crate) struct SendArgs {
    /// The broker's id.
    #[arg(value_name = "BROKER_ID")]
    id: BrokerId,
    /// The message.
    message: String,
    /// The topic.
    #[arg(long, short, default_value = pilgrimage::api::v1::DEFAULT_TOPIC)]
    topic: TopicName,
    /// The key.
    #[arg(long, short)]
    key: Option<String>,
}

/// Show whether a broker or node is up and its disk is writable, and list any problems.
#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    /// The broker's id. Default: the current node.
    #[arg(long, short)]
    id: Option<BrokerId>,
    /// Check only the readiness of a node on loopback, as a container's health check does: with or without TLS,
    /// sending no credentials and verifying no certificate.
    #[arg(long, conflicts_with = "id")]
    probe: bool,
}

#[derive(Debug, Serialize)]
struct Status {
    /// None if the caller may not describe the cluster.
    id: Option<String>,
    url: String,
    running: bool,
    state: String,
}

impl Status {
    fn of_node(url: String, node: Option<Node>, health: Health) -> Self {
        let running = health.status == "ok" || health.status == "ready";
        let (id, state) = node.map(|node| (node.id, node.state)).unzip();
        let state = match (running, health.problems.is_empty()) {
            (true, _) => state.unwrap_or_else(|| "ready".into()),
            (false, true) => health.status,
            (false, false) => health.problems.join("; "),
        };
        Self {
            id,
            url,
            running,
            state,
        }
    }
}

/// How long `stop` waits beyond the node's own deadline.
const STOP_GRACE: Duration = Duration::from_secs(5);
/// Stands in for the deadline of an older version, which has none.
const OLD_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(25);

/// Runs `stop`.
pub(crate) async fn stop(args: StopArgs, target: &Target, output: Output) -> Result<(), Failure> {
    // A signal needs neither credentials nor a CA.
    let url = match target.local_process(&args.id)? {
        Some(process) => {
            stop_process(&process).await?;
            process.url
        }
        None => {
            let found = target.broker(&args.id).await?;
            match found.process {
                Some(process) => stop_process(&process).await?,
                None => drop(found.client.stop_broker(args.id.as_str()).await?),
            }
            found.client.url().to_owned()
        }
    };
    let status = Status {
        id: Some(args.id.to_string()),
        url,
        running: false,
        state: "stopped".into(),
    };
    output.one(&status, || "Broker stopped".into())
}

async fn stop_process(process: &Entry) -> Result<(), Failure> {
    let signal = || {
        let pid = rustix::process::Pid::from_raw(i32::try_from(process.pid).ok()?)?;
        rustix::process::kill_process(pid, rustix::process::Signal::TERM).ok()
    };
    let watched = Registry::of_user().and_then(|registry| registry.watch(&process.id));
    let Some(watched) = watched.filter(|_| signal().is_some()) else {
        return Err(Failure::failed(format!(
            "cannot signal broker {} (process {}) to stop",
            process.id, process.pid
        ))
        .hint("it may belong to another user"));
    };
    let timeout = process.shutdown_timeout.unwrap_or(OLD_SHUTDOWN_TIMEOUT) + STOP_GRACE;
    let begun = Instant::now();
    while watched.is_running() {
        if timeout < begun.elapsed() {
            return Err(Failure::failed(format!(
                "broker {} (process {}) is still running {} s after the stop signal",
                process.id,
                process.pid,
                timeout.as_secs()
            )));
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let (why, hint) = match watched.outcome() {
        Some(Ok(())) => return Ok(()),
        None if process.shutdown_timeout.is_none() => return Ok(()),
        Some(Err(failure)) => failure,
        None => (
            "its shutdown did not finish".into(),
            Some("see its log, and keep its data directory".into()),
        ),
    };
    Err(Failure {
        hint,
        ..Failure::failed(format!("broker {} has stopped, but {why}", process.id))
    })
}

/// Runs `send`.
pub(crate) async fn send(args: SendArgs, target: &Target, output: Output) -> Result<(), Failure> {
    let found = target.broker(&args.id).await?;
    let message = SendMessage {
        id: args.id.into(),
        message: args.message,
        topic: Some(args.topic.into()),
        key: args.key,
    };
    let said = found.client.send_message(&message).await?;
    output.one(&said, || said.clone())
}

/// Runs `status`.
pub(crate) async fn status(
    args: StatusArgs,
    target: &Target,
    output: Output,
) -> Result<(), Failure> {
    let status = match args.id {
        Some(id) => {
            let client = target.broker(&id).await?.client;
            let running = client.broker_status(id.as_str()).await?;
            Status {
                id: Some(id.to_string()),
                url: client.url().to_owned(),
                running,
                state: if running {
                    "ready"
                } else {
                    "not ready to write"
                }
                .into(),
            }
        }
        None if args.probe => {
            let (url, health) = probe::readiness(&target.address()?.url()).await?;
            Status::of_node(url, None, health)
        }
        None => {
            let endpoint = target.endpoint()?;
            let client = endpoint.client(target::options())?;
            let node = match client.node().await {
                Ok(node) => Some(node),
                // A rejected token is an error, but readiness is public.
                Err(error)
                    if error.status() == Some(401) && endpoint.security.credentials.is_some() =>
                {
                    return Err(error.into());
                }
                Err(error) if error.code() == Some(Code::Forbidden) => None,
                Err(error) => return Err(error.into()),
            };
            let health = client.readyz().await?;
            Status::of_node(client.url().to_owned(), node, health)
        }
    };
    output.one(&status, || {
        let id = status.id.as_deref().unwrap_or("node");
        format!("{id} at {}: {}", status.url, status.state)
    })?;
    if status.running {
        Ok(())
    } else {
        Err(Failure::new(Exit::Failed, ""))
    }
}

/// The plain form of `consume`: the next message by a position that the broker keeps.
pub(crate) async fn consume(
    id: &BrokerId,
    topic: Option<TopicName>,
    group: Option<String>,
    wait: Duration,
    target: &Target,
    output: Output,
) -> Result<(), Failure> {
    let found = target.broker(id).await.map_err(|failure| {
        if topic.is_some() || failure.exit != Exit::Failed {
            return failure;
        }
        let hint = crate::commands::consume::topic_hint(id.as_str());
        let hint = match &failure.hint {
            Some(other) => format!("{hint}; if it is a broker, {other}"),
            None => hint,
        };
        failure.hint(hint)
    })?;
    let from = ConsumeMessage {
        id: id.to_string(),
        topic: topic.map(String::from),
        group,
        timeout_ms: u64::try_from(wait.as_millis()).ok().filter(|&ms| ms != 0),
    };
    let message = found.client.receive_message(&from).await?;
    output.one(&message.text, || {
        crate::output::printer::shown(message.text.as_bytes()).into_owned()
    })?;
    if let Some(receipt) = &message.receipt {
        let confirmed = found.client.confirm_message(&from, receipt).await;
        confirmed.map_err(|error| Failure::from(error).hint("the message may come again"))?;
    }
    Ok(())
}

//! `start --test-mode`: starts a node, writes, reads back and stops it.

use std::error::Error;
use std::time::Duration;

use pilgrimage::client::{Client, ProduceOptions, Publish};
use pilgrimage::config::NodeConfig;
use pilgrimage::record::Record;
use pilgrimage::server::Running;
use pilgrimage::types::{Offset, Partition, TopicName, TopicPatch};
use reqwest::StatusCode;

use super::{StartArgs, absolute, reachable};
use crate::failure::Failure;
use crate::output;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts a node, and proves that what goes in comes out.
pub(super) async fn run(args: StartArgs) -> Result<(), Failure> {
    let temporary = match &args.storage {
        Some(_) => None,
        None => Some(
            tempfile::tempdir()
                .map_err(|error| Failure::failed(format!("make a temporary directory: {error}")))?,
        ),
    };
    let mut options = args.node_options();
    let base = &mut options.base;
    base.listen = Some("127.0.0.1:0".into());
    if let Some(dir) = &temporary {
        base.storage = Some(dir.path().to_owned());
    }
    base.log_level.get_or_insert_with(|| "warn".into());
    let mut config = args.load(options)?;
    // Its address may be that of a running node.
    config.kafka = None;
    config.named_kafka.clear();
    // A cluster that is about to be deleted must not claim the store, or take it from a running one.
    if temporary.is_some() && config.object_store.take().is_some() {
        output::warn("--test-mode does not use the object store without --storage");
    }
    if config.base.nodes != 1 {
        return Err(Failure::usage(
            "--test-mode tests one node: leave out --nodes",
        ));
    }
    let running = Running::start_with(config.clone()).await?;
    let url = reachable(config.scheme(), running.address());
    let proof = round_trip(&config, &running, &url).await;
    let password_file = running.admin_password_file().map(absolute);
    running.shutdown().await?;
    output::line(&format!("Node {} started at {url}.", config.base.id))?;
    if let (Some(file), None) = (password_file, &temporary) {
        output::line(&format!("The password of admin is in {}", file.display()))?;
    }
    output::line(&proof?)?;
    output::line("Test passed.")
}

/// Values that a text rendering, a length or a line end could spoil.
fn samples() -> [Vec<u8>; 4] {
    [
        b"Hello, World!".to_vec(),
        Vec::new(),
        b"\r\n\0\xff\xfe".to_vec(),
        vec![b'x'; 100_000],
    ]
}

async fn round_trip(config: &NodeConfig, running: &Running, url: &str) -> Result<String, Failure> {
    let topic: TopicName = format!("test-{:032x}", rand::random::<u128>()).parse()?;
    let samples = samples();
    let (read, listener) = if config.auth.is_none() && config.tls.is_none() {
        (over_http(url, &topic, &samples).await?, String::new())
    } else {
        // The test knows neither the password of an existing storage nor the certificate's CA.
        let failed = |error: Box<dyn Error>| Failure::failed(format!("test failed: {error}"));
        let listener = check_listener(config, url).await.map_err(failed)?;
        let read = in_process(running, &topic, &samples).await;
        (read.map_err(failed)?, listener)
    };
    if let Some(offset) = (0..samples.len()).find(|at| read.get(*at) != samples.get(*at)) {
        let what = format!("record {offset} was not read back as it was written");
        return Err(Failure::failed(what));
    }
    Ok(format!(
        "{listener}Wrote {n} records to {} and read the same {n} back.",
        running.storage().display(),
        n = samples.len()
    ))
}

async fn over_http(
    url: &str,
    topic: &TopicName,
    samples: &[Vec<u8>],
) -> Result<Vec<Vec<u8>>, Failure> {
    let client = Client::new(url)?;
    let one_partition = TopicPatch {
        partitions: Some(1),
        ..TopicPatch::default()
    };
    client.create_topic(topic, &one_partition).await?;
    let mut values = Vec::new();
    for (value, offset) in samples.iter().zip(0..) {
        let (message, options) = (Publish::new(value.clone()), ProduceOptions::default());
        client.publish(topic, &message, &options).await?;
        let read = client.record(topic, Partition(0), Offset(offset)).await?;
        values.push(read.value.into());
    }
    client.delete_topic(topic).await?;
    Ok(values)
}

async fn in_process(
    running: &Running,
    topic: &TopicName,
    samples: &[Vec<u8>],
) -> Result<Vec<Vec<u8>>, Box<dyn Error>> {
    let (broker, name) = (running.broker(), topic.as_str());
    broker.create_topic(name, 1).await?;
    let mut values = Vec::new();
    for value in samples {
        broker
            .send_message(name, Record::binary(value.clone()))
            .await?;
        let read = broker.receive_message(name).await?;
        values.extend(read.and_then(|read| read.record.value).map(Vec::from));
    }
    broker.delete_topic(topic).await?;
    Ok(values)
}

/// Checks that the listener serves its scheme, and refuses anonymous callers if it should.
async fn check_listener(config: &NodeConfig, url: &str) -> Result<String, Box<dyn Error>> {
    let client = reqwest::Client::builder()
        .user_agent(concat!("pilgrimage/", env!("CARGO_PKG_VERSION")))
        .no_proxy()
        .timeout(REQUEST_TIMEOUT)
        // The server is this process, the request has no secret, and the certificate need not name loopback.
        .danger_accept_invalid_certs(true)
        .build()?;
    let status = client
        .get(format!("{url}/v1/topics"))
        .send()
        .await?
        .status();
    let expected = match config.auth {
        Some(_) => StatusCode::UNAUTHORIZED,
        None => StatusCode::OK,
    };
    if status != expected {
        return Err(format!("a request without credentials got {status}, not {expected}").into());
    }
    Ok(format!("A request without credentials got {status}.\n"))
}

//! `start --nodes N`: a cluster on this machine, one process of this program per node.
//!
//! This process starts the nodes, passes on what they log, starts again whichever dies, and ends
//! when all have ended. A node is told to end by the end of its standard input. So it ends as well
//! when this process is killed; and a service manager's signal, which reaches both, is not taken
//! for a second one that does not wait for requests. The autoscaler has it start and stop further nodes.

mod companions;
mod fleet;
mod link;
mod node;
mod report;
mod storage;

use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use pilgrimage::config::{Config, ConfigError, KafkaListener, NodeConfig};
use pilgrimage::server::{self, ServerError};

use fleet::{Fleet, Placed, Template};
use node::{Node, Orders};
use storage::{Formed, listed};

use crate::commands::start::{
    absolute, login_field, reachable, reserve, store_field, warn_of_setup,
};
use crate::failure::Failure;
use crate::output;

pub(crate) use companions::Companions;
pub(crate) use link::Responses;
pub(crate) use report::write_reports;
pub(crate) use storage::keep_out;

/// Between two looks at nodes that start.
const PAUSE: Duration = Duration::from_millis(100);
/// How long a cluster may take to be complete before it is said what is missing.
const PATIENCE: Duration = Duration::from_secs(30);

/// Starts the nodes and stays with them to the end.
pub(crate) async fn run(shared: &NodeConfig) -> Result<(), Failure> {
    let config = &shared.base;
    let formed = Formed::read(&config.storage)?;
    let configs = each_node(config)?;
    let requested: Vec<_> = configs.iter().map(|node| node.id.clone()).collect();
    let ids = storage::roster(formed.as_ref(), &requested);
    storage::check(config, formed.as_ref(), &ids)?;
    // Who runs under one of the ids already must not be disturbed.
    for id in ids.iter().cloned() {
        let node = Config {
            id,
            ..config.clone()
        };
        drop(reserve(&node)?);
    }
    let mut configs = place(config, configs)?;
    let kafka = match &shared.kafka {
        Some(kafka) => place_kafka(kafka.listen, &configs)?,
        None => Vec::new(),
    };
    let mut shared = shared.clone();
    shared.kafka = kafka.first().copied().map(KafkaListener::new);
    storage::prepare(config)?;
    // Later on, a node that has lost its storage must not begin another cluster.
    configs[0].bootstrap = formed.is_none();
    let template = Template {
        program: std::env::current_exe()
            .map_err(|error| Failure::failed(format!("find this program: {error}")))?,
        config: shared.clone(),
        root: config.storage.clone(),
        listen: configs[0].listen,
        peer: configs[0].peer_listen.unwrap_or(configs[0].listen),
        requested,
    };
    let (requests, inbox) = fleet::inbox();
    let fleet = Fleet::new(template, requests);
    let supervise = async {
        for id in &ids {
            let placed = match configs.iter().position(|node| node.id == *id) {
                Some(index) => Placed {
                    base: configs[index].clone(),
                    kafka: kafka.get(index).copied(),
                },
                None => fleet.configure(id).map_err(Failure::failed)?,
            };
            fleet.start(placed, &ids, Orders::Form);
        }
        let nodes = fleet.nodes();
        tokio::select! {
            () = complete(&nodes) => {}
            ended = try_join_all(nodes.iter().map(|node| node.ended())) => return ended.map(drop),
        }
        if let Err(error) = fleet.save(&ids) {
            tracing::error!("{error}");
        }
        fleet.order(Orders::Run);
        warn_of_setup(&shared);
        // Whether anybody reads this is not what the nodes live for.
        let _ = output::line(&greeting(config, &nodes));
        tokio::select! {
            never = fleet.serve(inbox) => match never {},
            // A node that the autoscaler failed to start is not a failure of this command.
            _ = fleet.ended() => Ok(()),
        }
    };
    let supervised = tokio::select! {
        biased;
        () = server::interrupted() => Ok(()),
        supervised = supervise => supervised,
    };
    supervised.and(fleet.shut_down().await)
}

/// A port below those that systems hand out by themselves (from 32768 on): a node that is started again finds its
/// own still free.
fn random_port() -> u16 {
    rand::random_range(10_000..30_000)
}

/// The nodes' configurations, with ports of our own choice if it is left to us.
fn each_node(config: &Config) -> Result<Vec<Config>, ConfigError> {
    let mut config = config.clone();
    if config.listen.port() == 0 {
        config.listen.set_port(random_port());
    }
    config.each_node()
}

/// The nodes' configurations, with ports that are free: `nodes`, or others if the choice is ours.
fn place(config: &Config, mut nodes: Vec<Config>) -> Result<Vec<Config>, Failure> {
    let mut tries = if config.listen.port() == 0 { 100 } else { 0 };
    while let Err(error) = take(&nodes) {
        if tries == 0 {
            return Err(error);
        }
        tries -= 1;
        nodes = each_node(config)?;
    }
    Ok(nodes)
}

/// Consecutive free addresses for the nodes' Kafka listeners: from `first`, or from a port of our choice if that is 0.
fn place_kafka(first: SocketAddr, nodes: &[Config]) -> Result<Vec<SocketAddr>, Failure> {
    let count_up = |port: u16| {
        let addresses = (0..nodes.len() as u16).map(|index| {
            let nodes_count = nodes.len() as u32;
            let port = port.checked_add(index).ok_or(ConfigError::Ports {
                nodes: nodes_count,
                first,
            })?;
            let address = SocketAddr::new(first.ip(), port);
            let mut others = nodes
                .iter()
                .flat_map(|node| [Some(node.listen), node.peer_listen]);
            let bound = match others.any(|other| other.is_some_and(|it| it.port() == port)) {
                true => Err(std::io::ErrorKind::AddrInUse.into()),
                false => TcpListener::bind(address),
            };
            bound.map(|_| address).map_err(|source| {
                let failure = Failure::from(ServerError::Listen { address, source });
                failure.hint("that is a node's Kafka address; --kafka-listen sets the first node's")
            })
        });
        addresses.collect::<Result<Vec<_>, Failure>>()
    };
    match first.port() {
        0 => {
            let mut attempts = (0..100).map(|_| count_up(random_port()));
            attempts
                .find(Result::is_ok)
                .unwrap_or_else(|| count_up(random_port()))
        }
        port => count_up(port),
    }
}

/// Takes every address of the nodes for a moment, to see whether all are free.
fn take(nodes: &[Config]) -> Result<(), Failure> {
    let mut taken = Vec::new();
    for node in nodes {
        let listener = TcpListener::bind(node.listen);
        taken.push(listener.map_err(|source| cannot_listen(node.listen, source))?);
        let Some(peers) = node.peer_listen else {
            continue;
        };
        let for_peers = |source| {
            let failure = cannot_listen(peers, source);
            failure.hint("that is a node's peer address; --peer-listen sets the first node's")
        };
        taken.push(TcpListener::bind(peers).map_err(for_peers)?);
        UdpSocket::bind(peers).map_err(for_peers)?;
    }
    Ok(())
}

fn cannot_listen(address: SocketAddr, source: std::io::Error) -> Failure {
    match source.kind() {
        std::io::ErrorKind::AddrInUse => ServerError::AddressInUse(address).into(),
        _ => ServerError::Listen { address, source }.into(),
    }
}

/// Returns when every node works and is known to every other, and as many vote as may.
async fn complete(nodes: &[Arc<Node>]) {
    let mut since = Instant::now();
    while let Some(missing) = missing(nodes) {
        if PATIENCE < since.elapsed() {
            since = Instant::now();
            tracing::warn!("the cluster is not complete yet: {missing}");
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn missing(nodes: &[Arc<Node>]) -> Option<String> {
    nodes.iter().find_map(|node| {
        let missing = node.report().missing?;
        Some(format!("{} says that {missing}", node.config.base.id))
    })
}

fn greeting(config: &Config, nodes: &[Arc<Node>]) -> String {
    let ids: Vec<_> = nodes
        .iter()
        .map(|node| node.config.base.id.clone())
        .collect();
    let url = |node: &Arc<Node>| reachable(node.config.scheme(), node.config.base.listen);
    let urls: Vec<_> = nodes.iter().map(url).collect();
    let first = urls.first().map_or("", String::as_str);
    let peers = nodes.iter().filter_map(|node| node.config.base.peer_listen);
    let peers: Vec<_> = peers.map(|peer| peer.to_string()).collect();
    let mut fields = vec![
        ("  Console", format!("{first}/")),
        ("  API", format!("{first}/v1")),
        ("  Docs", format!("{first}/docs")),
        ("  Nodes", urls.join(", ")),
        ("  Data", absolute(&config.storage).display().to_string()),
    ];
    let kafka = nodes.iter().filter_map(|node| node.config.kafka.as_ref());
    let kafka: Vec<_> = kafka.map(|kafka| kafka.listen.to_string()).collect();
    if !kafka.is_empty() {
        // Without spaces, as `bootstrap.servers` takes them.
        fields.push(("  Kafka", kafka.join(",")));
    }
    fields.extend(nodes.first().and_then(|node| store_field(&node.config)));
    let password_file = nodes.iter().find_map(|node| node.report().password_file);
    fields.extend(password_file.map(login_field));
    fields.push(("  Peers", peers.join(", ")));
    let warnings = nodes.iter().take(1).flat_map(|node| node.report().warnings);
    fields.extend(warnings.map(|text| ("  Warning", text)));
    let lines = output::fields(&fields);
    format!("Nodes {} are ready.\n{lines}", listed(&ids))
}

#[cfg(test)]
mod tests {
    use pilgrimage::config::Options;

    use super::*;

    #[test]
    fn ports_that_are_left_to_choose_are_free_and_below_those_that_systems_hand_out() {
        let options = Options {
            nodes: Some(3),
            listen: Some("0".into()),
            ..Options::default()
        };
        let config = Config::load(options, None).unwrap();
        let nodes = place(&config, each_node(&config).unwrap()).unwrap();
        take(&nodes).unwrap();
        assert!(
            nodes
                .iter()
                .all(|node| (10_000..32_768).contains(&node.listen.port()))
        );

        let occupied = TcpListener::bind(nodes[1].peer_listen.unwrap()).unwrap();
        let error = take(&nodes).unwrap_err();
        let address = occupied.local_addr().unwrap().to_string();
        assert!(error.message.contains(&address), "{}", error.message);
    }
}

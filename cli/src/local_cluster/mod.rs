//! `start --nodes N`: a cluster on this machine, one process of this program per node.
//!
//! This process starts the nodes, passes on what they log, starts again whichever dies, and ends
//! when all have ended. A node is told to end by the end of its standard input. So it ends as well
//! when this process is killed; and a service manager's signal, which reaches both, is not taken
//! for a second one that does not wait for requests.

mod node;
mod report;
mod storage;

use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::pin::pin;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use pilgrimage::config::{Config, ConfigError, NodeConfig};
use pilgrimage::server::{self, ServerError};
use tokio::sync::watch;

use node::{Node, Orders};
use storage::{Formed, listed};

use crate::failure::Failure;
use crate::output;
use crate::start::{absolute, login_field, reachable, reserve};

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
    let ids: Vec<_> = configs.iter().map(|node| node.id.clone()).collect();
    storage::check(config, formed.as_ref(), &ids)?;
    // Who runs under one of the ids already must not be disturbed.
    for node in &configs {
        drop(reserve(node)?);
    }
    let mut configs = place(config, configs)?;
    storage::prepare(config)?;
    // Later on, a node that has lost its storage must not begin another cluster.
    configs[0].bootstrap = formed.is_none();
    let program = std::env::current_exe()
        .map_err(|error| Failure::failed(format!("find this program: {error}")))?;
    let nodes = configs.into_iter().enumerate().map(|(index, base)| {
        let mut config = shared.clone();
        config.base = base;
        if let Some(auth) = &mut config.auth {
            // Otherwise each node would generate a password of its own.
            auth.reset_admin_password &= index == 0;
        }
        Node::new(&program, config, &ids)
    });
    let nodes: Vec<_> = nodes.collect();

    let (orders, _) = watch::channel(Orders::Form);
    let raise = |to: Orders| orders.send_modify(|order| *order = to.max(*order));
    let tended = nodes.iter().map(|node| node.tend(orders.subscribe()));
    let mut tended: FuturesUnordered<_> = tended.collect();
    let mut forming = true;
    let mut complete = pin!(complete(&nodes));
    let mut interrupted = Box::pin(server::interrupted());
    let mut failure = None;
    loop {
        tokio::select! {
            ended = tended.next() => match ended {
                None => return failure.map_or(Ok(()), Err),
                Some(Ok(())) => {}
                Some(Err(error)) => {
                    forming = false;
                    failure.get_or_insert(error);
                    raise(Orders::End);
                }
            },
            () = &mut complete, if forming => {
                forming = false;
                if let Err(error) = (Formed { nodes: ids.clone() }).write(&config.storage) {
                    tracing::error!("the storage could not be marked as that of a cluster: {error}");
                }
                raise(Orders::Run);
                // Whether anybody reads this is not what the nodes live for.
                let _ = output::line(&greeting(config, &nodes));
            }
            () = &mut interrupted => {
                let first = *orders.borrow() < Orders::End;
                forming = false;
                raise(if first { Orders::End } else { Orders::EndNow });
                interrupted.set(server::interrupted());
            }
        }
    }
}

/// The nodes' configurations, with ports of our own choice if it is left to us.
fn each_node(config: &Config) -> Result<Vec<Config>, ConfigError> {
    let mut config = config.clone();
    if config.listen.port() == 0 {
        // Below the ports that systems hand out by themselves (from 32768 on): a node that is
        // started again finds its own still free.
        let chosen = 10_000 + uuid::Uuid::new_v4().as_u128() % 20_000;
        config.listen.set_port(chosen as u16);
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
            failure.hint("other nodes reach a node there; --peer-listen chooses the first's")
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
async fn complete(nodes: &[Node]) {
    let mut since = Instant::now();
    while let Some(missing) = missing(nodes) {
        if PATIENCE < since.elapsed() {
            since = Instant::now();
            tracing::warn!("the cluster is not complete yet: {missing}");
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn missing(nodes: &[Node]) -> Option<String> {
    nodes.iter().find_map(|node| {
        let missing = node.report().missing?;
        Some(format!("{} says that {missing}", node.config.base.id))
    })
}

fn greeting(config: &Config, nodes: &[Node]) -> String {
    let ids: Vec<_> = nodes
        .iter()
        .map(|node| node.config.base.id.clone())
        .collect();
    let url = |node: &Node| reachable(node.config.scheme(), node.config.base.listen);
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
    let password_file = nodes.iter().find_map(|node| node.report().password_file);
    fields.extend(password_file.map(login_field));
    fields.push(("  Peers", peers.join(", ")));
    let lines = output::fields(&fields);
    format!("Brokers {} are ready.\n{lines}", listed(&ids))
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

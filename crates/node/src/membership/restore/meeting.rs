//! Restored nodes exchange their claims on the peer port, before any of them runs Raft.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use hyper::{Response, StatusCode};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;
use uuid::Uuid;

use super::choice::{Choice, Claim, Members};
use crate::membership::join::{AGAIN, Silence};
use crate::node::rpc::{Ask, ask, ask_at, plain, refuse};
use crate::node::{OpenError, Options, blocking, listen};
use pilgrimage_cluster::{
    ClusterSecret, Handler, Hello, Peers, Probe, SECRET_FILE_NAME, ServeOptions, collect, serve,
};
use pilgrimage_core::tasks::Tasks;
use pilgrimage_core::types::{Incarnation, NodeId};
use pilgrimage_metadata::{NodeEntry, Remains, View, is_recovered_from};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const REQUEST_BYTES: usize = 64 * 1024;
/// How long a quorum with copies of one moment waits for the other nodes.
const QUORUM_WAIT: Duration = Duration::from_secs(10);

/// Tells a restored node of `cluster` the sender's claim. The response has all claims that the node knows; none if
/// it is of another cluster, or has decided.
#[derive(Debug, Serialize, Deserialize)]
struct Exchange {
    cluster: Uuid,
    claim: Claim,
}

ask!(Exchange, "/cluster/restored", Control, Option<Vec<Claim>>);

pub(super) enum Outcome {
    /// A node that is no copy runs, so this directory was only moved, or is refused as an older copy.
    Original,
    /// The newest copy has gone on at this address.
    Follow(String),
    /// This is the newest copy of these nodes.
    Lead(BTreeSet<NodeId>),
}

/// The claims that this node has heard of; none once it leads.
#[derive(Clone)]
struct Claims(Arc<Mutex<Option<BTreeMap<NodeId, Claim>>>>);

impl Claims {
    fn lock(&self) -> MutexGuard<'_, Option<BTreeMap<NodeId, Claim>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds claims, and returns all.
    fn merge(&self, claims: impl IntoIterator<Item = Claim>) -> Option<Vec<Claim>> {
        let mut known = self.lock();
        let known = known.as_mut()?;
        known.extend(claims.into_iter().map(|claim| (claim.node, claim)));
        Some(known.values().cloned().collect())
    }

    fn handler(&self, cluster: Uuid) -> Handler {
        let claims = self.clone();
        Arc::new(move |_, request| {
            let claims = claims.clone();
            Box::pin(async move {
                let response = async {
                    (request.uri().path() == Exchange::PATH).then_some(())?;
                    let bytes = collect(request.into_body(), REQUEST_BYTES).await.ok()?;
                    let merge = async |it: Exchange| {
                        (it.cluster == cluster).then(|| claims.merge([it.claim]))?
                    };
                    plain(bytes, merge).await.ok().map(Response::new)
                };
                let busy = || {
                    refuse(
                        StatusCode::SERVICE_UNAVAILABLE,
                        "the node is being restored",
                    )
                };
                response.await.unwrap_or_else(busy)
            })
        })
    }
}

/// Waits until it is clear how this node goes on.
pub(super) async fn meet(
    options: &Options,
    view: &View,
    remains: &Remains,
) -> Result<Outcome, OpenError> {
    let key = options.storage.join(SECRET_FILE_NAME);
    let secret = match options.cluster.secret.clone() {
        Some(secret) => Ok(secret),
        None => blocking(move || Ok(ClusterSecret::read(&key)?)).await,
    };
    // The usual start says what is missing.
    let (Ok(secret), (Some(listener), address)) = (secret, listen(&options.cluster).await?) else {
        return Ok(Outcome::Original);
    };
    let own = view.node(remains.node);
    let request = Exchange {
        cluster: remains.cluster_id,
        claim: Claim {
            last_entry: (remains.term, remains.entry),
            node: remains.node,
            incarnation: own.map_or_else(Incarnation::default, |own| own.incarnation),
            address,
        },
    };
    let claims = BTreeMap::from([(remains.node, request.claim.clone())]);
    let claims = Claims(Arc::new(Mutex::new(Some(claims))));
    // Without a cluster, so that nodes that run take it for none of theirs.
    let hello = watch::Sender::new(Hello {
        cluster: None,
        node: remains.node,
        incarnation: Incarnation::default(),
        name: options.id.clone(),
    });
    let tasks = Tasks::new();
    let _stop = tasks.stopping().drop_guard();
    let meeting = Meeting {
        options,
        view,
        members: members(view, remains),
        peers: Peers::new(&secret, hello.subscribe(), tasks.clone()),
        request,
        claims,
    };
    let serving = ServeOptions {
        secret,
        own: hello.subscribe(),
        drain: Duration::ZERO,
    };
    serve(
        listener,
        serving,
        meeting.claims.handler(remains.cluster_id),
        &tasks,
    );
    let outcome = meeting.run().await;
    options.waits.send_replace(String::new());
    // A listener that is late makes the start fail, which says so.
    let _ = tasks.shutdown(REQUEST_TIMEOUT).await;
    Ok(outcome)
}

fn members(view: &View, remains: &Remains) -> Members {
    // Brokers inside a server's process start only after it.
    let has_servers = view.nodes().any(|node| !node.http.is_empty());
    let comes = |node: &&Arc<NodeEntry>| {
        !(view.is_given_up(node.id) || has_servers && node.http.is_empty())
    };
    let nodes = view.nodes().filter(comes);
    let voters = remains
        .voters
        .iter()
        .filter_map(|name| view.node_by_name(name));
    Members {
        nodes: nodes.map(|node| (node.id, node.incarnation)).collect(),
        voters: voters.map(|node| node.id).collect(),
    }
}

struct Meeting<'a> {
    options: &'a Options,
    view: &'a View,
    members: Members,
    peers: Peers,
    request: Exchange,
    claims: Claims,
}

/// What is at an address.
enum Found {
    Nothing,
    Restored(NodeId),
    Decided(Outcome),
}

impl Meeting<'_> {
    async fn run(&self) -> Outcome {
        let own = self.request.claim.node;
        let (mut quorum_since, mut silence) = (None, Silence::default());
        loop {
            let looks = self
                .addresses()
                .into_iter()
                .map(|address| self.look(address));
            let mut present = BTreeSet::from([own]);
            let mut has_original = false;
            for found in join_all(looks).await {
                match found {
                    Found::Nothing => {}
                    Found::Restored(node) => drop(present.insert(node)),
                    Found::Decided(Outcome::Original) => has_original = true,
                    Found::Decided(outcome) => return outcome,
                }
            }
            if has_original {
                return Outcome::Original;
            }
            if self.takes_lead(&present, &mut quorum_since) {
                return Outcome::Lead(present);
            }
            let waits = self.describe_wait(&present);
            silence.told(|| tracing::warn!("{waits}"));
            self.options.waits.send_replace(waits);
            tokio::time::sleep(AGAIN).await;
        }
    }

    /// Decides under the lock, so that no newer copy counts on this node afterwards.
    fn takes_lead(&self, present: &BTreeSet<NodeId>, quorum_since: &mut Option<Instant>) -> bool {
        let leads = |claims: &mut BTreeMap<NodeId, Claim>| match self.members.choose(
            self.request.claim.node,
            claims,
            present,
        ) {
            Choice::Lead => true,
            Choice::LeadSoon => {
                QUORUM_WAIT <= quorum_since.get_or_insert_with(Instant::now).elapsed()
            }
            Choice::Wait => {
                *quorum_since = None;
                false
            }
        };
        self.claims.lock().take_if(leads).is_some()
    }

    fn addresses(&self) -> BTreeSet<String> {
        let claimed = self.claims.merge([]).into_iter().flatten();
        let mut addresses: BTreeSet<_> = claimed.map(|claim| claim.address).collect();
        addresses.extend(self.view.nodes().map(|node| node.peer.clone()));
        addresses.extend(self.options.cluster.join.iter().cloned());
        addresses.retain(|address| !address.is_empty() && *address != self.request.claim.address);
        addresses
    }

    async fn look(&self, address: String) -> Found {
        let probe = self
            .peers
            .probe(NodeId::default(), &address, REQUEST_TIMEOUT);
        let (Probe::Alive(hello) | Probe::Other(hello)) = probe.await else {
            return Found::Nothing;
        };
        match hello.cluster {
            Some(cluster) if cluster == self.request.cluster => Found::Decided(Outcome::Original),
            Some(cluster) if is_recovered_from(cluster, self.request.cluster) => {
                Found::Decided(Outcome::Follow(address))
            }
            Some(_) => Found::Nothing,
            None => {
                let peer = self.peers.peer(hello.node, &address);
                let Ok((Some(claims), _)) =
                    ask_at(&peer, &self.request, &[], REQUEST_TIMEOUT).await
                else {
                    return Found::Nothing;
                };
                self.claims.merge(claims);
                Found::Restored(hello.node)
            }
        }
    }

    fn describe_wait(&self, present: &BTreeSet<NodeId>) -> String {
        let missing = self.members.nodes.keys().filter(|id| !present.contains(id));
        let missing: Vec<_> = missing
            .map(|id| crate::node::name_of(self.view, *id))
            .collect();
        if missing.is_empty() {
            return "its storage is a restored copy, and it waits for the node with the newest copy".into();
        }
        format!(
            "its storage is a restored copy, and it waits for other nodes of its cluster: {}. To go on without them, \
             stop it and run `pilgrimage cluster recover` on the newest copy",
            missing.join(", ")
        )
    }
}

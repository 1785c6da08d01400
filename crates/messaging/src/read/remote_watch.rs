//! Wakes local readers that wait for records of partitions led elsewhere.
//!
//! A reader waits on its topic's progress and sends no requests meanwhile. While any reader waits, one
//! stream per topic and leading node carries change notifications. A spurious notification costs one
//! read, but a missed one would stall a reader, so a broken stream counts as a change.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::{Response, StatusCode};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};

use pilgrimage_cluster::{Body, Lane, Peer, decode, encode, full};
use pilgrimage_core::types::{NodeId, TopicId, TopicName};
use pilgrimage_node::node::rpc::{Messages, body, frame, refuse};
use pilgrimage_node::node::{Node, Topic};

/// Word of each change that readers of a topic may see, for as long as somebody listens.
pub(crate) const WATCH: &str = "/partition/watch";

/// Which topic's readers want word.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Watch {
    topic: TopicId,
}

/// Wants word of a topic's changes elsewhere.
#[derive(Debug, Clone)]
pub(crate) struct Watches(mpsc::Sender<TopicName>);

/// How often it is looked whether streams are missing, or nobody listens any more.
const LOOK: Duration = Duration::from_secs(1);
/// Streams from one node; those who wait for further topics look once a second.
const STREAMS: usize = 512;
/// How long the beginning of a stream may take.
const PATIENCE: Duration = Duration::from_secs(5);

impl Watches {
    /// The end to give to [`run`].
    pub(crate) fn new() -> (Self, mpsc::Receiver<TopicName>) {
        let (wanted, receiver) = mpsc::channel(256);
        (Self(wanted), receiver)
    }

    /// Somebody waits for changes of a topic that is not led here alone.
    pub(super) fn want(&self, topic: &TopicName) {
        // Full means that the next look, at most a second later, finds it.
        let _ = self.0.try_send(topic.clone());
    }
}

type Streams = BTreeMap<(TopicId, NodeId), AbortHandle>;

/// Keeps the streams that readers need.
pub(crate) async fn run(local: Arc<Node>, mut wanted: mpsc::Receiver<TopicName>) {
    let stop = local.tasks().stopping();
    let mut watched: BTreeMap<TopicId, TopicName> = BTreeMap::new();
    let mut streams = Streams::new();
    // Ends them all when it is dropped.
    let mut running = JoinSet::new();
    let mut every = tokio::time::interval(LOOK);
    loop {
        let topic = tokio::select! {
            () = stop.cancelled() => break,
            topic = wanted.recv() => topic,
            _ = every.tick() => None,
        };
        let looks = topic.is_none();
        while running.try_join_next().is_some() {}
        let topics = local.topics();
        match topic {
            Some(name) => {
                let asked = topics.get(&name);
                watched.extend(asked.map(|topic| (topic.entry.id, name)));
            }
            // Whoever began to wait while all was led here must hear as well of what has moved since.
            None => {
                let waited_for = topics.values();
                let waited_for = waited_for.filter(|topic| 0 < topic.progress.receiver_count());
                watched.extend(waited_for.map(|t| (t.entry.id, t.entry.name.clone())));
            }
        }
        // One listener is the sender's own record of it.
        watched.retain(|id, name| {
            let topic = topics.get(name).filter(|topic| topic.entry.id == *id);
            topic.is_some_and(|topic| 0 < topic.progress.receiver_count())
        });
        streams.retain(|(topic, _), stream| {
            let keep = watched.contains_key(topic) && !stream.is_finished();
            if !keep {
                stream.abort();
            }
            keep
        });
        let mut open: BTreeMap<NodeId, usize> = BTreeMap::new();
        for (_, node) in streams.keys() {
            *open.entry(*node).or_default() += 1;
        }
        for name in watched.values() {
            let Some(topic) = topics.get(name) else {
                continue;
            };
            for node in leaders_elsewhere(topic, local.id()) {
                let key = (topic.entry.id, node);
                if streams.contains_key(&key) {
                    continue;
                }
                let open = open.entry(node).or_default();
                if *open < STREAMS {
                    *open += 1;
                    let (peer, topic) = (local.peering().peer(node), topic.clone());
                    streams.insert(key, running.spawn(follow(peer, topic)));
                } else if looks {
                    // Its readers look for themselves.
                    topic
                        .progress
                        .send_modify(|version| *version = version.wrapping_add(1));
                }
            }
        }
    }
}

fn leaders_elsewhere(topic: &Topic, own: NodeId) -> std::collections::BTreeSet<NodeId> {
    let places = topic.partitions.iter();
    let leaders = places.filter_map(|place| place.record.leader);
    leaders.filter(|leader| *leader != own).collect()
}

async fn follow(peer: Option<Peer>, topic: Arc<Topic>) {
    let changed = || {
        topic
            .progress
            .send_modify(|version| *version = version.wrapping_add(1));
    };
    let watch = Watch {
        topic: topic.entry.id,
    };
    if let (Some(peer), Ok(ask)) = (peer, encode(&watch, &[])) {
        let stream = peer.stream(Lane::Waits, WATCH, full(ask), PATIENCE).await;
        if let Ok(answer) = stream {
            // What came before the stream was open is not told by it.
            changed();
            let mut messages = Messages::new(answer.into_body());
            while let Ok(Some(((), _))) = messages.next::<()>().await {
                changed();
            }
        }
    }
    changed();
}

/// Serves [`Watch`].
pub(crate) fn serve(local: &Node, bytes: Bytes) -> Result<Response<Body>, String> {
    let (watch, _) = decode::<Watch>(bytes).map_err(|error| error.to_string())?;
    let Some(topic) = local.topic_by_id(watch.topic) else {
        return Ok(refuse(StatusCode::NOT_FOUND, "no such topic"));
    };
    let word = frame(&(), &[]).map_err(|error| error.to_string())?;
    let (words, messages) = mpsc::channel(2);
    let telling = tell(topic.led.subscribe(), words, word);
    local.tasks().spawn_for_request("watch", telling);
    Ok(Response::new(body(messages)))
}

/// The other end: says a word whenever readers of the topic may see more, until nobody hears it.
async fn tell(mut progress: watch::Receiver<u64>, words: mpsc::Sender<Bytes>, word: Bytes) {
    progress.mark_unchanged();
    loop {
        tokio::select! {
            () = words.closed() => return,
            changed = progress.changed() => {
                if changed.is_err() || words.send(word.clone()).await.is_err() {
                    return;
                }
            }
        }
    }
}

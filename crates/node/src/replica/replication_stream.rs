//! Replication between two nodes: one stream to each node that leads a partition which this one
//! follows.
//!
//! Fetch requests go one way and responses the other. Each partition has at most one request outstanding, and on a
//! long link a window of responses to it. The leader responds only when it has something new, so an idle partition
//! costs nothing. The messages of all partitions that are ready together leave as one frame.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use hyper::body::Incoming;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::Replicas;
use super::fetch_messages::{FetchRequest, FetchResponse};
use super::pipelines::{Pipelines, records_of};
use crate::node::Space;
use crate::node::rpc::{Messages, PartitionKey, body, frame};
use crate::partition::{Heard, PartitionHandle, Ready, Request, Upstream};
use pilgrimage_account::Budget;
use pilgrimage_cluster::{Body, Lane, WireError};
use pilgrimage_core::replication::pipeline::{Link, Response};
use pilgrimage_core::replication::{Fetch, FetchAnswer};
use pilgrimage_core::types::NodeId;
use pilgrimage_storage::{ReadError, ReplicaBatches};

/// Bytes of records in one answer.
const ANSWER_BYTES: usize = 1024 * 1024;
/// Bytes from which a frame takes no further message.
const FRAME_BYTES: usize = 64 * 1024;
/// Frames of a stream that may wait to be sent.
const WAITING: usize = 4;
/// How long the beginning of a stream may take.
const PATIENCE: Duration = Duration::from_secs(3);
/// How long a follower waits before it connects again.
const RETRY: Duration = Duration::from_millis(50);
/// How often a follower without room looks whether there is some.
const ROOM: Duration = Duration::from_millis(250);
/// A follower's requests flow one way and the leader's answers the other.
pub const REPLICATE: &str = "/partition/replicate";

/// Which partitions follow a leader on which node. Published by the task that owns the topics.
pub(super) type Following = BTreeMap<NodeId, BTreeMap<PartitionKey, PartitionHandle>>;

/// Keeps a stream to each node that leads something this one follows.
pub(super) async fn run(replicas: Arc<Replicas>, mut following: watch::Receiver<Following>) {
    let tasks = replicas.node.tasks().clone();
    let stop = tasks.stopping();
    let mut streams: BTreeMap<NodeId, watch::Sender<BTreeMap<PartitionKey, PartitionHandle>>> =
        BTreeMap::new();
    loop {
        let wanted = following.borrow_and_update().clone();
        streams.retain(|node, _| wanted.contains_key(node));
        for (node, partitions) in wanted {
            let stream = streams.entry(node).or_insert_with(|| {
                let (partitions, seen) = watch::channel(BTreeMap::new());
                tasks.spawn("replicate", follow(replicas.clone(), node, seen));
                partitions
            });
            stream.send_replace(partitions);
        }
        tokio::select! {
            () = stop.cancelled() => return,
            changed = following.changed() => if changed.is_err() { return },
        }
    }
}

/// Connects to one leader's node, again and again, until nothing here follows it.
async fn follow(
    replicas: Arc<Replicas>,
    node: NodeId,
    mut partitions: watch::Receiver<BTreeMap<PartitionKey, PartitionHandle>>,
) {
    let stop = replicas.node.tasks().stopping();
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            ended = stream(&replicas, node, &mut partitions) => if ended { return },
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(RETRY) => {}
        }
    }
}

/// One connection's life. Returns whether nothing here follows that node any more.
async fn stream(
    replicas: &Replicas,
    node: NodeId,
    partitions: &mut watch::Receiver<BTreeMap<PartitionKey, PartitionHandle>>,
) -> bool {
    let Some(peer) = replicas.node.peering().peer(node) else {
        return partitions.has_changed().is_err();
    };
    let (copying, space) = (&replicas.copying, replicas.node.space().clone());
    let budget_kib = replicas.node.memory().replication() / 1024;
    let (outgoing, messages) = mpsc::channel(WAITING);
    let opened = peer.stream(Lane::Copies, REPLICATE, body(messages), PATIENCE);
    let mut answers = match opened.await {
        Ok(response) if response.status().is_success() => Messages::new(response.into_body()),
        _ => return partitions.has_changed().is_err(),
    };
    let (requests, asked) = mpsc::unbounded_channel::<Request>();
    let way = Upstream {
        leader: node,
        requests,
    };
    let mut joined: BTreeMap<PartitionKey, PartitionHandle> = BTreeMap::new();
    let sending = send_requests(asked, outgoing, &space);
    tokio::pin!(sending);
    partitions.mark_changed();
    let ended = loop {
        tokio::select! {
            _ = &mut sending => break false,
            changed = partitions.changed() => {
                if changed.is_err() {
                    break true;
                }
                let wanted = partitions.borrow_and_update().clone();
                for (key, handle) in &wanted {
                    if joined.get(key).is_none_or(|known| !known.is_same(handle)) {
                        handle.follow(way.clone());
                    }
                }
                for (key, handle) in &joined {
                    if !wanted.contains_key(key) {
                        handle.unfollow(way.clone());
                    }
                }
                joined = wanted;
            }
            answer = answers.next::<FetchResponse>() => match answer {
                Ok(Some((response, mut batches))) => {
                    if let Some(handle) = joined.get(&response.key) {
                        let producers = (response.producers as usize).min(batches.len());
                        let mut link = Link {
                            is_ahead: response.ahead,
                            continues: response.continues,
                        };
                        if is_kept_out(&space, handle) {
                            batches.truncate(producers);
                            // What follows would not continue the log.
                            link.continues = false;
                        }
                        space.spend(batches.len());
                        // What waits for the disk waits here, and at the leader, not in memory.
                        let units = batches.len().div_ceil(1024).min(budget_kib) as u32;
                        let room = match units {
                            0 => None,
                            units => copying.clone().acquire_many_owned(units).await.ok(),
                        };
                        let batches = ReplicaBatches {
                            producers: batches.split_to(producers),
                            batches,
                            begins_chain: response.begins_chain,
                            gap: response.gap,
                        };
                        handle.heard(Heard {
                            request: response.fetch,
                            answer: response.answer,
                            batches,
                            horizon: response.horizon.unwrap_or_default(),
                            link,
                            room,
                        });
                    }
                }
                Ok(None) => break false,
                Err(error) => {
                    tracing::debug!(%node, %error, "the stream from a leader broke");
                    break false;
                }
            }
        }
    };
    for handle in joined.values() {
        handle.unfollow(way.clone());
    }
    ended
}

/// Whether the disk has no room for more of that partition.
fn is_kept_out(disk: &Space, partition: &PartitionHandle) -> bool {
    disk.is_used_up() && !partition.name().topic.is_internal()
}

/// Sends the requests of all partitions until the stream ends.
async fn send_requests(
    mut asked: mpsc::UnboundedReceiver<Request>,
    outgoing: mpsc::Sender<Bytes>,
    disk: &Space,
) -> Result<(), WireError> {
    // D3: the last room on the disk is for what the cluster itself must remember. A copy that asks for
    // nothing falls out of the in-sync set.
    let mut held = VecDeque::<Request>::new();
    let mut looks = tokio::time::interval(ROOM);
    looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let mut out = BytesMut::new();
        tokio::select! {
            Some(first) = asked.recv() => {
                // Partitions that shared the flush join the frame.
                tokio::task::yield_now().await;
                let mut next = Some(first);
                while let Some(request) = next {
                    let is_held = request.wants && is_kept_out(disk, &request.from);
                    // F4: the position goes out in any case, because a commit may wait for it.
                    put(&mut out, &request, request.wants && !is_held)?;
                    if request.wants {
                        // Sent after this one, an older fetch would replace it on the leader.
                        held.retain(|other| !other.from.is_same(&request.from));
                    }
                    if is_held {
                        held.push_back(request);
                    }
                    next = (out.len() < FRAME_BYTES).then(|| asked.try_recv().ok()).flatten();
                }
            }
            _ = looks.tick(), if !held.is_empty() => {
                // One goes all the same: what the leader has deleted is deleted here, too.
                let due = if disk.is_used_up() { 1 } else { held.len() };
                for request in held.drain(..due) {
                    put(&mut out, &request, true)?;
                }
            }
            else => return Ok(()),
        }
        if !out.is_empty() && outgoing.send(out.freeze()).await.is_err() {
            return Ok(());
        }
    }
}

fn put(out: &mut BytesMut, request: &Request, wants: bool) -> Result<(), WireError> {
    let message = FetchRequest {
        key: PartitionKey::of(&request.from),
        fetch: request.fetch,
        wants,
        pipelined: true,
    };
    message.put(out)
}

async fn hear(
    replicas: Arc<Replicas>,
    incoming: Incoming,
    session: mpsc::UnboundedSender<Ready>,
    pipelines: Arc<Pipelines>,
    outgoing: mpsc::Sender<Bytes>,
) {
    let stop = replicas.node.tasks().stopping();
    let mut requests = Messages::new(incoming);
    loop {
        let request = tokio::select! {
            () = stop.cancelled() => return,
            () = session.closed() => return,
            request = requests.next::<FetchRequest>() => request,
        };
        let Ok(Some((request, _))) = request else {
            return;
        };
        let FetchRequest {
            key, fetch, wants, ..
        } = request;
        if let Some(handle) = replicas.node.hosted(key) {
            pipelines.on_request(&replicas.node, &handle, fetch, wants);
            continue;
        }
        // Not here yet, or not any more: the follower asks again once it knows more.
        let answer = FetchAnswer::NotLeader;
        let response = FetchResponse {
            key,
            fetch,
            answer,
            begins_chain: false,
            producers: 0,
            gap: None,
            horizon: None,
            ahead: false,
            continues: false,
        };
        if let (true, Ok(message)) = (wants, frame(&response, &[]))
            && outgoing.send(message).await.is_err()
        {
            return;
        }
    }
}

async fn tell(
    replicas: Arc<Replicas>,
    mut ready: mpsc::UnboundedReceiver<Ready>,
    pipelines: Arc<Pipelines>,
    outgoing: mpsc::Sender<Bytes>,
) {
    let stop = replicas.node.tasks().stopping();
    let mut turns = Turns::default();
    loop {
        let mut next = tokio::select! {
            () = stop.cancelled() => return,
            () = outgoing.closed() => return,
            next = turns.next(&mut ready, |ready| ready.in_sync) => next,
        };
        let Some(in_sync) = next.as_ref().map(|first| first.in_sync) else {
            return;
        };
        if in_sync {
            // Partitions that share the flush join the frame.
            tokio::task::yield_now().await;
        }
        let mut out = BytesMut::new();
        let mut snapshot_bytes = 0;
        while let Some(answer) = next.take() {
            match replicas.put_answer(&mut out, answer, &pipelines).await {
                Ok(bytes) => snapshot_bytes += bytes,
                Err(_) => return,
            }
            if in_sync && out.len() < FRAME_BYTES {
                next = turns.next_in_sync(&mut ready, |ready| ready.in_sync);
            }
        }
        if ANSWER_BYTES.min(replicas.snapshots.size()) < snapshot_bytes {
            let sent = send_snapshot(&outgoing, out.freeze(), &replicas.snapshots);
            stop.run_until_cancelled(sent).await;
        } else if !out.is_empty() && outgoing.send(out.freeze()).await.is_err() {
            return;
        }
        if !in_sync {
            turns.answered(replicas.live.is_recent());
        }
    }
}

/// Sends a frame with a large producer snapshot, and waits until it is freed, so that a stream holds only one.
async fn send_snapshot(outgoing: &mpsc::Sender<Bytes>, bytes: Bytes, budget: &Budget) {
    struct Watched {
        bytes: Bytes,
        _held: oneshot::Sender<()>,
    }
    impl AsRef<[u8]> for Watched {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }
    // The bytes exist already, so a shortage is only counted.
    let _share = budget
        .try_take(bytes.len())
        .unwrap_or_else(|_| budget.charge(bytes.len()));
    let (held, freed) = oneshot::channel();
    let watched = Bytes::from_owner(Watched { bytes, _held: held });
    if outgoing.send(watched).await.is_ok() {
        tokio::select! {
            _ = freed => {}
            () = outgoing.closed() => {}
        }
    }
}

impl Replicas {
    /// Reads the batches of an answer, and adds both to `out`. Returns the size of its producer snapshot.
    async fn put_answer(
        &self,
        out: &mut BytesMut,
        ready: Ready,
        pipelines: &Pipelines,
    ) -> Result<usize, WireError> {
        let Ready {
            from,
            fetch,
            answer,
            in_sync,
        } = ready;
        let horizon = from.reader().horizon();
        let (answer, batches) = self.read_for(&from, &fetch, answer).await;
        let horizon = horizon.during(from.reader().horizon());
        // Read while another took the lead, the batches may be another reign's.
        let role = from.role();
        let (answer, batches) = match role.leads && role.epoch == fetch.leader_epoch {
            true => (answer, batches),
            false => (FetchAnswer::NotLeader, ReplicaBatches::default()),
        };
        let link = pipelines.on_response(&from, fetch, || Response {
            answer,
            records: records_of(&batches.batches),
            in_sync,
            is_last: batches.gap.is_some(),
        });
        let Some(link) = link else {
            return Ok(0);
        };
        if link.is_ahead {
            metrics::counter!(pilgrimage_core::telemetry::PIPELINED_RESPONSES).increment(1);
        }
        let response = FetchResponse {
            key: PartitionKey::of(&from),
            fetch,
            answer,
            begins_chain: batches.begins_chain,
            producers: batches.producers.len() as u32,
            gap: batches.gap,
            horizon: (fetch.fetch_offset < horizon.reach).then_some(horizon),
            ahead: link.is_ahead,
            continues: link.continues,
        };
        if in_sync && !batches.batches.is_empty() {
            self.live.note();
        }
        let snapshot_bytes = batches.producers.len();
        let bytes = match batches.producers.is_empty() {
            true => batches.batches,
            false => [batches.producers, batches.batches].concat().into(),
        };
        response.put(out, &bytes)?;
        Ok(snapshot_bytes)
    }

    /// What goes to a follower with its answer; another answer if that cannot be read.
    async fn read_for(
        &self,
        from: &PartitionHandle,
        fetch: &Fetch,
        answer: FetchAnswer,
    ) -> (FetchAnswer, ReplicaBatches) {
        let (at, nothing) = (fetch.fetch_offset, ReplicaBatches::default);
        let begins_at = |offset, gap| async move {
            let producers = from.producers_at(offset).await?;
            Ok(ReplicaBatches {
                producers,
                gap,
                ..nothing()
            })
        };
        let read = match answer {
            FetchAnswer::Ok { .. } => {
                // A log that begins in the middle cannot tell what came before.
                let begins = fetch.last_epoch.is_none();
                match from.read_replica(at, ANSWER_BYTES, begins).await {
                    Err(error @ ReadError::Corrupt { .. }) => match self.gap_at(from, at).await {
                        None => Err(error),
                        Some(gap) => begins_at(gap.end, Some(gap)).await,
                    },
                    read => read,
                }
            }
            FetchAnswer::OutOfRange { log_start } => begins_at(log_start, None).await,
            _ => Ok(nothing()),
        };
        match read {
            Ok(batches) => (answer, batches),
            Err(error) => {
                tracing::warn!(partition = %from.name(), %error, "a follower cannot be served");
                self.read_failed(from, at, &error);
                (FetchAnswer::Unreadable, nothing())
            }
        }
    }

    /// The leader's end of a stream: requests come in `incoming`, answers go out in the body.
    pub fn serve_follower(self: &Arc<Self>, incoming: Incoming) -> Body {
        let (outgoing, messages) = mpsc::channel(WAITING);
        let (session, ready) = mpsc::unbounded_channel();
        let tasks = self.node.tasks();
        let pipelines = Arc::new(Pipelines::new(session.downgrade()));
        let requests = hear(
            self.clone(),
            incoming,
            session,
            pipelines.clone(),
            outgoing.clone(),
        );
        tasks.spawn("replicate-requests", requests);
        tasks.spawn(
            "replicate-answers",
            tell(self.clone(), ready, pipelines, outgoing),
        );
        body(messages)
    }
}

/// Whose turn it is to be answered: followers in sync first, for producers wait for them. Those that
/// catch up get what is left (PROTOCOL F6).
struct Turns<T> {
    /// And since when each waits.
    behind: VecDeque<(Instant, T)>,
    /// When somebody who catches up was last answered, and whether producers were at work then.
    answered: Instant,
    yields: bool,
    rests_until: Instant,
}

impl<T> Default for Turns<T> {
    fn default() -> Self {
        Self {
            behind: VecDeque::new(),
            answered: Instant::now(),
            yields: false,
            rests_until: Instant::now(),
        }
    }
}

impl<T> Turns<T> {
    async fn next(
        &mut self,
        ready: &mut mpsc::UnboundedReceiver<T>,
        in_sync: impl Fn(&T) -> bool,
    ) -> Option<T> {
        loop {
            // Where there is always somebody in sync to answer, the others would wait for ever.
            let first = self.behind.front();
            if first.is_some_and(|(since, _)| WAIT <= since.elapsed())
                && REST <= self.answered.elapsed()
            {
                return self.behind.pop_front().map(|(_, next)| next);
            }
            tokio::select! {
                biased;
                next = ready.recv() => match next? {
                    next if in_sync(&next) => return Some(next),
                    next => self.defer(next),
                },
                () = tokio::time::sleep_until(self.rests_until), if !self.behind.is_empty() => {
                    return self.behind.pop_front().map(|(_, next)| next);
                }
            }
        }
    }

    /// The next follower in sync, if one is waiting.
    fn next_in_sync(
        &mut self,
        ready: &mut mpsc::UnboundedReceiver<T>,
        in_sync: impl Fn(&T) -> bool,
    ) -> Option<T> {
        loop {
            match ready.try_recv().ok()? {
                next if in_sync(&next) => return Some(next),
                next => self.defer(next),
            }
        }
    }

    fn defer(&mut self, next: T) {
        // It has worked on the last answer until now. The disks and the wire are left to
        // others for as long, but not so long that nobody ever catches up.
        if self.yields && self.behind.is_empty() {
            let now = Instant::now();
            self.rests_until = now + (now - self.answered).min(REST);
        }
        self.behind.push_back((Instant::now(), next));
    }

    /// Somebody who catches up has its answer; `yields` says whether producers are at work.
    fn answered(&mut self, yields: bool) {
        (self.answered, self.yields) = (Instant::now(), yields);
    }
}

/// When this node last had new records for a follower in sync: while it has, catching up takes no more
/// than half of the time.
pub(super) struct Live {
    began: Instant,
    /// Milliseconds since then, and one more; 0 = never.
    last: AtomicU64,
}

/// The longest rest between two answers of up to [`ANSWER_BYTES`] to somebody who catches up.
const REST: Duration = Duration::from_millis(50);
/// Who catches up and has waited for so long is answered ahead of others, one of them per [`REST`].
const WAIT: Duration = Duration::from_millis(500);
/// For so long after a record, producers count as being at work.
const RECENT_MS: u64 = 500;

impl Default for Live {
    fn default() -> Self {
        Self {
            began: Instant::now(),
            last: AtomicU64::new(0),
        }
    }
}

impl Live {
    fn now(&self) -> u64 {
        self.began.elapsed().as_millis() as u64 + 1
    }

    fn note(&self) {
        self.last.store(self.now(), Ordering::Relaxed);
    }

    fn is_recent(&self) -> bool {
        let last = self.last.load(Ordering::Relaxed);
        last != 0 && self.now().saturating_sub(last) < RECENT_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn f6_who_catches_up_waits_for_those_for_whom_producers_wait() {
        let (asked, mut ready) = mpsc::unbounded_channel();
        for (name, in_sync) in [("far", false), ("behind", false), ("in sync", true)] {
            asked.send((name, in_sync)).unwrap();
        }
        let mut turns = Turns::default();
        let mut order = Vec::new();
        for _ in 0..3 {
            order.extend(turns.next(&mut ready, |(_, in_sync)| *in_sync).await);
        }
        let names: Vec<_> = order.iter().map(|(name, _)| *name).collect();
        assert_eq!(names, ["in sync", "far", "behind"]);
    }

    #[tokio::test]
    async fn f6_only_followers_in_sync_share_a_frame_and_the_others_keep_their_turn() {
        let (asked, mut ready) = mpsc::unbounded_channel();
        for follower in [("behind", false), ("in sync", true), ("far", false)] {
            asked.send(follower).unwrap();
        }
        let mut turns = Turns::default();
        let frame = std::iter::from_fn(|| turns.next_in_sync(&mut ready, |it| it.1));
        assert_eq!(frame.collect::<Vec<_>>(), [("in sync", true)]);
        for name in ["behind", "far"] {
            assert_eq!(turns.next(&mut ready, |it| it.1).await, Some((name, false)));
        }
    }

    #[tokio::test]
    async fn a_snapshot_is_charged_and_holds_back_the_next_until_it_is_sent() {
        use futures_util::FutureExt;
        use pilgrimage_account::Exhausted;
        let ((outgoing, mut frames), budget) = (
            mpsc::channel(WAITING),
            Budget::new(10, Exhausted::Responses),
        );
        let mut sending = Box::pin(send_snapshot(&outgoing, "state".into(), &budget));
        assert_eq!((sending.as_mut().now_or_never(), budget.used()), (None, 5));
        assert_eq!(frames.recv().await.unwrap(), "state");
        sending.await;
        assert_eq!(budget.used(), 0);
    }
}

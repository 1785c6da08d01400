//! Batches proposed entries into appends, and holds each response until the entries that it may have seen are committed.
//!
//! One append is in flight at a time. What is proposed meanwhile is *unstable*, and goes into the next one.

use std::future::pending;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep_until, timeout};

use super::Subject;
use super::announcements::Announcement;
use super::context::Context;
use super::handle::{Lost, Respond};
use super::logged::Logged;
use super::state::{Entry, State};
use crate::partition::AppendError;
use crate::partition::{AppendRequest, Appended};
use pilgrimage_core::record::{BatchBuilder, Codec, Producer};
use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::{Offset, Timestamp, limits};

/// The longest that deferred entries wait. It passes only if their acquire is slow to read, or was cancelled.
const MAX_DEFERRAL: Duration = Duration::from_millis(20);
/// How long a former leader waits for the result of its last append.
const INFLIGHT_TIMEOUT: Duration = Duration::from_secs(1);
/// The requests that one append may serve. It bounds the batch, and what a fault makes uncertain.
const UNSTABLE_REQUESTS: usize = 1024;
/// The bytes of unstable entries beyond which no request is taken, and those of a batch beyond which another begins.
const UNSTABLE_BYTES: usize = 8 * 1024 * 1024;

/// The entries of one request, which are committed together or not at all.
pub(super) type Proposal = Vec<(Subject, Logged)>;
/// The subjects that an append has a snapshot of, with the indexes of those records.
type Snapshots = Vec<(Subject, u64)>;
pub(super) type Outcome = Result<Vec<Appended>, AppendError>;

/// What happens once an append is committed.
#[derive(Default)]
pub(super) struct Effects {
    pub(super) responses: Vec<Respond>,
    /// See [`Context::notify`](super::Context::notify).
    pub(super) notifies: bool,
    pub(super) announcements: Vec<Announcement>,
}

impl Effects {
    pub(super) fn respond(self, outcome: &Result<(), Lost>) {
        for respond in self.responses {
            respond(outcome.clone());
        }
    }
}

/// What waits for the next append.
#[derive(Default)]
struct Unstable {
    proposals: Vec<Proposal>,
    bytes: usize,
    effects: Effects,
    /// Until when the append may wait for a request that needs it.
    deferred_until: Option<Instant>,
}

/// The append that is not committed yet.
struct Inflight {
    append: BoxFuture<'static, Outcome>,
    snapshots: Snapshots,
    effects: Effects,
}

/// The entries could not be committed, so the state in memory is ahead of the log.
pub(super) struct Failed;

pub(super) struct Pipeline {
    /// The name of the log.
    partition: String,
    /// The end of the committed entries.
    committed: Offset,
    inflight: Option<Inflight>,
    unstable: Unstable,
    /// The bytes of transactions' records that were proposed since the compactor last asked.
    transaction_bytes: u64,
}

impl Pipeline {
    pub(super) fn new(partition: String, committed: Offset) -> Self {
        Self {
            partition,
            committed,
            inflight: None,
            unstable: Unstable::default(),
            transaction_bytes: 0,
        }
    }

    pub(super) fn take_transaction_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.transaction_bytes)
    }

    pub(super) fn committed(&self) -> Offset {
        self.committed
    }

    pub(super) fn has_inflight(&self) -> bool {
        self.inflight.is_some()
    }

    fn has_unstable(&self) -> bool {
        !self.unstable.proposals.is_empty()
    }

    /// Whether the log has everything that the state has.
    pub(super) fn is_empty(&self) -> bool {
        !self.has_inflight() && !self.has_unstable()
    }

    pub(super) fn is_full(&self) -> bool {
        let requests = self.unstable.effects.responses.len();
        threshold("coordinator_gathered", 1, UNSTABLE_REQUESTS) <= requests
            || UNSTABLE_BYTES <= self.unstable.bytes
    }

    fn propose(&mut self, entries: Proposal) {
        if !entries.is_empty() {
            for (subject, entry) in &entries {
                let weight = entry.weight();
                self.unstable.bytes += weight;
                if matches!(subject, Subject::Transaction(_)) {
                    self.transaction_bytes += weight as u64;
                }
            }
            self.unstable.proposals.push(entries);
        }
    }

    /// Proposes each entry by itself. What a new topic changes in thousands of groups would not fit into one batch.
    pub(super) fn propose_each(&mut self, entries: Vec<(Subject, impl Into<Logged>)>) {
        for (subject, entry) in entries {
            self.propose(vec![(subject, entry.into())]);
        }
    }

    /// Proposes the entries of a request that was applied, and holds its response unless the request is deferred.
    pub(super) fn on_request(&mut self, mut context: Context<'_>, mut response: Option<Respond>) {
        let effects = self.next_effects();
        effects.notifies |= context.notifies;
        effects.announcements.append(&mut context.announcements);
        match response.take_if(|_| context.defers && self.can_defer()) {
            Some(respond) => {
                self.defer(context.entries);
                respond(Ok(()));
            }
            None => self.propose(context.entries),
        }
        self.hold(response.into_iter().chain(context.waiters.take_replies()));
    }

    /// Deferred entries hold no response, so [`is_full`](Self::is_full) does not bound their number.
    fn can_defer(&self) -> bool {
        self.unstable.proposals.len() < UNSTABLE_REQUESTS
    }

    /// Proposes entries that no response waits for.
    fn defer(&mut self, entries: Proposal) {
        if !self.has_unstable() && !entries.is_empty() {
            self.unstable.deferred_until = Some(Instant::now() + MAX_DEFERRAL);
        }
        self.propose(entries);
    }

    /// The effects of the next append.
    pub(super) fn next_effects(&mut self) -> &mut Effects {
        &mut self.unstable.effects
    }

    /// Takes a notification that has no entries to wait for.
    pub(super) fn take_notification(&mut self) -> bool {
        !self.has_unstable() && std::mem::take(&mut self.unstable.effects.notifies)
    }

    /// Holds responses until everything that was proposed so far is committed.
    pub(super) fn hold(&mut self, responses: impl IntoIterator<Item = Respond>) {
        let has_unstable = self.has_unstable();
        match &mut self.inflight {
            _ if has_unstable => self.unstable.effects.responses.extend(responses),
            Some(inflight) => inflight.effects.responses.extend(responses),
            None => responses.into_iter().for_each(|respond| respond(Ok(()))),
        }
    }

    /// Whether an append should begin.
    pub(super) fn is_ready(&self) -> bool {
        let is_awaited = !self.unstable.effects.responses.is_empty();
        let is_deferred = |until: Instant| !is_awaited && Instant::now() < until;
        !self.has_inflight()
            && self.has_unstable()
            && !self.unstable.deferred_until.is_some_and(is_deferred)
    }

    /// Passes the unstable entries to `begin`, which appends them. The append names its offset, so that a late append
    /// of an earlier leader cannot come in between.
    pub(super) fn append(
        &mut self,
        state: &mut State,
        wall: Timestamp,
        begin: impl FnOnce(AppendRequest) -> BoxFuture<'static, Outcome>,
    ) -> Result<(), Failed> {
        let Unstable {
            mut proposals,
            effects,
            ..
        } = std::mem::take(&mut self.unstable);
        state.add_exits(&mut proposals);
        let subjects = proposals.iter().flatten().map(|it| it.0.clone());
        state.changed.extend(subjects);
        let (batches, snapshots) = match encode(&proposals, wall) {
            Ok(encoded) => encoded,
            Err(reason) => {
                tracing::error!(reason, partition = %self.partition, "cannot encode a change");
                let lost = Lost::Unknown(format!("cannot encode the change: {reason}"));
                effects.respond(&Err(lost));
                return Err(Failed);
            }
        };
        let expected = Some(self.committed);
        self.inflight = Some(Inflight {
            append: begin(AppendRequest { batches, expected }),
            snapshots,
            effects,
        });
        Ok(())
    }

    /// Waits for the outcome of the append in flight, or returns none once deferred entries are due. Safe to cancel.
    pub(super) async fn outcome(&mut self) -> Option<Outcome> {
        match (&mut self.inflight, self.unstable.deferred_until) {
            (Some(inflight), _) => return Some(inflight.append.as_mut().await),
            (None, Some(until)) => sleep_until(until).await,
            (None, None) => pending().await,
        }
        None
    }

    /// Takes in that outcome, and returns the effects that are due. After a failure, it has refused all requests.
    pub(super) fn commit(
        &mut self,
        outcome: Outcome,
        state: &mut State,
    ) -> Result<Effects, Failed> {
        let inflight = self.inflight.take().ok_or(Failed)?;
        let appended = match outcome {
            Ok(appended) => appended,
            Err(error) => {
                tracing::warn!(partition = %self.partition, %error, "group changes were not committed");
                inflight.effects.respond(&Err(Lost::of_append(error)));
                self.refuse_unstable();
                return Err(Failed);
            }
        };
        for (subject, index) in inflight.snapshots {
            state.on_snapshot(&subject, Offset(self.committed.0 + index));
        }
        if let Some(last) = appended.last() {
            self.committed = Offset(last.base_offset.0 + u64::from(last.count));
        }
        Ok(inflight.effects)
    }

    fn refuse_unstable(&mut self) {
        let unstable = std::mem::take(&mut self.unstable);
        unstable.effects.respond(&Err(Lost::NotHere));
    }

    /// Responds to all requests after the leader epoch has ended. In a planned handover, the append in flight was
    /// committed or never began (PROTOCOL E8), and only its own result says which.
    pub(super) async fn abandon(&mut self) {
        self.refuse_unstable();
        let Some(inflight) = self.inflight.take() else {
            return;
        };
        let outcome = match timeout(INFLIGHT_TIMEOUT, inflight.append).await {
            Ok(appended) => appended.map(drop).map_err(Lost::of_append),
            Err(_) => Err(Lost::Unknown(
                "the leadership of the group's partition has moved".into(),
            )),
        };
        inflight.effects.respond(&outcome);
    }
}

/// The finished batch, in a buffer that the log can write into. None without records.
fn bytes_of(builder: BatchBuilder) -> Result<Option<BytesMut>, String> {
    if builder.is_empty() {
        return Ok(None);
    }
    let len = builder.batch_len();
    let batch = builder.build(Codec::None, Producer::default());
    let batch =
        Bytes::from(batch.ok_or_else(|| format!("{len} bytes exceed the maximum batch size"))?);
    let owned = batch.try_into_mut();
    Ok(Some(
        owned.unwrap_or_else(|shared| BytesMut::from(shared.as_ref())),
    ))
}

/// The batches of these proposals, none of which spans two.
fn encode(proposals: &[Proposal], now: Timestamp) -> Result<(Vec<BytesMut>, Snapshots), String> {
    let mut builder = BatchBuilder::default();
    let (mut snapshots, mut batches, mut before) = (Snapshots::new(), Vec::new(), 0);
    for entries in proposals {
        let records = entries.iter().map(|(subject, entry)| {
            let record = entry
                .record(subject)
                .map_err(|why| format!("{subject}: {why}"))?;
            Ok::<_, String>((subject, entry, record))
        });
        let records: Vec<_> = records.collect::<Result<_, _>>()?;
        let bytes: usize = records.iter().map(|(.., record)| record.size() + 64).sum();
        let is_full = UNSTABLE_BYTES <= builder.batch_len()
            || limits::BATCH_BYTES < builder.batch_len() + bytes;
        if is_full && !builder.is_empty() {
            before += builder.len() as u64;
            batches.extend(bytes_of(std::mem::take(&mut builder))?);
        }
        for (subject, entry, record) in records {
            if let Logged::Entry(Entry::Whole(_)) = entry {
                snapshots.push((subject.clone(), before + builder.len() as u64));
            }
            builder.push(&record, now);
        }
    }
    batches.extend(bytes_of(builder)?);
    Ok((batches, snapshots))
}

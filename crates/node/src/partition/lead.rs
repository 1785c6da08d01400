//! A leader's part of the task: who waits for what.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;

use super::handle::{PartitionHandle, Ready, ReplicaProgress, Shared};
use super::job::Written;
use super::{AppendError, task::Hosted};
use pilgrimage_core::replication::{
    AlterPartition, Effect, EpochCache, Fetch, FetchAnswer, Leader,
};
use pilgrimage_core::types::{Acks, LeaderEpoch, NodeId, Offset};

/// What a partition asks of the controller.
#[derive(Debug, Clone)]
pub enum Proposal {
    /// A leader wishes another in-sync set: the answer goes to
    /// [`PartitionHandle::alter_answered`].
    Alter {
        /// Who asks.
        from: PartitionHandle,
        /// What for.
        request: AlterPartition,
    },
    /// The storage of the leader's copy has failed (PROTOCOL D1): another one shall lead. Asked
    /// again until that is so.
    Resign {
        /// Who asks.
        from: PartitionHandle,
        /// A write or a flush has failed: what is not on its disk yet may never get there.
        poisoned: bool,
    },
}

/// A follower that has all there is and waits for more.
struct Parked {
    fetch: Fetch,
    session: mpsc::UnboundedSender<Ready>,
}

pub(super) struct Lead {
    pub(super) core: Leader,
    /// Producers whose records are not committed yet, in order of their ends.
    waiting: VecDeque<Written>,
    /// One for each follower and each of its connections: on one that it has given up, its last
    /// question may arrive after those on the next.
    parked: Vec<Parked>,
    effects: Vec<Effect>,
    tick_at: Option<Instant>,
    tell_at: Option<Instant>,
    /// The beginning of the log that followers were told of at once.
    told_start: Offset,
}

/// How often a leader with something to watch looks at its followers.
const TICK: Duration = Duration::from_millis(500);
/// How long a follower that has every record may go without the newest high watermark.
const TELL: Duration = Duration::from_millis(100);

impl Lead {
    pub(super) fn new(core: Leader) -> Self {
        Self {
            core,
            waiting: VecDeque::new(),
            parked: Vec::new(),
            effects: Vec::new(),
            tick_at: None,
            tell_at: None,
            told_start: Offset::ZERO,
        }
    }

    pub(super) fn epoch(&self) -> LeaderEpoch {
        self.core.epoch()
    }

    pub(super) fn is_alone(&self) -> bool {
        self.core.record().replicas.len() == 1
    }

    /// Whether the log has records that are about to commit.
    pub(super) fn is_committing(&self) -> bool {
        self.core.can_append_acks_all() && !self.core.acks_all_done(self.core.log().log_end)
    }

    /// Nothing of what waits can be promised any more.
    pub(super) fn depose(self, shared: &Shared) {
        for written in self.waiting {
            let _ = written.reply.send(Err(AppendError::LeadershipLost {
                partition: shared.name.clone(),
            }));
        }
        // The followers find out from the metadata; the answer only spares them the wait.
        for parked in self.parked {
            drop(parked.session);
        }
    }

    /// The log has grown to `end`, unsynced: followers may have it.
    pub(super) fn appended(&mut self, end: Offset, own: Option<&PartitionHandle>) {
        self.core.appended(end, &mut self.effects);
        let Some(own) = own else { return };
        let behind = self
            .parked
            .extract_if(.., |parked| parked.fetch.fetch_offset < end);
        let behind: Vec<Parked> = behind.collect();
        for parked in behind {
            self.tell(own, parked);
        }
        // The records carry the high watermark, so a busy partition needs no message for it.
        if self.parked.is_empty() {
            self.tell_at = None;
        }
    }

    /// Whether the high watermark has moved beyond what the follower knows, or records were deleted here
    /// that it still has: whoever leads next must not bring them back (C4). And one whose word no longer
    /// counts has to say again how far it is, or it would wait outside the in-sync set for ever.
    fn is_stale(&self, parked: &Parked, log_start: Offset) -> bool {
        let Fetch {
            high_watermark,
            log_start: begins,
            ..
        } = parked.fetch;
        high_watermark < self.core.log().high_watermark
            || begins < log_start
            || self.core.progress(parked.fetch.node).is_none()
    }

    fn is_in_sync(&self, fetch: &Fetch) -> bool {
        self.core.record().isr.contains(&fetch.node)
    }

    fn tell(&self, own: &PartitionHandle, parked: Parked) {
        let answer = FetchAnswer::Ok {
            high_watermark: self.core.log().high_watermark,
            log_start: own.reader().log_start(),
        };
        // A session that has ended has no use for it.
        let _ = parked.session.send(Ready {
            from: own.clone(),
            fetch: parked.fetch,
            answer,
            in_sync: self.is_in_sync(&parked.fetch),
        });
    }

    pub(super) fn synced(&mut self, durable_end: Offset) {
        self.core.synced(durable_end, &mut self.effects);
    }

    /// Takes in producers whose records are in the log as durably as the topic asks.
    pub(super) fn written(&mut self, written: Vec<Written>) {
        for written in written {
            match written.acks {
                // What is sent again is not told its place before that is committed, whatever the
                // producer waits for (P3).
                acks if (acks == Acks::All || written.replayed)
                    && !self.core.acks_all_done(written.end) =>
                {
                    let at = self.waiting.partition_point(|w| w.end <= written.end);
                    self.waiting.insert(at, written);
                }
                _ => {
                    // A requester that has gone away does not want its answer.
                    let _ = written.reply.send(Ok(written.appended));
                }
            }
        }
    }

    pub(super) fn fetched(
        &mut self,
        fetch: Fetch,
        wants: bool,
        session: mpsc::UnboundedSender<Ready>,
        own: &PartitionHandle,
        epochs: &EpochCache,
        now_ms: u64,
    ) {
        let reader = own.reader();
        self.look_at_log(own);
        let end = self.core.log().log_end;
        let answer = self.core.fetched(
            &fetch,
            // Whole batches are copied: a follower that begins anew begins with one.
            reader.replica_start(),
            |epoch| epochs.end_offset_for_epoch(epoch, end),
            now_ms,
            &mut self.effects,
        );
        if wants {
            self.respond(Parked { fetch, session }, answer, own);
        }
    }

    /// F7: responds with the records that follow those in flight, as soon as there are any.
    pub(super) fn continued(
        &mut self,
        fetch: Fetch,
        session: mpsc::UnboundedSender<Ready>,
        own: &PartitionHandle,
    ) {
        self.look_at_log(own);
        let answer = self.core.continued(&fetch, own.reader().replica_start());
        self.respond(Parked { fetch, session }, answer, own);
    }

    fn look_at_log(&mut self, own: &PartitionHandle) {
        self.core.trimmed(own.reader().log_start());
        // Followers are served from the log itself, which may have grown before its writer has told: one that
        // has all of it must not be told to cut what it then counts for having (T1).
        let grown = own.reader().log_end();
        if self.core.log().log_end < grown {
            self.appended(grown, Some(own));
        }
    }

    /// Sends the answer, or parks the fetch if there are no records for it.
    fn respond(&mut self, parked: Parked, mut answer: FetchAnswer, own: &PartitionHandle) {
        if let FetchAnswer::Ok { log_start, .. } = &mut answer {
            *log_start = own.reader().log_start();
        }
        let fetch = parked.fetch;
        match answer {
            FetchAnswer::Ok { .. } if fetch.fetch_offset == self.core.log().log_end => {
                self.parked.retain(|known| {
                    let same = known.session.same_channel(&parked.session);
                    known.fetch.node != fetch.node || !same && !known.session.is_closed()
                });
                self.parked.push(parked);
            }
            answer => {
                let _ = parked.session.send(Ready {
                    from: own.clone(),
                    fetch,
                    answer,
                    in_sync: self.is_in_sync(&fetch),
                });
            }
        }
    }

    pub(super) fn replicas(&self, own: NodeId) -> Vec<ReplicaProgress> {
        let nodes = self
            .core
            .record()
            .replicas
            .iter()
            .map(|replica| replica.node);
        let others = nodes.filter(|node| *node != own);
        others
            .map(|node| {
                let progress = self.core.progress(node);
                ReplicaProgress {
                    node,
                    log_end: progress.map(|(end, _)| end),
                    durable_end: progress.map(|(_, durable)| durable),
                }
            })
            .collect()
    }

    /// Changes the core and gathers its effects.
    pub(super) fn with(&mut self, change: impl FnOnce(&mut Leader, &mut Vec<Effect>)) {
        change(&mut self.core, &mut self.effects);
    }

    /// Carries out what the core asked for. Returns the new high watermark, if there is one.
    pub(super) fn settle(
        &mut self,
        own: Option<&PartitionHandle>,
        hosted: &Hosted,
    ) -> Option<Offset> {
        let mut reached = None;
        for effect in self.effects.drain(..) {
            match effect {
                Effect::HighWatermark(to) => reached = Some(to),
                Effect::ProposeIsr(request) => {
                    // Full means that the controller is far behind: the core asks again.
                    if let Some(from) = own.cloned() {
                        let alter = Proposal::Alter { from, request };
                        let _ = hosted.proposals.try_send(alter);
                    }
                }
            }
        }
        let log_start = own.map_or(Offset::ZERO, |own| own.reader().log_start());
        self.core.trimmed(log_start);
        let mut parked = self.parked.iter();
        if self.told_start < log_start && parked.any(|parked| parked.fetch.log_start < log_start) {
            // Whoever leads next would show again what was deleted.
            (self.tell_at, self.told_start) = (Some(Instant::now()), log_start);
        } else if self.tell_at.is_none() {
            let mut parked = self.parked.iter();
            let is_stale = parked.any(|parked| self.is_stale(parked, log_start));
            self.tell_at = is_stale.then(|| Instant::now() + TELL);
        }
        if self.is_alone() {
            self.tick_at = None;
        } else if self.tick_at.is_none() {
            self.tick_at = self.has_to_watch().then(|| Instant::now() + TICK);
        }
        reached
    }

    /// Answers whom the high watermark has reached.
    pub(super) fn acknowledge(&mut self) {
        while let Some(first) = self.waiting.front() {
            if !self.core.acks_all_done(first.end) {
                return;
            }
            if let Some(written) = self.waiting.pop_front() {
                let _ = written.reply.send(Ok(written.appended));
            }
        }
    }

    /// Whether time alone may change something: somebody is behind, out of sync, or not heard.
    fn has_to_watch(&self) -> bool {
        let record = self.core.record();
        let end = self.core.log().log_end;
        record.isr.len() < record.replicas.len()
            || self.core.maximal_isr().count() != record.isr.len()
            || !self.waiting.is_empty()
            || record.replicas.iter().any(|replica| {
                let is_parked = self.parked.iter().any(|it| it.fetch.node == replica.node);
                let progress = self.core.progress(replica.node);
                let is_idle = is_parked && progress.is_some_and(|(_, durable)| end <= durable);
                Some(replica.node) != record.leader && !is_idle
            })
    }

    /// When the task has to look again, if nothing else happens.
    pub(super) fn wake_at(&self) -> Option<Instant> {
        match (self.tick_at, self.tell_at) {
            (Some(tick), Some(tell)) => Some(tick.min(tell)),
            (tick, tell) => tick.or(tell),
        }
    }

    pub(super) fn woken(&mut self, own: Option<&PartitionHandle>, now_ms: u64) {
        let now = Instant::now();
        if self.tick_at.is_some_and(|at| at <= now) {
            self.tick_at = None;
            // Whoever does not wait any more must not take the room of others while copies are missing.
            self.waiting.retain(|written| !written.reply.is_closed());
            self.core.tick(now_ms, &mut self.effects);
        }
        if self.tell_at.is_some_and(|at| at <= now) {
            self.tell_at = None;
            let parked = std::mem::take(&mut self.parked);
            let log_start = own.map_or(Offset::ZERO, |own| own.reader().log_start());
            let stale = |parked: &Parked| self.is_stale(parked, log_start);
            let (stale, others): (Vec<Parked>, _) = parked.into_iter().partition(stale);
            self.parked = others;
            for parked in stale {
                if let Some(own) = own {
                    self.tell(own, parked);
                }
            }
        }
    }
}

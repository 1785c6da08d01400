//! Workers, readers and those who cancel jobs. Each checks its responses against the ledger.

use std::collections::BTreeSet;

use super::ledger::Job;
use super::world::{LOCK_MS, Sim, Workload, World};
use crate::coordinators::CoordinatorRequest;
use crate::jobs::requests::{CancelJob, ReadJobs};
use crate::queues::exchange::{AcknowledgeAndReserve, CommitDeferred};
use crate::queues::results::outbox::{self, Awaited, FindUncopiedResults};
use crate::queues::results::records::results_topic;
use crate::queues::results::{NewResult, ResultOutcome, StoreResults};
use crate::queues::{IfEmpty, Reserve, Take};
use crate::write::validate;
use pilgrimage_core::types::{Offset, Partition, TopicId, TopicSettings};
use pilgrimage_engine::queue::{
    Action, Cancellation, Candidate, CandidateKind, Found, Lease, Outcome, Read, Reservation,
    Status, Token,
};

/// The largest record that a topic of results takes.
const RECORD_BYTES: u32 = 4_000;

#[derive(Clone)]
struct Worker {
    sim: Sim,
    workload: Workload,
}

pub(super) fn spawn_worker(sim: &Sim, workload: Workload) {
    let worker = Worker {
        sim: sim.clone(),
        workload,
    };
    sim.spawn(None, async move {
        let mut leases = Vec::new();
        loop {
            let stalls = !leases.is_empty() && worker.sim.fault(10);
            let most = if stalls { 3 * LOCK_MS as usize } else { 20 };
            worker.sim.let_pass(most).await;
            leases = worker.finish_and_acquire(&leases).await;
        }
    });
}

impl Worker {
    async fn finish_and_acquire(&self, leases: &[Lease]) -> Vec<Lease> {
        let (mut results, mut releases) = (Vec::new(), Vec::new());
        for lease in leases {
            match self.result_of(lease) {
                Some(result) => results.push(result),
                None => releases.push((lease.token, Action::Release { delay_ms: None })),
            }
        }
        if results.is_empty() {
            return self.exchange(releases, None).await.1;
        }
        let store = self.request_for(results);
        if self.sim.fault(20) {
            self.sim.spawn(None, self.clone().repeat(store.clone()));
        }
        let (outcomes, leases) = match self.sim.percent(60) {
            true => self.exchange(releases, Some(store.clone())).await,
            false => (None, Vec::new()),
        };
        match outcomes {
            Some(outcomes) if outcomes[0] != ResultOutcome::OutboxFull => {
                self.sim.saw("stored with an acquire");
                self.on_outcomes(&store, &outcomes);
            }
            _ => self.store(&store).await,
        }
        leases
    }

    /// None if its topic would not take the value, which is unlike any other.
    fn result_of(&self, lease: &Lease) -> Option<NewResult> {
        let (id, queue) = (
            World::id_of(&self.workload.queue, lease.offset),
            &self.workload.queue,
        );
        let (result, now) = self.sim.with(|world| {
            let length = match world.fault(20) {
                true => world.rng.index(6_000),
                false => world.rng.index(100),
            };
            let value = format!("\"{:x<length$}\"", world.rng.index(1 << 30));
            let job = world.ledger.job(&id);
            let result = NewResult {
                id: job.id.clone(),
                at: job.at,
                key: Default::default(),
                task: None,
                token: lease.token,
                value: value.into(),
                error: None,
                has_progress: false,
                partition: job.place.1,
            };
            (result, world.coordinator.wall)
        });
        let settings = TopicSettings {
            max_record_bytes: RECORD_BYTES,
            ..TopicSettings::default()
        };
        let (topic, records) = (results_topic(queue).unwrap(), [(None, result.record())]);
        if validate::for_new_topic(&topic, &settings, &records, now).is_err() {
            self.sim.saw("oversized value");
            return None;
        }
        Some(result)
    }

    /// Now and then it has a result twice, or one with the token of another job.
    fn request_for(&self, mut results: Vec<NewResult>) -> StoreResults {
        if self.sim.fault(10) {
            let value = "\"again\"".into();
            results.push(NewResult {
                value,
                ..results[0].clone()
            });
        }
        if self.sim.fault(10) {
            let other = self.sim.with(any_job).unwrap();
            results[0] = NewResult {
                id: other.id,
                at: other.at,
                partition: other.place.1,
                ..results[0].clone()
            };
        }
        StoreResults {
            queue: self.workload.queue.clone(),
            to: self.workload.to,
            results: results.into(),
        }
    }

    /// A copy of a request that arrives at any time.
    async fn repeat(self, store: StoreResults) {
        self.sim.let_pass(2 * LOCK_MS as usize).await;
        self.store(&store).await;
    }

    /// Sends results by themselves until each has an outcome.
    async fn store(&self, store: &StoreResults) {
        loop {
            let asking = self.sim.ask(None, |context| {
                // Lanes go by the low bits of a topic's id.
                let lane = |topic: TopicId, partition| (topic.0.as_u128() as u32, partition);
                let lanes = store
                    .results
                    .iter()
                    .map(|it| lane(store.to.topic, it.partition));
                let lanes = BTreeSet::from_iter(lanes);
                let has_backlog = (context.unfinished_in(outbox::KEYS))
                    .flat_map(|it| &it.1.appends)
                    .any(|it| lanes.contains(&lane(it.topic, it.partition)));
                let outcomes = store.clone().apply(context).unwrap();
                let is_full = outcomes.contains(&ResultOutcome::OutboxFull);
                assert!(has_backlog || !is_full, "others have filled the outbox");
                outcomes
            });
            match asking.await.filter(|_| !self.sim.fault(15)) {
                Some(outcomes) if outcomes[0] == ResultOutcome::OutboxFull => {
                    self.sim.saw("full outbox");
                    self.sim.let_pass(200).await;
                }
                Some(outcomes) => return self.on_outcomes(store, &outcomes),
                None => {}
            }
        }
    }

    fn on_outcomes(&self, store: &StoreResults, outcomes: &[ResultOutcome]) {
        assert_eq!(outcomes.len(), store.results.len());
        for (result, outcome) in store.results.iter().zip(outcomes) {
            let job = self.sim.with(|it| it.ledger.job(&result.id).clone());
            let is_own = job.queue == store.queue && job.at.offset == result.token.offset();
            let path = match (outcome, is_own && job.has(result)) {
                (ResultOutcome::Stored, true) => "stored",
                (ResultOutcome::AlreadyAccepted, true) => "repeated",
                (ResultOutcome::ForeignToken, false) if !is_own => "foreign token",
                (ResultOutcome::AlreadyAccepted | ResultOutcome::LockLost, false) => "stale token",
                (_, is_stored) => panic!("{outcome:?} for {result:?}; stored: {is_stored}"),
            };
            self.sim.saw(path);
            if is_own && job.has(result) {
                self.sim
                    .with(|it| it.ledger.job(&result.id).is_acknowledged = true);
                spawn_reader(&self.sim, job);
            }
        }
    }

    /// An acquire that carries results. Their outcomes are none unless they are known to be committed.
    async fn exchange(
        &self,
        actions: Vec<(Token, Action)>,
        store: Option<StoreResults>,
    ) -> (Option<Vec<ResultOutcome>>, Vec<Lease>) {
        let (sim, Workload { queue, topic, .. }) = (&self.sim, &self.workload);
        let reserve = sim.with(|it| Reserve {
            queue: queue.clone(),
            max: 1 + it.rng.index(3),
            ends: vec![(*topic, Partition(0), it.end_of(queue))],
            runs: false,
            idle: None,
            uncounted: false,
            if_empty: Some(it.rng.pick(&[IfEmpty::Waits, IfEmpty::Returns])),
        });
        if store.is_none() && actions.is_empty() {
            return match sim.request(reserve).await {
                Some(Ok(reservation)) => (None, self.take(reservation, None).await),
                _ => (None, Vec::new()),
            };
        }
        let request = AcknowledgeAndReserve(actions, reserve, store);
        let Some(applied) = sim.request(request).await.flatten() else {
            return (None, Vec::new());
        };
        let leases = match applied.reserved {
            Ok(reservation) => self.take(reservation, Some(applied.state_id)).await,
            Err(_) => Vec::new(),
        };
        let is_committed =
            !leases.is_empty() || sim.request(CommitDeferred(applied.state_id)).await == Some(true);
        (is_committed.then_some(applied.stored), leases)
    }

    async fn take(&self, reservation: Reservation, state_id: Option<u64>) -> Vec<Lease> {
        let queue = &self.workload.queue;
        let end = self.sim.with(|it| it.end_of(queue));
        let read = |read: &Read| {
            let to = end.0.min(read.from.0 + u64::from(read.max_messages()));
            let messages = (read.from.0..to).map(|offset| Candidate {
                offset: Offset(offset),
                key: None,
                kind: CandidateKind::Message(None),
            });
            let (to, messages) = (Offset(to), messages.collect());
            let terms = Vec::new();
            Some(Found {
                to,
                end,
                messages,
                terms,
            })
        };
        let take = Take {
            found: reservation.reads.iter().map(read).collect(),
            state_id,
            ..Take::new(queue, reservation)
        };
        self.sim.request(take).await.unwrap_or_default()
    }
}

fn any_job(world: &mut World) -> Option<Job> {
    let index = world.rng.index(world.ledger.jobs.len().max(1));
    world.ledger.jobs.values().nth(index).cloned()
}

pub(super) fn spawn_canceller(sim: &Sim) {
    let (own, job) = (sim.clone(), sim.with(any_job));
    let Some(job) = job else { return };
    sim.spawn(None, async move {
        // Until it knows, because the ledger learns of cancellations from their responses.
        let status = loop {
            let read = ReadJobs(job.queue.clone(), vec![job.at]);
            let Some(before) = own.request(read).await else {
                continue;
            };
            let before = before.statuses[0].as_ref().unwrap().status;
            let outcome = own
                .request(CancelJob(job.queue.clone(), job.at, None))
                .await;
            match (before, outcome) {
                (Status::Ended(Outcome::Accepted), _) => return,
                (Status::Ended(Outcome::Cancelled), _) | (_, Some(Cancellation::Cancelled)) => {
                    break before;
                }
                _ => {}
            }
        };
        own.saw(match status {
            Status::InFlight(_) => "cancelled while it ran",
            _ => "cancelled",
        });
        own.with(|it| {
            let job = it.ledger.job(&job.id);
            job.is_cancelled = true;
            assert!(job.result.is_none(), "{} was cancelled in vain", job.id);
        });
    });
}

pub(super) fn spawn_any_reader(sim: &Sim) {
    if let Some(job) = sim.with(any_job) {
        spawn_reader(sim, job);
    }
}

fn spawn_reader(sim: &Sim, job: Job) {
    let own = sim.clone();
    if sim.with(|it| it.has_readers) {
        sim.spawn(
            None,
            async move { while read(&own, &job).await.is_none() {} },
        );
    }
}

/// A job that was acknowledged is done, and one that is done has its result. None if a request has failed.
async fn read(sim: &Sim, job: &Job) -> Option<()> {
    let was_acknowledged = sim.with(|it| it.ledger.job(&job.id).is_acknowledged);
    let reading = sim
        .request(ReadJobs(job.queue.clone(), vec![job.at]))
        .await?;
    let status = reading.statuses[0].as_ref().unwrap().status;
    if status != Status::Ended(Outcome::Accepted) {
        assert!(!was_acknowledged, "{} is {status:?} again", job.id);
        return Some(());
    }
    if reading.has_uncopied_results && sim.with(|it| it.ledger.read(job)).is_none() {
        let mut awaited = Awaited::Partitions([job.place.1].into());
        loop {
            let uncopied = sim
                .request(FindUncopiedResults(job.place.0, awaited))
                .await?;
            if uncopied.is_empty() {
                break;
            }
            awaited = Awaited::Transactions(uncopied);
            sim.let_pass(100).await;
        }
        sim.saw("read after a wait");
    }
    let (found, stored) =
        sim.with(|it| (it.ledger.read(job), it.ledger.job(&job.id).result.clone()));
    assert!(found.is_some(), "{} is done without a result", job.id);
    assert_eq!(found, stored);
    Some(())
}

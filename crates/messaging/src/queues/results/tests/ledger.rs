//! What is durable of each job, and the invariants that must hold of it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::topic::{Log, decode};
use crate::coordinators::CoordinatorRequest;
use crate::coordinators::stable_offset::Incomplete;
use crate::queues::find;
use crate::queues::results::NewResult;
use crate::queues::results::outbox::{self, Lane};
use crate::queues::results::records::{Delivery, result_key};
use pilgrimage_api::v1::JobId;
use pilgrimage_core::record::Record;
use pilgrimage_core::types::{GroupName, Partition, TopicId};
use pilgrimage_engine::queue::{Outcome, Position, Status};
use pilgrimage_node::coordinator::Context;

/// A partition of a topic of results.
pub(super) type Place = (TopicId, Partition);

#[derive(Clone)]
pub(super) struct Job {
    pub(super) queue: GroupName,
    pub(super) id: JobId,
    pub(super) at: Position,
    /// Where its result belongs.
    pub(super) place: Place,
    /// The record that was committed with its acceptance.
    pub(super) result: Option<Record>,
    /// Whether a worker was told that its result is stored.
    pub(super) is_acknowledged: bool,
    /// Whether a caller was told that it is cancelled.
    pub(super) is_cancelled: bool,
}

impl Job {
    /// Whether this delivery has stored this value.
    pub(super) fn has(&self, result: &NewResult) -> bool {
        self.result.as_ref().is_some_and(|it| {
            Delivery::that_wrote(it) == Some(Delivery::of(result.token))
                && it.value.as_deref() == Some(result.value.as_bytes())
        })
    }
}

#[derive(Default)]
pub(super) struct Ledger {
    /// By the keys of their results.
    pub(super) jobs: BTreeMap<Bytes, Job>,
    pub(super) logs: BTreeMap<Place, Log>,
    /// What each log must hold in the end: its results in the order of their commits, with their transactions.
    committed: BTreeMap<Place, Vec<(u128, Record)>>,
    transactions: BTreeSet<u128>,
    /// The transactions in the committed outbox.
    pub(super) outbox: BTreeMap<u128, Place>,
    /// Those that readers take for incomplete.
    incomplete: BTreeSet<u128>,
}

impl Ledger {
    pub(super) fn job(&mut self, id: &JobId) -> &mut Job {
        self.jobs.get_mut(&result_key(id)).unwrap()
    }

    /// Takes in the committed state.
    pub(super) fn on_commit(&mut self, context: &mut Context<'_>) {
        let before = std::mem::take(&mut self.outbox);
        for (_, transaction) in context.unfinished_in(outbox::KEYS) {
            let (id, append) = (transaction.id, &transaction.appends[0]);
            self.outbox.insert(id, (append.topic, append.partition));
            if self.transactions.insert(id) {
                for record in decode(&append.batch).1 {
                    self.on_result(id, (append.topic, append.partition), record);
                }
            }
        }
        for (id, place) in before {
            let is_kept = self.outbox.contains_key(&id) || self.logs[&place].has(id);
            assert!(
                is_kept,
                "a result is neither in the outbox nor in its topic"
            );
        }
        self.incomplete = Incomplete {}.apply(context).unwrap();
        self.check_jobs(context);
    }

    fn on_result(&mut self, transaction: u128, place: Place, record: Record) {
        let job = self.jobs.get_mut(record.key.as_ref().unwrap()).unwrap();
        assert_eq!(job.place, place);
        let earlier = job.result.replace(record.clone());
        assert!(earlier.is_none(), "{} has a second result", job.id);
        let committed = self.committed.entry(place).or_default();
        committed.push((transaction, record));
    }

    /// A job has a result if and only if it is accepted, and from the delivery that was accepted.
    fn check_jobs(&self, context: &mut Context<'_>) {
        let (now, wall) = (context.now, context.wall);
        for job in self.jobs.values() {
            let queue = find(context, &job.queue).unwrap();
            let known = queue.job_status(job.at, now, wall).unwrap();
            let is_accepted = known.status == Status::Ended(Outcome::Accepted);
            // A queue does not remember the attempt of a job that its first delivery has finished.
            let mut accepted = Delivery::of(known.token);
            accepted.attempt = accepted.attempt.max(1);
            assert_eq!(
                job.result.as_ref().and_then(Delivery::that_wrote),
                is_accepted.then_some(accepted),
                "the result of {}, which is {known:?}",
                job.id
            );
            let is_cancelled = known.status == Status::Ended(Outcome::Cancelled);
            assert!(is_cancelled || !job.is_cancelled, "{} lives on", job.id);
        }
    }

    /// A log holds only what is committed, once and in order.
    pub(super) fn check_log(&self, place: Place) {
        assert!(
            self.committed_to(place)
                .starts_with(&self.logs[&place].records),
            "a result was copied twice, out of order or before its commit"
        );
    }

    fn committed_to(&self, place: Place) -> &[(u128, Record)] {
        self.committed.get(&place).map_or(&[], Vec::as_slice)
    }

    /// The result that a reader finds in the topic, where it stops at the first incomplete transaction.
    pub(super) fn read(&self, job: &Job) -> Option<Record> {
        let (records, key) = (self.logs[&job.place].records.iter(), result_key(&job.id));
        let mut stable = records.take_while(|it| !self.incomplete.contains(&it.0));
        let found = stable.find(|it| it.1.key.as_ref() == Some(&key));
        found.map(|it| it.1.clone())
    }

    /// Whether each job is cancelled or has a result, and the topics have all of those.
    pub(super) fn is_settled(&self) -> bool {
        let is_copied = |(place, log): (&Place, &Log)| log.records == self.committed_to(*place);
        self.outbox.is_empty()
            && (self.jobs.values()).all(|it| it.is_cancelled != it.result.is_some())
            && self.logs.iter().all(is_copied)
    }
}

/// The outbox takes one transaction for each lane whatever its size, and the others must fit.
pub(super) fn check_budget(context: &Context<'_>, size: usize) {
    let (mut lanes, mut bytes) = (BTreeSet::new(), 0);
    for (key, transaction) in context.unfinished_in(outbox::KEYS) {
        if !lanes.insert(Lane::of_key(key)) {
            bytes += outbox::bytes_of(transaction);
        }
    }
    assert!(bytes <= size, "the outbox has {bytes} bytes of {size}");
}

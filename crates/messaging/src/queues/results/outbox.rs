//! The results that a coordinator has committed, and that their topic does not have yet (PROTOCOL Q34).
//!
//! The results of one request for one partition are a decided transaction, so they are snapshotted, encrypted and appended
//! once as any other. Their keys are not hashes: those of one partition are consecutive, which keeps them in order.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::coordinators::coordinator_request;
use pilgrimage_core::types::{GroupName, Partition, TopicId};
use pilgrimage_engine::queue::Token;
use pilgrimage_node::coordinator::{
    Context, Parent, Subject, SubjectState, Transaction, TransactionAppend,
};

/// The keys of the outbox: 32 bits of the topic's id, 16 of the partition, and a sequence number. No hash is that small.
pub(crate) const KEYS: Range<u128> = 1..1 << (48 + SEQUENCE_BITS);
const SEQUENCE_BITS: u32 = 24;
/// What a transaction takes besides its batch.
const TRANSACTION_BYTES: usize = 512;

/// The transactions for one partition, the oldest first. Rarely, two partitions share a lane.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Lane(u128);

impl Lane {
    fn of(topic: TopicId, partition: Partition) -> Self {
        // The low bits of an id are random.
        let topic = u128::from(topic.0.as_u128() as u32);
        Self(topic << 16 | u128::from(partition.0 as u16))
    }

    pub(crate) fn of_key(key: u128) -> Self {
        Self(key >> SEQUENCE_BITS)
    }

    fn keys(self) -> Range<u128> {
        (self.0 << SEQUENCE_BITS) + 1..(self.0 + 1) << SEQUENCE_BITS
    }
}

pub(crate) fn bytes_of(transaction: &Transaction) -> usize {
    let batches = transaction.appends.iter().map(|it| it.batch.len());
    TRANSACTION_BYTES + batches.sum::<usize>()
}

/// Whether it takes so many bytes for these partitions now. They fill at most half of what the others leave, and are
/// never refused if they have nothing here.
pub(crate) fn has_room(
    context: &Context<'_>,
    (topic, partitions): (TopicId, impl Iterator<Item = Partition>),
    bytes: usize,
    size: usize,
) -> bool {
    let lanes = BTreeSet::from_iter(partitions.map(|it| Lane::of(topic, it)));
    let (mut all, mut own) = (0, 0);
    for (key, transaction) in context.unfinished_in(KEYS) {
        all += bytes_of(transaction);
        let lane = Lane::of_key(key);
        if lanes.contains(&lane) {
            own += bytes_of(transaction);
            // The numbers start again once the lane is empty.
            if !lane.keys().contains(&(key + 2)) {
                return false;
            }
        }
    }
    own == 0 || all + own + bytes <= size
}

/// The deliveries of a queue whose children are not appended yet.
pub(crate) fn parents<'a>(
    context: &'a Context<'_>,
    queue: &'a GroupName,
) -> impl Iterator<Item = Token> {
    let all = context.unfinished_in(KEYS);
    let parents = all.filter_map(|(_, it)| it.parent.as_deref());
    parents
        .filter(move |it| it.queue == *queue)
        .map(|it| it.token)
}

/// Adds the transaction with this id, which appends one batch.
pub(crate) fn push(
    context: &mut Context<'_>,
    id: u128,
    append: TransactionAppend,
    parent: Option<Parent>,
) {
    let keys = Lane::of(append.topic, append.partition).keys();
    let last = context
        .unfinished_in(keys.clone())
        .next_back()
        .map(|it| it.0);
    let transaction = Transaction {
        id,
        fingerprint: 0,
        decided_at: context.wall,
        sources: Vec::new(),
        before: None,
        spread: Vec::new(),
        appends: vec![append],
        holds: None,
        appended: Vec::new(),
        parent: parent.map(Box::new),
    };
    let subject = Subject::Transaction(last.map_or(keys.start, |it| it + 1));
    context.put(subject, SubjectState::Transaction(transaction));
}

/// Whether it has this transaction. The key of one that is copied may have gone to a later one.
pub(crate) fn contains(context: &Context<'_>, key: u128, id: u128) -> bool {
    (context.unfinished_in(key..key + 1)).any(|(_, it)| it.id == id)
}

/// Forgets a transaction that is copied.
pub(crate) fn remove(context: &mut Context<'_>, key: u128, id: u128) {
    if contains(context, key, id) {
        context.remove(Subject::Transaction(key));
    }
}

/// The transactions for a topic.
fn of_topic<'a>(
    context: &'a Context<'_>,
    topic: TopicId,
) -> impl Iterator<Item = (u128, &'a Transaction)> {
    let lane = |partition: u16| Lane::of(topic, Partition(partition.into())).keys();
    context.unfinished_in(lane(0).start..lane(u16::MAX).end)
}

/// Which results a request waits for.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Awaited {
    All,
    Partitions(BTreeSet<Partition>),
    /// The transactions with these ids.
    Transactions(BTreeSet<u128>),
}

/// Hastens the copy of a topic's results. The response has the last awaited transaction of each lane that still has one.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindUncopiedResults(pub(crate) TopicId, pub(crate) Awaited);

coordinator_request!(
    FindUncopiedResults,
    "/queue/uncopied-results",
    BTreeSet<u128>,
    |request, context| {
        let FindUncopiedResults(topic, awaited) = request;
        let found = of_topic(context, topic).filter(|(_, it)| match &awaited {
            Awaited::All => true,
            Awaited::Partitions(some) => it.appends.iter().any(|it| some.contains(&it.partition)),
            Awaited::Transactions(ids) => ids.contains(&it.id),
        });
        let mut last = BTreeMap::new();
        last.extend(found.map(|(key, it)| (Lane::of_key(key), it.id)));
        if !last.is_empty() {
            context.hasten_copies();
            // The first response waits for a commit. If a failover lost a transaction that it names, the older ones of
            // that lane would pass for copied.
            if matches!(awaited, Awaited::Transactions(_)) {
                context.defer();
            }
        } else if matches!(awaited, Awaited::All) {
            // A reader of a topic that merely has such a name must not wait for the queue's flushes.
            context.defer();
        }
        Ok(last.into_values().collect())
    }
);

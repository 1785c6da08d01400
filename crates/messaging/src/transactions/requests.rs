//! Transaction requests to coordinators. Once a decision is committed to the coordinator's log, the
//! whole transaction happens; before that, none of it has.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Transactions;
use crate::GroupError;
use crate::coordinators::coordinator_request;
use crate::coordinators::error::Denial;
use crate::groups::requests::Commit;
use crate::queues::{Acknowledge, find};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::GroupName;
use pilgrimage_engine::group::Offsets;
use pilgrimage_engine::queue::Undecided;
use pilgrimage_node::coordinator::{
    Context, Subject, SubjectState, Transaction, TransactionAppend,
};
use pilgrimage_node::partition::Appended;

/// How long a transaction waits for an earlier one of its group and partitions. A queue that holds messages for it
/// waits longer.
const EARLIER_TIMEOUT: Duration = Duration::from_secs(2);
const FIRST_BACKOFF: Duration = Duration::from_millis(5);
const MAX_BACKOFF: Duration = Duration::from_millis(200);

/// The decision, in the coordinator's log.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Decide {
    pub judge: Judge,
    pub decided: Decided,
}

/// What is decided, as it was when the transaction was sent first: topics may have grown since.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Decided {
    pub id: u128,
    pub spread: Vec<u32>,
    /// What is still to be appended.
    pub appends: Vec<TransactionAppend>,
    /// The queue that is still to be told that it has happened.
    pub holds: Option<GroupName>,
    /// Where it was appended, if all of it is.
    pub appended: Vec<Appended>,
}

impl Decided {
    pub fn of(transaction: &Transaction) -> Self {
        Self {
            id: transaction.id,
            spread: transaction.spread.clone(),
            appends: transaction.appends.clone(),
            holds: transaction.holds.clone(),
            appended: transaction.appended.clone(),
        }
    }

    /// Whether nothing is left to be done.
    pub(super) fn is_over(&self) -> bool {
        self.appends.is_empty() && self.holds.is_none()
    }
}

/// What was decided under a key, if anything was.
fn known(context: &mut Context<'_>, sent: Undecided) -> Result<Option<Decided>, Denial> {
    match context.get(&Subject::Transaction(sent.key)) {
        Some(SubjectState::Transaction(known)) if known.fingerprint != sent.fingerprint => {
            Err(Denial::KeyReused)
        }
        Some(SubjectState::Transaction(known)) => Ok(Some(Decided::of(known))),
        _ => Ok(None),
    }
}

/// Whether there would be a decision now, or there is one: asked before a topic is made, which a refusal
/// would leave behind.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Judge {
    pub transaction: Undecided,
    /// What it finishes of a group or a queue that is coordinated here.
    pub commit: Option<Commit>,
    pub acknowledge: Option<Acknowledge>,
}

coordinator_request!(
    Judge,
    "/transaction/judge",
    Option<Decided>,
    |asked, context| {
        let known = known(context, asked.transaction)?;
        if known.is_none() {
            if let Some(commit) = asked.commit {
                commit.check(context)?;
            }
            if let Some(acknowledge) = asked.acknowledge {
                acknowledge.check(context)?;
            }
        }
        Ok(known)
    },
    confirmed
);

coordinator_request!(
    Decide,
    "/transaction/decide",
    Option<Decided>,
    |asked, context| {
        let Judge {
            transaction,
            commit,
            acknowledge,
        } = asked.judge;
        if let Some(known) = known(context, transaction)? {
            return Ok(Some(known));
        }
        let aborted = Subject::Aborted(asked.decided.id);
        if context.get(&aborted).is_some() {
            return Err(Denial::TooLate);
        }
        let (mut sources, mut before) = (Vec::new(), None);
        if let Some(commit) = commit {
            for (topic, partitions) in &commit.offsets {
                sources.extend(partitions.keys().map(|partition| (*topic, *partition)));
            }
            // A group's results keep the order of its input. Other groups read that input independently.
            let precedes = |known: &Transaction| {
                let before = known.before.as_ref();
                before.is_none_or(|(group, _)| *group == commit.group)
                    && known.sources.iter().any(|of| sources.contains(of))
            };
            if context.unfinished().any(|(_, known)| precedes(known)) {
                return Err(Denial::EarlierUnfinished);
            }
            let mut offsets = Offsets::new();
            // To finish again what is finished does no harm; to write again what was made of it does.
            if let Some(SubjectState::Group(group)) =
                context.get(&Subject::Group(commit.group.clone()))
            {
                group.check_unfinished(commit.member, &commit.begins, &commit.offsets)?;
                for (topic, partition) in &sources {
                    if let Some(offset) = group.offset(*topic, *partition) {
                        offsets
                            .entry(*topic)
                            .or_default()
                            .insert(*partition, offset);
                    }
                }
            }
            before = Some((commit.group.clone(), offsets));
            commit.apply(context)?;
        }
        if let Some(acknowledge) = acknowledge {
            let is_ordered = find(context, &acknowledge.queue)?.settings().key_ordered;
            if is_ordered && !asked.decided.appends.is_empty() {
                return Err(Denial::KeyOrdered);
            }
            acknowledge.all_or_none(context)?;
        }
        let Decided {
            id,
            spread,
            appends,
            holds,
            ..
        } = asked.decided;
        let decided = Transaction {
            id,
            fingerprint: transaction.fingerprint,
            decided_at: context.wall,
            before: before.filter(|_| !appends.is_empty() || holds.is_some()),
            sources,
            spread,
            appends,
            holds,
            appended: Vec::new(),
            parent: None,
        };
        let subject = Subject::Transaction(transaction.key);
        context.put(subject, SubjectState::Transaction(decided));
        Ok(None)
    },
    confirmed
);

impl Transactions {
    /// Has a coordinator decide a drafted transaction. Returns the decision, which may be that of an earlier attempt.
    #[boxed]
    pub async fn decide(
        &self,
        coordinator: &GroupName,
        judge: Judge,
        drafted: Decided,
    ) -> Result<Decided, GroupError> {
        let (deadline, mut backoff) = (Instant::now() + EARLIER_TIMEOUT, FIRST_BACKOFF);
        loop {
            let decide = Decide {
                judge: judge.clone(),
                decided: drafted.clone(),
            };
            match self.coordinators.request(coordinator, decide).await {
                Err(GroupError::Denied(Denial::EarlierUnfinished)) if Instant::now() < deadline => {
                    tokio::time::sleep(backoff).await;
                    backoff = MAX_BACKOFF.min(2 * backoff);
                }
                known => return Ok(known?.unwrap_or(drafted)),
            }
        }
    }
}

/// Everything is appended, and where.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Finish {
    pub(crate) key: u128,
    pub(crate) done: Done,
}

coordinator_request!(Finish, "/transaction/finish", (), |asked, context| {
    finish(context, asked.key, asked.done);
    Ok(())
});

/// What was done of a transaction.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Done {
    pub(crate) appended: Vec<Appended>,
    /// Whether the queue knows that it has happened, if one holds messages for it.
    pub(crate) told: bool,
}

pub(super) fn finish(context: &mut Context<'_>, key: u128, done: Done) {
    let subject = Subject::Transaction(key);
    if let Some(SubjectState::Transaction(known)) = context.get(&subject)
        && !known.is_over()
    {
        let finished = Transaction {
            parent: None,
            id: known.id,
            fingerprint: known.fingerprint,
            decided_at: known.decided_at,
            sources: Vec::new(),
            before: None,
            spread: known.spread.clone(),
            appends: Vec::new(),
            holds: known.holds.clone().filter(|_| !done.told),
            appended: done.appended,
        };
        context.put(subject, SubjectState::Transaction(finished));
    }
}

//! What consumers say of the messages they got, and the end of those that died.

use std::collections::{BTreeMap, BTreeSet};

use pilgrimage_core::types::{Offset, Partition, Timestamp, TopicId, limits};
use serde::{Deserialize, Serialize};

use crate::queue::state::change::Moves;
use crate::queue::state::partition::Stage;
use crate::queue::{
    Cause, Change, Key, MessageId, Moment, Outcome, Queue, Ranges, Slot, Step, Token,
};

/// What a consumer does with a message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// It is done: the message is never delivered again.
    Accept,
    /// It gives the message back, for anybody.
    Release {
        /// Milliseconds until the next delivery; none = as after a delivery that failed.
        delay_ms: Option<u64>,
    },
    /// The message is not to be delivered again.
    Reject {
        /// Why; the dead-letter topic will tell.
        reason: String,
    },
    /// It needs more time.
    Renew {
        /// Milliseconds from now.
        lock_ms: u32,
    },
}

/// The message was delivered again, or is finished: the token no longer counts. Nothing has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("the lock on the message is lost: it was redelivered or already acknowledged")]
pub struct LockLost;

/// A message that is to be copied to the dead-letter topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetter {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: Partition,
    /// The offset.
    pub offset: Offset,
    /// Number of deliveries.
    pub attempt: u32,
    /// Why it died.
    pub cause: Cause,
    /// Its last delivery. No other dead letter has the same: it makes the copy idempotent.
    pub token: Token,
}

/// Bytes of the reasons of messages that are dying, or held to die, beyond which further ones are cut short,
/// and then left out: all that a queue knows must fit into one record.
const REASONS: [(usize, usize); 2] = [(1024 * 1024, 32), (2 * 1024 * 1024, 0)];

impl Queue {
    /// Takes in what consumers do with messages; answers for each in turn. Valid is only the token of
    /// a message's latest delivery. What a token has done already, it may do again: nothing changes.
    pub fn acknowledge(
        &mut self,
        requests: &[(Token, Action)],
        now: u64,
        wall: Timestamp,
    ) -> (Vec<Result<(), LockLost>>, Vec<Change>) {
        self.acknowledge_as(Step::Accepted, requests, Moment(now), wall)
    }

    /// The same for jobs that are accepted with their results.
    pub fn complete(
        &mut self,
        requests: &[(Token, Action)],
        now: u64,
        wall: Timestamp,
    ) -> (Vec<Result<(), LockLost>>, Vec<Change>) {
        self.acknowledge_as(Step::Completed, requests, Moment(now), wall)
    }

    fn acknowledge_as(
        &mut self,
        acceptance: Step,
        requests: &[(Token, Action)],
        now: Moment,
        wall: Timestamp,
    ) -> (Vec<Result<(), LockLost>>, Vec<Change>) {
        if self.fairness.limits_locks() {
            self.pass(now, wall);
        }
        let mut answers = vec![Ok(()); requests.len()];
        let mut changes = Vec::new();
        let mut draft = Draft::default();
        let mut reasons = self.reason_bytes();
        let (mut last, mut regained) = (None, BTreeMap::new());
        let place = |index: &usize| requests[*index].0.message();
        let mut order: Vec<usize> = (0..requests.len()).collect();
        order.sort_by_key(place);
        for index in order {
            // What is asked second of a message is judged by what the first has made of it.
            if last.replace(place(&index)) == Some(place(&index)) {
                changes.extend(self.take(&mut draft, now));
                regained.clear();
            }
            let (token, action) = &requests[index];
            match self.judge(token, action, wall) {
                Ok(Some(Step::Renewed(1..)))
                    if self.is_timed_out(token, now) || !self.keeps_slot(token, &mut regained) =>
                {
                    answers[index] = Err(LockLost)
                }
                Ok(Some(Step::Accepted)) => draft.extend([(token.message(), acceptance.clone())]),
                Ok(step) => draft.extend(step.map(|mut step| {
                    cut(&mut step, &mut reasons);
                    (token.message(), step)
                })),
                Err(lost) => {
                    answers[index] = Err(lost);
                    if !matches!(action, Action::Renew { .. }) {
                        draft.extend(self.release_interrupted(token));
                    }
                }
            }
        }
        changes.extend(self.take(&mut draft, now));
        (answers, changes)
    }

    /// Applies the requests if each renews a lock by its stored length, and returns whether it has. There is nothing
    /// to store, because a new coordinator grants that length again. The caller must then confirm that it still leads.
    pub fn renew_in_memory(
        &mut self,
        requests: &[(Token, Action)],
        now: u64,
        wall: Timestamp,
    ) -> bool {
        let now = Moment(now);
        let mut regained = BTreeMap::new();
        let repeated = |(token, action): &(Token, Action)| {
            let step = self.judge(token, action, wall).ok()??;
            let stage = self.share(token.slot)?.open.get(&token.offset)?.stage;
            let is_stored =
                matches!(stage, Stage::Leased { lock_ms, .. } if step == Step::Renewed(lock_ms));
            (is_stored && self.keeps_slot(token, &mut regained)).then_some((token.message(), step))
        };
        let Some(steps) = requests.iter().map(repeated).collect::<Option<Vec<_>>>() else {
            return false;
        };
        // Not through the fold, which also applies limits to the stored state.
        for (MessageId { slot, offset }, step) in steps {
            if let Some(mut editor) = self.edit(slot) {
                editor.apply_step(&step, offset.0..offset.0 + 1, now);
                editor.settle();
            }
        }
        true
    }

    /// How many of these requests would change nothing now: because the lock is lost, because the
    /// same was said before, or because they differ from another one for the same message.
    pub fn refused(&self, requests: &[(Token, Action)], wall: Timestamp) -> usize {
        let mut first: BTreeMap<MessageId, &(Token, Action)> = BTreeMap::new();
        let mut regained = BTreeMap::new();
        let refused = requests.iter().filter(|request| {
            let (token, action) = *request;
            let is_repeated = first.contains_key(&token.message());
            let known = first.entry(token.message()).or_insert(request);
            // A transaction may hold the message, and then return its lock.
            *known != *request
                || !matches!(self.judge(token, action, wall), Ok(Some(_)))
                || !(is_repeated || self.keeps_slot(token, &mut regained))
        });
        refused.count()
    }

    /// Whether the limits on concurrency let a consumer go on with a message. An expired lock has lost its slot, and needs a free
    /// one. `regained` counts those that the same call has taken.
    fn keeps_slot(&self, token: &Token, regained: &mut BTreeMap<Key, u32>) -> bool {
        let turns = self
            .agenda
            .turns
            .as_ref()
            .filter(|_| self.fairness.limits_locks());
        let Some((turns, entry)) =
            turns.and_then(|it| Some((it, self.share(token.slot)?.entry(token.offset)?)))
        else {
            return true;
        };
        if Some(self.agenda.now) < entry.stage.locked_until() {
            return true;
        }
        let all = regained.values().sum();
        let taken = regained.entry(entry.key).or_default();
        let lacks_key =
            self.fairness.key_concurrency.is_some() && self.has_unread_key(token.message());
        let is_free = turns.has_slot(entry.key, *taken, all) && !lacks_key && !self.awaits_keys();
        *taken += u32::from(is_free);
        is_free
    }

    /// The step that follows from a request; none if it was taken before.
    pub(crate) fn judge(
        &self,
        token: &Token,
        action: &Action,
        wall: Timestamp,
    ) -> Result<Option<Step>, LockLost> {
        let share = self.share(token.slot).ok_or(LockLost)?;
        if share.generation_at(token.offset) != token.generation
            || share.unseen.contains(token.offset)
        {
            return Err(LockLost);
        }
        let Some(entry) = share.entry(token.offset) else {
            let end = match share.dying.get(&token.offset) {
                Some(dying) => Some((Outcome::Dead, dying.attempt)),
                None => share.ends.get(&token.offset).copied(),
            };
            return match (end, action) {
                (None, Action::Accept) => Ok(None),
                (Some((Outcome::Accepted, attempt)), Action::Accept)
                | (
                    Some((Outcome::Dead, attempt)),
                    Action::Reject { .. } | Action::Release { .. },
                ) if attempt == token.attempt => Ok(None),
                _ => Err(LockLost),
            };
        };
        if entry.attempt != token.attempt || share.interrupted.contains(&token.offset) {
            return Err(LockLost);
        }
        let Stage::Leased { .. } = entry.stage else {
            return match (entry.stage, action) {
                (
                    Stage::Released { .. } | Stage::Paused { .. } | Stage::Kept { .. },
                    Action::Release { .. },
                ) => Ok(None),
                _ => Err(LockLost),
            };
        };
        Ok(Some(match action {
            Action::Accept => Step::Accepted,
            Action::Renew { lock_ms } => Step::Renewed((*lock_ms).min(limits::QUEUE_LOCK_MS_MAX)),
            Action::Reject { reason } => {
                let end = reason.floor_char_boundary(limits::QUEUE_REASON_BYTES);
                Step::Died(Cause::Rejected(reason[..end].to_owned()))
            }
            Action::Release { .. } if self.settings.max_deliveries <= entry.counted() => {
                Step::Died(Cause::MaxDeliveries)
            }
            Action::Release { delay_ms: None } => Step::Released,
            Action::Release {
                delay_ms: Some(delay),
            } => {
                let delay = (*delay).min(limits::QUEUE_DELAY_MS_MAX);
                Step::Paused(delay, Timestamp(wall.0.saturating_add(delay as i64)))
            }
        }))
    }

    /// Up to `max` messages that are to be copied to the dead-letter topic, partition by partition, of
    /// each about as many; none of the partitions `except`. Only those whose death is committed may be
    /// copied: until then a new coordinator would deliver them again.
    pub fn dying(&self, max: usize, except: &BTreeSet<(TopicId, Partition)>) -> Vec<DeadLetter> {
        let slots = self.agenda.dying.iter().filter(|slot| {
            let topic = self.topics.get(&slot.0);
            topic.is_some_and(|topic| !except.contains(&(topic.id, Partition(slot.1))))
        });
        let each = max.div_ceil(slots.clone().count().max(1));
        let dying = slots.filter_map(|slot| Some((*slot, self.share(*slot)?)));
        let dying = dying.flat_map(|(slot, share)| {
            let dying = share.dying.iter().take(each);
            dying.map(move |(offset, dying)| (slot, *offset, dying))
        });
        let letters = dying.filter_map(|(slot, offset, dying)| {
            let attempt = dying.attempt;
            Some(DeadLetter {
                topic: self.topics.get(&slot.0)?.id,
                partition: Partition(slot.1),
                offset: Offset(offset),
                attempt,
                cause: dying.cause.clone(),
                token: Token {
                    generation: dying.generation,
                    slot,
                    offset,
                    attempt,
                },
            })
        });
        letters.take(max).collect()
    }

    /// Takes in that the copies of these dead messages are in the dead-letter topic.
    pub fn buried(&mut self, letters: &[Token], now: u64) -> Vec<Change> {
        let now = Moment(now);
        let mut draft = Draft::default();
        for token in letters {
            let dying = self
                .share(token.slot)
                .and_then(|share| share.dying.get(&token.offset));
            if dying.is_some_and(|dying| dying.generation == token.generation) {
                draft.extend(Some((token.message(), Step::Buried)));
            }
        }
        self.take(&mut draft, now).into_iter().collect()
    }

    pub(crate) fn take(&mut self, draft: &mut Draft, now: Moment) -> Option<Change> {
        self.annotate(draft, now);
        let moves = std::mem::take(draft).moves();
        if moves.is_empty() {
            return None;
        }
        let change = Change::Moved(moves);
        self.apply(&change, now.0);
        Some(change)
    }
}

/// Cuts the reason of a step, if there are too many bytes of them by now.
pub(crate) fn cut(step: &mut Step, reasons: &mut usize) {
    if let Step::Died(Cause::Rejected(reason)) = step {
        let over = REASONS.iter().rev().find(|(bytes, _)| bytes < reasons);
        if let Some((_, most)) = over {
            reason.truncate(reason.floor_char_boundary(*most));
        }
        *reasons += reason.len();
    }
}

/// The steps of messages of which each is there once.
#[derive(Default)]
pub(crate) struct Draft(BTreeMap<Slot, BTreeMap<Step, Ranges>>);

impl Draft {
    /// Each message that takes one of the wanted steps.
    pub(crate) fn steps(
        &self,
        is_wanted: fn(&Step) -> bool,
    ) -> impl Iterator<Item = (MessageId, &Step)> {
        self.0.iter().flat_map(move |(slot, steps)| {
            let wanted = steps.iter().filter(move |(step, _)| is_wanted(step));
            wanted.flat_map(move |(step, offsets)| {
                offsets
                    .iter()
                    .flat_map(Clone::clone)
                    .map(move |it| (slot.message(it), step))
            })
        })
    }

    pub(crate) fn moves(self) -> Moves {
        let moves = self.0.into_iter();
        let moves = moves.map(|(slot, steps)| (slot, steps.into_iter().collect()));
        moves.collect()
    }
}

impl Extend<(MessageId, Step)> for Draft {
    fn extend<T: IntoIterator<Item = (MessageId, Step)>>(&mut self, steps: T) {
        for (MessageId { slot, offset }, step) in steps {
            let steps = self.0.entry(slot).or_default();
            steps
                .entry(step)
                .or_default()
                .insert(offset.0..offset.0 + 1);
        }
    }
}

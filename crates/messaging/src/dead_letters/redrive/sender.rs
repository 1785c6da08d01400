//! Sends letters in their order, with one append for the copies of many (PROTOCOL Q10).
//!
//! Each copy is a batch under its own idempotency key, so a retry may group them differently. If a partition refuses a
//! group, its letters are sent one by one, which shows whose fault that was.

use std::collections::BTreeMap;
use std::mem::take;

use futures_util::future::join_all;

use super::letter::{Letter, Plan};
use super::ordered::KeyInTopic;
use super::{Redrive, Sent, group_letters, stays_pending};
use crate::dead_letters::headers::is_letter_of;
use crate::dead_letters::retry::Retries;
use crate::write::copies::EncodedCopy;
use crate::{GroupError, Placed, ProduceError};
use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Offset, Outcome, Partition};

/// How often a group with conditions is appended while other writes come between.
const GROUP_ATTEMPTS: usize = 4;

/// The position of a letter.
type At = (Partition, Offset);

/// What a letter that stays pending means for the later ones.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::dead_letters) enum OnRefusal {
    /// They pass it.
    Pass,
    /// Those of its key stay pending too.
    HoldKey,
    /// It counts as a failure.
    Stop,
}

/// A letter whose copy waits for the next append.
struct Staged {
    at: At,
    /// None unless the letter would hold back its key.
    key: Option<KeyInTopic>,
    letter: Letter,
    copy: EncodedCopy,
    /// The offset from which its key must have no record, if it has such a condition.
    since: Option<Offset>,
}

impl Staged {
    /// Whether the fate of a later letter depends on this copy.
    fn decides(&self, later: &Letter) -> bool {
        self.letter.idempotency_key == later.idempotency_key
            || (self.since.is_some() && self.letter.message.key == later.message.key)
    }
}

/// The letters of one request. After a [`flush`](Self::flush), each is handled, pending, or not before the failure.
pub(in crate::dead_letters) struct Sender<'a> {
    redrive: &'a Redrive<'a>,
    pub(super) on_refusal: OnRefusal,
    staged: Vec<Staged>,
    staged_bytes: usize,
    /// The letters that need no append any more, but are not withdrawn yet, and whether their copies are new.
    stored: Vec<(At, bool)>,
    /// The first pending letter of each key.
    pub(super) held: BTreeMap<KeyInTopic, At>,
    /// The number of new copies.
    pub(in crate::dead_letters) sent: usize,
    /// The jobs that do not name their copies yet.
    pub(in crate::dead_letters) retries: Retries,
    /// The letters that need nothing more. Some may follow the failure, if their copies went to another partition.
    pub(in crate::dead_letters) handled: Vec<At>,
    pub(super) pending: Vec<At>,
    /// Why the last of those stays pending.
    pub(super) refusal: Option<GroupError>,
    /// The first letter that stops the request.
    pub(in crate::dead_letters) failure: Option<(At, GroupError)>,
}

impl<'a> Sender<'a> {
    pub(in crate::dead_letters) fn new(redrive: &'a Redrive<'a>, on_refusal: OnRefusal) -> Self {
        Self {
            redrive,
            on_refusal,
            staged: Vec::new(),
            staged_bytes: 0,
            stored: Vec::new(),
            held: BTreeMap::new(),
            sent: 0,
            retries: Retries::new(),
            handled: Vec::new(),
            pending: Vec::new(),
            refusal: None,
            failure: None,
        }
    }

    /// The most copies that are new after the next flush.
    pub(super) fn sent_at_most(&self) -> usize {
        self.sent + self.staged.len()
    }

    /// Whether it has letters that are handled, or are about to be.
    pub(super) fn has_progress(&self) -> bool {
        !(self.handled.is_empty() && self.stored.is_empty() && self.staged.is_empty())
    }

    /// Takes the next record of the dead-letter topic. Another queue's letter counts as handled.
    #[boxed]
    pub(in crate::dead_letters) async fn add(
        &mut self,
        partition: Partition,
        stored: StoredRecord,
    ) {
        let at = (partition, stored.offset);
        let key = match self.on_refusal {
            OnRefusal::HoldKey => self.redrive.key_of(partition, &stored).await,
            OnRefusal::Pass | OnRefusal::Stop => Ok(None),
        };
        match key {
            Ok(key) => {
                if let Err(error) = self.stage(at, key, &stored).await {
                    self.refuse(at, key, error);
                }
            }
            Err(error) => self.fail(at, error),
        }
        if group_letters() <= self.staged.len() || self.redrive.group_bytes() <= self.staged_bytes {
            self.flush().await;
        }
    }

    async fn stage(
        &mut self,
        at: At,
        key: Option<KeyInTopic>,
        stored: &StoredRecord,
    ) -> Result<(), GroupError> {
        let redrive = self.redrive;
        if !self.admits(at, key) {
            return Ok(());
        }
        let is_open = is_letter_of(redrive.queue, stored) && !redrive.has_left(at.0, at.1).await?;
        let letter = match is_open {
            true => redrive.open(at.0, stored).await?,
            false => None,
        };
        let Some(letter) = letter else {
            self.handled.push(at);
            return Ok(());
        };
        if self.staged.iter().any(|it| it.decides(&letter)) {
            self.flush().await;
            if !self.admits(at, key) {
                return Ok(());
            }
        }
        let sent = match redrive.plan(&letter, false).await? {
            Plan::Settled(sent) => sent,
            // This appends nothing, and only looks for a copy from before the refusal.
            Plan::Append(copy, _) if copy.refusal.is_some() => {
                let found = redrive.append(&letter, copy).await;
                found.map_err(|error| letter.explain(error))?
            }
            Plan::Append(copy, condition) => {
                let (writer, to) = (&redrive.letters.writer, &letter.source.entry.name);
                let copy = writer.encode_copy(to, copy, letter.idempotency_key.clone());
                let copy = copy.await.map_err(|error| letter.explain(error.into()))?;
                self.staged_bytes += letter.message.size();
                self.staged.push(Staged {
                    at,
                    key,
                    copy: copy.ok_or_else(|| letter.stays("its copy is empty"))?,
                    letter,
                    since: condition.map(|(_, since)| since),
                });
                return Ok(());
            }
        };
        self.note(at, &letter, sent);
        Ok(())
    }

    /// Appends the copies that wait, and takes their letters out of the dead-letter queue.
    #[boxed]
    pub(in crate::dead_letters) async fn flush(&mut self) {
        let (redrive, staged) = (self.redrive, take(&mut self.staged));
        self.staged_bytes = 0;
        let mut groups = BTreeMap::<_, Vec<&Staged>>::new();
        for it in &staged {
            groups.entry(it.copy.destination()).or_default().push(it);
        }
        let appends = Vec::from_iter(groups.values().map(|it| redrive.append_together(it)));
        let (appended, mut refused) = (join_all(appends).await, Vec::<&Staged>::new());
        for (group, appended) in groups.values().zip(appended) {
            match appended {
                Ok(copies) if copies.len() == group.len() => {
                    for (it, copy) in group.iter().zip(copies) {
                        self.note(it.at, &it.letter, Some(copy));
                    }
                }
                // Each letter would only wait for the partition again.
                Err(error) if is_unavailable(&error) => self.fail(group[0].at, error.into()),
                _ => refused.extend(group),
            }
        }
        refused.sort_unstable_by_key(|it| it.at);
        for it in refused {
            if self.admits(it.at, it.key) {
                match redrive.append_alone(&it.letter).await {
                    Ok(sent) => self.note(it.at, &it.letter, sent),
                    Err(error) => self.refuse(it.at, it.key, it.letter.explain(error)),
                }
            }
        }
        let stored = take(&mut self.stored);
        let withdrawals = stored.iter().map(|(at, _)| redrive.withdraw(at.0, at.1));
        let withdrawals = Vec::from_iter(withdrawals);
        for ((at, is_new), withdrawn) in stored.iter().zip(join_all(withdrawals).await) {
            match withdrawn {
                Ok(()) => {
                    self.sent += usize::from(*is_new);
                    self.handled.push(*at);
                }
                Err(error) => self.fail(*at, error),
            }
        }
    }

    /// Whether no earlier letter keeps this one from being sent. If one of its key does, it becomes pending.
    fn admits(&mut self, at: At, key: Option<KeyInTopic>) -> bool {
        if self.failure.as_ref().is_some_and(|(first, _)| *first < at) {
            return false;
        }
        let is_held = key.is_some_and(|key| self.held.get(&key).is_some_and(|first| *first < at));
        self.pending.extend(is_held.then_some(at));
        !is_held
    }

    fn note(&mut self, at: At, letter: &Letter, sent: Sent) {
        self.retries.extend(letter.retry(sent));
        let is_new = sent.is_some_and(|(_, is_new)| is_new);
        self.stored.push((at, is_new));
    }

    fn refuse(&mut self, at: At, key: Option<KeyInTopic>, error: GroupError) {
        if self.on_refusal == OnRefusal::Stop || !stays_pending(&error) {
            return self.fail(at, error);
        }
        self.held.extend(key.map(|key| (key, at)));
        self.pending.push(at);
        self.refusal = Some(error);
    }

    pub(super) fn fail(&mut self, at: At, error: GroupError) {
        if self.failure.as_ref().is_none_or(|(first, _)| at < *first) {
            self.failure = Some((at, error));
        }
    }
}

fn is_unavailable(error: &ProduceError) -> bool {
    matches!(error, ProduceError::Route(_)) || error.code().outcome() != Outcome::Refused
}

impl Redrive<'_> {
    /// Appends copies that have one destination. Those with a condition need a partition that ends where their keys
    /// are known to have no newer record.
    async fn append_together(
        &self,
        group: &[&Staged],
    ) -> Result<Vec<(Placed, bool)>, ProduceError> {
        let copies = Vec::from_iter(group.iter().map(|it| &it.copy));
        let keys = group.iter().filter(|it| it.since.is_some());
        let keys = Vec::from_iter(keys.filter_map(|it| it.letter.message.key.as_deref()));
        let (topic, (_, partition)) = (&group[0].letter.source, group[0].copy.destination());
        let (mut expected, mut attempts) = (group.iter().filter_map(|it| it.since).min(), 0);
        loop {
            let appended = self.letters.writer.append_copies(&copies, expected).await;
            attempts += 1;
            let is_overtaken = matches!(&appended, Err(error) if error.end_offset().is_some());
            let Some(since) = expected.filter(|_| is_overtaken && attempts < GROUP_ATTEMPTS) else {
                return appended;
            };
            let log = (&topic.entry.name, partition);
            expected = self.unchanged_until(log, since, &keys).await;
            if expected.is_none() {
                return appended;
            }
        }
    }
}

//! The queue, its fold, and what time does to it.

use std::collections::{BTreeMap, BTreeSet};

use pilgrimage_core::types::{Offset, Partition, Shape, Timestamp, TopicId, TopicName, limits};
use serde::{Deserialize, Serialize};

use crate::queue::bounds::{self, threshold};
use crate::queue::delivery::acknowledge::Draft;
use crate::queue::endings::detached::Detached;
use crate::queue::endings::former::Former;
use crate::queue::endings::outcomes::Outcomes;
use crate::queue::fair::{Fairness, RateLog};
use crate::queue::jobs::LastErrors;
use crate::queue::parked::Notes;
use crate::queue::state::agenda::{Agenda, Look};
use crate::queue::state::change::Moves;
use crate::queue::state::partition::SharePartition;
use crate::queue::state::transition::PartitionEditor;
use crate::queue::{
    Cause, Change, Exits, MessageId, Moment, Outcome, Position, Prepared, QueueConfig, Refusal,
    Settings, Slot, Step,
};

/// Longest time between two looks at the wall clock while messages are scheduled by it.
pub(crate) const WALL_CLOCK_MS: u64 = 10_000;

/// A group that consumes topics as a work queue.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Queue {
    /// Raised by each reset and each replay.
    pub(crate) generation: u64,
    pub(crate) settings: Settings,
    /// What is consumed, by a number that no other topic of this queue gets.
    pub(crate) topics: BTreeMap<u32, Followed>,
    pub(crate) next_topic: u32,
    /// What messages are held for, by the transactions' ids.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) prepared: BTreeMap<u128, Prepared>,
    /// Whether a newer record replaces its key's message.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) latest_per_key: bool,
    #[serde(default, skip_serializing_if = "Exits::is_empty")]
    pub(crate) exits: Exits,
    /// The secret in the key hashes of `latest_per_key`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) salt: Option<[u8; 16]>,
    /// With `latest_per_key`, whether only records that passed a filter become messages.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_filtered: bool,
    /// Whether a message outlives its last lock until the next acquire.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) spares_overdue: bool,
    #[serde(default, skip_serializing_if = "Detached::is_empty")]
    pub(crate) detached: Detached,
    /// Whether its partitions remember outcomes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) keeps_outcomes: bool,
    /// Whether it stores [`Step::Ended`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) stores_reasons: bool,
    #[serde(default, skip_serializing_if = "Fairness::is_off")]
    pub(crate) fairness: Fairness,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_paused: bool,
    #[serde(default, skip_serializing_if = "RateLog::is_empty")]
    pub(crate) rate_log: RateLog,
    /// The topics whose messages go first.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) urgent: BTreeSet<TopicName>,
    #[serde(skip)]
    pub(crate) priority_topics: BTreeSet<TopicName>,
    #[serde(default, skip_serializing_if = "Former::is_empty")]
    pub(crate) former: Former,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) deleted_at: Option<Timestamp>,
    /// Whether it stores [`Step::Noted`] for deaths, cancellations and renewals.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) keeps_history: bool,
    /// From cluster level 10, as is the configuration of a deleted queue.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_provisional: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) former_config: Option<Box<QueueConfig>>,
    /// The secret in the hashes of unique names, once it has had a job with terms. From cluster level 10.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) name_salt: Option<[u8; 16]>,
    #[serde(skip)]
    pub(crate) agenda: Agenda,
}

/// A topic and its partitions.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Followed {
    pub(crate) id: TopicId,
    pub(crate) shares: Vec<SharePartition>,
}

impl Queue {
    /// A queue that begins at `starts`; in partitions that are not named there, at the first offset.
    ///
    /// `generation` keeps the tokens of an earlier queue of this name from fitting this one: it must
    /// be greater than any of that one's, which grew by one with each reset.
    ///
    /// # Errors
    /// [`Refusal::Settings`].
    pub fn new(
        generation: u64,
        settings: Settings,
        topics: &BTreeMap<TopicName, Shape>,
        starts: &[Position],
    ) -> Result<Self, Refusal> {
        settings.check()?;
        let mut queue = Self::empty(generation, settings);
        queue.follow(topics, starts, 0);
        Ok(queue)
    }

    /// One that consumes no topic yet.
    pub(crate) fn empty(generation: u64, settings: Settings) -> Self {
        Self {
            generation,
            settings,
            topics: BTreeMap::new(),
            next_topic: 0,
            prepared: BTreeMap::new(),
            latest_per_key: false,
            exits: Exits::default(),
            salt: None,
            is_filtered: false,
            spares_overdue: false,
            detached: Detached::default(),
            keeps_outcomes: false,
            stores_reasons: false,
            fairness: Fairness::default(),
            is_paused: false,
            rate_log: RateLog::default(),
            urgent: BTreeSet::new(),
            priority_topics: BTreeSet::new(),
            former: Former::default(),
            deleted_at: None,
            keeps_history: false,
            is_provisional: false,
            former_config: None,
            name_salt: None,
            agenda: Agenda::default(),
        }
    }

    /// A copy of what is stored: the queue as another coordinator loads it, before it [resumes](Self::resume).
    pub fn stored(&self) -> Self {
        let topics = self.topics.iter().map(|(number, Followed { id, shares })| {
            let shares = shares.iter().map(SharePartition::stored).collect();
            (*number, Followed { id: *id, shares })
        });
        Self {
            settings: self.settings.clone(),
            topics: topics.collect(),
            prepared: self.prepared.clone(),
            detached: self.detached.clone(),
            rate_log: self.rate_log.clone(),
            urgent: self.urgent.clone(),
            priority_topics: BTreeSet::new(),
            former: self.former.clone(),
            former_config: self.former_config.clone(),
            agenda: Agenda::default(),
            ..*self
        }
    }

    /// The settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Gives the queue other settings. Topics that are new to it begin at `starts`, as in
    /// [`new`](Self::new); topics that it no longer has are forgotten.
    ///
    /// # Errors
    /// [`Refusal::Settings`], [`Refusal::KeyOrderIsFixed`].
    pub fn configure(
        &mut self,
        settings: Settings,
        topics: &BTreeMap<TopicName, Shape>,
        starts: &[Position],
        now: u64,
    ) -> Result<Vec<Change>, Refusal> {
        settings.check()?;
        if settings.key_ordered != self.settings.key_ordered {
            return Err(Refusal::KeyOrderIsFixed);
        }
        let mut changes = Vec::new();
        if settings != self.settings {
            changes.push(Change::Configured(settings));
            self.apply(&changes[0], now);
        }
        changes.extend(self.follow(topics, starts, now));
        Ok(changes)
    }

    /// Takes in which topics there are: new partitions are consumed from `starts` or else from
    /// their first offset, and topics that are not there any more are forgotten. So `topics` must be
    /// as new as the metadata that made this node the coordinator.
    pub fn follow(
        &mut self,
        topics: &BTreeMap<TopicName, Shape>,
        starts: &[Position],
        now: u64,
    ) -> Vec<Change> {
        let wanted = self.consumed(&self.settings);
        let wanted: BTreeMap<TopicId, u32> = (wanted.iter())
            .filter_map(|name| topics.get(name))
            .map(|shape| (shape.id, shape.partitions))
            .collect();
        let known: BTreeMap<TopicId, u32> = self.followed().collect();
        let gone = known.keys().filter(|id| !wanted.contains_key(id));
        let removed = self.detached.topics().chain(self.former.topics());
        let deleted = removed.filter(|id| topics.values().all(|shape| shape.id != *id));
        let gone = gone.copied().chain(deleted);
        let mut changes: Vec<Change> = gone.map(Change::Unfollowed).collect();
        let starts: BTreeMap<(TopicId, Partition), Offset> = starts
            .iter()
            .map(|start| ((start.topic, start.partition), start.offset))
            .collect();
        for (id, partitions) in wanted {
            let first = known.get(&id).copied().unwrap_or(0);
            if first < partitions {
                let start = |partition| starts.get(&(id, Partition(partition))).copied();
                let begin = |partition| start(partition).unwrap_or(Offset::ZERO);
                changes.push(Change::Followed(
                    id,
                    (first..partitions).map(begin).collect(),
                ));
            }
        }
        for change in &changes {
            self.apply(change, now);
        }
        self.find_preferred(topics);
        changes
    }

    /// The topics that are consumed, each with the number of its partitions.
    pub fn followed(&self) -> impl Iterator<Item = (TopicId, u32)> {
        let topics = self.topics.values();
        topics.map(|topic| (topic.id, topic.shares.len() as u32))
    }

    /// Takes in that a partition can be read up to `end`. Until somebody says so, or a read has
    /// found the end, it may have anything.
    pub fn grown(&mut self, topic: TopicId, partition: Partition, end: Offset) {
        if let Some(slot) = self.slot(topic, partition)
            && let Some(mut editor) = self.edit(slot)
        {
            editor.share.live.end = editor.share.live.end.max(Some(end.0));
            editor.settle();
        }
    }

    /// Lets partitions begin anew at these positions. What was unfinished in them is forgotten, and
    /// the tokens given out for them are void. Dead messages that are left behind are still copied.
    ///
    /// # Errors
    /// [`Refusal::UnknownPartition`].
    pub fn reset(&mut self, positions: Vec<Position>, now: u64) -> Result<Vec<Change>, Refusal> {
        for position in &positions {
            let Position {
                topic, partition, ..
            } = *position;
            self.slot(topic, partition)
                .ok_or(Refusal::UnknownPartition(topic, partition))?;
        }
        let change = Change::Reset(positions);
        self.apply(&change, now);
        Ok(vec![change])
    }

    /// Takes in that the logs of partitions have lost what they had from these positions on. What was finished
    /// before them stays so; tokens given out for the partitions are void.
    pub fn cut(&mut self, positions: Vec<Position>, now: u64) -> Vec<Change> {
        let change = Change::Cut(positions);
        self.apply(&change, now);
        vec![change]
    }

    /// Raises the generation to at least `floor`, which voids all tokens. Returns whether the queue has changed,
    /// and must then be written as a whole.
    pub fn raise_generation(&mut self, floor: u64) -> bool {
        if floor <= self.generation {
            return false;
        }
        self.generation = floor;
        let shares = self.topics.values_mut().flat_map(|topic| &mut topic.shares);
        shares.for_each(|share| share.generation = floor);
        true
    }

    /// Lets the reservations, locks and pauses end whose time is over.
    pub fn advance(&mut self, now: u64, wall: Timestamp) {
        self.pass(Moment(now), wall);
    }

    /// Whether a consumer that asks now may find something.
    pub fn has_messages(&mut self, now: u64, wall: Timestamp) -> bool {
        let now = Moment(now);
        self.pass(now, wall);
        !self.is_paused
            && (self.agenda.has_deliverable()
                || !self.agenda.fresh.is_empty()
                || self.has_due_parked(wall)
                || self.rereads().next().is_some()
                || self.awaits_scan())
    }

    /// Takes in a change: the fold. One that does not fit the state is passed over.
    pub fn apply(&mut self, change: &Change, now: u64) {
        let now = Moment(now);
        self.is_provisional &= matches!(
            change,
            Change::Followed(..) | Change::Unfollowed(_) | Change::Moved(_) | Change::Parking(..)
        );
        match change {
            Change::Moved(moves) => return self.move_all(moves, now),
            Change::Prepared(id, prepared) => return self.hold(*id, prepared, now),
            Change::Settled(id, happened) => return self.let_go(*id, *happened, now),
            Change::Parking(slot, change) => {
                if let Some(mut editor) = self.edit(*slot) {
                    editor.apply_parking(change);
                }
                return;
            }
            Change::Delivered(deliveries) => return self.log_deliveries(deliveries),
            Change::Configured(settings) => {
                if self.agenda.turns.is_some() {
                    self.withdraw_tracked();
                }
                self.settings = settings.clone();
                if settings.dead_letter.is_none() {
                    self.drop_dying();
                }
                return self.arrange_tracked();
            }
            Change::Followed(id, starts) => {
                self.add(*id, starts);
                return;
            }
            Change::Unfollowed(id) => self.unfollow(*id),
            Change::Reset(positions) => {
                self.generation += 1;
                for position in positions {
                    let generation = self.generation;
                    if let Some(slot) = self.slot(position.topic, position.partition)
                        && let Some(share) = share(&mut self.topics, slot)
                    {
                        // Those who get them again are not to lose them to a transaction of before.
                        for prepared in self.prepared.values_mut() {
                            prepared.forget(slot);
                        }
                        let passed = share.unfinished(0..position.offset.0);
                        self.agenda.exits.count(Outcome::Skipped, passed);
                        let mut anew = SharePartition::new(generation, position.offset.0);
                        anew.live.end = share.live.end;
                        anew.outcomes = share.outcomes_after_reset(position.offset.0);
                        (anew.dead, anew.expired) = (share.dead, share.expired);
                        anew.dying = std::mem::take(&mut share.dying);
                        // Those from there on live again.
                        anew.dying.split_off(&position.offset.0);
                        anew.restore(std::mem::take(&mut share.cancelled), self.latest_per_key);
                        anew.history = std::mem::take(&mut share.history);
                        anew.cut_history(position.offset.0);
                        *share = anew;
                    }
                }
            }
            Change::Cut(positions) => {
                self.generation += 1;
                for position in positions {
                    if let Some(slot) = self.slot(position.topic, position.partition)
                        && let Some(share) = share(&mut self.topics, slot)
                    {
                        for prepared in self.prepared.values_mut() {
                            prepared.forget_from(slot, position.offset.0);
                        }
                        share.cut(self.generation, position.offset.0);
                    }
                }
            }
        }
        // Their offsets may now stand for other messages.
        self.agenda.errors = LastErrors::default();
        self.arrange();
    }

    /// Has messages take steps.
    pub(crate) fn move_all(&mut self, moves: &Moves, now: Moment) {
        let ends = self.ends_per_partition();
        let cancellations = self.per_partition(bounds::ends());
        let partitions = self.partitions();
        for (slot, steps) in moves {
            let Some(mut editor) = self.edit(*slot) else {
                continue;
            };
            for (step, offsets) in steps {
                for range in offsets.iter() {
                    editor.apply_step(step, range.clone(), now);
                }
            }
            editor.share.forget_ends(ends);
            editor
                .share
                .history
                .limit_endings((bounds::outcomes() / partitions).max(1));
            // With `latest_per_key`, only this tells a scan that an unseen record is cancelled.
            let needed = match editor.latest_per_key {
                true => editor.share.first_unseen(),
                false => u64::MAX,
            };
            editor.share.cancelled.limit(cancellations, needed);
            if let Some(outcomes) = &mut editor.share.outcomes {
                outcomes.limit(partitions);
            }
            if editor.share.parked.is_empty() {
                editor.share.notes = Notes::default();
            }
            editor.settle();
        }
        self.recheck_after(moves);
        let mut steps = moves.iter().flat_map(|it| &it.1).map(|it| &it.0);
        self.is_provisional = self.is_provisional && steps.clone().all(Step::follows_from_log);
        if steps.any(Step::notes_retry) {
            self.limit_retries();
        }
        if let Some(claim) = &mut self.agenda.claim {
            claim.track(self.agenda.messages);
        }
    }

    /// What each partition may have of something of which all have so much.
    pub(crate) fn per_partition(&self, all: usize) -> usize {
        all / self.partitions().max(1)
    }

    pub(crate) fn partitions(&self) -> usize {
        self.topics.values().map(|topic| topic.shares.len()).sum()
    }

    /// Of how many messages of one partition it is remembered how they ended.
    fn ends_per_partition(&self) -> usize {
        self.per_partition(bounds::ends()).min(threshold(
            "partition_ends",
            1,
            limits::QUEUE_ENDS_PER_PARTITION,
        ))
    }

    fn forget_ends(&mut self) {
        let ends = self.ends_per_partition();
        for share in self.topics.values_mut().flat_map(|topic| &mut topic.shares) {
            share.forget_ends(ends);
        }
    }

    /// What time has brought about: locks and backoffs end, and messages whose last delivery is over die.
    pub fn tick(&mut self, now: u64, wall: Timestamp) -> Vec<Change> {
        let now = Moment(now);
        // Each death may be followed by that of the next message of its key.
        let mut changes = Vec::from_iter(std::iter::from_fn(|| self.end_exhausted(now, wall)));
        changes.extend(self.store_progress(now, wall));
        self.charge_rates();
        changes
    }

    fn end_exhausted(&mut self, now: Moment, wall: Timestamp) -> Option<Change> {
        self.pass(now, wall);
        if self.defers_deaths(now.0) {
            return None;
        }
        self.sort_overdue(now);
        let mut draft = Draft::default();
        for id in std::mem::take(&mut self.agenda.exhausted) {
            let share = self.share(id.slot);
            let step = match share.is_some_and(|it| it.is_withdrawn(id.offset.0)) {
                // A release ends such a message, and tells the fold that no consumer has accepted it.
                true => Step::Released,
                false => Step::Died(Cause::MaxDeliveries),
            };
            draft.extend([(id, step)]);
        }
        self.take(&mut draft, now)
    }

    /// When to call [`tick`](Self::tick) again: something ends or falls due then. None = nothing
    /// will by itself.
    pub fn next_tick(&self) -> Option<u64> {
        let agenda = &self.agenda;
        if !agenda.exhausted.is_empty() {
            return Some(agenda.now.max(agenda.defers_until).0);
        }
        let timer = agenda.timers.first().map(|(due, _)| *due);
        let scheduled = agenda.scheduled.first().map(|(due, _)| *due);
        let passed = agenda.passed.first().map(|it| it.due);
        let scheduled = scheduled.into_iter().chain(passed).min().map(|due| {
            let wait = due.0.saturating_sub(agenda.wall.0);
            let wait = u64::try_from(wait).unwrap_or(0).min(WALL_CLOCK_MS);
            agenda.now + wait
        });
        let reserved = agenda.reservations.first_key_value();
        let reserved = reserved.map(|(_, reserved)| reserved.until);
        let overdue = agenda
            .overdue
            .first()
            .map(|it| it.0.max(agenda.defers_until));
        let alone = agenda.left_alone.first().map(|(until, _)| *until);
        let progress = self.next_progress();
        let spent = agenda.turns.as_ref().filter(|it| 0 < it.spent_keys());
        let sweep = spent.map(|it| it.next_sweep());
        [timer, scheduled, reserved, overdue, alone, progress, sweep]
            .into_iter()
            .flatten()
            .min()
            .map(|due| due.0)
    }

    /// Whether messages are dying, or held for a transaction.
    pub fn has_chores(&self) -> bool {
        !self.agenda.dying.is_empty() || !self.prepared.is_empty()
    }

    /// Moves the clocks.
    pub(crate) fn pass(&mut self, now: Moment, wall: Timestamp) {
        self.agenda.now = now;
        self.agenda.wall = wall;
        self.agenda.align_clocks(now, wall);
        if let Some(turns) = &mut self.agenda.turns {
            turns.on_time(now);
            self.agenda.end_due_rests();
        }
        // They are numbered in the order in which they end.
        while let Some(first) = self.agenda.reservations.first_entry()
            && first.get().until <= now
        {
            let reserved = first.remove();
            self.return_all(&reserved);
        }
        while let Some((_, id)) = pop_if(&mut self.agenda.leases, |it| it.0 <= now) {
            self.agenda.lapsed.insert(id);
            if let Some(mut editor) = self.edit(id.slot) {
                editor.count_unlocked(editor.share.entry(id.offset.0).and_then(|it| it.key));
                editor.settle();
            }
            self.recheck_waiters(id.slot, id.offset.0..id.offset.0 + 1);
        }
        while let Some((_, slot)) = pop_if(&mut self.agenda.left_alone, |it| it.0 <= now) {
            self.settle(slot);
        }
        while let Some((_, id)) = pop_if(&mut self.agenda.timers, |it| it.0 <= now) {
            self.wake(id);
        }
        while let Some((_, id)) = pop_if(&mut self.agenda.scheduled, |it| it.0 <= wall) {
            self.wake(id);
        }
        while let Some(passed) = pop_if(&mut self.agenda.passed, |it| it.due <= wall) {
            if let Some(mut editor) = self.edit(passed.slot) {
                editor.share.free_unseen(passed.offsets());
                editor.settle();
            }
        }
    }

    pub(crate) fn settle(&mut self, slot: Slot) {
        if let Some(mut editor) = self.edit(slot) {
            editor.settle();
        }
    }

    fn wake(&mut self, id: MessageId) {
        if let Some(mut editor) = self.edit(id.slot) {
            editor.wake(id.offset.0);
            editor.settle();
        }
    }

    pub(crate) fn slot(&self, topic: TopicId, partition: Partition) -> Option<Slot> {
        let mut topics = self.topics.iter();
        let (number, topic) = topics.find(|(_, followed)| followed.id == topic)?;
        ((partition.0 as usize) < topic.shares.len()).then_some(Slot(*number, partition.0))
    }

    pub(crate) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.topics.iter().flat_map(|(number, topic)| {
            (0..topic.shares.len() as u32).map(|partition| Slot(*number, partition))
        })
    }

    pub(crate) fn share(&self, slot: Slot) -> Option<&SharePartition> {
        self.topics.get(&slot.0)?.shares.get(slot.1 as usize)
    }

    pub(crate) fn edit(&mut self, slot: Slot) -> Option<PartitionEditor<'_>> {
        Some(PartitionEditor {
            slot,
            share: share(&mut self.topics, slot)?,
            agenda: &mut self.agenda,
            settings: &self.settings,
            latest_per_key: self.latest_per_key,
        })
    }

    pub(crate) fn edit_reserved(&mut self, look: &Look) -> PartitionEditor<'_> {
        match self.edit(look.slot) {
            Some(editor) => editor,
            None => unreachable!("reservations end when a topic is removed"),
        }
    }

    fn add(&mut self, id: TopicId, starts: &[Offset]) {
        let mut topics = self.topics.iter();
        let known = topics.find(|(_, topic)| topic.id == id);
        let number = known.map_or(self.next_topic, |(number, _)| *number);
        self.next_topic = self.next_topic.max(number + 1);
        let topic = self.topics.entry(number).or_insert_with(|| Followed {
            id,
            shares: Vec::new(),
        });
        let first = topic.shares.len();
        let mut detached = self.detached.take(id);
        let mut former = self.former.take(id).into_iter();
        for (partition, start) in (first as u32..).zip(starts) {
            if let Some(former) = former.next() {
                let share = former.resume(self.generation, start.0, self.latest_per_key);
                topic.shares.push(share);
                continue;
            }
            let cancelled = detached.remove(&partition).unwrap_or_default();
            let start = start.0.max(cancelled.known_from);
            let mut share = SharePartition::new(self.generation, start);
            let outcomes = Outcomes::starting_at(start, self.stores_reasons);
            share.outcomes = self.keeps_outcomes.then_some(outcomes);
            share.restore(cancelled, self.latest_per_key);
            topic.shares.push(share);
        }
        for partition in first..first + starts.len() {
            if let Some(mut editor) = self.edit(Slot(number, partition as u32)) {
                editor.arrange();
            }
        }
        self.forget_ends();
    }

    /// Coordinators [drain](Self::drain) a queue first, so only the logs of older versions have letters to drop.
    fn drop_dying(&mut self) {
        for share in self.topics.values_mut().flat_map(|topic| &mut topic.shares) {
            for (offset, dying) in std::mem::take(&mut share.dying) {
                self.agenda.exits.dropped += 1;
                share.bury(offset, dying.attempt);
            }
        }
        self.forget_ends();
    }

    /// Makes the volatile part anew. Reservations end.
    pub(crate) fn arrange(&mut self) {
        self.forget_terms();
        if let Some(turns) = &mut self.agenda.turns {
            turns.clear_lanes();
        }
        self.arrange_tracked();
        if self.agenda.turns.is_some() {
            self.restore_lanes();
            self.update_claim();
        }
    }

    /// The same, except that parked messages, which may be millions, stay in their lanes. The tracked ones must have left.
    pub(crate) fn arrange_tracked(&mut self) {
        let next_reservation = self.agenda.next_reservation;
        let turns = (!self.fairness.is_off()).then(|| {
            let mut turns = self.agenda.turns.take().unwrap_or_default();
            turns.restart(self.fairness, self.agenda.now);
            turns
        });
        self.agenda = Agenda {
            turns,
            next_reservation,
            undecided: std::mem::take(&mut self.agenda.undecided),
            claim: self.agenda.claim.take(),
            errors: std::mem::take(&mut self.agenda.errors),
            terms: std::mem::take(&mut self.agenda.terms).without_holds(),
            replacements: std::mem::take(&mut self.agenda.replacements),
            lapsed: std::mem::take(&mut self.agenda.lapsed),
            checkpoint: self.agenda.checkpoint,
            resumed_at: self.agenda.resumed_at,
            wanted: self.agenda.wanted,
            idle_workers: std::mem::take(&mut self.agenda.idle_workers),
            totals: self.agenda.totals,
            exits: self.agenda.exits,
            now: self.agenda.now,
            wall: self.agenda.wall,
            wall_at_zero: self.agenda.wall_at_zero,
            ..Agenda::default()
        };
        for slot in self.slots().collect::<Vec<Slot>>() {
            if let Some(mut editor) = self.edit(slot) {
                editor.arrange();
            }
        }
        self.update_claim();
    }
}

/// Takes out the first timer if it is due.
pub(crate) fn pop_if<T: Ord>(timers: &mut BTreeSet<T>, is_due: impl Fn(&T) -> bool) -> Option<T> {
    is_due(timers.first()?).then(|| timers.pop_first())?
}

fn share(topics: &mut BTreeMap<u32, Followed>, slot: Slot) -> Option<&mut SharePartition> {
    topics.get_mut(&slot.0)?.shares.get_mut(slot.1 as usize)
}

//! Remembers what a queue has finished in the topics that it no longer consumes, so that it stays finished if they
//! return (PROTOCOL Q36). A deleted queue is one that has only such topics.

use std::collections::BTreeMap;
use std::ops::Range;

use pilgrimage_core::types::{GroupName, Offset, Partition, Shape, Timestamp, TopicId, TopicName};
use serde::{Deserialize, Serialize};

use crate::queue::endings::outcomes::ENTRY_BYTES;
use crate::queue::state::partition::SharePartition;
use crate::queue::{
    Change, Outcome, Position, Queue, QueueConfig, Ranges, Refusal, Settings, bounds,
};

/// About what a deleted queue takes besides its partitions.
const DELETED_QUEUE_BYTES: usize = 3 * 1024;

/// The partitions of such topics, until those return or are deleted.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Former(BTreeMap<TopicId, Vec<FormerPartition>>);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct FormerPartition {
    /// All its unfinished messages are unseen.
    #[serde(rename = "s")]
    share: SharePartition,
    /// Below this offset, it has forgotten which messages are unfinished.
    #[serde(rename = "f")]
    known_from: u64,
}

impl FormerPartition {
    fn of(live: &SharePartition) -> Self {
        let mut share = SharePartition::new(live.generation, 0);
        share.unseen = Ranges::default();
        share.ends = live.ends.clone();
        share.starts = live.starts.clone();
        share.cancelled = live.cancelled.clone();
        share.outcomes = live.outcomes.clone();
        share.history = live.history.clone();
        share.history.stacks.clear();
        share.history.times.retain(|_, it| it.ended.is_some());
        for (offset, dying) in &live.dying {
            share.note(Outcome::Dead, *offset);
            share.remember(*offset, Outcome::Dead, dying.attempt);
        }
        for offset in live.replaced.difference(&live.interrupted) {
            share.note(Outcome::Replaced, *offset);
        }
        let mut former = Self {
            share,
            known_from: 0,
        };
        former.add_unfinished(live);
        // Until its index is rebuilt, a parked message does not know that a finished record has replaced it.
        let mut replacing = live.notes.replacing();
        if replacing.any(|it| !former.share.unseen.contains(it))
            && let Some(last) = live.parked.offsets.within(0..u64::MAX).next_back()
        {
            former.forget_below(last + 1);
        }
        former
    }

    /// Adds them in ascending order, and never holds many more ranges than it may keep: millions may be parked.
    fn add_unfinished(&mut self, live: &SharePartition) {
        let open = live.open.keys().filter(|it| !live.is_withdrawn(**it));
        let open = open.map(|it| *it..it + 1);
        let mut others = Vec::from_iter(open.chain(live.unseen.iter().cloned()));
        others.sort_unstable_by_key(|it| it.start);
        let (mut others, most) = (others.into_iter().peekable(), bounds::ends());
        let mut add = |offsets: Range<u64>| {
            self.share.unseen.insert(offsets);
            if 2 * most < self.share.unseen.iter().count() {
                self.limit_unfinished(most);
            }
        };
        for parked in live.parked.offsets.within(0..u64::MAX) {
            while let Some(earlier) = others.next_if(|it| it.start < parked) {
                add(earlier);
            }
            add(parked..parked + 1);
        }
        others.for_each(add);
    }

    fn forget_below(&mut self, end: u64) {
        self.share.unseen.remove(0..end);
        self.known_from = self.known_from.max(end);
        if let Some(outcomes) = &mut self.share.outcomes {
            outcomes.known_from = outcomes.known_from.max(end);
        }
    }

    /// Keeps the last `most` ranges, and always the one that never ends.
    fn limit_unfinished(&mut self, most: usize) {
        let forgotten = self.share.unseen.iter().rev().nth(most.max(1));
        if let Some(end) = forgotten.map(|it| it.end) {
            self.forget_below(end);
        }
    }

    fn limit_cancellations(&mut self, most: usize) {
        let SharePartition {
            unseen, cancelled, ..
        } = &mut self.share;
        // With `latest_per_key`, a cancelled record is unseen after a reset, and only this list holds it back.
        let is_unseen = |it: &&Range<u64>| unseen.within((*it).clone()).next().is_some();
        let needed = cancelled.offsets.iter().find(is_unseen).map(|it| it.start);
        cancelled.limit(most, u64::MAX);
        let known_from = cancelled.known_from;
        if needed.is_some_and(|it| it < known_from) {
            self.forget_below(known_from);
        }
    }

    /// The partition as the queue consumes it again, from `start` on.
    pub(crate) fn resume(
        self,
        generation: u64,
        start: u64,
        latest_per_key: bool,
    ) -> SharePartition {
        let mut share = self.share;
        share.generation = generation;
        share.note_unfinished(Outcome::Skipped, 0..start);
        share.unseen.remove(0..start);
        let cancelled = std::mem::take(&mut share.cancelled);
        share.restore(cancelled, latest_per_key);
        share
    }

    fn bytes(&self) -> usize {
        let share = &self.share;
        let ranges = share.unseen.iter().count() + share.cancelled.offsets.iter().count();
        size_of::<Self>() + (ranges + share.outcome_entries()) * ENTRY_BYTES
    }
}

impl Former {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn topics(&self) -> impl Iterator<Item = TopicId> {
        self.0.keys().copied()
    }

    /// Removes the partitions of a topic, and returns them in their order.
    pub(crate) fn take(&mut self, topic: TopicId) -> Vec<FormerPartition> {
        self.0.remove(&topic).unwrap_or_default()
    }

    pub(crate) fn share(&self, at: Position) -> Option<&SharePartition> {
        Some(&self.0.get(&at.topic)?.get(at.partition.0 as usize)?.share)
    }

    /// The partition of a message, if that is finished.
    pub(crate) fn finished(&self, at: Position) -> Option<&SharePartition> {
        let former = self.0.get(&at.topic)?.get(at.partition.0 as usize)?;
        let (share, offset) = (&former.share, at.offset.0);
        let is_finished = former.known_from <= offset && !share.unseen.contains(offset);
        (is_finished || share.cancelled.offsets.contains(offset)).then_some(share)
    }

    /// The positions below which it has forgotten which messages are unfinished.
    pub(crate) fn forgotten(&self) -> impl Iterator<Item = Position> {
        self.0.iter().flat_map(|(topic, partitions)| {
            (0..).zip(partitions).map(|(partition, former)| Position {
                topic: *topic,
                partition: Partition(partition),
                offset: Offset(former.known_from),
            })
        })
    }

    /// A log has lost its records from `end` on. Returns whether that changes anything.
    pub(crate) fn cut(&mut self, topic: TopicId, partition: Partition, end: u64) -> bool {
        let partitions = self.0.get_mut(&topic);
        let Some(former) = partitions.and_then(|it| it.get_mut(partition.0 as usize)) else {
            return false;
        };
        let before = former.clone();
        former.share.cut(former.share.generation, end);
        former.known_from = former.known_from.min(end);
        *former != before
    }

    /// Adds topics. All partitions together keep as much as those of one queue, and the small ones keep everything.
    fn append(&mut self, mut more: Self) {
        self.0.append(&mut more.0);
        let mut all = Vec::from_iter(self.0.values_mut().flatten());
        let partitions = all.len();
        let mut share_out = |ranges: fn(&SharePartition) -> &Ranges,
                             limit: fn(&mut FormerPartition, usize)| {
            all.sort_by_key(|it| ranges(&it.share).iter().count());
            let mut room = bounds::ends();
            for (index, former) in all.iter_mut().enumerate() {
                limit(former, room / (partitions - index));
                room = room.saturating_sub(ranges(&former.share).iter().count());
            }
        };
        share_out(|it| &it.unseen, FormerPartition::limit_unfinished);
        share_out(
            |it| &it.cancelled.offsets,
            FormerPartition::limit_cancellations,
        );
        for FormerPartition { share, .. } in all {
            share.forget_ends(bounds::outcomes() / partitions);
            share.history.limit(bounds::outcomes() / partitions);
            if let Some(outcomes) = &mut share.outcomes {
                outcomes.limit(partitions);
            }
        }
    }
}

impl Queue {
    /// What it must remember of the topics that it is `leaving`. One in which nothing is finished needs no memory,
    /// unless it `keeps_all`.
    fn leave(&self, leaving: impl Fn(TopicId) -> bool, keeps_all: bool) -> Former {
        let is_untouched = |it: &FormerPartition| {
            it.share.unseen == Ranges::from(0) && it.share.cancelled.is_empty()
        };
        let topics = self.topics.values().filter(|it| leaving(it.id));
        let topics = topics.map(|it| (it.id, it.shares.iter().map(FormerPartition::of).collect()));
        let mut former = Former(topics.collect());
        former
            .0
            .retain(|_, it| keeps_all || !it.iter().all(is_untouched));
        former
    }

    /// As [`configure`](Self::configure), but remembers what is finished in the removed topics. Also returns whether
    /// there was anything; the queue must then be written as a whole.
    pub fn configure_keeping_finished(
        &mut self,
        settings: Settings,
        topics: &BTreeMap<TopicName, Shape>,
        starts: &[Position],
        now: u64,
    ) -> Result<(Vec<Change>, bool), Refusal> {
        let removed = &self.consumed(&self.settings) - &self.consumed(&settings);
        let removed = Vec::from_iter(removed.iter().filter_map(|name| Some(topics.get(name)?.id)));
        let left = self.leave(|id| removed.contains(&id), false);
        let changes = self.configure(settings, topics, starts, now)?;
        let has_kept = !left.is_empty();
        if has_kept {
            self.former.append(left);
        }
        Ok((changes, has_kept))
    }

    /// What remains of the queue if it is deleted now. None if it has finished nothing.
    pub fn remains(&self, wall: Timestamp) -> Option<Self> {
        self.remains_with(None, wall)
    }

    /// The same with its configuration and its pause, unless those are the defaults of its name. From cluster level 10.
    pub fn configured_remains(&self, name: &GroupName, wall: Timestamp) -> Option<Self> {
        let (config, mut default) = (self.config(), Settings::of(name));
        if self.is_provisional {
            // Its submitters have chosen them, perhaps by mistake.
            default.topics.clone_from(&self.settings.topics);
        }
        let is_chosen = self.is_paused || config != QueueConfig::from(default);
        self.remains_with(is_chosen.then_some(config), wall)
    }

    fn remains_with(&self, config: Option<QueueConfig>, wall: Timestamp) -> Option<Self> {
        let settings = Settings {
            // A dead job's letter says why it has failed.
            dead_letter: self.settings.dead_letter.clone(),
            ..Settings::default()
        };
        let mut remains = Self::empty(self.generation, settings);
        (remains.deleted_at, remains.name_salt) = (Some(wall), self.name_salt);
        remains.detached = self.detached.clone();
        remains.former = self.former.clone();
        // Remains last as long as one of their former topics does.
        remains
            .former
            .append(self.leave(|_| true, config.is_some()));
        remains.is_paused = self.is_paused && config.is_some();
        remains.former_config = config.map(Box::new);
        Some(remains).filter(Self::has_former_topics)
    }

    /// Makes a new queue, which consumes no topic yet, continue where a deleted one of its name has stopped.
    pub fn inherit(&mut self, remains: &Self) {
        self.generation = self.generation.max(remains.generation + 1);
        self.detached = remains.detached.clone();
        self.former = remains.former.clone();
        (self.is_paused, self.name_salt) = (remains.is_paused, remains.name_salt);
    }

    /// The configuration that these [remains](Self::configured_remains) have kept.
    pub fn former_config(&self) -> Option<&QueueConfig> {
        self.former_config.as_deref()
    }

    /// When it was deleted, if these are only its [remains](Self::remains).
    pub fn deleted_at(&self) -> Option<Timestamp> {
        self.deleted_at
    }

    /// Whether it remembers anything of topics that it no longer consumes.
    pub fn has_former_topics(&self) -> bool {
        !self.former.is_empty() || !self.detached.is_empty()
    }

    /// The memory of that, and of the queue itself if it is deleted.
    pub fn former_bytes(&self) -> usize {
        let partitions = self.former.0.values().flatten();
        let own = self.deleted_at.map_or(0, |_| DELETED_QUEUE_BYTES);
        let configs = self.former_config.iter();
        let names = configs.flat_map(|it| it.settings.topics.iter().chain(&it.urgent));
        own + partitions.map(FormerPartition::bytes).sum::<usize>()
            + names
                .map(|it| ENTRY_BYTES + it.as_str().len())
                .sum::<usize>()
    }
}

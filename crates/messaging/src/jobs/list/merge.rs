//! Merges the jobs of several partitions, the newest first, and says where the next page begins. Pure.

use std::collections::{BTreeMap, VecDeque};

use pilgrimage_api::v1::{JobFilter, MessageState};
use pilgrimage_core::types::{Offset, Partition, Timestamp, TopicName};
use pilgrimage_engine::queue::{Outcome, Phase, Status};

/// The phases in which the jobs that pass these filters may be.
pub(super) fn phases_of(filters: &[JobFilter]) -> Vec<Phase> {
    use JobFilter as F;
    let phases: [(_, &[_]); _] = [
        (Phase::Undelivered, &[F::Waiting, F::Delayed]),
        (Phase::Retrying, &[F::Waiting, F::Delayed, F::Retrying]),
        (Phase::Running, &[F::Running]),
        (Phase::Done, &[F::Done]),
        (Phase::Dead, &[F::Dead]),
        (Phase::Cancelled, &[F::Cancelled]),
        (Phase::OtherEnding, &[F::Expired]),
    ];
    let is_wanted = |own: &[F]| filters.iter().any(|it| *it == F::All || own.contains(it));
    phases
        .into_iter()
        .filter(|it| is_wanted(it.1))
        .map(|it| it.0)
        .collect()
}

/// Whether a job that is in one of those phases may pass the filters. Expired jobs share theirs with others.
pub(super) fn may_pass(filters: &[JobFilter], status: Status) -> bool {
    !matches!(status, Status::Ended(Outcome::Replaced | Outcome::Skipped))
        || filters.contains(&JobFilter::All)
}

/// Whether a job that is in one of those phases and due then passes the filters.
pub(super) fn passes(
    filters: &[JobFilter],
    phase: Phase,
    due: Option<Timestamp>,
    now: Timestamp,
) -> bool {
    let by_time = if Some(now) < due {
        JobFilter::Delayed
    } else {
        JobFilter::Waiting
    };
    let is_wanted = |it: JobFilter| filters.contains(&it);
    !matches!(phase, Phase::Undelivered | Phase::Retrying)
        || is_wanted(JobFilter::All)
        || is_wanted(by_time)
        || (phase == Phase::Retrying && is_wanted(JobFilter::Retrying))
}

/// Whether a job that has passed the filters stays in the list. If its queue has forgotten it, only its result or its
/// letter has told its state.
pub(super) fn is_listed_at_last(filters: &[JobFilter], state: MessageState) -> bool {
    let own = match state {
        MessageState::Done => JobFilter::Done,
        MessageState::Dead => JobFilter::Dead,
        MessageState::Unknown | MessageState::Replaced => JobFilter::All,
        _ => return true,
    };
    filters.contains(&own) || filters.contains(&JobFilter::All)
}

/// A record that a search has come to. One that is not wanted still tells how far back its partition is searched.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate {
    pub(super) offset: Offset,
    pub(super) time: Timestamp,
    pub(super) is_wanted: bool,
}

/// The search of one partition.
#[derive(Debug)]
pub(super) struct Cursor {
    pub(super) topic: TopicName,
    pub(super) partition: Partition,
    /// The newest first.
    pub(super) found: VecDeque<Candidate>,
    /// What is not searched yet lies below this offset. None stands for the end of the log.
    pub(super) before: Option<Offset>,
    /// How many steps it has taken that read few bytes. Each lets the next one look further.
    pub(super) cheap_steps: u32,
}

impl Cursor {
    pub(super) fn needs_step(&self) -> bool {
        self.found.is_empty() && self.before != Some(Offset::ZERO)
    }
}

/// The searches of all partitions, by topic and partition.
#[derive(Debug)]
pub(super) struct Merge(pub(super) Vec<Cursor>);

impl Merge {
    /// Begins at the ends of these topics, or at a token. None if that is malformed.
    pub(super) fn new(topics: &[(TopicName, u32)], token: Option<&str>) -> Option<Self> {
        let mut offsets = BTreeMap::new();
        for part in token.iter().flat_map(|it| it.split(',')) {
            let (topic, numbers) = part.split_once(':')?;
            for (partition, number) in (0..).zip(numbers.split('.')) {
                offsets.insert(
                    (topic, partition),
                    Offset(u64::from_str_radix(number, 16).ok()?),
                );
            }
        }
        let partitions = topics
            .iter()
            .flat_map(|(topic, count)| (0..*count).map(move |it| (topic, it)));
        Some(Self(Vec::from_iter(partitions.map(
            |(topic, partition)| Cursor {
                topic: topic.clone(),
                partition: Partition(partition),
                found: VecDeque::new(),
                // A partition that the token lacks is newer than the first page.
                before: token.map(|_| {
                    offsets
                        .get(&(topic.as_str(), partition))
                        .copied()
                        .unwrap_or_default()
                }),
                cheap_steps: 0,
            },
        ))))
    }

    /// Moves the newest wanted candidates to `chosen`, each with the index of its cursor, until that has `limit` or a
    /// cursor needs a step.
    pub(super) fn choose(&mut self, chosen: &mut Vec<(usize, Candidate)>, limit: usize) {
        let mut is_blocked = self.0.iter().any(Cursor::needs_step);
        while !is_blocked && chosen.len() < limit {
            let heads = self
                .0
                .iter()
                .enumerate()
                .filter_map(|(index, it)| Some((it.found.front()?.time, index)));
            let Some((_, index)) = heads.max() else { break };
            chosen.extend(
                self.0[index]
                    .found
                    .pop_front()
                    .filter(|it| it.is_wanted)
                    .map(|it| (index, it)),
            );
            is_blocked = self.0[index].needs_step();
        }
    }

    /// The token of the page that begins with these chosen candidates. None if nothing is left.
    pub(super) fn into_token(mut self, unlisted: &[(usize, Candidate)]) -> Option<String> {
        for (index, candidate) in unlisted.iter().rev() {
            self.0[*index].found.push_front(*candidate);
        }
        let before = |it: &Cursor| {
            it.found
                .front()
                .map_or(it.before.unwrap_or_default().0, |it| it.offset.0 + 1)
        };
        let topics = self.0.chunk_by(|one, next| one.topic == next.topic);
        let topics = topics
            .filter(|cursors| cursors.iter().any(|it| before(it) != 0))
            .map(|cursors| {
                let offsets = Vec::from_iter(cursors.iter().map(|it| format!("{:x}", before(it))));
                format!("{}:{}", cursors[0].topic, offsets.join("."))
            });
        Some(Vec::from_iter(topics).join(",")).filter(|it| !it.is_empty())
    }
}

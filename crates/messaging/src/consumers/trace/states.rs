//! Derives the states of a key's records from what a coordinator knows of one group or queue. Pure.

use serde::{Deserialize, Serialize};

use super::FoundRecord;
use pilgrimage_api::v1::{ConsumerKind, ConsumerTrace, MessageState};
use pilgrimage_core::record::{Lineage, RedrivenCopy};
use pilgrimage_core::types::{GroupName, Offset, Timestamp, TopicId, TopicName};
use pilgrimage_engine::queue::{Outcome, Status};

const FOREIGN_COPY: &str = "it is a copy that was redriven for another consumer";
const REPLAYED_COPY: &str =
    "it is a redriven copy, and a replay sends its event from an earlier record";
const COMPACTED: &str = "compaction had removed it when the consumer came to it";

/// What a coordinator knows of one consumer. The lists have an item for each record.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Progress {
    Group {
        committed: Vec<Option<Offset>>,
        is_kafka: bool,
    },
    Queue(QueueProgress),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct QueueProgress {
    #[serde(rename = "fates")]
    pub(super) statuses: Vec<Status>,
    /// When each record was last replayed. Empty if there was no replay.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) replayed_at: Vec<Option<Timestamp>>,
    pub(super) key_ordered: bool,
    pub(super) latest_per_key: bool,
    pub(super) dead_letter: Option<TopicName>,
    #[serde(default)]
    pub(super) is_paused: bool,
    #[serde(default)]
    pub(super) has_limits: bool,
}

impl Progress {
    /// The state of each record. They are of one key, and in each partition in the order of their offsets.
    pub(super) fn states(
        &self,
        name: &GroupName,
        topic: TopicId,
        is_compacted: bool,
        records: &[FoundRecord],
        now: Timestamp,
    ) -> Vec<ConsumerTrace> {
        let (kind, shown) = match (self, name.subscription()) {
            (Self::Group { .. }, _) => (ConsumerKind::Group, name.as_str()),
            (Self::Queue(_), None) => (ConsumerKind::Queue, name.as_str()),
            (Self::Queue(_), Some(subscription)) => (ConsumerKind::Subscription, subscription),
        };
        let mut traces: Vec<ConsumerTrace> = Vec::new();
        for (index, record) in records.iter().enumerate() {
            let mut trace = ConsumerTrace::new(kind, shown, MessageState::Unknown);
            let copy = RedrivenCopy::of_record(topic, &record.stored.record);
            let is_foreign = |copy: RedrivenCopy<'_>| {
                record.is_redriven && copy.replaces.is_none() && !copy.is_for(name)
            };
            match self {
                _ if copy.is_some_and(is_foreign) => {
                    trace.set(MessageState::Excluded, Some(FOREIGN_COPY));
                }
                Self::Group {
                    committed,
                    is_kafka,
                } => {
                    in_group(
                        &mut trace,
                        record.stored.offset,
                        committed[index],
                        *is_kafka,
                    );
                }
                Self::Queue(queue) => {
                    let has_lineage = Lineage::of_copy(topic, &record.stored.record).is_some();
                    let is_replayed = queue.replayed_at.get(index).is_some_and(Option::is_some);
                    let (may_be_excluded, exclusion) = match copy.filter(|_| record.is_redriven) {
                        Some(copy) if !copy.is_for(name) => (true, Some(FOREIGN_COPY)),
                        // The queue may have forgotten a replay.
                        Some(_) if has_lineage && kind == ConsumerKind::Subscription => {
                            (true, is_replayed.then_some(REPLAYED_COPY))
                        }
                        _ => (false, None),
                    };
                    queue.apply(&mut trace, records, index, now);
                    match (queue.statuses[index], trace.state) {
                        (Status::Ended(Outcome::Excluded), _) if trace.detail.is_none() => {
                            match may_be_excluded {
                                true => trace.set(MessageState::Excluded, exclusion),
                                // Only a filter leaves out anything else, and a subscription checks its own later.
                                // A restore or another replica may still have the record.
                                false => trace.set(MessageState::Skipped, Some(COMPACTED)),
                            }
                        }
                        // The queue may have read a replica on which compaction had already removed the record.
                        (Status::AcceptedOrExcluded, MessageState::Done)
                            if may_be_excluded || is_compacted =>
                        {
                            let why = "it is finished, but may have been left out as a redriven or compacted record";
                            trace.set(MessageState::Unknown, Some(why));
                        }
                        _ => {}
                    }
                    let mut older = records.iter().zip(&traces);
                    let holds_back = |(other, its): (&FoundRecord, &ConsumerTrace)| {
                        other.partition == record.partition && its.state.is_unfinished()
                    };
                    if trace.state == MessageState::NotReached
                        && queue.key_ordered
                        && older.any(holds_back)
                    {
                        trace.detail = Some("it waits for an earlier message of its key".into());
                    }
                    if queue.is_paused
                        && trace.state.is_unfinished()
                        && trace.state != MessageState::InFlight
                    {
                        trace.detail = Some("the queue is paused".into());
                    }
                }
            }
            traces.push(trace);
        }
        traces
    }
}

/// Whether compaction could have removed this one of a key's records. `has_newest` says that no later ones exist.
pub(super) fn is_compactable(records: &[FoundRecord], index: usize, has_newest: bool) -> bool {
    let (found, record) = (&records[index], &records[index].stored.record);
    let mut later = records[index + 1..].iter();
    record.key.is_some()
        && (!has_newest
            || record.value.is_none()
            || later.any(|it| it.partition == found.partition))
}

/// Says why the dead records of a queue come without their letters.
pub(super) fn note_hidden_letters(traces: &mut [ConsumerTrace]) {
    for trace in traces {
        if trace.state == MessageState::Dead {
            let why = "its letter is not shown, because you may not read the dead-letter topic";
            trace.detail = Some(why.into());
        }
    }
}

fn in_group(trace: &mut ConsumerTrace, offset: Offset, committed: Option<Offset>, is_kafka: bool) {
    let detail = match committed {
        Some(committed) => format!("the committed offset is {committed}"),
        None => "the group has committed no offset in this partition".to_owned(),
    };
    let state = match committed {
        Some(committed) if offset < committed => MessageState::Done,
        // Only the client knows whether it starts at the end.
        None if is_kafka => MessageState::Unknown,
        _ => MessageState::NotReached,
    };
    trace.set(state, Some(&detail));
}

impl QueueProgress {
    fn apply(
        &self,
        trace: &mut ConsumerTrace,
        records: &[FoundRecord],
        index: usize,
        now: Timestamp,
    ) {
        use MessageState as State;
        let (record, status) = (&records[index], self.statuses[index]);
        let stored = &record.stored;
        let replaces =
            |newer: &FoundRecord| newer.partition == record.partition && !newer.is_redriven;
        let is_replaced = self.latest_per_key && records[index + 1..].iter().any(replaces);
        let is_tombstone =
            self.latest_per_key && stored.record.key.is_some() && stored.record.value.is_none();
        match status {
            Status::Undelivered(_)
            | Status::Ended(Outcome::Replaced | Outcome::Excluded)
            | Status::AcceptedOrExcluded
                if is_tombstone =>
            {
                let why = "a tombstone cancels the message of its key, and is not delivered";
                trace.set(State::Excluded, Some(why));
            }
            // The queue reads the newer record before it delivers anything (PROTOCOL Q11).
            Status::Undelivered(_) | Status::Retrying(..) if is_replaced => {
                trace.state = State::Replaced
            }
            Status::Undelivered(known) => {
                let due = stored.record.due_time(stored.timestamp);
                trace.due = known.or(due).filter(|at| now < *at).map(|at| at.0);
                trace.state = trace.due.map_or(State::NotReached, |_| State::Delayed);
            }
            Status::InFlight(0) => trace.set(State::NotReached, Some("a move task has it")),
            Status::InFlight(count) => {
                (trace.state, trace.deliveries) = (State::InFlight, Some(count))
            }
            Status::Retrying(count, at) => {
                (trace.state, trace.deliveries, trace.due) =
                    (State::Retrying, Some(count), Some(at.0));
            }
            Status::Dying(count) => {
                trace.set(State::Dead, Some("its dead letter is not stored yet"));
                trace.deliveries = Some(count);
            }
            Status::Ended(Outcome::Cancelled) => trace.state = State::Cancelled,
            // The callers check whether anything can have excluded the record.
            Status::Ended(Outcome::Accepted) | Status::AcceptedOrExcluded => {
                trace.state = State::Done
            }
            Status::Ended(Outcome::Excluded) => trace.state = State::Excluded,
            Status::Ended(Outcome::Dead) => trace.state = State::Dead,
            Status::Ended(Outcome::Expired) => trace.state = State::Expired,
            Status::Ended(Outcome::Replaced) => trace.state = State::Replaced,
            Status::Ended(Outcome::Skipped) => {
                let why = "the consumer started after it, or a reset passed over it";
                trace.set(State::Skipped, Some(why));
            }
            Status::Forgotten => {
                let why = "it is finished, but too long ago to tell how";
                trace.set(State::Unknown, Some(why));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::record::{Record, StoredRecord};

    #[test]
    fn a_record_that_may_have_been_excluded_is_done_only_if_it_is_known_to_be_accepted() {
        use MessageState::{Done, Excluded, Skipped, Unknown};
        let topic = TopicId(uuid::Uuid::from_u128(1));
        let [own, other] = ["own", "other"].map(|it| it.parse::<GroupName>().unwrap());
        let state = |status, is_redriven: bool, is_compacted| {
            let mut record = Record::text("tea");
            if is_redriven {
                record = RedrivenCopy::mark(&record, topic, &other)
                    .with_header("redriven-replaces", "0");
            }
            let (offset, timestamp) = (Offset(1), Timestamp(1));
            let found = FoundRecord {
                partition: pilgrimage_core::types::Partition(0),
                stored: StoredRecord {
                    offset,
                    timestamp,
                    record,
                },
                appended: timestamp,
                is_redriven,
            };
            let progress = Progress::Queue(QueueProgress {
                statuses: vec![status],
                replayed_at: Vec::new(),
                key_ordered: false,
                latest_per_key: false,
                dead_letter: None,
                is_paused: false,
                has_limits: false,
            });
            progress.states(&own, topic, is_compacted, &[found], timestamp)[0].state
        };
        assert_eq!(state(Status::AcceptedOrExcluded, false, false), Done);
        assert_eq!(state(Status::AcceptedOrExcluded, true, false), Unknown);
        assert_eq!(state(Status::AcceptedOrExcluded, false, true), Unknown);
        assert_eq!(state(Status::Ended(Outcome::Accepted), true, true), Done);
        assert_eq!(
            state(Status::Ended(Outcome::Excluded), true, true),
            Excluded
        );
        assert_eq!(
            state(Status::Ended(Outcome::Excluded), false, true),
            Skipped
        );
    }
}

//! Decides whether groups and topics can move without skipping or repeating a record.

use std::collections::BTreeMap;

use super::risks::{Risk, unmirrored_offsets};
use pilgrimage_api::v1::Mirror;
use pilgrimage_kafka_client::{Committed, Group, GroupKind, Hidden};

/// Why the move does not happen now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// It may pass.
    Wait(String),
    /// The operator must act.
    Refuse(String),
}

/// A topic that the move concerns. Each list has one entry for each partition.
#[derive(Debug, Clone)]
pub(crate) struct Involved {
    pub(crate) mirror: Mirror,
    /// Whether the topic itself is to move, and not only groups that read it.
    pub(crate) is_named: bool,
    /// At Kafka.
    pub(crate) starts: Vec<u64>,
    pub(crate) stable_ends: Vec<u64>,
    pub(crate) ends: Vec<u64>,
    /// Where the copy ends, if it is known to match.
    pub(crate) copied: Vec<Option<u64>>,
    /// Of a named topic: the groups that have moved, and have not gone on at Kafka.
    pub(crate) settled_groups: Vec<String>,
    /// Of a named topic: how its mirror removes records that Kafka keeps.
    pub(crate) keeps_less: Option<String>,
}

/// What a move is asked for, and what Kafka has.
#[derive(Debug, Clone)]
pub(crate) struct Situation {
    pub(crate) named_groups: Vec<String>,
    pub(crate) force: Option<Vec<Risk>>,
    /// All that the login may describe.
    pub(crate) groups: Vec<Group>,
    pub(crate) hidden: Hidden,
    /// The topics that may hold state of a named group, have not moved, and are not named.
    pub(crate) left_state: Vec<String>,
    /// The topics of each Kafka Connect cluster.
    pub(crate) connect_topics: Vec<[String; 3]>,
    pub(crate) topics: BTreeMap<String, Involved>,
}

/// Whether a group may still need this topic at Kafka.
pub(crate) fn reads_at_kafka(group: &Group, topic: &str, settled_groups: &[String]) -> bool {
    (group.has_members && group.subscribed.contains(topic))
        || (group.offsets.contains_key(topic) && !settled_groups.contains(&group.id))
}

/// Says so if Kafka's partitions now have these `ends`, beyond those of the topic's move.
pub(crate) fn written_since_move(mirror: &Mirror, ends: &[u64]) -> Option<String> {
    let moved_at = mirror
        .moved_at
        .as_ref()?
        .iter()
        .chain(std::iter::repeat(&0));
    let later = ends
        .iter()
        .zip(moved_at)
        .map(|(now, then)| now.saturating_sub(*then));
    let later = Some(later.sum::<u64>()).filter(|it| *it != 0)?;
    Some(format!(
        "{} was written at Kafka after its move, and those {later} offsets are not here: move that producer, and \
         send its records again",
        mirror.topic
    ))
}

pub(crate) fn share_group(id: &str) -> String {
    format!(
        "group {id} is a share group, which cannot be moved: let it finish at Kafka, and use a queue here"
    )
}

impl Situation {
    /// The groups that are to move.
    pub(crate) fn moving(&self) -> impl Iterator<Item = &Group> {
        (self.groups.iter()).filter(|it| self.named_groups.contains(&it.id))
    }

    /// A refusal if there is one, because no wait ends that; otherwise the first reason to wait.
    pub(crate) fn obstacle(&self) -> Option<Obstacle> {
        let groups = self.named_groups.iter().map(|id| self.of_group(id));
        let topics = self.topics.values().map(Self::of_topic);
        let all = groups.chain(topics).filter_map(Result::err);
        let all = all.chain(self.unaccepted());
        all.min_by_key(|it| matches!(it, Obstacle::Wait(_)))
    }

    fn of_group(&self, id: &str) -> Result<(), Obstacle> {
        let group = self.groups.iter().find(|it| it.id == id);
        match group.map(|it| it.kind) {
            Some(GroupKind::Share) => return Err(Obstacle::Refuse(share_group(id))),
            Some(GroupKind::Connect) => {
                return Err(Obstacle::Refuse(format!(
                    "group {id} is that of Kafka Connect's workers, and has no offsets: name their topics and the \
                     groups of their sinks instead"
                )));
            }
            _ => {}
        }
        let Some(group) =
            group.filter(|it| it.has_members || !it.is_stable || !it.offsets.is_empty())
        else {
            return Err(Obstacle::Refuse(format!(
                "Kafka has no group {id} with committed offsets, or this login may not describe it or its topics"
            )));
        };
        let has_none = !group.offsets.keys().any(|it| self.topics.contains_key(it));
        if let Some(topic) = group.offsets.keys().next().filter(|_| has_none) {
            return Err(Obstacle::Refuse(unmirrored_offsets(id, topic)));
        }
        if group.has_members {
            let why = format!("group {id} has members at Kafka: stop its consumers");
            return Err(Obstacle::Wait(why));
        }
        if !group.is_stable {
            let why = format!("group {id} has offsets in an open transaction");
            return Err(Obstacle::Wait(why));
        }
        for (name, offsets) in &group.offsets {
            let Some(topic) = self.topics.get(name) else {
                continue;
            };
            for (index, Committed { offset, .. }) in offsets {
                let (at, offset) = (*index as usize, offset.cast_unsigned());
                let end = match &topic.mirror.moved_at {
                    Some(ends) => ends.get(at),
                    None => topic.ends.get(at),
                };
                let end = end.copied().unwrap_or(0);
                if end < offset {
                    return Err(Obstacle::Refuse(format!(
                        "group {id} is at offset {offset} of {name}/{index}, beyond the end of its records at {end}, \
                         and would skip those in between: reset its offsets at Kafka"
                    )));
                }
                if topic.copied.get(at).copied().flatten() < Some(offset) {
                    let why = format!("the copy of {name}/{index} has not reached group {id}");
                    return Err(Obstacle::Wait(why));
                }
            }
        }
        Ok(())
    }

    fn of_topic(topic: &Involved) -> Result<(), Obstacle> {
        let name = &topic.mirror.topic;
        if topic.mirror.moved_at.is_some() {
            return Ok(());
        }
        for (index, end) in topic.ends.iter().enumerate() {
            let copied = topic.copied.get(index).copied().flatten();
            let why = match copied {
                None => format!("the copy of {name}/{index} is not verified yet"),
                Some(_) if !topic.is_named => continue,
                _ if topic.stable_ends.get(index) < Some(end) => {
                    format!("{name}/{index} has an open transaction at Kafka")
                }
                Some(copied) if copied != *end => {
                    format!("{name}/{index} is still written at Kafka, or its copy is behind")
                }
                Some(_) => continue,
            };
            return Err(Obstacle::Wait(why));
        }
        Ok(())
    }
}

/// A group and one of its topics, in this cluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct Here {
    pub(crate) has_members: bool,
    pub(crate) offsets: BTreeMap<i32, u64>,
    /// The first offset of each partition.
    pub(crate) starts: Vec<u64>,
}

/// Whether the group's offsets in this topic remain to be copied. The error says why they must not be.
pub(crate) fn needs_offsets(group: &Group, topic: &Involved, here: &Here) -> Result<bool, String> {
    let (id, name) = (&group.id, &topic.mirror.topic);
    let at_kafka = |index: i32| {
        let committed = group.offsets.get(name)?.get(&index)?;
        Some(committed.offset.cast_unsigned())
    };
    let start_over = format!(
        "To take its offsets from Kafka, remove them here with `pilgrimage group delete --topic {name}`"
    );
    if topic.mirror.moved_groups.contains(id) && !here.offsets.is_empty() {
        let mut indexes = (0..topic.ends.len() as i32).map(|it| (it, here.offsets.get(&it)));
        return match indexes.find(|(index, offset)| offset.copied() < at_kafka(*index)) {
            None => Ok(false),
            Some((index, _)) => Err(format!(
                "group {id} has moved before, and is now further at Kafka than here, in {name}/{index}. {start_over}"
            )),
        };
    }
    if here.has_members {
        return Err(format!(
            "group {id} already has members here: stop them first"
        ));
    }
    for ((index, start), kafka_start) in (0..).zip(&here.starts).zip(&topic.starts) {
        let next = at_kafka(index).unwrap_or(0).max(*kafka_start);
        if next < *start {
            return Err(format!(
                "group {id} would skip the offsets from {next} to {} of {name}/{index}, which were deleted here: let \
                 it read them at Kafka, or delete the topic here and copy it again",
                start - 1
            ));
        }
        let own = here.offsets.get(&index);
        if let Some(offset) = own.filter(|it| at_kafka(index).unwrap_or(next) < **it) {
            return Err(format!(
                "group {id} is already further here than at Kafka, at offset {offset} of {name}/{index}, and would \
                 skip records. {start_over}"
            ));
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_api::v1::Mirror;

    fn group(id: &str, offset: i64) -> Group {
        let metadata = String::new();
        let offsets = [(0, Committed { offset, metadata })].into();
        Group {
            id: id.into(),
            kind: GroupKind::Consumer,
            has_members: false,
            subscribed: Default::default(),
            is_stable: true,
            offsets: [("t".into(), offsets)].into(),
        }
    }

    /// One partition with the offsets from 2 to 9, all copied.
    fn topic() -> Involved {
        let mirror = Mirror {
            topic: "t".into(),
            id: String::new(),
            origin: Default::default(),
            partitions: 1,
            moved_groups: Vec::new(),
            moved_at: None,
        };
        Involved {
            mirror,
            is_named: true,
            starts: vec![2],
            stable_ends: vec![10],
            ends: vec![10],
            copied: vec![Some(10)],
            settled_groups: Vec::new(),
            keeps_less: None,
        }
    }

    fn outcome(change: impl FnOnce(&mut Situation, &mut Involved)) -> &'static str {
        let mut situation = Situation {
            named_groups: vec!["g".into()],
            force: None,
            groups: vec![group("g", 5)],
            hidden: Hidden::default(),
            left_state: Vec::new(),
            connect_topics: Vec::new(),
            topics: BTreeMap::new(),
        };
        let mut topic = topic();
        change(&mut situation, &mut topic);
        situation.topics.insert(topic.mirror.topic.clone(), topic);
        match situation.obstacle() {
            None => "move",
            Some(Obstacle::Wait(_)) => "wait",
            Some(Obstacle::Refuse(_)) => "refuse",
        }
    }

    #[test]
    fn a_move_waits_for_what_may_pass() {
        assert_eq!(outcome(|_, _| {}), "move");
        assert_eq!(outcome(|all, _| all.groups[0].has_members = true), "wait");
        assert_eq!(outcome(|all, _| all.groups[0].is_stable = false), "wait");
        assert_eq!(outcome(|_, it| it.stable_ends = vec![8]), "wait");
        assert_eq!(outcome(|_, it| it.copied = vec![Some(9)]), "wait");
        assert_eq!(outcome(|_, it| it.copied = Vec::new()), "wait");
        for (copied, expected) in [(4, "wait"), (5, "move")] {
            let only_read = |_: &mut _, it: &mut Involved| {
                (it.is_named, it.copied) = (false, vec![Some(copied)]);
            };
            assert_eq!(outcome(only_read), expected);
        }
    }

    #[test]
    fn a_move_that_would_skip_records_is_refused() {
        assert_eq!(outcome(|all, _| all.groups.clear()), "refuse");
        assert_eq!(
            outcome(|all, _| all.groups = vec![group("g", 11)]),
            "refuse"
        );
        assert_eq!(outcome(|_, it| it.mirror.topic = "u".into()), "refuse");
        assert_eq!(
            outcome(|_, it| it.mirror.moved_at = Some(vec![9])),
            "refuse"
        );
        assert_eq!(outcome(|_, it| it.mirror.moved_at = Some(vec![10])), "move");
        assert_eq!(outcome(|all, _| all.hidden.groups = true), "refuse");
        assert_eq!(outcome(|all, _| all.hidden.topics = true), "refuse");
        let with_state = |other: &str| {
            outcome(|all, it| {
                all.left_state.push("g-2-counts-changelog".into());
                all.groups.push(group(other, 3));
                it.settled_groups.push(other.into());
            })
        };
        assert_eq!([with_state("h"), with_state("g-2")], ["refuse", "move"]);
        let share = Group {
            kind: GroupKind::Share,
            offsets: BTreeMap::new(),
            ..group("share", 0)
        };
        assert_eq!(outcome(|all, _| all.groups.push(share)), "refuse");
        let with_reader = |force: bool, has_moved: bool| {
            outcome(|all, it| {
                all.groups.push(group("other", 3));
                all.force = force.then(Vec::new);
                it.settled_groups.extend(has_moved.then(|| "other".into()));
            })
        };
        assert_eq!(with_reader(false, false), "refuse");
        assert_eq!(with_reader(true, false), "move");
        assert_eq!(with_reader(false, true), "move");
    }

    #[test]
    fn accepting_one_risk_accepts_no_other() {
        let with_two = |force: &[Risk]| {
            outcome(|all, it| {
                all.groups.push(group("other", 3));
                it.keeps_less = Some("its retention is shorter".into());
                all.force = Some(force.into());
            })
        };
        assert_eq!(with_two(&[]), "refuse");
        assert_eq!(with_two(&[Risk::Readers]), "refuse");
        assert_eq!(with_two(&[Risk::Retention, Risk::HiddenTopics]), "refuse");
        assert_eq!(with_two(&[Risk::Retention, Risk::Readers]), "move");
    }

    #[test]
    fn state_moves_with_its_own_application_only() {
        let without_offsets = |id, kind, has_members| Group {
            kind,
            has_members,
            offsets: BTreeMap::new(),
            ..group(id, 0)
        };
        let moving = |name: &str, other: Group| {
            outcome(|all, it| {
                all.connect_topics = vec![["c-configs", "c-offsets", "c-status"].map(Into::into)];
                let mut state = topic();
                state.mirror.topic = name.into();
                all.topics.insert(name.into(), state);
                all.groups.push(other);
                it.is_named = false;
            })
        };
        let second = || without_offsets("g-v2", GroupKind::Consumer, false);
        assert_eq!(moving("g-sums-changelog", second()), "move");
        assert_eq!(moving("g-v2-sums-changelog", second()), "refuse");
        let workers = |run| without_offsets("c", GroupKind::Connect, run);
        assert_eq!(moving("c-offsets", workers(true)), "wait");
        assert_eq!(moving("c-offsets", workers(false)), "move");
        assert_eq!(moving("other", workers(true)), "move");

        let sink = |left: &[&str]| {
            outcome(|all, _| {
                all.connect_topics = vec![["c-configs", "c-offsets", "c-status"].map(Into::into)];
                all.left_state = left.iter().map(ToString::to_string).collect();
                all.named_groups = vec!["connect-files".into()];
                all.groups = vec![group("connect-files", 5)];
            })
        };
        assert_eq!([sink(&["c-offsets"]), sink(&[])], ["refuse", "move"]);
    }

    #[test]
    fn offsets_are_copied_once_and_never_past_a_record() {
        let needs = |has_moved: bool, offset: Option<u64>, start| {
            let mut topic = topic();
            topic
                .mirror
                .moved_groups
                .extend(has_moved.then(|| "g".into()));
            let here = Here {
                has_members: false,
                offsets: offset.map(|it| (0, it)).into_iter().collect(),
                starts: vec![start],
            };
            needs_offsets(&group("g", 5), &topic, &here).ok()
        };
        assert_eq!(needs(false, None, 5), Some(true));
        assert_eq!(needs(false, None, 6), None);
        assert_eq!(needs(false, Some(5), 2), Some(true));
        assert_eq!(needs(false, Some(6), 2), None);
        assert_eq!(needs(true, Some(8), 7), Some(false));
        assert_eq!(needs(true, Some(4), 2), None);
        assert_eq!(needs(true, None, 2), Some(true));
    }
}

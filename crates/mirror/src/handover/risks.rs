//! Finds what a move would leave behind, and which of that `--force` has accepted.

use std::collections::BTreeSet;

use super::rules::{Involved, Obstacle, Situation, reads_at_kafka, written_since_move};
use super::state::{is_sink, state_pattern};
use pilgrimage_kafka_client::{Group, GroupKind};

/// The most group names in one sentence, and the most sentences of one risk in a refusal.
const NAMED: usize = 10;

pub(crate) const HIDDEN_TOPICS: &str = "Kafka may hide topics from this login, and with them an application's state and \
                                        offsets: allow it Describe on all topics and on the cluster";
pub(crate) const HIDDEN_GROUPS: &str = "Kafka may hide groups that still read a topic from this login: allow it Describe on the cluster";

/// A refusal that an operator may override. Accepting one accepts no other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Risk {
    /// Groups still read a topic at Kafka.
    Readers,
    /// A share group may still read it there.
    ShareGroups,
    /// A group has offsets in a topic without a mirror.
    Unmirrored,
    /// An application moves without the topics that hold its state.
    LeftState,
    /// A topic holds the state of an application that stays.
    OtherState,
    /// The mirror removes records that Kafka keeps.
    Retention,
    /// A topic was written at Kafka after its move.
    LateWrites,
    /// The login may not see every topic.
    HiddenTopics,
    /// The login may not see every group.
    HiddenGroups,
}

impl Risk {
    /// Each with its name in `--force=NAME`, and with what that accepts.
    pub const ALL: [(Self, &str, &str); 9] = [
        (
            Self::Readers,
            "readers",
            "Leave behind the groups that still read the topics at Kafka",
        ),
        (
            Self::ShareGroups,
            "share-groups",
            "Leave behind Kafka's share groups",
        ),
        (
            Self::Unmirrored,
            "unmirrored",
            "Leave out a group's offsets in topics without a mirror",
        ),
        (
            Self::LeftState,
            "left-state",
            "Move an application without the topics that hold its state",
        ),
        (
            Self::OtherState,
            "other-state",
            "Move a topic that seems to hold the state of an application that stays",
        ),
        (
            Self::Retention,
            "retention",
            "Move a mirror that removes records which Kafka keeps",
        ),
        (
            Self::LateWrites,
            "late-writes",
            "Go on although a topic was written at Kafka after its move",
        ),
        (
            Self::HiddenTopics,
            "hidden-topics",
            "Go on although Kafka may hide topics from the login",
        ),
        (
            Self::HiddenGroups,
            "hidden-groups",
            "Go on although Kafka may hide groups from the login",
        ),
    ];

    fn name(self) -> &'static str {
        Self::ALL
            .iter()
            .find(|it| it.0 == self)
            .map_or("", |it| it.1)
    }
}

/// One instance of a risk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hazard {
    risk: Risk,
    /// What would happen, and how to avoid it.
    why: String,
    may_pass: bool,
}

fn hazard(risk: Risk, why: impl Into<String>) -> Hazard {
    Hazard {
        risk,
        why: why.into(),
        may_pass: false,
    }
}

impl Situation {
    /// What `--force` has accepted, a sentence each.
    pub(crate) fn accepted(&self) -> Vec<String> {
        let accepted = self.hazards().0.into_iter();
        Vec::from_iter(accepted.map(|it| format!("{}: {}", it.risk.name(), it.why)))
    }

    /// Names every hazard that is not accepted, so that the operator decides on all of them at once.
    pub(super) fn unaccepted(&self) -> Option<Obstacle> {
        let mut open = self.hazards().1;
        open.sort_by_key(|it| it.risk);
        let by_risk = || open.chunk_by(|a, b| a.risk == b.risk);
        let sentences = by_risk().flat_map(|same| same.iter().take(NAMED));
        let sentences = sentences
            .map(|it| format!("{}, or accept that with --force={}", it.why, it.risk.name()));
        let mut why = Vec::from_iter(sentences).join(". Also, ");
        if 1 < by_risk().count() {
            let names = Vec::from_iter(by_risk().filter_map(|it| Some(it.first()?.risk.name())));
            why += &format!(". To accept all of that, use --force={}", names.join(","));
        }
        match open.iter().all(|it| it.may_pass) {
            true => (!open.is_empty()).then_some(Obstacle::Wait(why)),
            false => Some(Obstacle::Refuse(why)),
        }
    }

    /// Those that are accepted, and the others. A bare `--force` stands for the only risk, and for none among several.
    fn hazards(&self) -> (Vec<Hazard>, Vec<Hazard>) {
        let mut all = Vec::from_iter(self.moving().flat_map(|it| self.of_moving_group(it)));
        all.extend(
            self.topics
                .values()
                .flat_map(|it| self.of_involved_topic(it)),
        );
        let moves_a_topic =
            (self.topics.values()).any(|it| it.is_named && it.mirror.moved_at.is_none());
        if self.hidden.topics && (moves_a_topic || !self.named_groups.is_empty()) {
            all.push(hazard(Risk::HiddenTopics, HIDDEN_TOPICS));
        }
        if self.hidden.groups && moves_a_topic {
            all.push(hazard(Risk::HiddenGroups, HIDDEN_GROUPS));
        }
        let is_alone = BTreeSet::from_iter(all.iter().map(|it| it.risk)).len() == 1;
        all.into_iter().partition(|it| match self.force.as_deref() {
            None => false,
            Some([]) => is_alone,
            Some(named) => named.contains(&it.risk),
        })
    }

    fn of_moving_group(&self, group: &Group) -> Vec<Hazard> {
        let unmirrored = (group.offsets.keys()).filter(|it| !self.topics.contains_key(*it));
        let unmirrored =
            unmirrored.map(|topic| hazard(Risk::Unmirrored, unmirrored_offsets(&group.id, topic)));
        let left_state = self
            .leaves_state(&group.id)
            .map(|why| hazard(Risk::LeftState, why));
        unmirrored.chain(left_state).collect()
    }

    /// Says so if the group's application would move without its state.
    fn leaves_state(&self, id: &str) -> Option<String> {
        for topic in &self.left_state {
            if let Some(pattern) = state_pattern(id, topic, &self.groups) {
                return Some(format!(
                    "group {id} is a Streams application, and would lose its state in {topic}: copy its topics with \
                     `pilgrimage mirror run '{pattern}'` and move them with --topic '{pattern}'"
                ));
            }
        }
        // Nothing tells to which of several clusters a connector belongs.
        let is_left = |topics: &[String; 3]| topics.iter().any(|it| self.left_state.contains(it));
        let topics = self.connect_topics.first()?.join(",");
        (is_sink(id) && self.connect_topics.iter().all(is_left)).then(|| {
            format!(
                "group {id} belongs to Kafka Connect, whose sources would start over without the topics of its \
                 workers: copy them with `pilgrimage mirror run {topics}` and move them with --topic {topics}"
            )
        })
    }

    fn of_involved_topic(&self, topic: &Involved) -> Vec<Hazard> {
        let name = &topic.mirror.topic;
        if topic.mirror.moved_at.is_some() {
            let written = written_since_move(&topic.mirror, &topic.ends);
            return Vec::from_iter(written.map(|why| hazard(Risk::LateWrites, why)));
        } else if !topic.is_named {
            return Vec::new();
        }
        let others = || (self.groups.iter()).filter(|it| !self.named_groups.contains(&it.id));
        let readers = others().filter(|it| reads_at_kafka(it, name, &topic.settled_groups));
        let readers = Vec::from_iter(readers.map(|it| it.id.as_str()).take(NAMED)).join(", ");
        let readers = (!readers.is_empty()).then(|| {
            let why = format!(
                "these groups still read {name} at Kafka, and would miss what is written here: {readers}. Move them \
                 with --group, delete them at Kafka"
            );
            hazard(Risk::Readers, why)
        });
        let share = others()
            .find(|it| it.kind == GroupKind::Share)
            .map(|Group { id, .. }| {
                let why =
                    format!("the share group {id} may still read {name} at Kafka: delete it there");
                hazard(Risk::ShareGroups, why)
            });
        let retention = (topic.keeps_less.as_ref())
            .map(|why| hazard(Risk::Retention, format!("{name}: {why}")));
        let state = others().find_map(|group| self.takes_state(name, group));
        [readers, share, retention, state]
            .into_iter()
            .flatten()
            .collect()
    }

    /// Says so if the topic holds the state of this group's application, which stays at Kafka.
    fn takes_state(&self, topic: &str, group: &Group) -> Option<Hazard> {
        let id = &group.id;
        if group.kind != GroupKind::Connect {
            let why = format!(
                "{topic} holds state of group {id}, which does not move with it: leave the topic out, move that group too"
            );
            return state_pattern(id, topic, &self.groups).map(|_| hazard(Risk::OtherState, why));
        }
        let is_of_connect = self.connect_topics.iter().flatten().any(|it| it == topic);
        (is_of_connect && group.has_members).then(|| Hazard {
            risk: Risk::OtherState,
            why: format!(
                "the Kafka Connect workers of group {id} still run at Kafka, and may keep their state in {topic}: stop them"
            ),
            may_pass: true,
        })
    }
}

pub(super) fn unmirrored_offsets(group: &str, topic: &str) -> String {
    format!(
        "group {group} has offsets in {topic}, which is not mirrored: copy it with `pilgrimage mirror run`"
    )
}

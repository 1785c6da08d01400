//! `mirror check` and `mirror status`, which change nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::handover::rules::{reads_at_kafka, share_group, written_since_move};
use crate::handover::state::connect_topics;
use crate::rights::OwnRights;
use crate::survey::{Standing, Survey, Surveyor, origin_of};
use crate::{Copier, Error, Mode, Patterns, Sides};
use pilgrimage_api::v1::Mirror;
use pilgrimage_core::types::{TopicName, kafka_group_name};
use pilgrimage_kafka_client::{Group, GroupKind, Which};

/// How long `status` waits for partitions without a leader.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How far a topic is on its way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum TopicState {
    /// It has no mirror yet.
    New,
    /// It has a mirror.
    Mirrored,
    /// It is an ordinary topic here.
    Moved,
    /// It cannot be copied, or not further.
    Stopped,
}

/// What a copy of the selected topics would lack.
#[derive(Debug, Serialize)]
pub struct Check {
    /// By name.
    pub topics: Vec<CheckedTopic>,
    /// A sentence for each pattern that matches nothing.
    pub unmatched: Vec<String>,
    /// What concerns no single topic, a sentence each.
    pub notes: Vec<String>,
}

/// What the copy of one topic would lack.
#[derive(Debug, Serialize)]
pub struct CheckedTopic {
    /// Its name.
    pub topic: String,
    /// How far it is.
    pub state: TopicState,
    /// The number of its partitions at Kafka.
    pub partitions: usize,
    /// How its mirror differs from it, a sentence each.
    pub notes: Vec<String>,
    /// Why it cannot be copied.
    pub problem: Option<String>,
}

/// How far the mirrors are.
#[derive(Debug, Serialize)]
pub struct Status {
    /// By name.
    pub topics: Vec<TopicStatus>,
}

/// How far one mirror is.
#[derive(Debug, Serialize)]
pub struct TopicStatus {
    /// Its name.
    pub topic: String,
    /// How far it is.
    pub state: TopicState,
    /// The number of its partitions at Kafka.
    pub partitions: usize,
    /// Kafka's offsets that are not copied; none if that is not known.
    pub lag: Option<u64>,
    /// The groups that still read it at Kafka.
    pub groups_at_kafka: Vec<String>,
    /// The groups whose offsets were copied.
    pub moved_groups: Vec<String>,
    /// Why records of Kafka do not arrive here.
    pub problem: Option<String>,
}

impl Survey {
    /// Whether Kafka has another topic of the mirror's name than its origin.
    pub(crate) fn is_recreated(&self, mirror: &Mirror) -> bool {
        let topic = self.metadata.topics.get(&mirror.topic);
        topic.is_some_and(|it| !mirror.origin.matches(&origin_of(&self.metadata, it)))
    }

    fn partitions(&self, topic: &str) -> usize {
        (self.metadata.topics.get(topic)).map_or(0, |it| it.leaders.len())
    }
}

fn state_of(standing: &Standing) -> (TopicState, Option<String>) {
    match standing {
        Standing::New => (TopicState::New, None),
        Standing::Mirrored(_) => (TopicState::Mirrored, None),
        Standing::Moved(_) => (TopicState::Moved, None),
        Standing::Unknown(why) | Standing::Refused(why) => (TopicState::Stopped, Some(why.clone())),
    }
}

impl Sides {
    /// Lists what cannot be copied.
    ///
    /// # Errors
    /// If a side cannot be reached, or no topic matches.
    pub async fn check(&self, patterns: &Patterns) -> Result<Check, Error> {
        let mut surveyor = Surveyor::new(self);
        let survey = surveyor.survey(patterns).await?;
        let names = BTreeSet::from_iter(survey.topics.keys().map(String::as_str));
        let (unmatched, mut notes) = (patterns.unmatched(&names), Vec::new());
        if names.is_empty() {
            return Err(Error::Refused(unmatched.join("; ")));
        }
        let here = self.client.all_topics(None).await?.into_iter();
        let mut ordinary = BTreeSet::from_iter(here.map(|it| it.topic.name));
        // Another instance may have created some of them since the survey.
        for mirror in self.client.mirrors().await?.mirrors {
            ordinary.remove(mirror.topic.as_str());
        }
        let rights = OwnRights::new(self.client.permissions().await?.rules);
        let topics = survey.topics.iter().map(|(name, standing)| {
            let missing = rights.missing(name, matches!(standing, Standing::New));
            let (state, problem) = match standing {
                Standing::New if name.parse().is_ok_and(|it: TopicName| it.is_internal()) => (
                    TopicState::Stopped,
                    Some("its name is reserved here".into()),
                ),
                Standing::New if ordinary.contains(name.as_str()) => {
                    let why =
                        "a topic of that name exists here, and is not a mirror: delete it first";
                    (TopicState::Stopped, Some(why.into()))
                }
                Standing::New | Standing::Mirrored(_) if missing.is_some() => {
                    (state_of(standing).0, missing)
                }
                _ => state_of(standing),
            };
            CheckedTopic {
                topic: name.clone(),
                state,
                partitions: survey.partitions(name),
                notes: surveyor.notes(name).to_vec(),
                problem,
            }
        });
        let mut topics: Vec<_> = topics.collect();
        for (topic, standing) in topics.iter_mut().zip(survey.topics.values()) {
            if let Standing::Mirrored(pair) = standing {
                topic.notes.extend(surveyor.keeps_less(&pair.name).await?);
            }
        }
        match surveyor.admin.acl_count().await {
            Ok(0) => {}
            Ok(count) => notes.push(format!(
                "Kafka's {count} ACLs are not copied, and neither are its users: create them here"
            )),
            Err(error) => notes.push(format!(
                "ACLs are not copied, and were not counted: {error}"
            )),
        }
        let clusters = connect_topics(survey.metadata.topics.keys()).into_iter();
        for topics in clusters.filter(|all| !all.iter().all(|it| names.contains(it.as_str()))) {
            notes.push(format!(
                "Kafka Connect seems to keep its state in {}: copy and move those with its connectors, or its sources \
                 start over",
                topics.join(", ")
            ));
        }
        match surveyor.admin.groups(&survey.metadata).await {
            Ok(groups) => notes.extend(self.immovable(&groups, &names).await?),
            Err(error) => notes.push(format!("the groups were not checked: {error}")),
        }
        Ok(Check {
            topics,
            unmatched,
            notes,
        })
    }

    /// A sentence for each group that cannot be moved as it is, and may read these topics.
    async fn immovable(
        &self,
        groups: &[Group],
        topics: &BTreeSet<&str>,
    ) -> Result<Vec<String>, Error> {
        let queues = self.client.queues().await?.queues.into_iter();
        let queues = BTreeSet::from_iter(queues.map(|it| it.queue));
        let readers =
            (groups.iter()).filter(|it| it.offsets.keys().any(|it| topics.contains(&**it)));
        let notes = readers.filter_map(|Group { id, kind, .. }| match kafka_group_name(id) {
            Err(error) => Some(format!("group {id:?} cannot be moved: {error}")),
            Ok(name) if name.is_reserved() || queues.contains(name.as_str()) => {
                Some(format!("group {id:?} cannot be moved: a queue has its name here"))
            }
            Ok(_) => (*kind == GroupKind::Streams).then(|| {
                format!("group {id:?} uses the streams protocol: start it here with group.protocol=classic")
            }),
        });
        let shares = groups.iter().filter(|it| it.kind == GroupKind::Share);
        Ok(notes.chain(shares.map(|it| share_group(&it.id))).collect())
    }

    /// Reports on the mirrors that `patterns` select, or on all if it is empty.
    ///
    /// # Errors
    /// If a side cannot be reached.
    pub async fn status(&self, patterns: &Patterns) -> Result<Status, Error> {
        let mirrors = self.client.mirrors().await?.mirrors.into_iter();
        let mirrors = BTreeMap::from_iter(mirrors.map(|it| (it.topic.clone(), it)));
        let patterns = match patterns.is_empty() {
            true => &Patterns::exactly(mirrors.keys().cloned()),
            false => patterns,
        };
        let mut surveyor = Surveyor::new(self);
        let survey = surveyor.survey(patterns).await?;
        let names = survey.topics.keys().map(String::as_str).collect();
        if let Some(why) = patterns.unmatched(&names).pop() {
            return Err(Error::Refused(why));
        }
        let groups = surveyor.admin.groups(&survey.metadata).await?;
        let copier = self.verify(&survey).await?;
        let mut topics = Vec::new();
        for (name, standing) in &survey.topics {
            let (mut state, problem) = state_of(standing);
            let (lag, problem) = match standing {
                Standing::Mirrored(_) => match copier.verified_lag(name) {
                    Ok(Some(lag)) => (Some(lag), None),
                    Ok(None) => {
                        let why = copier.progress().failure.unwrap_or("Kafka is slow".into());
                        (
                            None,
                            Some(format!("{name}: the copy was not verified: {why}")),
                        )
                    }
                    Err(why) => {
                        state = TopicState::Stopped;
                        (None, Some(why))
                    }
                },
                Standing::Moved(mirror) => {
                    let ends = origin_offsets(&mut surveyor, &survey, mirror, Which::End).await?;
                    // A producer that is left behind creates a deleted topic again.
                    let problem = match survey.is_recreated(mirror) {
                        true => (ends.iter().any(|it| *it != 0)).then(|| {
                            format!("{name} was recreated and written at Kafka after its move")
                        }),
                        false => written_since_move(mirror, &ends),
                    };
                    (None, problem)
                }
                _ => (None, problem.map(|why| format!("{name}: {why}"))),
            };
            let moved_groups = match mirrors.get(name) {
                Some(mirror) => surveyor.settled_groups(mirror, &groups).await?,
                None => Vec::new(),
            };
            let readers = groups
                .iter()
                .filter(|it| reads_at_kafka(it, name, &moved_groups));
            topics.push(TopicStatus {
                topic: name.clone(),
                state,
                partitions: survey.partitions(name),
                lag,
                groups_at_kafka: readers.map(|it| it.id.clone()).collect(),
                moved_groups,
                problem,
            });
        }
        Ok(Status { topics })
    }

    /// Compares the mirrors with their origins.
    async fn verify(&self, survey: &Survey) -> Result<Copier, Error> {
        let mirrored = (survey.topics.iter()).filter(|it| matches!(it.1, Standing::Mirrored(_)));
        let names = Vec::from_iter(mirrored.map(|it| it.0.clone()));
        let mut copier = Copier::new(self, Patterns::exactly(names.clone()), Mode::Verify);
        let deadline = Instant::now() + VERIFY_TIMEOUT;
        while Instant::now() < deadline
            && names.iter().any(|it| copier.verified_lag(it) == Ok(None))
        {
            copier.alongside(sleep(POLL_INTERVAL)).await?;
        }
        Ok(copier)
    }
}

/// An offset for each partition of the topic that has the mirror's name at Kafka, if there is one.
pub(crate) async fn origin_offsets(
    surveyor: &mut Surveyor,
    survey: &Survey,
    mirror: &Mirror,
    which: Which,
) -> Result<Vec<u64>, Error> {
    let metadata = &survey.metadata;
    let topic = metadata.topics.get(&mirror.topic);
    let indexes = 0..topic.map_or(0, |it| it.leaders.len() as i32);
    let wanted = Vec::from_iter(indexes.map(|index| (mirror.topic.as_str(), index)));
    let found = surveyor.admin.offsets(metadata, &wanted, which).await;
    found
        .into_iter()
        .map(|it| Ok(it?.cast_unsigned()))
        .collect()
}

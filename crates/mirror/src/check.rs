//! `mirror check`, which changes nothing.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::handover::risks::{HIDDEN_GROUPS, HIDDEN_TOPICS};
use crate::handover::rules::share_group;
use crate::handover::state::connect_topics;
use crate::rights::OwnRights;
use crate::status::{TopicState, state_of, stop_of};
use crate::survey::{Standing, Survey, Surveyor};
use crate::{Error, Patterns, Sides};
use pilgrimage_core::types::{TopicName, kafka_group_name};
use pilgrimage_kafka_client::{Group, GroupKind};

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

impl Sides {
    /// Lists what cannot be copied. Like a copy, it fetches from every leader, and compares each mirror with its origin.
    ///
    /// # Errors
    /// If a side cannot be reached, or no topic matches.
    pub async fn check(&self, patterns: &Patterns) -> Result<Check, Error> {
        let mut surveyor = Surveyor::new(self);
        let survey = surveyor.survey(patterns).await?;
        let mut check = self.plan_of(&mut surveyor, &survey, patterns).await?;
        let open = |check: &Check| {
            let open = check
                .topics
                .iter()
                .filter(|it| it.problem.is_none() && it.state != TopicState::Moved);
            Vec::from_iter(open.map(|it| it.topic.clone()))
        };
        let mut unreadable = self.unreadable(&mut surveyor, open(&check)).await?;
        for topic in &mut check.topics {
            topic.problem = topic.problem.take().or(unreadable.remove(&topic.topic));
        }
        let (copier, reports) = (
            self.verify(&survey, open(&check)).await?,
            self.reports().await?,
        );
        let mirrored =
            |it: &&mut CheckedTopic| it.state == TopicState::Mirrored && it.problem.is_none();
        for topic in check.topics.iter_mut().filter(mirrored) {
            topic.problem = copier.verified_lag(&topic.topic).err();
            if topic.problem.is_some() {
                topic.state = TopicState::Stopped;
            } else if let Some(why) = reports.get(&topic.topic).and_then(stop_of) {
                topic.notes.push(format!("when it was last copied, {why}"));
            }
        }
        Ok(check)
    }

    /// What [`check`](Self::check) finds without a fetch. A copy that is about to start finds the rest by itself.
    ///
    /// # Errors
    /// The same.
    pub async fn plan(&self, patterns: &Patterns) -> Result<Check, Error> {
        let mut surveyor = Surveyor::new(self);
        let survey = surveyor.survey(patterns).await?;
        self.plan_of(&mut surveyor, &survey, patterns).await
    }

    async fn plan_of(
        &self,
        surveyor: &mut Surveyor,
        survey: &Survey,
        patterns: &Patterns,
    ) -> Result<Check, Error> {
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
                "Kafka's {count} ACLs are not copied, and neither are its users: export the ACLs with `pilgrimage mirror acls`"
            )),
            Err(error) => notes.push(format!(
                "ACLs are not copied, and were not counted: {error}"
            )),
        }
        let hidden = surveyor.admin.hidden().await?;
        let hints = [
            (hidden.topics, HIDDEN_TOPICS),
            (hidden.groups, HIDDEN_GROUPS),
        ];
        notes.extend(
            hints
                .iter()
                .filter(|it| it.0)
                .map(|it| format!("`move` will refuse, because {}", it.1)),
        );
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
            Err(error) => notes.push(format!(
                "`move` will fail, because it cannot read the groups: {error}"
            )),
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
}

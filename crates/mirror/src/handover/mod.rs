//! `mirror move`: waits until Kafka is quiet and the copies are complete, then hands groups and topics over.

pub(crate) mod risks;
pub(crate) mod rules;
pub(crate) mod state;

pub use risks::Risk;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::copier::Mode;
use crate::survey::{AT_ONCE, Standing, Survey, Surveyor, offsets_in};
use crate::{Allowed, Copier, Error, Patterns, Sides};
use pilgrimage_api::v1::{MirrorMove, MovedGroup, MovedOffset};
use pilgrimage_core::types::{Partition, TopicName};
use pilgrimage_kafka_client::{Group, Hidden, Which};
use rules::{Here, Involved, Obstacle, Situation, needs_offsets, written_since_move};
use state::{connect_topics, is_sink, state_pattern};

/// How long the offsets of the groups and the ends of the topics must stay the same. Clients commit this often.
const QUIET: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What is to move.
#[derive(Debug, Clone)]
pub struct Handover {
    /// Kafka's ids of the groups.
    pub groups: Vec<String>,
    /// The topics that become writable.
    pub topics: Patterns,
    /// How long to wait for Kafka and for the copies, besides the quiet time.
    pub timeout: Duration,
    /// The risks to accept. An empty list accepts the one that there is, unless there are several.
    pub force: Option<Vec<Risk>>,
}

/// What has moved, now or before.
#[derive(Debug, Default, Serialize)]
pub struct Moved {
    /// The topics in which each group has its offsets.
    pub groups: BTreeMap<String, Vec<String>>,
    /// The topics that are writable.
    pub topics: Vec<String>,
    /// The refusals that were overridden, a sentence each.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accepted: Vec<String>,
}

fn topic_name(name: &str) -> Result<TopicName, Error> {
    TopicName::try_from(name).map_err(|error| Error::Refused(error.to_string()))
}

impl Handover {
    /// Moves the groups and then the topics. It changes nothing if it refuses, and can be repeated after any failure.
    /// `on_wait` hears each new reason to wait.
    ///
    /// # Errors
    /// [`Error::Refused`] with the cause, or a failure of either side.
    pub async fn run(&self, sides: &Sides, on_wait: impl Fn(&str)) -> Result<Moved, Error> {
        let mut surveyor = Surveyor::new(sides);
        let situation = self.await_quiet(sides, &mut surveyor, on_wait).await?;
        let client = &sides.client;
        let mut moved = Moved {
            accepted: situation.accepted(),
            ..Moved::default()
        };
        let mut commits = Vec::new();
        for group in situation.moving() {
            commits.extend(commits_of(&surveyor, group, &situation).await?);
            let topics = group
                .offsets
                .keys()
                .filter(|it| situation.topics.contains_key(*it));
            moved
                .groups
                .insert(group.id.clone(), topics.cloned().collect());
        }
        for (topic, group) in &commits {
            client.move_mirror_group(topic, group).await?;
        }
        let mut promoted = Vec::new();
        for (name, topic) in situation.topics.iter().filter(|it| it.1.is_named) {
            let is_new = topic.mirror.moved_at.is_none();
            let ends = is_new.then(|| topic.ends.clone());
            let request = MirrorMove { ends };
            let mirror = client.move_mirror(&topic_name(name)?, &request).await?;
            promoted.extend(is_new.then_some(mirror));
            moved.topics.push(name.clone());
        }
        // Nothing here can stop a producer at Kafka, so one that has started meanwhile is reported.
        let survey = surveyor.survey(&Patterns::default()).await?;
        let names = Vec::from_iter(promoted.iter().map(|it| it.topic.as_str()));
        let ends = surveyor.origin_offsets(&survey, &names, Which::End).await?;
        for (mirror, ends) in promoted.iter().zip(ends) {
            written_since_move(mirror, &ends).map_or(Ok(()), |why| Err(Error::Refused(why)))?;
        }
        Ok(moved)
    }

    /// Copies until nothing has stood in the way for the quiet time.
    async fn await_quiet(
        &self,
        sides: &Sides,
        surveyor: &mut Surveyor,
        on_wait: impl Fn(&str),
    ) -> Result<Situation, Error> {
        let mut copier = Copier::new(sides, Patterns::default(), Mode::Copy(Allowed::default()));
        let hidden = surveyor.admin.hidden().await?;
        let (began, mut said) = (Instant::now(), BTreeSet::new());
        let (mut steady, mut steady_since) = (None, began);
        loop {
            let why = match copier.alongside(self.observe(surveyor, hidden)).await? {
                Ok(mut situation) => {
                    for (name, topic) in &mut situation.topics {
                        topic.copied = match &topic.mirror.moved_at {
                            Some(ends) => ends.iter().copied().map(Some).collect(),
                            None => copier.verified_ends(name).map_err(Error::Refused)?,
                        };
                    }
                    let named = situation.topics.values().filter(|it| it.is_named);
                    let now = Some((
                        Vec::from_iter(situation.moving().map(|it| it.offsets.clone())),
                        Vec::from_iter(named.map(|it| it.ends.clone())),
                    ));
                    let has_changed = steady.is_some() && steady != now;
                    if steady != now {
                        (steady, steady_since) = (now, Instant::now());
                    }
                    match situation.obstacle() {
                        Some(Obstacle::Refuse(why)) => return Err(Error::Refused(why)),
                        None if QUIET <= steady_since.elapsed() => return Ok(situation),
                        obstacle => {
                            copier.select(Patterns::exactly(situation.topics.into_keys()));
                            match obstacle {
                                Some(Obstacle::Wait(why)) => Some(why),
                                _ => has_changed.then(|| STILL_IN_USE.to_owned()),
                            }
                        }
                    }
                }
                Err(error) if error.is_retryable() && steady.is_some() => Some(error.to_string()),
                Err(error) => return Err(error),
            };
            if let Some(why) = why {
                let why = copier.progress().failure.unwrap_or(why);
                if self.timeout + QUIET <= began.elapsed() {
                    return Err(Error::Refused(format!("nothing has moved: {why}")));
                }
                // Verifying the copies always takes a moment.
                if POLL_INTERVAL * 4 < began.elapsed() && said.insert(why.clone()) {
                    on_wait(&why);
                }
            }
            copier.alongside(sleep(POLL_INTERVAL)).await?;
        }
    }

    /// What Kafka has now. The ends of the copies are left for the caller.
    async fn observe(&self, surveyor: &mut Surveyor, hidden: Hidden) -> Result<Situation, Error> {
        let metadata = surveyor.metadata().await?;
        let mut groups = surveyor.admin.groups(&metadata).await?;
        for group in &mut groups {
            (group.offsets).retain(|topic, _| metadata.topics.contains_key(topic));
        }
        let named = metadata.topics.iter();
        let named = named.filter(|(name, it)| !it.is_internal && self.topics.matches(name));
        let named = BTreeSet::from_iter(named.map(|it| it.0.as_str()));
        if let Some(why) = self.topics.unmatched(&named).pop() {
            return Err(Error::Refused(why));
        }
        let moving = groups.iter().filter(|it| self.groups.contains(&it.id));
        let read = moving.flat_map(|it| it.offsets.keys().map(String::as_str));
        let connect_topics = connect_topics(metadata.topics.keys());
        let is_state = |topic: &&str| {
            self.groups.iter().any(|id| {
                state_pattern(id, topic, &groups).is_some()
                    || (is_sink(id) && connect_topics.iter().flatten().any(|it| it == topic))
            })
        };
        let state = Vec::from_iter(metadata.topics.keys().map(String::as_str).filter(is_state));
        let all = read.chain(named.iter().chain(&state).copied());
        let all = Patterns::exactly(all.map(String::from));
        let survey = surveyor.survey(&all).await?;
        let topics = involve(surveyor, &survey, &named, &groups).await?;
        let is_left = |name: &&str| {
            !named.contains(name) && !matches!(survey.topics.get(*name), Some(Standing::Moved(_)))
        };
        let left_state = Vec::from_iter(state.into_iter().filter(is_left).map(String::from));
        Ok(Situation {
            hidden,
            left_state,
            connect_topics,
            named_groups: self.groups.clone(),
            force: self.force.clone(),
            groups,
            topics,
        })
    }
}

const STILL_IN_USE: &str =
    "a topic is still written at Kafka, or a group still commits there: stop those services";

/// The surveyed topics, except those without a mirror that are only read.
async fn involve(
    surveyor: &mut Surveyor,
    survey: &Survey,
    named: &BTreeSet<&str>,
    groups: &[Group],
) -> Result<BTreeMap<String, Involved>, Error> {
    let mut mirrors = Vec::new();
    for (name, standing) in &survey.topics {
        let why = match standing {
            Standing::New if !named.contains(name.as_str()) => continue,
            Standing::New => {
                format!("{name} is not mirrored: copy it with `pilgrimage mirror run`")
            }
            Standing::Unknown(why) | Standing::Refused(why) => format!("{name}: {why}"),
            Standing::Moved(mirror)
                if survey.partitions(name) == 0 || survey.is_recreated(mirror) =>
            {
                format!("{name} was recreated at Kafka after its move, so its offsets differ")
            }
            Standing::Moved(mirror) => {
                mirrors.push(&**mirror);
                continue;
            }
            Standing::Mirrored(pair) => {
                mirrors.push(&pair.mirror);
                continue;
            }
        };
        return Err(Error::Refused(why));
    }
    let names = Vec::from_iter(mirrors.iter().map(|it| it.topic.as_str()));
    let starts = surveyor
        .origin_offsets(survey, &names, Which::Start)
        .await?;
    // In this order, so that a write in between does not look like an open transaction.
    let ends = surveyor.origin_offsets(survey, &names, Which::End).await?;
    let stable_ends = surveyor
        .origin_offsets(survey, &names, Which::StableEnd)
        .await?;
    let mut topics = BTreeMap::new();
    for ((mirror, starts), (ends, stable_ends)) in mirrors
        .into_iter()
        .zip(starts)
        .zip(ends.into_iter().zip(stable_ends))
    {
        let mut topic = Involved {
            mirror: mirror.clone(),
            is_named: named.contains(mirror.topic.as_str()),
            starts,
            stable_ends,
            ends,
            copied: Vec::new(),
            settled_groups: Vec::new(),
            keeps_less: None,
        };
        if topic.is_named && mirror.moved_at.is_none() {
            topic.settled_groups = surveyor.settled_groups(mirror, groups).await?;
            topic.keeps_less = surveyor.keeps_less(&topic_name(&mirror.topic)?).await?;
        }
        topics.insert(mirror.topic.clone(), topic);
    }
    Ok(topics)
}

/// The offsets of a group that remain to be copied, by topic.
async fn commits_of(
    surveyor: &Surveyor,
    group: &Group,
    situation: &Situation,
) -> Result<Vec<(TopicName, MovedGroup)>, Error> {
    let (client, id) = (&surveyor.client, &group.id);
    let own = surveyor.group_here(id).await?;
    let mut commits = Vec::new();
    for (topic_id, offsets) in &group.offsets {
        let Some(topic) = situation.topics.get(topic_id) else {
            continue;
        };
        let copies = (0..topic.mirror.partitions)
            .map(|index| client.mirror_partition(&topic.mirror, Partition(index)));
        let starts = stream::iter(copies).buffered(AT_ONCE).map_ok(|it| it.start);
        let here = Here {
            has_members: own.as_ref().is_some_and(|it| !it.members.is_empty()),
            offsets: offsets_in(own.as_ref(), topic_id),
            starts: starts.try_collect().await?,
        };
        if !needs_offsets(group, topic, &here).map_err(Error::Refused)? {
            continue;
        }
        let offsets = offsets.iter().map(|(index, committed)| MovedOffset {
            partition: index.cast_unsigned(),
            offset: committed.offset.cast_unsigned(),
            metadata: committed.metadata.clone(),
        });
        let moved = MovedGroup {
            group: id.clone(),
            offsets: offsets.collect(),
        };
        commits.push((topic_name(topic_id)?, moved));
    }
    Ok(commits)
}

//! `mirror status`, which changes nothing. It joins what Kafka has now with what `mirror run` has told the cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::copier::Mode;
use crate::handover::rules::{reads_at_kafka, written_since_move};
use crate::survey::{Standing, Survey, Surveyor};
use crate::{Copier, Error, Patterns, Sides};
use pilgrimage_api::v1::{MirrorReport, MirrorState};
use pilgrimage_kafka_client::Which;

/// How long a comparison waits for partitions without a leader.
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
    /// What the cluster knows of its copy; none if it has no mirror.
    pub report: Option<MirrorReport>,
}

pub(crate) fn state_of(standing: &Standing) -> (TopicState, Option<String>) {
    match standing {
        Standing::New => (TopicState::New, None),
        Standing::Mirrored(_) => (TopicState::Mirrored, None),
        Standing::Moved(_) => (TopicState::Moved, None),
        Standing::Unknown(why) | Standing::Refused(why) => (TopicState::Stopped, Some(why.clone())),
    }
}

/// Why the last command has given up a partition, if it has.
pub(crate) fn stop_of(report: &MirrorReport) -> Option<&String> {
    report
        .problem
        .as_ref()
        .filter(|_| report.state == Some(MirrorState::Stopped))
}

impl TopicStatus {
    /// A command that has ended on purpose is no problem, and neither is one that has never reported.
    fn with_report(mut self, report: Option<MirrorReport>) -> Self {
        let state = report.as_ref().and_then(|it| it.state);
        if let Some(MirrorState::Retrying | MirrorState::Silent | MirrorState::Stopped) = state {
            let why = report.as_ref().and_then(|it| it.problem.as_ref());
            self.problem = self
                .problem
                .or(why.map(|why| format!("{}: {why}", self.topic)));
        }
        if state == Some(MirrorState::Stopped) {
            self.state = TopicState::Stopped;
        }
        Self { report, ..self }
    }
}

impl Sides {
    /// Reports on the mirrors that `patterns` select, or on all if it is empty. Without Kafka, it has what the cluster knows.
    ///
    /// # Errors
    /// If the cluster cannot be reached, or a pattern matches nothing.
    pub async fn status(&self, patterns: &Patterns) -> Result<Status, Error> {
        let mirrors = self.client.mirrors().await?.mirrors;
        let patterns = match patterns.is_empty() {
            true => &Patterns::exactly(mirrors.iter().map(|it| it.topic.clone())),
            false => patterns,
        };
        let mirrors = Vec::from_iter(mirrors.into_iter().filter(|it| patterns.matches(&it.topic)));
        let topics = match self.compare(patterns).await {
            Err(Error::Kafka(error)) if !mirrors.is_empty() => {
                Vec::from_iter(mirrors.into_iter().map(|mirror| {
                    TopicStatus {
                        state: mirror
                            .moved_at
                            .map_or(TopicState::Mirrored, |_| TopicState::Moved),
                        partitions: mirror.partitions as usize,
                        lag: None,
                        groups_at_kafka: Vec::new(),
                        moved_groups: mirror.moved_groups,
                        problem: Some(format!(
                            "{}: it was not compared with Kafka: {error}",
                            mirror.topic
                        )),
                        report: None,
                        topic: mirror.topic,
                    }
                }))
            }
            topics => topics?,
        };
        let mut reports = self.reports().await?;
        let topics = topics.into_iter().map(|topic| {
            let report = reports.remove(&topic.topic);
            topic.with_report(report)
        });
        Ok(Status {
            topics: topics.collect(),
        })
    }

    /// By topic.
    pub(crate) async fn reports(&self) -> Result<BTreeMap<String, MirrorReport>, Error> {
        let reports = match self.client.mirror_reports(None).await {
            // The cluster is in the middle of its upgrade, and keeps none yet.
            Err(error) if error.status() == Some(404) => Vec::new(),
            listed => listed?.reports,
        };
        Ok(reports
            .into_iter()
            .map(|it| (it.topic.clone(), it))
            .collect())
    }

    async fn compare(&self, patterns: &Patterns) -> Result<Vec<TopicStatus>, Error> {
        let mut surveyor = Surveyor::new(self);
        let survey = surveyor.survey(patterns).await?;
        let names = survey.topics.keys().map(String::as_str).collect();
        if let Some(why) = patterns.unmatched(&names).pop() {
            return Err(Error::Refused(why));
        }
        let groups = surveyor.admin.groups(&survey.metadata).await?;
        let copier = self
            .verify(&survey, survey.topics.keys().cloned().collect())
            .await?;
        let moved = (survey.topics.iter()).filter(|it| matches!(it.1, Standing::Moved(_)));
        let moved = Vec::from_iter(moved.map(|it| it.0.as_str()));
        let mut ends = surveyor
            .origin_offsets(&survey, &moved, Which::End)
            .await?
            .into_iter();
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
                    let ends = ends.next().unwrap_or_default();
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
            let moved_groups = match survey.mirrors.get(name) {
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
                report: None,
            });
        }
        Ok(topics)
    }

    /// Compares the mirrors among these topics with their origins.
    pub(crate) async fn verify(
        &self,
        survey: &Survey,
        mut names: Vec<String>,
    ) -> Result<Copier, Error> {
        names.retain(|it| matches!(survey.topics.get(it), Some(Standing::Mirrored(_))));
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

//! Tries with the real login whether each leader can be reached, and serves each topic.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::fetch::{self, Fetch, Pace, Wanted};
use crate::survey::Surveyor;
use crate::{Error, Sides};
use pilgrimage_kafka_client::{self as kafka, Address, Metadata, Which};

/// An election, or the creation of a topic, is over within this time.
const ELECTION: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(500);

/// Why a topic cannot be read.
struct Failure {
    why: String,
    may_pass: bool,
}

impl From<&kafka::Error> for Failure {
    fn from(error: &kafka::Error) -> Self {
        let hint = match error {
            kafka::Error::Connect { .. } | kafka::Error::Timeout { .. } => {
                ". Kafka advertises that address for a leader, so this host must reach it too"
            }
            _ => "",
        };
        Self {
            why: format!("{error}{hint}"),
            may_pass: error.code().is_some_and(kafka::is_retryable),
        }
    }
}

type Failures = BTreeMap<String, Failure>;

impl Sides {
    /// Those of the topics that cannot be read, each with its first cause.
    pub(crate) async fn unreadable(
        &self,
        surveyor: &mut Surveyor,
        mut topics: Vec<String>,
    ) -> Result<BTreeMap<String, String>, Error> {
        let (began, mut unreadable) = (Instant::now(), BTreeMap::new());
        while !topics.is_empty() {
            let metadata = surveyor.metadata().await?;
            for (topic, failure) in self
                .probe(surveyor, &metadata, &std::mem::take(&mut topics))
                .await
            {
                match failure.may_pass && began.elapsed() < ELECTION {
                    true => topics.push(topic),
                    false => drop(unreadable.insert(topic, failure.why)),
                }
            }
            if !topics.is_empty() {
                sleep(PAUSE).await;
            }
        }
        Ok(unreadable)
    }

    /// Fetches each partition at its end, which takes the same rights as a copy, and next to none of a quota.
    async fn probe(
        &self,
        surveyor: &mut Surveyor,
        metadata: &Metadata,
        topics: &[String],
    ) -> Failures {
        let partitions = topics.iter().flat_map(|name| {
            // A topic that is not listed any more fails with its first partition.
            let count = metadata.topics.get(name).map_or(1, |it| it.leaders.len());
            (0..count as i32).map(|index| (name.as_str(), index))
        });
        let partitions = Vec::from_iter(partitions);
        let ends = surveyor
            .admin
            .offsets(metadata, &partitions, Which::End)
            .await;
        let (mut failures, mut wanted) = (Failures::new(), BTreeMap::<&Address, Vec<_>>::new());
        for ((name, index), end) in partitions.into_iter().zip(ends) {
            match (
                end.and_then(|end| Ok((end, metadata.leader(name, index)?))),
                name.parse(),
            ) {
                (Ok((end, (address, leader_epoch))), Ok(topic)) => {
                    wanted.entry(address).or_default().push(Wanted {
                        topic,
                        id: metadata
                            .topics
                            .get(name)
                            .map(|it| it.id)
                            .unwrap_or_default(),
                        index: index.cast_unsigned(),
                        offset: end.cast_unsigned(),
                        leader_epoch,
                    })
                }
                (Err(error), _) => drop(
                    failures
                        .entry(name.into())
                        .or_insert_with(|| (&error).into()),
                ),
                // The survey has refused such a name.
                (_, Err(_)) => {}
            }
        }
        let fetches = wanted
            .into_iter()
            .map(|(address, wanted)| self.fetch_ends(address, wanted));
        for (topic, failure) in join_all(fetches).await.into_iter().flatten() {
            failures.entry(topic).or_insert(failure);
        }
        failures
    }

    async fn fetch_ends(&self, address: &Address, wanted: Vec<Wanted>) -> Vec<(String, Failure)> {
        let topics = Vec::from_iter(wanted.iter().map(|it| it.topic.to_string())).into_iter();
        let fetch = Fetch {
            settings: self.kafka.clone(),
            address: address.clone(),
            pace: Pace::CaughtUp,
            max_bytes: 1,
            memory: Pace::CaughtUp.memory(),
            wanted,
        };
        let fetched = match fetch.run(None).await {
            Ok((_, fetched)) => fetched,
            Err(error) => return topics.map(|topic| (topic, (&error).into())).collect(),
        };
        let is_withheld = fetched.is_withheld();
        let failures = topics
            .zip(fetched.partitions)
            .filter_map(|(topic, response)| {
                let why = match is_withheld {
                    true => "Kafka's quota for this client is used up, so no fetch could be tried"
                        .into(),
                    false => fetch::refusal(response.as_ref())?,
                };
                let may_pass = response.is_none_or(|it| kafka::is_retryable(it.error_code));
                Some((topic, Failure { why, may_pass }))
            });
        failures.collect()
    }
}

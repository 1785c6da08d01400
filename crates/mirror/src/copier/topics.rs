//! Follows the topics of both sides, and finds where each partition continues.

use std::time::Duration;

use futures_util::{FutureExt, StreamExt, stream};
use tokio::time::Instant;

use super::partition::{Copy, Phase};
use super::{Copier, Done, Ends, Event, Id, Mode, SURVEY_INTERVAL, Topic};
use crate::Error;
use crate::cursor::Cursor;
use crate::survey::{AT_ONCE, Standing, Survey, Surveyor};
use pilgrimage_core::types::{Offset, Partition};
use pilgrimage_kafka_client::Metadata;
use pilgrimage_kafka_wire::ErrorCode;

/// How long Kafka must not list a topic before its copy stops. A restarted broker lists none at first.
const MISSING_TIMEOUT: Duration = Duration::from_secs(60);
/// How often it looks at the lag of a stopped partition, and whether another command has taken it further.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

impl Copier {
    pub(super) fn begin_survey(&mut self) {
        let Some(mut surveyor) = self.surveyor.take() else {
            return;
        };
        self.next_survey = Instant::now() + SURVEY_INTERVAL;
        let (patterns, writes) = (self.patterns.clone(), self.mode != Mode::Verify);
        let survey = async move {
            let mut survey = surveyor.survey(&patterns).await;
            if let (Ok(survey), true) = (&mut survey, writes) {
                surveyor.create_mirrors(survey).await;
            }
            Done::Surveyed(surveyor, survey)
        };
        self.work.push(survey.boxed_local());
    }

    pub(super) fn on_surveyed(
        &mut self,
        surveyor: Box<Surveyor>,
        survey: Result<Survey, Error>,
    ) -> Result<(), Error> {
        let Survey {
            metadata,
            topics,
            mut mirrors,
        } = match survey {
            Ok(survey) => survey,
            Err(error) if error.is_retryable() => {
                let since = self.failing.take().map_or_else(Instant::now, |it| it.0);
                self.failing = Some((since, error.to_string()));
                self.surveyor = Some(surveyor);
                self.survey_soon();
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        let mut before = std::mem::take(&mut self.topics);
        for (name, standing) in topics {
            let known = before.remove(&name);
            if known.is_none() && self.surveyed_at.is_some() {
                let notes = surveyor.notes(&name).iter();
                let notes = notes.map(|note| Event::Changed(format!("{name}: {note}")));
                self.events.extend(notes);
            }
            let missing_since = (!metadata.topics.contains_key(&name)).then(|| {
                known
                    .as_ref()
                    .and_then(|it| it.missing_since)
                    .unwrap_or_else(Instant::now)
            });
            let may_return = self.mode != Mode::Verify
                && missing_since.is_some_and(|it| it.elapsed() < MISSING_TIMEOUT);
            let standing = match standing {
                Standing::Refused(why) if may_return => Standing::Unknown(why),
                standing => standing,
            };
            let (standing, partitions) = self.follow(&name, known, standing);
            self.topics.insert(
                name,
                Topic {
                    standing,
                    partitions,
                    missing_since,
                },
            );
        }
        before
            .into_values()
            .for_each(|it| self.forget(it.partitions));
        (self.surveyed_at, self.failing) = (Some(Instant::now()), None);
        // A command with the wrong client file must not speak for the mirrors of another.
        mirrors.retain(|_, it| it.origin.cluster_id == metadata.cluster_id);
        self.mirrors = mirrors;
        self.brokers.clone_from(&metadata.brokers);
        self.begin_sync(surveyor, metadata);
        Ok(())
    }

    /// What a topic is after a survey, with a copy for each of its partitions.
    fn follow(
        &mut self,
        name: &str,
        known: Option<Topic>,
        standing: Standing,
    ) -> (Standing, Vec<Id>) {
        let (before, mut partitions) = match known {
            Some(known) => (known.standing, known.partitions),
            None => (Standing::New, Vec::new()),
        };
        match (&before, &standing) {
            // Its partitions notice by themselves if anything is wrong.
            (Standing::Mirrored(_), Standing::Unknown(_)) => return (before, partitions),
            (Standing::Mirrored(old), Standing::Mirrored(new))
                if old.mirror.id == new.mirror.id => {}
            _ => self.forget(std::mem::take(&mut partitions)),
        }
        match (&before, &standing) {
            (_, Standing::Mirrored(pair)) => {
                let known = partitions.len() as u32;
                for copy in &partitions {
                    self.copies
                        .entry(*copy)
                        .and_modify(|it| it.pair = pair.clone());
                }
                for index in known..pair.partitions {
                    self.copies
                        .insert(self.next_id, Copy::new(pair.clone(), index));
                    partitions.push(self.next_id);
                    self.next_id += 1;
                }
                if known < pair.partitions && self.surveyed_at.is_some() {
                    let text = format!("{name}: copying {} partitions", pair.partitions);
                    self.events.push(Event::Changed(text));
                }
            }
            (Standing::Mirrored(_), Standing::Moved(_)) => {
                self.events.push(Event::Changed(format!("{name}: moved")));
            }
            (Standing::Refused(old), Standing::Refused(why)) if old == why => {}
            (_, Standing::Refused(why)) => {
                self.events.push(Event::Stopped(format!("{name}: {why}")));
                self.reporter.hurry();
            }
            _ => {}
        }
        (standing, partitions)
    }

    fn forget(&mut self, partitions: Vec<Id>) {
        for id in partitions {
            self.copies.remove(&id);
        }
    }

    /// Asks both sides for the ends of the partitions that wait for that, and trims the gap before a late start.
    fn begin_sync(&mut self, mut surveyor: Box<Surveyor>, metadata: Metadata) {
        let rechecks = self.next_recheck <= Instant::now();
        if rechecks {
            self.next_recheck = Instant::now() + RECHECK_INTERVAL;
        }
        let unsynced = (self.copies.iter())
            .filter(|it| matches!(it.1.phase, Phase::Unsynced) || (rechecks && it.1.is_stopped()));
        let (ids, partitions): (Vec<_>, Vec<_>) =
            (unsynced.map(|(id, it)| (*id, (it.pair.clone(), it.index)))).unzip();
        if ids.is_empty() {
            self.surveyor = Some(surveyor);
            return;
        }
        let writes = self.mode != Mode::Verify;
        let sync = async move {
            let ends = surveyor.ends(&metadata, &partitions).await;
            let client = &surveyor.client;
            let trims = ends.into_iter().zip(partitions);
            let trims = trims.map(|(ends, (pair, index))| async move {
                let (copy, origin) = ends?;
                if let Some(start) = origin.late_start(&copy).filter(|_| writes) {
                    client
                        .trim(&pair.name, Partition(index), Offset(start))
                        .await?;
                }
                Ok((copy, origin))
            });
            let ends: Vec<Ends> = stream::iter(trims).buffered(AT_ONCE).collect().await;
            Done::Synced(surveyor, metadata, ids.into_iter().zip(ends).collect())
        };
        self.work.push(sync.boxed_local());
    }

    pub(super) fn on_synced(
        &mut self,
        surveyor: Box<Surveyor>,
        metadata: &Metadata,
        ends: Vec<(Id, Ends)>,
    ) {
        self.surveyor = Some(surveyor);
        for (id, ends) in ends {
            let Some(copy) = self.copies.get_mut(&id) else {
                continue;
            };
            let topic = metadata.topics.get(copy.pair.name.as_str());
            let leader = topic.and_then(|it| it.leaders.get(copy.index as usize));
            let ((here, origin), leader) = match (ends, leader) {
                (Ok(ends), Some(leader)) => (ends, *leader),
                _ if copy.is_stopped() => continue,
                (Err(error), _) if is_denial(&error) => {
                    self.deny(id, error);
                    continue;
                }
                (ends, _) => {
                    let why = ends.err().map(|it| it.to_string());
                    self.retry(id, why.unwrap_or("Kafka names no leader".into()));
                    continue;
                }
            };
            let unseen = copy.fetched_at.map(|it| it.elapsed());
            copy.lag = Some(
                origin
                    .offsets
                    .end
                    .saturating_sub(here.end.max(origin.offsets.start)),
            );
            if copy.end.replace(here.end) == Some(here.end) && copy.is_stopped() {
                continue;
            }
            copy.skipped =
                (origin.deleted_before_copy(&here)).filter(|_| self.mode.allowed().skip_deleted);
            let cursor = match copy.skipped {
                Some(_) => Cursor::resume_anyway(&here, &origin, unseen),
                None => Cursor::resume(&here, &origin, unseen),
            };
            match cursor {
                Ok(cursor) => {
                    (copy.phase, copy.asked_by_name_at) = (Phase::Copying(cursor, leader), None);
                    (copy.origin_end, copy.held_back) = (origin.offsets.end, 0);
                    self.queue(id, false);
                }
                Err(stop) => self.stop(id, stop),
            }
        }
    }
}

/// Other errors that no retry ends, such as a deleted topic, are for the next survey to explain.
fn is_denial(error: &Error) -> bool {
    match error {
        Error::Node(error) => error.status() == Some(403),
        Error::Kafka(error) => match error.code() {
            Some(code) => code == ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            None => !error.is_retryable(),
        },
        Error::Settings(_) | Error::Refused(_) => true,
    }
}

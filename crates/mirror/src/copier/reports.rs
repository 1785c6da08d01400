//! Tells the cluster how each partition is doing, so that it knows also after the command has died.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use tokio::time::{Instant, timeout};

use super::partition::{Copy, Phase};
use super::{Copier, Event};
use crate::Error;
use crate::survey::Standing;
use pilgrimage_api::v1::{MirrorReport, MirrorReports, MirrorState, PartitionReport};
use pilgrimage_client::ClientError;

const INTERVAL: Duration = Duration::from_secs(10);
/// After a start, a stop or a failed report, the next one follows this soon.
const SOON: Duration = Duration::from_secs(1);
/// The cluster counts the command as dead if it has not reported for this long.
const SILENCE_MS: u64 = 60_000;
/// An election, or a pause for a quota, is over sooner.
const LASTING_FAILURE: Duration = Duration::from_secs(30);
/// Kafka aborts a transaction after a minute by default.
const LASTING_TRANSACTION: Duration = Duration::from_secs(90);
const LAST_REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// The partitions of a topic that are sent with their cause, for each state.
const CAUSES: usize = 10;
/// A request ends after the topic with which it has about this many bytes.
const REQUEST_BYTES: usize = 128 * 1024;
const PARTITION_BYTES: usize = 100;

/// Sends one report at a time, so that none overtakes a later one.
#[derive(Default)]
pub(super) struct Reporter {
    /// None for a copier that does not report.
    due: Option<Instant>,
    sending: Option<LocalBoxFuture<'static, Result<(), ClientError>>>,
    /// The last refusal, which is told only once.
    refusal: Option<String>,
}

impl Reporter {
    pub(super) fn start(&mut self) {
        self.due = Some(Instant::now() + SOON);
    }

    pub(super) fn hurry(&mut self) {
        self.due = self.due.map(|due| due.min(Instant::now() + SOON));
    }

    /// Returns the outcome of the report under way, or none once the next is due. It is safe to cancel.
    pub(super) async fn next(&mut self) -> Option<Result<(), ClientError>> {
        match (&mut self.sending, self.due) {
            (Some(sending), _) => {
                let sent = sending.await;
                self.sending = None;
                Some(sent)
            }
            (None, Some(due)) => tokio::time::sleep_until(due).map(|()| None).await,
            (None, None) => std::future::pending().await,
        }
    }
}

impl Copier {
    pub(super) fn on_reporter(&mut self, sent: Option<Result<(), ClientError>>) {
        match sent {
            None if self.surveyed_at.is_none() => self.reporter.start(),
            None => {
                self.reporter.due = Some(Instant::now() + INTERVAL);
                self.reporter.sending = Some(self.send(Some(SILENCE_MS), None));
            }
            Some(Ok(())) => self.reporter.refusal = None,
            Some(Err(error)) if error.retryable() => self.reporter.hurry(),
            Some(Err(error)) => {
                let why = format!("the cluster does not know how the copy is doing: {error}");
                if self.reporter.refusal.replace(why.clone()).is_none() {
                    self.events.push(Event::Changed(why));
                }
            }
        }
    }

    /// Tells the cluster that the command ends, perhaps for this `failure`. If that fails, it finds out by the silence.
    pub async fn end(&mut self, failure: Option<&Error>) {
        let last = self.send(None, failure.map(ToString::to_string).as_deref());
        let earlier = self.reporter.sending.take();
        let both = async {
            futures_util::future::OptionFuture::from(earlier).await;
            last.await
        };
        let _ = timeout(LAST_REPORT_TIMEOUT, both).await;
    }

    fn send(
        &self,
        next_within_ms: Option<u64>,
        failure: Option<&str>,
    ) -> LocalBoxFuture<'static, Result<(), ClientError>> {
        let (mut requests, mut bytes) = (Vec::<Vec<_>>::new(), REQUEST_BYTES);
        for report in self
            .topics
            .keys()
            .filter_map(|topic| self.report(topic, failure))
        {
            if REQUEST_BYTES <= bytes {
                requests.push(Vec::new());
                bytes = 0;
            }
            let causes = report.partitions.iter().filter_map(|it| it.cause.as_ref());
            bytes +=
                causes.map(String::len).sum::<usize>() + PARTITION_BYTES * report.partitions.len();
            if let Some(request) = requests.last_mut() {
                request.push(report);
            }
        }
        let client = self.sides.client.clone();
        let sending = async move {
            for reports in requests {
                client
                    .report_mirrors(&MirrorReports {
                        reports,
                        next_within_ms,
                    })
                    .await?;
            }
            Ok(())
        };
        sending.boxed_local()
    }

    fn report(&self, name: &str, failure: Option<&str>) -> Option<MirrorReport> {
        let topic = self.topics.get(name)?;
        let whole = |state, why: &String| {
            let mirror = self.mirrors.get(name)?;
            let cause = Some(why.clone());
            let partition = PartitionReport {
                state,
                cause,
                ..PartitionReport::default()
            };
            Some((mirror, vec![partition; mirror.partitions as usize]))
        };
        let (mirror, mut partitions) = match &topic.standing {
            Standing::Mirrored(pair) => {
                let copies = topic.partitions.iter().filter_map(|id| self.copies.get(id));
                (
                    &pair.mirror,
                    copies.map(|it| self.partition_report(it)).collect(),
                )
            }
            Standing::Refused(why) => whole(MirrorState::Stopped, why)?,
            Standing::Unknown(why) => whole(MirrorState::Retrying, why)?,
            Standing::New | Standing::Moved(_) => return None,
        };
        let mut causes = [0; 2];
        for partition in &mut partitions {
            if let Some(failure) = failure.filter(|_| partition.state != MirrorState::Stopped) {
                (partition.state, partition.cause) = (MirrorState::Stopped, Some(failure.into()));
            }
            let count = &mut causes[usize::from(partition.state == MirrorState::Stopped)];
            *count += usize::from(partition.cause.is_some());
            partition.cause.take_if(|_| CAUSES < *count);
        }
        Some(MirrorReport {
            topic: name.into(),
            id: mirror.id.clone(),
            partitions,
            ..MirrorReport::default()
        })
    }

    fn partition_report(&self, copy: &Copy) -> PartitionReport {
        let failing = copy
            .failing
            .as_ref()
            .filter(|it| LASTING_FAILURE < it.0.elapsed());
        let is_held = copy
            .held_since
            .is_some_and(|it| LASTING_TRANSACTION < it.elapsed());
        let (state, cause) = match (&copy.phase, failing) {
            (Phase::Stopped(why), _) => (MirrorState::Stopped, Some(why.clone())),
            // While no survey succeeds, a partition is not tried again, and its own cause is out of date.
            (_, Some((_, why))) => (
                MirrorState::Retrying,
                Some(self.failing.as_ref().map_or(why, |it| &it.1).clone()),
            ),
            _ if is_held => {
                let why = format!(
                    "it waits at offset {} for a transaction that is still open at Kafka",
                    copy.origin_end
                );
                (MirrorState::Retrying, Some(why))
            }
            _ => (MirrorState::Copying, None),
        };
        PartitionReport {
            state,
            lag: copy.lag,
            idle_ms: copy
                .progressed_at
                .and_then(|it| it.elapsed().as_millis().try_into().ok()),
            cause,
        }
    }
}

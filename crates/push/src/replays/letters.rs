//! Settles the dead letters whose events a replay or a resend has delivered.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::ancestors::{Descendant, Takeover, has_contents};
use crate::{Definition, Endpoint, SubscriptionError, Subscriptions};
use pilgrimage_core::record::{Record, RecordId};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, Offset, Partition, TopicName};
use pilgrimage_messaging::GroupError;
use pilgrimage_messaging::definitions::Owned;
use pilgrimage_node::read_memory;

/// The bounds of the interval between passes over the letters, which grows with the duration of the replay.
const INTERVAL_MIN: Duration = Duration::from_millis(250);
const INTERVAL_MAX: Duration = Duration::from_secs(30);
/// How long the caller of a resend waits for its letters to be found.
const RESEND_TIMEOUT: Duration = Duration::from_secs(10);

/// Why the letters are read.
#[derive(Clone, Copy)]
enum Pass<'a> {
    Background,
    /// So many are about to be redriven.
    BeforeRedrive(usize),
    /// These are about to be redriven.
    Chosen(&'a [(Partition, Offset)]),
}

impl Subscriptions {
    /// Settles letters as a replay delivers their events. Returns when none waits for that.
    #[boxed]
    pub(crate) async fn follow_replay(self: &Arc<Self>, of: &Arc<Definition>) {
        let topic = of.dead_letter_topic();
        if topic.is_none_or(|name| self.node.find_topic(&name).is_none()) {
            return;
        }
        let began = Instant::now();
        loop {
            let mut lane = self.settling.enter().await;
            let pass_began = Instant::now();
            let pass = Box::pin(self.settle_replayed(of, Pass::Background));
            match lane.run_background(pass).await {
                Ok(false) => break,
                Ok(true) => {}
                Err(error) => {
                    tracing::debug!(subscription = %of.name, %error, "cannot settle dead letters; retrying");
                }
            }
            drop(lane);
            let interval = (began.elapsed() / 20).max(pass_began.elapsed() * 4);
            sleep(interval.clamp(INTERVAL_MIN, INTERVAL_MAX)).await;
        }
    }

    /// Keeps a redrive of `max` letters from copying the events that a replay has sent, or is about to send.
    #[boxed]
    pub(crate) async fn settle_before_redrive(self: &Arc<Self>, of: &Arc<Definition>, max: usize) {
        if let Err(error) = self.settle_replayed(of, Pass::BeforeRedrive(max)).await {
            tracing::warn!(subscription = %of.name, %error, "a redrive may repeat records that a replay has sent");
        }
    }

    /// Keeps a redrive of these letters from copying the events that a replay has sent, or is about to send. The caller
    /// must have checked the right to redrive them.
    #[boxed]
    pub async fn settle_chosen(
        self: &Arc<Self>,
        name: &GroupName,
        letters: &[(Partition, Offset)],
    ) -> Result<(), SubscriptionError> {
        let catalog = self.node.latest_catalog().await;
        let of = Arc::new(Definition::existing(&catalog, name)?);
        self.settle_replayed(&of, Pass::Chosen(letters)).await?;
        Ok(())
    }

    /// Returns whether another pass may settle more.
    async fn settle_replayed(
        self: &Arc<Self>,
        of: &Arc<Definition>,
        pass: Pass<'_>,
    ) -> Result<bool, SubscriptionError> {
        let report = self.queues.replay_report(&of.queue, Vec::new()).await?;
        if !report.has_replays {
            return Ok(false);
        }
        let Some(mut scan) = self.dead_letters.scan(&of.queue).await? else {
            return Ok(false);
        };
        if let Pass::Chosen(letters) = pass {
            scan.restrict_to(letters);
        }
        let endpoint = Endpoint::new(self, of)?;
        let (mut kept, mut is_waiting) = (0, false);
        while let Some(page) = scan.next_page().await? {
            let offsets = Vec::from_iter(page.iter().map(|it| it.offset));
            let letters = Vec::from_iter(page.into_iter().map(|it| Descendant {
                topic: it.topic,
                lineage: it.lineage,
                contents: it.contents,
                from_generation: it.generation.map_or(0, |died| died.saturating_add(1)),
                may_replace: false,
            }));
            let takeovers = self.takeovers(&endpoint, &letters).await?;
            // A later replay may have had another filter.
            if !of.is_current(&self.node.store().catalog()) {
                return Ok(true);
            }
            let mut settled = Vec::new();
            for (offset, takeover) in offsets.into_iter().zip(takeovers) {
                match (takeover, pass) {
                    (None, _) => kept += 1,
                    (Some(Takeover::Pending), Pass::Background) => is_waiting = true,
                    (Some(_), _) => settled.push(offset),
                }
            }
            scan.settle(settled).await?;
            read_memory::clear();
            if matches!(pass, Pass::BeforeRedrive(max) if max <= kept) {
                break;
            }
        }
        Ok(is_waiting)
    }

    /// Settles the letters of an event that the endpoint has just accepted. The resend has succeeded even if this fails.
    #[boxed]
    pub(crate) async fn settle_resent(
        &self,
        of: &Definition,
        topic: &TopicName,
        event: RecordId,
        record: &Record,
    ) {
        let settling = async {
            if let Some(mut scan) = self.dead_letters.scan(&of.queue).await? {
                while let Some(mut page) = scan.next_page().await? {
                    page.retain(|it| {
                        it.topic == *topic
                            && it.lineage.event == event
                            && has_contents(record, it.contents.as_ref())
                    });
                    let offsets = Vec::from_iter(page.iter().map(|it| it.offset));
                    scan.settle(offsets).await?;
                }
            }
            Ok::<(), GroupError>(())
        };
        if !matches!(timeout(RESEND_TIMEOUT, settling).await, Ok(Ok(()))) {
            tracing::warn!(subscription = %of.name, "the dead letter of a resent record may still be pending");
        }
    }
}

//! What subscriptions are doing: the counts of their queues, and the activity on the nodes that run them.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use super::Subscriptions;
use super::store::{Definition, Outage, PAUSED_AS_DOWN, PAUSED_AS_GONE};
use crate::webhook::conditions::EventTypes;
use pilgrimage_api::v1::{DeliveryAttempt, SubscriptionFilter};
use pilgrimage_core::health::{ConsumerKind, HealthState, Sample};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{GroupName, NodeId, Timestamp};
use pilgrimage_messaging::coordinators::runner_of;
use pilgrimage_messaging::queues::DescribeQueue;
use pilgrimage_messaging::{Listed, ListedQueue};
use pilgrimage_node::node::rpc::ask;

const RECENT_ATTEMPTS: usize = 20;
/// The seconds over which the rate is measured.
const RATE_SECONDS: i64 = 10;
/// How long a description waits for other nodes.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Queues that are described at once.
const AT_ONCE: usize = 32;
/// A shorter `Retry-After` is not worth a write to the metadata.
const LONG_HOLD_MS: i64 = 30_000;

/// What a subscription has done since it came to this node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Activity {
    pub is_probing: bool,
    /// Set if its queue is full, an outage uses up attempts, or it waits for the node's share or for its endpoint.
    #[serde(default)]
    pub warning: Option<String>,
    pub delivered: u64,
    pub failed: u64,
    pub last_error: Option<DeliveryAttempt>,
    /// Newest first.
    pub recent: VecDeque<DeliveryAttempt>,
    /// Accepted records by second since the epoch, newest first.
    seconds: VecDeque<(i64, u64)>,
    /// Since when it has waited for the node's connections or memory.
    #[serde(skip)]
    pub(crate) short_since: Option<Instant>,
    /// While it is probing, the time that counts towards `pause_after`, and how much of it is to be stored.
    #[serde(skip)]
    pub(crate) down_ms: u64,
    #[serde(skip)]
    pub(crate) stored_down_ms: u64,
    /// The end of the endpoint's `Retry-After`, and that of its last long one.
    #[serde(skip)]
    pub(crate) held_until: Option<Timestamp>,
    #[serde(skip)]
    pub(crate) long_held_until: Option<Timestamp>,
}

impl Activity {
    pub(super) fn at_start(of: &Definition) -> Self {
        Self {
            is_probing: of.is_down,
            down_ms: of.down_ms.unwrap_or(0),
            stored_down_ms: of.down_ms.unwrap_or(0),
            held_until: of.held_until,
            long_held_until: of.held_until,
            ..Self::default()
        }
    }

    pub(crate) fn outage(&self) -> Outage {
        Outage {
            is_down: self.is_probing,
            down_ms: self.is_probing.then_some(self.stored_down_ms),
            held_until: self.long_held_until,
        }
    }

    /// Takes in a `Retry-After` for the whole endpoint.
    pub(crate) fn hold(&mut self, now: Timestamp, wait: Duration) {
        let until = Timestamp(now.0 + wait.as_millis() as i64);
        self.held_until = self.held_until.max(Some(until));
        // The other requests in flight usually get the same header.
        if now.max(self.long_held_until.unwrap_or(now)).0 + LONG_HOLD_MS <= until.0 {
            self.long_held_until = Some(until);
        }
    }

    /// Forgets what a change of the definition has ended.
    pub(crate) fn follow(&mut self, before: &Definition, after: &Definition) {
        if before.probes != after.probes {
            (self.down_ms, self.stored_down_ms) = (0, 0);
        }
        if before.retries != after.retries {
            (self.held_until, self.long_held_until) = (None, None);
        }
    }

    pub fn record(&mut self, attempt: DeliveryAttempt) {
        if attempt.error.is_some() {
            self.failed += 1;
            self.last_error = Some(attempt.clone());
        } else {
            let records = u64::from(attempt.records);
            let second = (attempt.timestamp + attempt.duration_ms as i64) / 1000;
            self.delivered += records;
            match self.seconds.front_mut() {
                Some((newest, count)) if second <= *newest => *count += records,
                _ => self.seconds.push_front((second, records)),
            }
            self.seconds.truncate(RATE_SECONDS as usize);
        }
        self.recent.truncate(RECENT_ATTEMPTS - 1);
        self.recent.push_front(attempt);
    }

    /// Accepted records per second.
    fn rate(&self, now: Timestamp) -> f64 {
        let first = now.0 / 1000 - (RATE_SECONDS - 1);
        let counted = self.seconds.iter().filter(|(second, _)| first <= *second);
        let records: u64 = counted.map(|(_, count)| count).sum();
        (records as f64 * 1e4 / (now.0 - first * 1000) as f64).round() / 10.0
    }
}

/// A subscription that is assigned to this node.
pub(crate) struct Running {
    pub(crate) definition: Arc<Definition>,
    pub(crate) activity: watch::Sender<Activity>,
}

/// The subscriptions that run on a node, by their queues.
pub(crate) type Activities = BTreeMap<GroupName, Running>;

/// Returns the activity of those of these subscriptions that the node runs.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct DescribeActivity {
    queues: Vec<GroupName>,
    with_attempts: bool,
}

ask!(
    DescribeActivity,
    "/subscription/activity",
    Bulk,
    Vec<(GroupName, Activity)>
);

/// A subscription with as much of its state as could be learned.
pub struct SubscriptionStatus {
    pub definition: Definition,
    /// The URL without credentials and query. It has its path only if the caller may see that.
    pub url: String,
    /// None unless the caller may see it.
    pub filter: Option<SubscriptionFilter>,
    /// The default, unless the caller may see them.
    pub event_types: EventTypes,
    pub queue: Option<ListedQueue>,
    pub pending_dead_letters: Option<u64>,
    /// The node that runs it.
    pub node: Option<String>,
    pub activity: Activity,
    pub rate: f64,
    /// What the sender of the change that returned this may not expect.
    pub change_warning: Option<String>,
    /// The time of this description.
    pub at: Timestamp,
}

impl Subscriptions {
    pub(crate) fn publish_activities(&self, activities: Activities) {
        self.activities.store(Arc::new(activities));
    }

    /// Health samples of the subscriptions that run here.
    #[boxed]
    pub async fn samples(&self) -> Vec<(ConsumerKind, GroupName, Sample)> {
        let running = self.activities.load_full();
        let definitions = running.values().map(|it| (*it.definition).clone());
        let statuses = self.subscription_statuses(definitions.collect(), false);
        let statuses = statuses.await;
        let each = Vec::from_iter(statuses.into_iter().map(|it| Box::pin(self.sample(it))));
        stream::iter(each).buffer_unordered(AT_ONCE).collect().await
    }

    async fn sample(&self, status: SubscriptionStatus) -> (ConsumerKind, GroupName, Sample) {
        let of = status.definition;
        let partitions = status.queue.as_ref().map_or(&[][..], |it| &it.partitions);
        let settings = status.queue.is_some().then(|| of.queue_settings());
        if of.paused.is_some() {
            self.queues.check_full(&of.queue).await;
        }
        let mut sample = self
            .consumers
            .sample_queue(&of.queue, partitions, settings)
            .await;
        let last = self
            .activities
            .load()
            .get(&of.queue)
            .and_then(|it| it.activity.borrow().recent.front().cloned());
        sample.is_held_by_endpoint = match of.paused.as_deref() {
            Some(why) => matches!(why, PAUSED_AS_DOWN | PAUSED_AS_GONE),
            None => last.as_ref().is_some_and(|it| it.error.is_some()),
        };
        let is_retrying =
            last.is_some_and(|it| it.error.is_some() && it.attempt < of.settings.max_deliveries);
        sample.processing_ms = if is_retrying {
            0
        } else {
            of.settings.timeout_ms.into()
        };
        // The runner may hold a record until its key's rate allows the request.
        let rate = of.settings.fairness.key_rate;
        sample.processing_ms += rate.map_or(0, |it| it.interval().as_millis() as u64);
        for lane in &mut sample.lanes {
            lane.has_consumer = true;
            // A record that waits for its retry counts as delayed.
            if is_retrying && partitions.iter().any(|at| at.standing.counts.delayed != 0) {
                lane.backlog = lane.backlog.max(1);
            }
        }
        // Without a record to send, nothing shows whether the endpoint is still down, and nothing waits for it.
        let has_records = status.queue.is_none()
            || partitions.iter().any(|at| {
                let counts = &at.standing.counts;
                at.unseen() + counts.in_flight + counts.waiting + counts.delayed != 0
            });
        if of.paused.is_some() {
            sample.states.push(HealthState::Paused);
        } else if status.activity.is_probing && has_records {
            sample.failure_warning = status.activity.warning;
            sample.states.push(HealthState::Failing);
        } else if status.queue.is_none() {
            sample.states.push(HealthState::Unknown);
        }
        (ConsumerKind::Subscription, of.name, sample)
    }

    /// Serves [`DescribeActivity`]. It catches up first, so a pause has reached the runner when its caller hears of it.
    pub(crate) async fn serve_describe_activity(
        &self,
        request: DescribeActivity,
    ) -> Vec<(GroupName, Activity)> {
        self.node.latest_catalog().await;
        self.local_activities(request)
    }

    fn local_activities(&self, request: DescribeActivity) -> Vec<(GroupName, Activity)> {
        let all = self.activities.load();
        let with_attempts = request.with_attempts;
        let found = request.queues.into_iter().filter_map(|queue| {
            let running = all.get(&queue)?;
            let mut activity = running.activity.borrow().clone();
            activity.warning = self
                .queues
                .full
                .warning(&queue)
                .or_else(|| activity.outage_warning())
                .or_else(|| activity.shortage_warning())
                .or_else(|| activity.hold_warning(self.node.now()));
            if !with_attempts {
                activity.recent = VecDeque::new();
            }
            Some((queue, activity))
        });
        found.collect()
    }

    pub(super) async fn subscription_statuses(
        &self,
        definitions: Vec<Definition>,
        with_attempts: bool,
    ) -> Vec<SubscriptionStatus> {
        let (mut queues, mut activities) = tokio::join!(
            self.backing_queues(&definitions),
            self.activities(&definitions, with_attempts)
        );
        let described = Vec::from_iter(definitions.iter().filter_map(|it| {
            let partitions = &queues.get(&it.queue)?.partitions;
            Some((&it.queue, it.dead_letter_topic(), &partitions[..]))
        }));
        let names = Vec::from_iter(described.iter().map(|it| it.0.clone()));
        let pending = self.dead_letters.pending_counts(described).await;
        let pending = BTreeMap::from_iter(names.into_iter().zip(pending));
        let (at, view) = (self.node.now(), self.node.view());
        let statuses = definitions.into_iter().map(|definition| {
            let activity = activities
                .remove(&definition.queue)
                .unwrap_or_else(|| Activity::at_start(&definition));
            let runner =
                runner_of(&view, &definition.queue).filter(|_| definition.paused.is_none());
            SubscriptionStatus {
                url: definition.origin(),
                filter: None,
                event_types: EventTypes::default(),
                change_warning: None,
                queue: queues.remove(&definition.queue),
                pending_dead_letters: pending.get(&definition.queue).copied().flatten(),
                node: runner.map(|node| self.node.name_of(node)),
                rate: activity.rate(at),
                activity,
                definition,
                at,
            }
        });
        statuses.collect()
    }

    /// These queues, by the node that runs their subscription.
    pub(super) fn by_runner<'a>(
        &self,
        queues: impl Iterator<Item = &'a GroupName>,
    ) -> BTreeMap<NodeId, Vec<GroupName>> {
        let (view, mut by_node) = (self.node.view(), BTreeMap::<_, Vec<_>>::new());
        for queue in queues {
            if let Some(node) = runner_of(&view, queue) {
                by_node.entry(node).or_default().push(queue.clone());
            }
        }
        by_node
    }

    pub(super) async fn activities(
        &self,
        definitions: &[Definition],
        with_attempts: bool,
    ) -> BTreeMap<GroupName, Activity> {
        let by_node = self.by_runner(definitions.iter().map(|it| &it.queue));
        let each = by_node.into_iter().map(|(node, queues)| async move {
            let request = DescribeActivity {
                queues,
                with_attempts,
            };
            if node == self.node.id() {
                return Some(self.local_activities(request));
            }
            let response = self.node.peering().ask(node, &request, &[]);
            Some(
                timeout(tuning::deadline(DESCRIBE_TIMEOUT), response)
                    .await
                    .ok()?
                    .ok()?
                    .0,
            )
        });
        join_all(each)
            .await
            .into_iter()
            .flatten()
            .flatten()
            .collect()
    }

    async fn backing_queues(&self, definitions: &[Definition]) -> BTreeMap<GroupName, ListedQueue> {
        let deadline = Instant::now() + tuning::deadline(DESCRIBE_TIMEOUT);
        let mut each = Vec::new();
        for Definition { queue, .. } in definitions {
            each.push(async move {
                let described = self
                    .coordinators
                    .request(queue, DescribeQueue(queue.clone()));
                let (_, standings) = timeout_at(deadline, described).await.ok()?.ok()?;
                Some((queue.clone(), standings))
            });
        }
        let described: Vec<_> = stream::iter(each).buffered(AT_ONCE).collect().await;
        let listed = Listed {
            all: described.into_iter().flatten().collect(),
            missing: None,
            more: false,
        };
        let by_node = self.by_runner(listed.all.iter().map(|(queue, _)| queue));
        let listed = self
            .consumers
            .with_bounds_less(listed, self.excluded(by_node));
        let queues = listed.await.all.into_iter();
        queues.map(|queue| (queue.name.clone(), queue)).collect()
    }
}

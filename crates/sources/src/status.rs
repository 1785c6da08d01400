//! Gathers the activity of all nodes, and finds the sources that cannot store events.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::activity::{Activity, RefusedEvent};
use crate::hook::gate;
use crate::ids::{BATCH, RETENTION_MS, entry_key};
use crate::store::{self, Definition};
use crate::{SourceError, Sources};
use pilgrimage_core::auth::Operation;
use pilgrimage_core::health::{ConsumerKind, HealthState, Sample};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::GroupName;
use pilgrimage_messaging::gate::Metering;
use pilgrimage_node::node::TopicError;
use pilgrimage_node::node::rpc::ask;

const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// Most refused events of a description.
const REFUSED_EVENTS: usize = 1_000;

/// Request: a node's activity of the sources with these names and ids, in this order.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReadActivity {
    sources: Vec<(GroupName, u64)>,
    with_refusals: bool,
}

ask!(ReadActivity, "/sources/activity", Bulk, Vec<Activity>);

impl Sources {
    pub(crate) async fn activity_here(&self, request: &ReadActivity) -> Vec<Activity> {
        let mut all = Vec::new();
        for (name, id) in &request.sources {
            let mut activity = self.table.activity(&self.node, name.as_str(), *id);
            if request.with_refusals {
                activity.refused_events = self.refused.of(*id).await;
            } else {
                activity.refusals = Vec::new();
            }
            all.push(activity);
        }
        all
    }

    /// The activity of each source on all live nodes, and the nodes that did not respond.
    #[boxed]
    pub(crate) async fn activity(
        &self,
        of: &[Definition],
        with_refusals: bool,
    ) -> (Vec<Activity>, Vec<String>) {
        let sources = Vec::from_iter(of.iter().map(|it| (it.name.clone(), it.id)));
        let request = &ReadActivity {
            sources,
            with_refusals,
        };
        let (view, mut requests) = (self.node.view(), Vec::new());
        for node in view.nodes() {
            let peer = node.id;
            if !of.is_empty() && node.status.is_live() && peer != self.node.id() {
                requests.push(async move {
                    (
                        peer,
                        timeout(
                            tuning::deadline(PEER_TIMEOUT),
                            self.node.peering().ask(peer, request, &[]),
                        )
                        .await,
                    )
                });
            }
        }
        let (mut all, mut missing) = (self.activity_here(request).await, Vec::new());
        for (peer, response) in join_all(requests).await {
            match response {
                Ok(Ok((theirs, _))) => all
                    .iter_mut()
                    .zip(theirs)
                    .for_each(|(sum, it)| sum.merge(it)),
                _ => missing.push(self.node.name_of(peer)),
            }
        }
        (all, missing)
    }

    /// Keeps the last refusal of each event that is not known to be stored by now, newest first.
    #[boxed]
    pub(crate) async fn keep_unstored(&self, of: &Definition, events: &mut Vec<RefusedEvent>) {
        let (since, mut keys) = (self.node.now().0 - RETENTION_MS as i64, BTreeSet::new());
        events.sort_by_key(|it| Reverse(it.refusal.timestamp));
        events.retain(|it| {
            since < it.refusal.timestamp && it.key.clone().is_none_or(|key| keys.insert(key))
        });
        let (keys, mut stored) = (Vec::from_iter(keys), BTreeSet::new());
        let look_up = async {
            let topic = self.node.find_topic(&of.topic)?;
            for keys in keys.chunks(BATCH) {
                let sought = Vec::from_iter(keys.iter().map(|it| entry_key(topic.entry.id, it)));
                let entries = self.ids.get_all(&sought).await.ok()?;
                for (key, entry) in keys.iter().zip(entries) {
                    if entry.is_some_and(|it| it.is_stored(&topic)) {
                        stored.insert(key);
                    }
                }
            }
            Some(())
        };
        let _ = timeout(tuning::deadline(PEER_TIMEOUT), look_up).await;
        events.retain(|it| it.key.as_ref().is_none_or(|key| !stored.contains(key)));
        events.truncate(REFUSED_EVENTS);
    }

    /// Why the owner may no longer write for the source.
    pub(crate) fn denial(&self, of: &Definition) -> Option<SourceError> {
        let checked = gate(self, of)?.check(Operation::Write, [&of.topic], Metering::Exempt);
        checked.err().map(SourceError::Auth)
    }

    /// The error that every event would get now.
    pub(crate) fn obstacle(&self, of: &Definition) -> Option<SourceError> {
        if self.node.view().topic(&of.topic).is_none() {
            return Some(TopicError::NotFound(of.topic.clone()).into());
        }
        self.denial(of)
    }

    fn problem(&self, name: &str) -> Option<HealthState> {
        let source = match self.table.load(&self.node, name) {
            Ok(Some(source)) => source,
            other => return other.is_err().then_some(HealthState::Failing),
        };
        let (of, now) = (&source.definition, self.node.now());
        let has_loss = source.activity().recent_loss(of.saved_at, now).is_some();
        if has_loss || self.obstacle(of).is_some() {
            return Some(HealthState::Failing);
        }
        // Anyone can send wrong signatures, so these must not raise an alarm.
        source
            .activity()
            .is_doubtful(now)
            .then_some(HealthState::Unknown)
    }

    /// Strangers may reach this node while the provider reaches only others.
    async fn learn_of_verified_requests(&self) {
        let (mut doubtful, now) = (self.table.all(), self.node.now());
        doubtful.retain(|it| it.activity().is_doubtful(now));
        let definitions = Vec::from_iter(doubtful.iter().map(|it| it.definition.clone()));
        let (activities, _) = self.activity(&definitions, false).await;
        for (source, all) in doubtful.iter().zip(activities) {
            if let Some(at) = all.verified_at {
                source.activity().verify(at);
            }
        }
    }

    /// Health samples of all sources, as this node sees them.
    #[boxed]
    pub async fn samples(&self) -> Vec<(ConsumerKind, GroupName, Sample)> {
        self.learn_of_verified_requests().await;
        let catalog = self.node.store().catalog();
        let all = store::names(&catalog).filter_map(|name| {
            let sample = Sample {
                states: Vec::from_iter(self.problem(name)),
                ..Sample::default()
            };
            Some((
                ConsumerKind::Source,
                name.parse::<GroupName>().ok()?,
                sample,
            ))
        });
        all.collect()
    }
}

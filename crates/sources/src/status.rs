//! Gathers the activity of all nodes, and finds the sources that cannot store events.

use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::activity::Activity;
use crate::hook::gate;
use crate::store::{self, Definition};
use crate::{SourceError, Sources};
use pilgrimage_core::auth::Operation;
use pilgrimage_core::health::{ConsumerKind, HealthState, Sample};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::GroupName;
use pilgrimage_messaging::gate::Metering;
use pilgrimage_node::node::TopicError;
use pilgrimage_node::node::rpc::ask;

const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// Request: a node's activity of the sources with these names and ids, in this order.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReadActivity {
    sources: Vec<(GroupName, u64)>,
    with_refusals: bool,
}

ask!(ReadActivity, "/sources/activity", Bulk, Vec<Activity>);

impl Sources {
    pub(crate) fn activity_here(&self, request: &ReadActivity) -> Vec<Activity> {
        let mut all = Vec::new();
        for (name, id) in &request.sources {
            let mut activity = self.table.activity(name.as_str(), *id);
            if !request.with_refusals {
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
            // Only a stored source shows that the cluster level allows the request.
            if !of.is_empty() && node.status.is_live() && peer != self.node.id() {
                requests.push(async move {
                    (
                        peer,
                        timeout(PEER_TIMEOUT, self.node.peering().ask(peer, request, &[])).await,
                    )
                });
            }
        }
        let (mut all, mut missing) = (self.activity_here(request), Vec::new());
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

    fn is_failing(&self, name: &str) -> bool {
        let source = match self.table.load(&self.node, name) {
            Ok(Some(source)) => source,
            other => return other.is_err(),
        };
        let (of, now) = (&source.definition, self.node.now());
        let has_loss = source.activity().recent_loss(of.saved_at, now).is_some();
        has_loss || self.obstacle(of).is_some()
    }

    /// Health samples of all sources, as this node sees them.
    pub fn samples(&self) -> Vec<(ConsumerKind, GroupName, Sample)> {
        let catalog = self.node.store().catalog();
        let all = store::names(&catalog).filter_map(|name| {
            let sample = Sample {
                states: Vec::from_iter(self.is_failing(name).then_some(HealthState::Failing)),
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

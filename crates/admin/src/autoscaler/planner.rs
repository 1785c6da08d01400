//! Samples the load, and stores the steps that the decisions call for.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use tokio::time::Instant;

use super::control::{Autoscaler, POLL_INTERVAL, wait_for};
use super::{Leaving, Phase, Reading, State, Step};
use crate::ClusterError;
use pilgrimage_api::v1::{AutoscalerLoad, AutoscalerPoint};
use pilgrimage_core::scaling::{Decision, Growth, Hold, Millis, Policy, Sample, Trend};
use pilgrimage_core::types::{Timestamp, TopicPatch};

/// What the planner remembers under one policy. The next controller starts without it, and waits out the delays.
struct Memory {
    began: Instant,
    trend: Trend,
    growth: Growth,
    /// The holds that were logged since the last step: each kind is logged once.
    logged: BTreeSet<Hold>,
}

impl Memory {
    fn now(&self) -> Millis {
        self.began.elapsed().as_millis() as Millis
    }
}

impl Autoscaler {
    pub(super) async fn plan(&self) -> Infallible {
        loop {
            let state = self.state();
            let Some(policy) = state.active_policy() else {
                log_error(self.cancel(&state, "the autoscaler was disabled").await);
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            };
            let changed = || (self.state().policy != state.policy).then_some(());
            tokio::select! {
                () = wait_for(changed) => {}
                never = self.follow(&policy) => match never {},
            }
        }
    }

    async fn follow(&self, policy: &Policy) -> Infallible {
        let mut memory = Memory {
            began: Instant::now(),
            trend: Trend::new(0),
            growth: Growth::default(),
            logged: BTreeSet::new(),
        };
        // This starts the nodes' measurements.
        self.autoscaling.sample_load(None).await;
        let mut pause = 2 * POLL_INTERVAL;
        loop {
            tokio::time::sleep(pause).await;
            pause = Duration::from_millis(policy.sample_interval());
            log_error(self.evaluate(policy, &mut memory).await);
        }
    }

    async fn evaluate(&self, policy: &Policy, memory: &mut Memory) -> Result<(), ClusterError> {
        let state = self.state();
        let leaving = state.step.as_ref().and_then(|step| step.phase.leaving());
        let mut sample = self
            .autoscaling
            .sample_load(leaving.map(|node| node.id))
            .await;
        sample.shared_disk = self.provider.shares_disk();
        let now = memory.now();
        let mut decision = memory.trend.decide(policy, &sample, now);
        let acted = match &state.step {
            None => self.act(&state, &sample, &mut decision, memory).await,
            Some(step) => {
                memory.logged.clear();
                let needed = why_needed(&sample, &decision);
                decision = Decision {
                    desired: step.desired,
                    reason: step.reason.clone(),
                    hold: None,
                };
                match needed {
                    Some(why) => self.cancel(&state, &why).await,
                    None => Ok(()),
                }
            }
        };
        let reading = self.reading(&state, &sample, decision);
        self.autoscaling.share_reading(reading).await;
        acted?;
        self.grow_topics(policy, &sample, memory).await
    }

    /// Begins the step that `decision` calls for. Turns it into a hold if the provider cannot stop a node.
    async fn act(
        &self,
        seen: &State,
        sample: &Sample,
        decision: &mut Decision,
        memory: &mut Memory,
    ) -> Result<(), ClusterError> {
        if seen.is_backing_off(self.autoscaling.wall_clock()) {
            return Ok(());
        }
        let nodes = sample.nodes;
        if nodes < decision.desired {
            return self.begin(seen, Phase::Starting, nodes, decision).await;
        }
        if decision.desired < nodes {
            match self.next_to_leave().await {
                Ok(Ok(node)) => {
                    let phase = Phase::Draining(node);
                    return self.begin(seen, phase, nodes, decision).await;
                }
                Ok(Err((hold, obstacle))) => {
                    decision.reason = format!("{}, but {obstacle}", decision.reason);
                    (decision.desired, decision.hold) = (nodes, Some(hold));
                }
                Err(error) => {
                    let fail = |state: &mut State, now| state.fail(now, nodes, &error);
                    return self.edit_unless_changed(seen, fail).await;
                }
            }
        }
        let is_news = decision.hold.is_some_and(|hold| memory.logged.insert(hold));
        if !is_news && seen.failure.is_none() {
            return Ok(());
        }
        self.edit_unless_changed(seen, |state, now| {
            state.failure = None;
            if is_news {
                state.log(now, "hold", (nodes, nodes), &decision.reason);
            }
        })
        .await
    }

    /// The node that the provider would stop, or why there is none. The outer error is the provider's.
    async fn next_to_leave(&self) -> Result<Result<Leaving, (Hold, String)>, String> {
        let members = self.autoscaling.cluster_members();
        let provider = self.provider.name();
        let provided = self.provided(&members).await?;
        let [_, .., name] = provided.as_slice() else {
            let why = format!("the {provider} provider can stop none of them");
            return Ok(Err((Hold::Unsafe, why)));
        };
        let member = members.into_iter().find(|node| node.name == *name);
        let leaving = member.map(|node| Leaving {
            id: node.id,
            name: node.name,
        });
        // This lasts until an operator acts, so it must show in the cluster's health.
        let why = format!(
            "the {provider} provider would stop {name}, which has not joined; start or remove it by hand"
        );
        Ok(leaving.ok_or((Hold::Futile, why)))
    }

    async fn begin(
        &self,
        seen: &State,
        phase: Phase,
        nodes: u32,
        decision: &Decision,
    ) -> Result<(), ClusterError> {
        let (action, to) = match phase {
            Phase::Starting => ("scale_out", decision.desired),
            _ => ("scale_in", nodes - 1),
        };
        self.edit_unless_changed(seen, |state, now| {
            // A retry is not a new decision.
            let mut decided = state.decisions.iter().filter(|d| d.action != "fail");
            let last = decided.next().map(|last| (last.action.as_str(), last.to));
            if state.failure.is_none() || last != Some((action, to)) {
                state.log(now, action, (nodes, to), &decision.reason);
            }
            if phase != Phase::Starting {
                // The provider has just responded.
                state.failure = None;
            }
            state.step = Some(Step {
                phase: phase.clone(),
                to,
                desired: decision.desired,
                reason: decision.reason.clone(),
                since: now,
            });
        })
        .await
    }

    /// Keeps the node that a step is removing, unless the provider may be stopping it right now.
    async fn cancel(&self, seen: &State, why: &str) -> Result<(), ClusterError> {
        let Some(step) = &seen.step else {
            return Ok(());
        };
        let node = match &step.phase {
            Phase::Draining(node) => node,
            Phase::Stopping(node) if self.has_survived_stop(seen, node) => node,
            _ => return Ok(()),
        };
        self.edit_unless_changed(seen, |state, now| {
            state.log(now, "cancel", (step.to + 1, step.to + 1), why);
            state.failure = None;
            state.step = Some(Step {
                phase: Phase::Cancelling(node.clone()),
                to: step.to + 1,
                desired: step.to + 1,
                reason: why.to_owned(),
                since: now,
            });
        })
        .await
    }

    /// Edits the state if the decision still rests on it.
    async fn edit_unless_changed(
        &self,
        seen: &State,
        edit: impl Fn(&mut State, Timestamp),
    ) -> Result<(), ClusterError> {
        let edited = self.autoscaling.edit_autoscaler(|state, now| {
            if state == seen {
                edit(state, now);
            }
        });
        edited.await
    }

    async fn grow_topics(
        &self,
        policy: &Policy,
        sample: &Sample,
        memory: &mut Memory,
    ) -> Result<(), ClusterError> {
        let busy: BTreeSet<_> = sample.busiest.iter().map(|load| &load.topic).collect();
        let (topics, now) = (self.autoscaling.growable(busy.into_iter()), memory.now());
        for grow in memory.growth.decide(policy, &topics, &sample.busiest, now) {
            let patch = TopicPatch {
                partitions: Some(grow.to),
                ..TopicPatch::default()
            };
            if let Err(error) = self.topics.alter_topic(&grow.topic, &patch).await {
                tracing::warn!(topic = %grow.topic, %error, "the autoscaler cannot add partitions");
                continue;
            }
            let log = |state: &mut State, now| {
                state.log(now, "grow_partitions", (grow.from, grow.to), &grow.reason);
            };
            self.autoscaling.edit_autoscaler(log).await?;
        }
        Ok(())
    }

    fn reading(&self, state: &State, sample: &Sample, decision: Decision) -> Reading {
        Reading {
            point: AutoscalerPoint {
                at: self.autoscaling.wall_clock().rfc3339(),
                nodes: self.autoscaling.node_count(state.step.as_ref()),
                desired: decision.desired,
                load: AutoscalerLoad {
                    cpu: sample.mean(|node| node.cpu),
                    bytes_in_per_second: sample.mean(|node| node.bytes_in).round(),
                    disk: sample.disk_share(),
                    reporting: sample.loads.len() as u32,
                },
                target: state.policy.target,
            },
            provider: self.provider.name().to_owned(),
            reason: decision.reason,
            is_stuck: matches!(decision.hold, Some(Hold::AtMaximum | Hold::Futile)),
        }
    }
}

/// Why the nodes of `sample`, which leaves out the draining one, are too few.
fn why_needed(sample: &Sample, decision: &Decision) -> Option<String> {
    match &sample.floor {
        _ if sample.nodes < decision.desired => Some(decision.reason.clone()),
        Some((floor, topic)) if sample.nodes < *floor => {
            Some(format!("topic {topic} needs {floor} replicas"))
        }
        _ => None,
    }
}

/// A lost edit is decided again with the next sample.
fn log_error(result: Result<(), ClusterError>) {
    if let Err(error) = result {
        tracing::warn!(%error, "the autoscaler cannot store its decision");
    }
}

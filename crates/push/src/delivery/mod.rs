//! Push delivery: one task for each subscription that this node is assigned.
//!
//! The locks of a subscription's queue, not this assignment, keep two nodes from sending one record at the same time.

mod attempts;
mod batching;
mod downtime;
mod holding;
mod key_gate;
mod next_permit;
mod renewal;
mod runner;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use self::runner::Runner;
use super::Subscriptions;
use crate::status::Running;
use crate::{Activity, Assignment, Definition, Definitions, SubscriptionError};
use pilgrimage_core::tasks::{Tasks, boxed, wait_while_held};
use pilgrimage_core::tuning;
use pilgrimage_core::types::GroupName;
use pilgrimage_messaging::queues::routing::Router;

/// How often the assignments are checked for what wakes no watcher: expired API keys and encryption. Idle
/// connections are closed, and free memory is measured, as often.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How often the queues of deleted subscriptions, and filters that are no longer needed, are looked for.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// The least time between storing the end of an outage and the start of the next.
const OUTAGE_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_BACKOFF: Duration = Duration::from_millis(500);

/// One state of a subscription's assignment.
#[derive(Clone)]
struct Version {
    definition: Arc<Definition>,
    needs_upkeep: bool,
    /// Cancelled once there is a later version, or the task is to stop.
    ended: CancellationToken,
}

/// The task of one subscription.
struct Task {
    version: watch::Sender<Version>,
    stop: CancellationToken,
    activity: watch::Sender<Activity>,
}

impl Task {
    fn spawn(
        subscriptions: &Arc<Subscriptions>,
        assignment: Assignment,
        tasks: &Tasks,
        stop: CancellationToken,
    ) -> Self {
        let definition = assignment.definition;
        let activity = watch::Sender::new(Activity::at_start(&definition));
        let (version, versions) = watch::channel(Version {
            definition: definition.clone(),
            needs_upkeep: assignment.needs_upkeep,
            ended: stop.child_token(),
        });
        let task = Self {
            version,
            stop: stop.clone(),
            activity: activity.clone(),
        };
        let subscriptions = subscriptions.clone();
        tasks.spawn("subscription", async move {
            tokio::join!(
                store_outages(&subscriptions, &definition, activity.subscribe(), &stop),
                settle_letters(&subscriptions, versions.clone(), &stop),
                serve(&subscriptions, versions, &activity, &stop),
            );
        });
        task
    }

    /// Passes the assignment on if it has changed, and returns whether it has.
    fn update(&self, assignment: Assignment) -> bool {
        let Assignment {
            definition,
            needs_upkeep,
        } = assignment;
        let is_same = {
            let known = self.version.borrow();
            (known.definition.revision, known.needs_upkeep) == (definition.revision, needs_upkeep)
        };
        if !is_same {
            let next = Version {
                definition,
                needs_upkeep,
                ended: self.stop.child_token(),
            };
            self.version.send_replace(next).ended.cancel();
        }
        !is_same
    }
}

/// Runs this node's subscriptions in `tasks` until `stop`.
#[boxed]
pub async fn run(subscriptions: Arc<Subscriptions>, tasks: Tasks, stop: CancellationToken) {
    let router = Router::spawn(subscriptions.queues.clone(), &tasks);
    subscriptions.router.store(Some(Arc::new(router)));
    subscriptions.history.start(&tasks, &stop);
    let sweep = async {
        let mut definitions = Definitions::default();
        loop {
            sleep(tuning::interval(SWEEP_INTERVAL)).await;
            wait_while_held("push-sweeps").await;
            subscriptions.delete_orphaned_queues().await;
            subscriptions.prune_earlier_filters(&mut definitions).await;
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = supervise(&subscriptions, &tasks, &stop) => {}
        () = sweep => {}
    }
    // The router and the writer of the history end with the last runner.
    subscriptions.router.store(None);
    subscriptions.history.recorder.store(None);
}

async fn supervise(subscriptions: &Arc<Subscriptions>, tasks: &Tasks, stop: &CancellationToken) {
    let (mut changes, mut definitions) =
        (subscriptions.assignment_changes(), Definitions::default());
    let mut running = BTreeMap::<GroupName, Task>::new();
    loop {
        changes.mark_unchanged();
        subscriptions.sender.close_expired_connections();
        subscriptions.sender.capacity.measure_free_memory();
        let assigned = subscriptions.assignments(&mut definitions);
        let mut is_changed = false;
        running.retain(|queue, task| {
            let stays = assigned.contains_key(queue);
            if !stays {
                task.stop.cancel();
                is_changed = true;
            }
            stays
        });
        for (queue, assignment) in assigned {
            if let Some(task) = running.get(&queue) {
                is_changed |= task.update(assignment);
            } else {
                let task = Task::spawn(subscriptions, assignment, tasks, stop.child_token());
                running.insert(queue, task);
                is_changed = true;
            }
        }
        if is_changed {
            let all = running.iter();
            let all = all.map(|(queue, task)| {
                (
                    queue.clone(),
                    Running {
                        definition: task.version.borrow().definition.clone(),
                        activity: task.activity.clone(),
                    },
                )
            });
            subscriptions.publish_activities(all.collect());
        }
        if let Ok(Err(_)) = tokio::time::timeout(CHECK_INTERVAL, changes.changed()).await {
            return;
        }
    }
}

/// Keeps the outage in the stored definition in line with the runner, until `stop`.
async fn store_outages(
    subscriptions: &Subscriptions,
    of: &Definition,
    mut activity: watch::Receiver<Activity>,
    stop: &CancellationToken,
) -> Option<()> {
    let mut stored = Activity::at_start(of).outage();
    loop {
        let changed = activity.wait_for(|it| it.outage() != stored);
        let outage = stop.run_until_cancelled(changed).await?.ok()?.outage();
        retry(&of.name, stop, || subscriptions.store_outage(of, outage)).await?;
        if std::mem::replace(&mut stored, outage).is_down && !outage.is_down {
            stop.run_until_cancelled(sleep(OUTAGE_INTERVAL)).await?;
        }
    }
}

/// Settles the letters of replayed records until `stop`. Each replay makes a new version.
async fn settle_letters(
    subscriptions: &Arc<Subscriptions>,
    versions: watch::Receiver<Version>,
    stop: &CancellationToken,
) {
    while !stop.is_cancelled() {
        let Version {
            definition, ended, ..
        } = versions.borrow().clone();
        ended
            .run_until_cancelled(subscriptions.follow_replay(&definition))
            .await;
        ended.cancelled().await;
    }
}

/// Delivers until `stop`. One runner outlasts all changes but a pause, and with it its requests and its locks.
async fn serve(
    subscriptions: &Arc<Subscriptions>,
    versions: watch::Receiver<Version>,
    activity: &watch::Sender<Activity>,
    stop: &CancellationToken,
) {
    let mut runner = None::<Box<Runner>>;
    let mut before = versions.borrow().definition.clone();
    while !stop.is_cancelled() {
        let Version {
            definition, ended, ..
        } = versions.borrow().clone();
        activity.send_modify(|it| it.follow(&before, &definition));
        before = definition.clone();
        let prepare = || subscriptions.prepare_subscription(&definition);
        let preparing = Box::pin(retry(&definition.name, &ended, prepare));
        let prepared = match &mut runner {
            Some(runner) => Box::pin(runner.wait_for(preparing)).await,
            None => preparing.await,
        };
        let mut pause_reason = None;
        match prepared {
            // The version has ended meanwhile.
            None => continue,
            Some(None) => {}
            Some(Some(endpoint)) => {
                let holder = endpoint.target.holder.clone();
                let running = match runner.take() {
                    Some(mut running) => {
                        running.reconfigure(endpoint);
                        running
                    }
                    None => Box::new(Runner::new(subscriptions, endpoint, activity.clone())),
                };
                pause_reason = holder.scope(runner.insert(running).run(&ended)).await;
                if pause_reason.is_none() {
                    continue;
                }
            }
        }
        finish_if_answered(&mut runner).await;
        let pausing = async {
            if let Some(reason) = pause_reason {
                let pause = || subscriptions.suspend_subscription(&definition, reason);
                retry(&definition.name, &ended, pause).await;
            }
        };
        let draining = async {
            if let Some(running) = &mut runner {
                Box::pin(running.drain(&ended)).await;
            }
            finish_if_answered(&mut runner).await;
        };
        tokio::join!(pausing, draining);
        if definition.paused.is_some() && runner.is_none() {
            let skipping = Box::pin(subscriptions.skip_while_paused(&definition));
            ended.run_until_cancelled(skipping).await;
        }
        ended.cancelled().await;
    }
    if let Some(runner) = runner {
        Box::pin(runner.finish()).await;
    }
}

/// Ends the runner of a paused subscription, unless the next one could then overtake a key's unanswered request.
async fn finish_if_answered(runner: &mut Option<Box<Runner>>) {
    if let Some(runner) = runner.take_if(|it| !it.has_keys_in_flight()) {
        Box::pin(runner.finish()).await;
    }
}

/// Repeats `work` until it succeeds; none if the task is stopped first.
async fn retry<T, F>(name: &GroupName, stop: &CancellationToken, work: impl Fn() -> F) -> Option<T>
where
    F: Future<Output = Result<T, SubscriptionError>>,
{
    let mut failures = 0_u64;
    loop {
        // Boxed, so that an idle subscription's task stays small.
        match stop.run_until_cancelled(Box::pin(work())).await? {
            Ok(done) => return Some(done),
            // One failure is usual while a coordinator moves.
            Err(error) if failures == 2 => {
                tracing::warn!(subscription = %name, %error, "a subscription is not delivering; retrying");
            }
            Err(_) => {}
        }
        failures += 1;
        stop.run_until_cancelled(sleep(RETRY_BACKOFF)).await?;
    }
}

//! Push delivery: one task for each subscription that this node is assigned.
//!
//! The locks of a subscription's queue, not this assignment, keep two nodes from sending one record at the same time.

mod attempts;
mod batching;
mod holding;
mod next_permit;
mod runner;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::runner::Runner;
use super::Subscriptions;
use crate::status::Running;
use crate::{Activity, Assignment, Definition, Definitions, SubscriptionError};
use pilgrimage_core::tasks::{Tasks, boxed};
use pilgrimage_core::tuning;
use pilgrimage_core::types::GroupName;
use pilgrimage_messaging::queues::routing::Router;

/// How often the assignments are checked for what wakes no watcher: expired API keys and encryption. Idle
/// connections are closed as often.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How often the queues of deleted subscriptions, and filters that are no longer needed, are looked for.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// The least time between storing the end of an outage and the start of the next.
const OUTAGE_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_BACKOFF: Duration = Duration::from_millis(500);

/// The task of one subscription.
struct Task {
    /// The revision and `needs_upkeep` of its assignment. A change of either restarts it.
    version: (Uuid, bool),
    definition: Arc<Definition>,
    stop: CancellationToken,
    ended: CancellationToken,
    activity: watch::Sender<Activity>,
}

/// Runs this node's subscriptions in `tasks` until `stop`.
#[boxed]
pub async fn run(subscriptions: Arc<Subscriptions>, tasks: Tasks, stop: CancellationToken) {
    let router = Router::spawn(subscriptions.queues.clone(), &tasks);
    subscriptions.router.store(Some(Arc::new(router)));
    let sweep = async {
        let mut definitions = Definitions::default();
        loop {
            sleep(tuning::interval(SWEEP_INTERVAL)).await;
            subscriptions.delete_orphaned_queues().await;
            subscriptions.prune_earlier_filters(&mut definitions).await;
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = supervise(&subscriptions, &tasks, &stop) => {}
        () = sweep => {}
    }
    // The router ends with the last runner.
    subscriptions.router.store(None);
}

async fn supervise(subscriptions: &Arc<Subscriptions>, tasks: &Tasks, stop: &CancellationToken) {
    let (mut changes, mut definitions) =
        (subscriptions.assignment_changes(), Definitions::default());
    let mut running = BTreeMap::<GroupName, Task>::new();
    loop {
        changes.mark_unchanged();
        subscriptions.sender.close_expired_connections();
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
            let Assignment {
                definition,
                needs_upkeep,
            } = assignment;
            let version = (definition.revision, needs_upkeep);
            if running
                .get(&queue)
                .is_some_and(|task| task.version == version)
            {
                continue;
            }
            let (previous, activity) = match running.remove(&queue) {
                Some(task) => {
                    task.stop.cancel();
                    (Some(task.ended), task.activity)
                }
                None => (None, watch::Sender::new(Activity::at_start(&definition))),
            };
            let task = Task {
                version,
                definition: definition.clone(),
                stop: stop.child_token(),
                ended: CancellationToken::new(),
                activity: activity.clone(),
            };
            let (subscriptions, stop, ended) =
                (subscriptions.clone(), task.stop.clone(), task.ended.clone());
            tasks.spawn("subscription", async move {
                let _ended = ended.drop_guard();
                if let Some(previous) = previous {
                    previous.cancelled().await;
                }
                tokio::join!(
                    store_outages(&subscriptions, &definition, activity.subscribe(), &stop),
                    serve(
                        subscriptions.clone(),
                        definition.clone(),
                        activity,
                        stop.clone()
                    ),
                );
            });
            running.insert(queue, task);
            is_changed = true;
        }
        if is_changed {
            let all = running.iter();
            let all = all.map(|(queue, task)| {
                (
                    queue.clone(),
                    Running {
                        definition: task.definition.clone(),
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

/// Keeps `is_down` of the stored definition in line with the runner, until `stop`.
async fn store_outages(
    subscriptions: &Subscriptions,
    of: &Definition,
    mut activity: watch::Receiver<Activity>,
    stop: &CancellationToken,
) -> Option<()> {
    let mut is_down = of.is_down;
    loop {
        stop.run_until_cancelled(activity.wait_for(|it| it.is_probing != is_down))
            .await?
            .ok()?;
        is_down = !is_down;
        retry(&of.name, stop, || subscriptions.store_outage(of, is_down)).await?;
        if !is_down {
            stop.run_until_cancelled(sleep(OUTAGE_INTERVAL)).await?;
        }
    }
}

async fn serve(
    subscriptions: Arc<Subscriptions>,
    definition: Arc<Definition>,
    activity: watch::Sender<Activity>,
    stop: CancellationToken,
) {
    let prepare = || subscriptions.prepare_subscription(&definition);
    let Some(Some(endpoint)) = retry(&definition.name, &stop, prepare).await else {
        return;
    };
    let holder = endpoint.target.holder.clone();
    let runner = Runner::new(&subscriptions, &definition, endpoint, activity);
    if let Some(reason) = holder.scope(runner.run(&stop)).await {
        let pause = || subscriptions.suspend_subscription(&definition, reason);
        retry(&definition.name, &stop, pause).await;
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

//! Reads the states of all jobs that callers on this node wait for, with a few requests for each queue. It notices every
//! ending that stores no result.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;

use super::requests::ReadJobs;
use super::state::is_final;
use crate::budget::Holder;
use crate::coordinators::Coordinators;
use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::{Code, GroupName, Offset, Partition, TopicId};
use pilgrimage_engine::queue::{JobStatus, Position};
use pilgrimage_node::node::Node;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The jobs of one request, so that the coordinator serves others in between.
const JOBS_PER_REQUEST: usize = 1_000;

/// It changes when a job gets another attempt, ends, or leaves its queue. It has none while the queue lacks the job.
pub(super) type Polled = watch::Receiver<Option<JobStatus>>;
type Watched = BTreeMap<(TopicId, Partition, Offset), watch::Sender<Option<JobStatus>>>;

/// Each queue in its table has one task.
pub(crate) struct Polls {
    node: Arc<Node>,
    coordinators: Arc<Coordinators>,
    queues: Mutex<BTreeMap<GroupName, Watched>>,
}

impl Polls {
    pub(crate) fn new(node: &Arc<Node>, coordinators: &Arc<Coordinators>) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            coordinators: coordinators.clone(),
            queues: Mutex::default(),
        })
    }

    fn queues(&self) -> MutexGuard<'_, BTreeMap<GroupName, Watched>> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Watches a job, which has this `status` now, until the receiver is dropped.
    pub(super) fn watch(
        self: &Arc<Self>,
        queue: &GroupName,
        at: Position,
        status: Option<&JobStatus>,
    ) -> Polled {
        let mut queues = self.queues();
        let watched = queues.entry(queue.clone()).or_insert_with(|| {
            let (tasks, polling) = (self.node.tasks(), self.clone().run(queue.clone()));
            let (stop, holder) = (tasks.stopping(), Holder::default().task("job polls"));
            tasks.spawn_for_request("job-polls", async move {
                stop.run_until_cancelled(holder.scope(polling)).await;
            });
            Watched::new()
        });
        let sender = watched.entry((at.topic, at.partition, at.offset));
        let mut polled = sender
            .or_insert_with(|| watch::Sender::new(status.cloned()))
            .subscribe();
        // A poll may have found more since the caller read the status.
        if polled.borrow().as_ref() != status {
            polled.mark_changed();
        }
        polled
    }

    /// The jobs that are still watched. None once the queue has left the table.
    fn positions(&self, queue: &GroupName) -> Option<Vec<Position>> {
        let mut queues = self.queues();
        let watched = queues.get_mut(queue)?;
        watched.retain(|_, it| !it.is_closed());
        if watched.is_empty() {
            queues.remove(queue);
            return None;
        }
        Some(
            watched
                .keys()
                .map(|&(topic, partition, offset)| Position {
                    topic,
                    partition,
                    offset,
                })
                .collect(),
        )
    }

    async fn run(self: Arc<Self>, queue: GroupName) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let Some(positions) = self.positions(&queue) else {
                return;
            };
            for some in positions.chunks(threshold("polled_jobs", 1, JOBS_PER_REQUEST)) {
                match self
                    .coordinators
                    .request(&queue, ReadJobs(queue.clone(), some.to_vec()))
                    .await
                {
                    Ok(read) => self.publish(&queue, some, read.statuses),
                    Err(error) if error.code() == Code::GroupNotFound => {
                        self.publish(&queue, some, vec![None; some.len()])
                    }
                    // The callers go on waiting through a failover.
                    Err(_) => break,
                }
            }
        }
    }

    fn publish(&self, queue: &GroupName, positions: &[Position], statuses: Vec<Option<JobStatus>>) {
        let queues = self.queues();
        let stage = |it: &Option<JobStatus>| it.as_ref().map(|it| (it.token, is_final(it.status)));
        for (at, status) in positions.iter().zip(statuses) {
            if let Some(sender) = queues
                .get(queue)
                .and_then(|it| it.get(&(at.topic, at.partition, at.offset)))
            {
                sender.send_if_modified(|known| {
                    stage(&std::mem::replace(known, status)) != stage(known)
                });
            }
        }
    }
}

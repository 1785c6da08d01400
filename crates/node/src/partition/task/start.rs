//! Hands the log to a job.

use super::*;

/// F4: from this size, a follower fetches the next batches while it flushes. Below it, a report of its own after
/// the flush costs more than the overlap gains.
const PIPELINED_BYTES: usize = 32 * 1024;

impl Task {
    pub(super) fn start(&mut self, job: Job, log: Box<PartitionLog>) {
        let replicated = match &self.role {
            Role::Lead(lead) => 1 < lead.core.record().replicas.len(),
            Role::Follow(_) => true,
            Role::None => false,
        };
        // A partition with one copy has nobody to tell before the sync.
        let told = match &job {
            Job::Commit(_) => replicated,
            Job::Copy { batches, .. } => replicated && PIPELINED_BYTES <= batches.batches.len(),
            _ => false,
        };
        let (tell, written) = match told {
            true => {
                let (tell, written) = oneshot::channel();
                (Some(tell), Some(written))
            }
            false => (None, None),
        };
        self.written = written;
        let is_awaited =
            matches!(job, Job::Commit(_)) && (replicated || self.has_waiting_readers());
        if !is_awaited {
            self.shared.recent.clear();
        }
        let around = Surroundings {
            name: self.shared.name.clone(),
            durability: self.durability,
            now: self.hosted.clock.now(),
            leads: matches!(self.role, Role::Lead(_)),
            stats: self.hosted.stats.clone(),
            keeps_in: is_awaited.then(|| self.shared.clone()),
            written: tell,
        };
        let (group, writers) = (self.group_commit.clone(), self.hosted.writers.clone());
        let key = matches!(job, Job::Commit(_)).then(|| self.shared.reader.pending_key());
        let work = Box::new(Work { job, log, around });
        self.running = Some(Box::pin(async move {
            futures_util::future::OptionFuture::from(key.flatten()).await;
            work.run(group, writers).await
        }));
    }

    /// Whether readers on any node wait for the topic.
    pub(super) fn has_waiting_readers(&self) -> bool {
        0 < self.hosted.progress.receiver_count() + self.hosted.led.receiver_count()
    }
}

//! Tells workers that keep crashing from workers that are gone.

/// How long a worker that has returned before may stay away. Kubernetes restarts one within five minutes.
const RESTART_MS: u64 = 360_000;

/// The comings and goings of a queue's workers since it last finished a message.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct CrashLoop {
    finished: u64,
    retries: u64,
    has_left: bool,
    /// When a worker last tried a message again after they all had left.
    returned_at: Option<u64>,
}

impl CrashLoop {
    /// Returns whether workers keep returning, and finish nothing. The counts only grow.
    pub(super) fn observe(
        &mut self,
        has_worker: bool,
        finished: u64,
        retries: u64,
        now: u64,
    ) -> bool {
        if finished != self.finished {
            (self.has_left, self.returned_at) = (false, None);
        } else if self.has_left && retries != self.retries {
            self.returned_at = Some(now);
        }
        (self.finished, self.retries) = (finished, retries);
        self.has_left |= !has_worker;
        self.returned_at.is_some_and(|at| now < at + RESTART_MS)
    }
}

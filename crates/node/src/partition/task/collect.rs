//! Which appends share a write, and when it begins.

use super::*;

/// Minimum interval between writes that need not begin at once: more records then share each flush.
const APART: Duration = Duration::from_millis(4);
/// An append of so many bytes does not wait for others.
const LARGE: usize = 64 * 1024;

/// Tells when the next group is due.
#[derive(Debug, Default)]
pub(super) struct Pace {
    begun: Option<Instant>,
    /// A waiting append has `acks=leader`, or is large.
    urgent: bool,
    /// A waiting append has `acks=all`.
    needs_commit: bool,
}

impl Pace {
    pub(super) fn admitted(&mut self, waiting: &Waiting) {
        self.urgent |= waiting.acks == Acks::Leader || LARGE <= waiting.bytes();
        self.needs_commit |= waiting.acks == Acks::All;
    }

    /// When what waits is to be written; none for at once.
    ///
    /// Appends with `acks=all` cannot commit before the previous group, so they collect while it `is_replicating`.
    /// Every group costs a flush on each replica and two messages for each follower, however small it is.
    fn due(&self, is_replicating: bool) -> Option<Instant> {
        let at_once = self.urgent || (self.needs_commit && !is_replicating);
        let begun = self.begun.filter(|_| !at_once)?;
        Some(begun + APART)
    }
}

impl Task {
    /// Until when appends that wait for the idle log are left to collect.
    pub(super) fn collects_until(&self) -> Option<Instant> {
        let waits = !self.appends.is_empty() && self.running.is_none() && self.ending.is_none();
        let is_replicating = matches!(&self.role, Role::Lead(lead) if !lead.core.acks_all_done(lead.core.log().log_end));
        self.pace.due(is_replicating).filter(|_| waits)
    }

    pub(super) fn group_is_due(&self) -> bool {
        let until = self.collects_until();
        !self.appends.is_empty() && until.is_none_or(|until| until <= Instant::now())
    }

    /// What is waiting, up to what one write may carry.
    pub(super) fn group(&mut self) -> Option<Job> {
        let Role::Lead(lead) = &self.role else {
            return None;
        };
        let epoch = lead.epoch();
        let mut bytes = 0;
        let mut group = self.unpark();
        while bytes < limits::GROUP_COMMIT_BYTES
            && let Some(waiting) = self.appends.pop_front()
        {
            bytes += waiting.bytes();
            group.push(waiting);
        }
        self.pace = Pace {
            begun: Some(Instant::now()),
            urgent: !self.appends.is_empty(),
            needs_commit: false,
        };
        Some(Job::Commit(Commit { epoch, group }))
    }
}

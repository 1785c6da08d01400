//! What becomes of the log beside appends: recompression, failure, and its end.

use super::*;

impl Task {
    /// Starts to recompress one sealed segment, beside the task, if one is due.
    pub(super) fn recompress(&mut self, log: &PartitionLog) {
        if self.recompressing {
            return;
        }
        let Some(candidate) = log.recompression_candidate() else {
            return;
        };
        let Ok(turn) = self.hosted.compressors.clone().try_acquire_owned() else {
            return;
        };
        self.recompressing = true;
        let mailbox = self.mailbox.clone();
        self.hosted.tasks.spawn("recompress", async move {
            let done = tokio::task::spawn_blocking(move || candidate.run()).await;
            drop(turn);
            let done = match done {
                Ok(done) => done.map_err(|error| chain(&error)),
                Err(_) => Err("the compressor stopped unexpectedly".to_owned()),
            };
            if let Some(mailbox) = mailbox.upgrade() {
                let _ = mailbox.send(Box::new(Message::Recompressed(done)));
            }
        });
    }

    /// Tells the follower of a partition without a leader where its seeded log stands.
    pub(super) fn refilled(&mut self, log: &PartitionLog) {
        if let Role::Follow(follow) = &mut self.role
            && follow.core.record().leader.is_none()
        {
            follow.core.restarted(log.log_start());
            follow.core.appended(log.log_end());
        }
    }

    pub(super) async fn end(mut self, log: PartitionLog, end: End) {
        // Who still waits for followers is told that nobody knows.
        self.depose();
        self.shared.recent.clear();
        let (ended, reply) = match end {
            End::Close(reply) => (
                tokio::task::spawn_blocking(move || log.close()).await,
                Some(reply),
            ),
            End::Destroy(reply) => (
                tokio::task::spawn_blocking(move || log.destroy()).await,
                Some(reply),
            ),
            // What was acknowledged is synced already.
            End::Dropped => (tokio::task::spawn_blocking(move || log.close()).await, None),
        };
        let name = self.shared.name.clone();
        let answer = match ended {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(MaintainError::storage(&name, &error)),
            Err(_) => Err(MaintainError::Closed(name)),
        };
        if let Some(reply) = reply {
            let _ = reply.send(answer);
        }
    }

    pub(super) fn offline(&mut self, reason: &str) {
        if *self.state.borrow() != State::Online {
            return;
        }
        tracing::error!(partition = %self.shared.name, reason, "partition is offline");
        self.state.send_replace(State::Offline(reason.to_owned()));
        if let Role::Follow(follow) = &mut self.role {
            // What it was to write takes room that others need.
            follow.reign_changed();
        }
        self.resign_at = Some(Instant::now());
        self.resign();
    }

    /// D1: a copy that cannot take anything any more gives way to the others: a leader in the lead, a follower
    /// in the in-sync set, where every acknowledgement would wait for it.
    pub(super) fn resign(&mut self) {
        let now = Instant::now();
        if self.resign_at.is_none_or(|at| now < at) {
            return;
        }
        self.resign_at = Some(now + RESIGN);
        if let Some(from) = self.own().filter(|_| self.others_can_go_on()) {
            // Full means that the controller is far behind: asked again in a moment.
            let poisoned = self.poisoned;
            let _ = self
                .hosted
                .proposals
                .try_send(Proposal::Resign { from, poisoned });
        }
    }

    /// Whether something waits for this copy and there are others, also if it could not take the lead up.
    pub(super) fn others_can_go_on(&self) -> bool {
        let given = self.assignment.as_ref().is_some_and(|given| {
            let record = &given.view.record;
            record.isr.contains(&given.node) && 1 < record.replicas.len()
        });
        given
            || match &self.role {
                Role::Lead(lead) => !lead.is_alone(),
                Role::Follow(follow) => follow.core.is_in_sync(),
                Role::None => false,
            }
    }
}

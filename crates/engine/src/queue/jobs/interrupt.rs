//! Cancels a message in any state. A running one keeps its slot until its consumer lets go of it or its lock ends.

use std::ops::Range;

use crate::queue::delivery::acknowledge::Draft;
use crate::queue::state::partition::Stage;
use crate::queue::state::transition::PartitionEditor;
use crate::queue::{
    CancelError, Cancellation, Change, MessageId, Moment, Outcome, Position, Queue, Step, Token,
};

impl Queue {
    /// As [`cancel_permanently`](Self::cancel_permanently), but only a transaction keeps a message from being cancelled.
    pub fn cancel_job(
        &mut self,
        at: Position,
        now: u64,
    ) -> Result<(Cancellation, Vec<Change>), CancelError> {
        // Its caller goes on to the job that has replaced it.
        let share = (self.slot(at.topic, at.partition)).and_then(|it| self.share(it));
        if share.is_some_and(|it| it.live.terms.anchors.contains_key(&at.offset.0)) {
            return Ok((Cancellation::Finished, Vec::new()));
        }
        let cancelled = self.cancel_permanently(at, now)?;
        let id = self
            .slot(at.topic, at.partition)
            .map(|it| it.message(at.offset.0));
        let is_leased = |id: &MessageId| {
            let entry = self.share(id.slot).and_then(|it| it.open.get(&id.offset.0));
            entry.is_some_and(|it| matches!(it.stage, Stage::Leased { .. }))
        };
        let Some(id) = id.filter(|it| cancelled.0 == Cancellation::InFlight && is_leased(it))
        else {
            return Ok(cancelled);
        };
        let mut draft = Draft::default();
        draft.extend([(id, Step::Interrupted)]);
        Ok((
            Cancellation::Cancelled,
            Vec::from_iter(self.take(&mut draft, Moment(now))),
        ))
    }

    /// The step that ends a cancelled message, if this is the token of the consumer that has it.
    pub(crate) fn release_interrupted(&self, token: &Token) -> Option<(MessageId, Step)> {
        let share = self.share(token.slot)?;
        let is_current = share.interrupted.contains(&token.offset)
            && share.generation_at(token.offset) == token.generation
            && share.open.get(&token.offset)?.attempt == token.attempt;
        is_current.then_some((token.message(), Step::Released))
    }
}

impl PartitionEditor<'_> {
    /// The fold of [`Step::Interrupted`].
    pub(crate) fn interrupt(&mut self, offsets: Range<u64>) {
        let open = self.share.open.range(offsets.clone());
        self.share
            .interrupted
            .extend(open.map(|(offset, _)| *offset));
        self.agenda.totals.cancelled += offsets.end - offsets.start;
        self.share.cancelled.offsets.insert(offsets);
    }

    /// The fold of its release.
    pub(crate) fn end_interrupted(&mut self, offset: u64) {
        self.agenda.exits.count(Outcome::Cancelled, 1);
        self.share.note(Outcome::Cancelled, offset);
        self.end(offset, Outcome::Cancelled);
        // Unlike an accepted message, it takes no late acknowledgement.
        self.share.ends.insert(offset, (Outcome::Expired, 0));
    }
}

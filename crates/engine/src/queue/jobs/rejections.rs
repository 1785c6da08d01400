//! Rejects jobs no faster than their stack traces reach their dead letters (PROTOCOL Q38). From cluster level 10.

use pilgrimage_core::types::Timestamp;
use serde::{Deserialize, Serialize};

use super::history::{DYING_STACK_BYTES, STACK_OVERHEAD};
use crate::queue::delivery::acknowledge::Draft;
use crate::queue::{Action, Change, LockLost, Moment, Note, Queue, Step, Token};

/// The longest wait for room, and that while copying fails, in milliseconds. Workers must go on in either case.
const WAIT_MS: u64 = 10_000;
const FAILING_WAIT_MS: u64 = 1_000;
/// A rejection stops waiting this long before its lock expires, because the job would then run again.
const LOCK_MARGIN_MS: u64 = 500;

/// The rejection of a job, with a stack trace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "their names describe them")]
pub struct Rejection {
    pub token: Token,
    pub reason: String,
    pub stack: String,
}

impl Queue {
    /// Applies the first of these rejections, as far as their stack traces have room, and returns their results. One that
    /// can wait no longer is applied without its stack trace.
    pub fn reject(
        &mut self,
        rejections: &[Rejection],
        waited_ms: u64,
        now: u64,
        wall: Timestamp,
    ) -> (Vec<Result<(), LockLost>>, Vec<Change>) {
        let most_ms = match self.agenda.copy_error {
            Some(_) => FAILING_WAIT_MS,
            None => WAIT_MS,
        };
        let may_wait = |token: &Token| {
            let entry = self.share(token.slot).and_then(|it| it.entry(token.offset));
            let until = entry.and_then(|it| it.stage.locked_until());
            waited_ms < most_ms && Some(Moment(now) + LOCK_MARGIN_MS) < until
        };
        let mut bytes = self.dying_stack_bytes() + self.reason_bytes();
        let (mut actions, mut kept) = (Vec::new(), Vec::new());
        for it in rejections {
            let reason = it.reason.clone();
            let action = Action::Reject { reason };
            if let Ok(Some(_)) = self.judge(&it.token, &action, wall) {
                let after = bytes + STACK_OVERHEAD + it.stack.len() + it.reason.len();
                if after <= DYING_STACK_BYTES && !self.defers_deaths(now) {
                    bytes = after;
                    kept.push(it);
                } else if may_wait(&it.token) {
                    break;
                }
            }
            actions.push((it.token, action));
        }
        for it in &kept {
            self.note_failure(it.token, &it.reason, Some(&it.stack), wall);
        }
        let (results, mut changes) = self.acknowledge(&actions, now, wall);
        // That has stored only the stack traces that the last errors had room for.
        let mut draft = Draft::default();
        for it in kept {
            self.agenda.errors.mark_stack(it.token.message());
            if self.stack_of_letter(it.token).is_none() {
                let note = Box::new(Note::Stack(it.stack.clone()));
                draft.extend([(it.token.message(), Step::Noted(note))]);
            }
        }
        changes.extend(self.take(&mut draft, Moment(now)));
        (results, changes)
    }
}

//! Remembers why the latest failures of a queue's messages failed. A new coordinator starts without them.

use std::collections::BTreeMap;

use pilgrimage_core::types::{Timestamp, limits};

use crate::queue::bounds::threshold;
use crate::queue::parked::MESSAGE_BYTES;
use crate::queue::state::agenda::Agenda;
use crate::queue::{Action, MessageId, Outcome, Queue, Token};

const MAX_ERRORS: usize = 1_000;
/// What an error takes besides its text.
const ERROR_BYTES: usize = 160;
/// The size of one stack trace, and of all that a queue remembers.
const STACK_BYTES: usize = 8 * 1024;
const ALL_STACK_BYTES: usize = 2 * 1024 * 1024;

/// Leaves out the middle of a long stack trace, because languages differ in which end has the failing call.
pub fn shorten_stack(stack: &str) -> String {
    const GAP: &str = "\n…\n";
    if stack.len() <= STACK_BYTES {
        return stack.into();
    }
    let half = (STACK_BYTES - GAP.len()) / 2;
    let (head, tail) = (
        stack.floor_char_boundary(half),
        stack.ceil_char_boundary(stack.len() - half),
    );
    [&stack[..head], GAP, &stack[tail..]].concat()
}

#[derive(Debug, Clone, PartialEq)]
struct LastError {
    /// It tells the error's age.
    number: u64,
    text: Box<str>,
    had_stack: bool,
    /// The attempt that has failed or, once the job is cancelled, its last one.
    attempt: u32,
    /// How many of the message's locks have expired. A later error inherits that.
    lapses: u32,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct LastErrors {
    by_message: BTreeMap<MessageId, LastError>,
    by_number: BTreeMap<u64, MessageId>,
    bytes: usize,
    /// By the numbers of their errors.
    stacks: BTreeMap<u64, Box<str>>,
    stack_bytes: usize,
}

impl LastErrors {
    pub(super) fn get(&self, id: MessageId) -> Option<&str> {
        self.by_message.get(&id).map(|it| &*it.text)
    }

    pub(super) fn attempt_of(&self, id: MessageId) -> Option<u32> {
        self.by_message.get(&id).map(|it| it.attempt)
    }

    pub(super) fn lapses_of(&self, id: MessageId) -> u32 {
        self.by_message.get(&id).map_or(0, |it| it.lapses)
    }

    /// The error that was just noted is an expired lock.
    pub(crate) fn count_lapse(&mut self, id: MessageId) {
        if let Some(error) = self.by_message.get_mut(&id) {
            error.lapses += 1;
        }
    }

    /// An attempt has failed. If it gave no reason, an earlier one's would pass for it.
    pub(crate) fn forget_earlier(&mut self, id: MessageId, attempt: u32) {
        if self.attempt_of(id).is_some_and(|it| it < attempt) {
            self.forget(id);
        }
    }

    /// A cancelled job keeps its error, and nothing else remembers its attempt.
    pub(crate) fn on_cancelled(&mut self, id: MessageId, attempt: u32) {
        if let Some(error) = self.by_message.get_mut(&id) {
            error.attempt = attempt;
        }
    }

    /// The stack trace of a message, if its last error is this one.
    pub(super) fn stack_of(&self, id: MessageId, error: &str) -> Option<&str> {
        let noted = self.by_message.get(&id).filter(|it| *it.text == *error)?;
        self.stacks.get(&noted.number).map(|it| &**it)
    }

    pub(super) fn had_stack(&self, id: MessageId) -> bool {
        self.by_message.get(&id).is_some_and(|it| it.had_stack)
    }

    /// The error had a stack trace, which only its dead letter may keep.
    pub(super) fn mark_stack(&mut self, id: MessageId) {
        if let Some(error) = self.by_message.get_mut(&id) {
            error.had_stack = true;
        }
    }

    fn forget_stack(&mut self, number: u64) {
        self.stack_bytes -= self.stacks.remove(&number).map_or(0, |it| it.len());
    }

    /// Adds a stack trace to a new error, and drops the oldest while they take more than `most_bytes`.
    fn insert_stack(&mut self, id: MessageId, stack: &str, most_bytes: usize) {
        if let Some(error) = self.by_message.get_mut(&id) {
            error.had_stack = true;
            self.stacks.insert(error.number, stack.into());
            self.stack_bytes += stack.len();
        }
        while most_bytes < self.stack_bytes
            && let Some((&oldest, _)) = self.stacks.first_key_value()
        {
            self.forget_stack(oldest);
        }
    }

    pub(crate) fn forget(&mut self, id: MessageId) {
        if let Some(LastError { number, text, .. }) = self.by_message.remove(&id) {
            self.by_number.remove(&number);
            self.forget_stack(number);
            self.bytes -= ERROR_BYTES + text.len();
        }
    }

    /// Their memory, counted in parked messages.
    pub(crate) fn weight(&self) -> usize {
        (self.bytes + self.stack_bytes).div_ceil(MESSAGE_BYTES)
    }

    /// Adds an error, and drops the oldest while they take more than `most_bytes`.
    fn insert(&mut self, id: MessageId, attempt: u32, text: &str, most_bytes: usize) {
        let lapses = self.lapses_of(id);
        self.forget(id);
        let number = self
            .by_number
            .last_key_value()
            .map_or(0, |(last, _)| last + 1);
        self.by_number.insert(number, id);
        let error = LastError {
            number,
            text: text.into(),
            had_stack: false,
            attempt,
            lapses,
        };
        self.by_message.insert(id, error);
        self.bytes += ERROR_BYTES + text.len();
        while (threshold("last_errors", 1, MAX_ERRORS) < self.by_number.len()
            || most_bytes < self.bytes)
            && let Some((_, &oldest)) = self.by_number.first_key_value()
        {
            self.forget(oldest);
        }
    }
}

impl Agenda {
    /// A rejection keeps the stack trace that was noted just before it.
    pub(crate) fn note_error(&mut self, id: MessageId, attempt: u32, reason: &str) {
        if reason.is_empty() {
            self.errors.forget_earlier(id, attempt);
        } else if self.errors.stack_of(id, reason).is_none() {
            self.note_error_with(id, attempt, reason, None);
        }
    }

    /// The errors grow only while the node's budget can spare that, so they never keep a message out.
    fn note_error_with(&mut self, id: MessageId, attempt: u32, reason: &str, stack: Option<&str>) {
        let Some(claim) = self.claim.as_mut().filter(|_| !reason.is_empty()) else {
            return;
        };
        let (reason, before) = (
            &reason[..reason.floor_char_boundary(limits::QUEUE_REASON_BYTES)],
            self.errors.weight(),
        );
        let most_bytes = match claim.can_spare((ERROR_BYTES + reason.len()).div_ceil(MESSAGE_BYTES))
        {
            true => usize::MAX,
            false => self.errors.bytes,
        };
        let stack_bytes = self.errors.stack_bytes;
        self.errors.insert(id, attempt, reason, most_bytes);
        if let Some(stack) = stack {
            let most_bytes = match claim.can_spare(stack.len().div_ceil(MESSAGE_BYTES)) {
                true => ALL_STACK_BYTES,
                false => stack_bytes,
            };
            self.errors.insert_stack(id, stack, most_bytes);
        }
        claim.hold_more(self.errors.weight().saturating_sub(before));
    }
}

impl Queue {
    /// Notes why a delivery has failed, before it is released. Returns whether it is the message's last one, and gives
    /// the same answer after the release.
    pub fn note_failure(
        &mut self,
        token: Token,
        reason: &str,
        stack: Option<&str>,
        wall: Timestamp,
    ) -> bool {
        if let Ok(Some(_)) = self.judge(&token, &Action::Accept, wall) {
            self.agenda
                .note_error_with(token.message(), token.attempt, reason, stack);
        }
        self.is_last_attempt(token)
    }

    /// The stack trace that belongs to this error of a job, as far as the queue remembers.
    pub fn stack_of(&self, token: Token, error: &str) -> Option<&str> {
        let noted = self.agenda.errors.stack_of(token.message(), error);
        noted.or_else(|| self.stack_of_letter(token))
    }

    /// Whether a message is dead if this delivery fails.
    pub fn is_last_attempt(&self, token: Token) -> bool {
        let most = self.settings.max_deliveries;
        let Some(share) = self.share(token.slot).filter(|_| most <= token.attempt) else {
            return false;
        };
        match (share.entry(token.offset), share.ends.get(&token.offset)) {
            (Some(entry), _) => {
                entry.attempt == token.attempt
                    && entry.stage.locked_until().is_some()
                    && most <= entry.counted()
            }
            (None, Some(end)) => *end == (Outcome::Dead, token.attempt),
            (None, None) => share
                .dying
                .get(&token.offset)
                .is_none_or(|it| it.attempt == token.attempt),
        }
    }
}

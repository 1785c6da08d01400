//! A write that breaks its topic's rules may be the retry of one that was appended before the rules changed. That must
//! get its original response, so it is looked for in the log, and refused only if it is not there.

use crate::ProduceError;
use pilgrimage_core::types::{Acks, Offset};
use pilgrimage_node::partition::ASKS;

/// The refusal of a write, if it has one, until the log has shown whether it is a retry.
#[derive(Debug)]
pub(crate) struct RetryCheck(Option<ProduceError>);

impl RetryCheck {
    /// Fails at once with the refusal of a write that no log could recognise.
    pub(crate) fn new(
        refusal: Option<ProduceError>,
        is_idempotent: bool,
        acks: Acks,
    ) -> Result<Self, ProduceError> {
        match refusal {
            Some(refusal) if !is_idempotent || acks == Acks::None => Err(refusal),
            refusal => Ok(Self(refusal)),
        }
    }

    /// The condition for the append: the caller's own, or one that only a retry meets.
    pub(crate) fn expected(&self, own: Option<Offset>) -> Option<Offset> {
        self.0.as_ref().map_or(own, |_| Some(ASKS))
    }

    /// The result of the write, given that of its append.
    pub(crate) fn conclude<T>(self, appended: Result<T, ProduceError>) -> Result<T, ProduceError> {
        let is_absent = |error: &ProduceError| error.end_offset().is_some();
        match (appended, self.0) {
            (Err(error), Some(refusal)) if is_absent(&error) => Err(refusal),
            (Err(ProduceError::Partial(error)), Some(refusal)) if is_absent(&error) => {
                Err(ProduceError::Partial(Box::new(refusal)))
            }
            (appended, _) => appended,
        }
    }
}

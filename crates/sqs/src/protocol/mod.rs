//! The types and rules of SQS, and their mapping to records and settings (pure).

pub(crate) mod error;
pub(crate) mod message;
pub(crate) mod message_attributes;
pub(crate) mod move_tasks;
pub(crate) mod names;
pub(crate) mod queue_attributes;
pub(crate) mod redrive_policies;
pub(crate) mod requests;
#[cfg(test)]
mod tests;

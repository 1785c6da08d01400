//! Request and response bodies: limits, content encodings, JSON and CloudEvents.

pub(super) mod accept;
pub(super) mod body;
pub(super) mod cloudevents;
pub(super) mod content_encoding;
pub(super) mod decoded;
pub(super) mod growth;
pub(super) mod json_in;
pub(super) mod json_splitter;
pub(super) mod misplaced;
pub(super) mod native_batches;
pub(super) mod pieces;
pub(super) mod query;
pub(super) mod raw_values;
pub(super) mod response_encoding;
pub(super) mod settings;
pub(super) mod text;

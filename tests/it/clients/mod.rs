//! The Python and TypeScript clients, web pages, programs that use the Rust crate, and third-party tools.

mod browser;
mod downstream;
mod event_source;
mod firefox;
mod jobs_example;
pub(crate) mod listed;
mod providers;
mod python;
mod shared_requests;
mod sharing;
mod tasks_examples;
mod third_party;
mod typescript;

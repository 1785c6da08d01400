//! Jobs over HTTP, through the command and through the Rust client.

mod commands;
mod failures;
mod history;
mod lists;
mod priorities;
mod requests;
mod run_now;
mod tasks;
mod terms;

//! Jobs over HTTP, through the command and through the Rust client.

mod commands;
mod history;
mod lists;
mod priorities;
mod requests;
mod tasks;
mod terms;

//! The parts of delivering records that need no node: how they look, how a webhook gets them, and when a schedule is due.
//!
//! This crate is internal to `pilgrimage`.
#![allow(missing_docs, reason = "exported only to our other crates")]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

pub mod render;
pub mod timetable;
pub mod webhook;

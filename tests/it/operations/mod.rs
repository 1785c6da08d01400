//! Running a cluster: replacing nodes, recovery, upgrades, wrong clocks and resource limits.

mod account;
mod bounds;
mod clocks;
mod deduplication;
mod harness;
mod job_crowds;
mod lost_volumes;
mod memory;
mod metrics;
mod moves;
mod nodes;
mod outcomes;
mod overload;
mod passing_conditions;
mod previews;
mod procedures;
mod recover;
mod refusal_fields;
mod refusals;
pub mod sources;
pub mod upgrade;

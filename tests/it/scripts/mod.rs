//! The scripts in `.ci/`, on throw-away repositories and imitated machines.

mod release;
mod setup;

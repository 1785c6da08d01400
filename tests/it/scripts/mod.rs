//! The scripts in `.ci/`, on throw-away repositories and imitated machines.

mod gate;
mod release;
mod setup;

//! Where a node of a cluster runs: a loopback address that it keeps when it restarts, and a directory.

use std::path::{Path, PathBuf};

use pilgrimage::types::RoundTrip;

use super::NAMES;
use crate::support::addresses::own_subnet;
use crate::support::server::ADMIN_PASSWORD;
use crate::support::{binary, keep_deadlines};

const CLIENTS: u16 = 8080;
pub const PEERS: u16 = 9080;
const PASSWORD_VARIABLE: &str = "PILGRIMAGE_ADMIN_PASSWORD";

/// Where a node runs, and how it is started next.
#[derive(Debug, Clone)]
pub struct Seat {
    pub name: String,
    pub host: String,
    pub storage: PathBuf,
    pub binary: PathBuf,
    /// The command that the program and its arguments are handed to.
    pub before: Vec<String>,
    pub flags: Vec<String>,
    pub environment: Vec<(&'static str, String)>,
}

impl Seat {
    /// Has its storage in `dir/name`.
    pub fn new(dir: &Path, name: &str, host: String) -> Self {
        Self {
            name: name.to_owned(),
            host,
            storage: dir.join(name),
            binary: binary().into(),
            before: Vec::new(),
            flags: Vec::new(),
            environment: Vec::new(),
        }
    }

    pub fn listen(&self) -> String {
        format!("{}:{CLIENTS}", self.host)
    }

    pub fn peer(&self) -> String {
        format!("{}:{PEERS}", self.host)
    }

    /// Restores the default round trip, for a test that is about the speed of failure detection.
    pub fn detect_failures_quickly(&mut self) {
        keep_deadlines();
        let default = RoundTrip::default().get().as_millis().to_string();
        self.environment.push(("PILGRIMAGE_ROUND_TRIP_MS", default));
    }

    pub fn require_auth(&mut self) {
        self.environment.extend([
            ("PILGRIMAGE_AUTH", "true".into()),
            ("PILGRIMAGE_ALLOW_PLAINTEXT", "true".into()),
            (PASSWORD_VARIABLE, ADMIN_PASSWORD.into()),
        ]);
    }

    pub(super) fn requires_auth(&self) -> bool {
        self.environment
            .iter()
            .any(|(name, _)| *name == PASSWORD_VARIABLE)
    }
}

/// Three seats on loopback that no other cluster of this machine has.
pub fn loopback(dir: &Path) -> Vec<Seat> {
    loopback_for(dir, &NAMES)
}

/// As [`loopback`], for nodes of these names.
pub fn loopback_for(dir: &Path, names: &[&str]) -> Vec<Seat> {
    let subnet = own_subnet();
    let seat = |(name, number)| Seat::new(dir, name, format!("{subnet}.{number}"));
    names.iter().copied().zip(1..).map(seat).collect()
}

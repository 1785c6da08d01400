//! The cluster level: which formats and messages the nodes may use (PROTOCOL 2.21).
#![allow(missing_docs, reason = "exported only to our other crates")]

use serde::{Deserialize, Serialize};

use super::catalog::Catalog;
use pilgrimage_core::types::{Capability, LevelTooLow, Timestamp};

/// The catalog entry that holds the level.
pub const KEY: &str = "cluster/level";

/// The catalog entry that holds the level at which the cluster was founded, if that was 7 or later.
pub const FOUNDED_KEY: &str = "cluster/founded-level";

/// The catalog entry that holds the time at which an older cluster got [`Capability::ExactSizeLimits`].
pub const EXACT_SIZES_KEY: &str = "cluster/exact-sizes-since";

/// The level of a cluster that has no such entry, and of a node that names none.
const FIRST: u32 = 2;

/// The levels at which a binary can run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Levels {
    pub min: u32,
    pub max: u32,
}

impl Levels {
    /// Those of this binary.
    pub const OWN: Self = Self { min: 2, max: 11 };

    /// # Errors
    /// Why a node with these levels cannot be in a cluster at `level`.
    pub fn check(self, level: u32) -> Result<(), String> {
        let Self { min, max } = self;
        if max < level {
            return Err(format!(
                "the cluster is at level {level}, and this node's version supports only up to level {max}: run a \
                 newer version"
            ));
        }
        if level < min {
            return Err(format!(
                "the cluster is at level {level}, and this node's version needs at least level {min}: run an older \
                 version, then `pilgrimage cluster finalize`"
            ));
        }
        Ok(())
    }
}

impl Default for Levels {
    fn default() -> Self {
        Self {
            min: FIRST,
            max: FIRST,
        }
    }
}

impl Catalog {
    pub fn level(&self) -> u32 {
        let level = self.get(KEY).and_then(|level| level.parse().ok());
        level.unwrap_or(FIRST)
    }

    pub fn allows(&self, capability: Capability) -> bool {
        capability.level() <= self.level()
    }

    /// Refuses `what`, a subject in the singular, until the cluster level allows the capability.
    pub fn require(&self, capability: Capability, what: &str) -> Result<(), LevelTooLow> {
        match self.allows(capability) {
            true => Ok(()),
            false => Err(capability.refusal(what)),
        }
    }

    /// Whether the cluster has always had it, so that no client can depend on an earlier default.
    pub fn was_founded_with(&self, capability: Capability) -> bool {
        let level = self.get(FOUNDED_KEY).and_then(|level| level.parse().ok());
        capability.level() <= level.unwrap_or(FIRST)
    }

    /// Until when limits of size spared a partition's newest segment. None if they never did.
    pub fn spared_segments_until(&self) -> Option<Timestamp> {
        match self.allows(Capability::ExactSizeLimits) {
            true => Some(Timestamp(self.get(EXACT_SIZES_KEY)?.parse().ok()?)),
            false => Some(Timestamp(i64::MAX)),
        }
    }
}

/// The version of the database's schema at a level. Each level has a migration, so that older binaries refuse it.
pub(super) fn schema_at(level: u32) -> i64 {
    match level {
        ..=2 => 4,
        3 => 5,
        4 => 6,
        5 => 7,
        6 => 8,
        7 => 9,
        8 => 10,
        9 => 11,
        10 => 12,
        11.. => 13,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_both_levels() {
        assert_eq!(
            [2, 3, 4, 5, 6, 7, 8, 9, 10, 11].map(|level| Levels::OWN.check(level)),
            [const { Ok(()) }; 10]
        );
        let too_old = Levels::default().check(3).unwrap_err();
        assert!(too_old.contains("at level 3") && too_old.contains("up to level 2"));
        let too_new = Levels { min: 3, max: 4 }.check(2).unwrap_err();
        assert!(too_new.contains("at level 2") && too_new.contains("at least level 3"));
    }
}

//! Which schedules the running releases of each app have declared (PROTOCOL U5). Pure.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use pilgrimage_core::types::GroupName;

/// The versions of all apps, which is five for each schedule that a cluster can hold, and those of one app.
const ALL_VERSIONS: usize = 50_000;
const APP_VERSIONS: usize = 4_000;

/// One form of a schedule, as the hashes of its name and its settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Version {
    pub(crate) name: u64,
    pub(crate) settings: u64,
}

/// The schedules that an app should have.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Wanted {
    /// By name. If releases differ, the one that has appeared last wins.
    pub(crate) settings: BTreeMap<u64, u64>,
    /// Whether every running worker has had the time to declare, so that other schedules may be deleted.
    pub(crate) is_complete: bool,
}

/// A period in which declarations have come without a gap.
#[derive(Clone, Copy)]
struct Period {
    first: u64,
    last: u64,
}

impl Period {
    fn at(now: u64) -> Self {
        Self {
            first: now,
            last: now,
        }
    }
}

struct App {
    heard: Period,
    versions: BTreeMap<Version, Period>,
}

/// Times are monotonic milliseconds.
#[derive(Default)]
pub(crate) struct Declarations {
    apps: BTreeMap<GroupName, App>,
    versions: usize,
    swept_at: u64,
}

impl Declarations {
    /// Notes the schedules of one worker, which count for `lease_ms`. None if there is no room for them.
    pub(crate) fn declare(
        &mut self,
        app: &GroupName,
        own: &[Version],
        (now, lease_ms): (u64, u64),
    ) -> Option<Wanted> {
        let is_live = |it: &Period| now < it.last + lease_ms;
        if self.swept_at + lease_ms <= now {
            self.apps.retain(|_, it| is_live(&it.heard));
            self.versions = self.apps.values().map(|it| it.versions.len()).sum();
            self.swept_at = now;
        }
        let app = self.apps.entry(app.clone()).or_insert_with(|| App {
            heard: Period::at(now),
            versions: BTreeMap::new(),
        });
        // After an outage, the first worker to return does not speak for the others.
        if app.heard.last + lease_ms / 2 < now {
            app.heard = Period::at(now);
        }
        app.heard.last = now;
        let others = self.versions - app.versions.len();
        app.versions.retain(|_, it| is_live(it));
        let new = own.iter().filter(|it| !app.versions.contains_key(it));
        let count = app.versions.len() + new.count();
        let has_room = count <= APP_VERSIONS && others + count <= ALL_VERSIONS;
        for version in own.iter().filter(|_| has_room) {
            app.versions.entry(*version).or_insert(Period::at(now)).last = now;
        }
        self.versions = others + app.versions.len();
        let mut by_age = Vec::from_iter(&app.versions);
        by_age.sort_by_key(|(_, period)| period.first);
        has_room.then(|| Wanted {
            settings: by_age
                .iter()
                .map(|(it, _)| (it.name, it.settings))
                .collect(),
            is_complete: app.heard.first + lease_ms <= now,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: u64 = 60;

    /// The wanted settings by name, and whether they are complete.
    fn declare(table: &mut Declarations, own: &[(u64, u64)], now: u64) -> (Vec<(u64, u64)>, bool) {
        let own = Vec::from_iter(
            own.iter()
                .map(|&(name, settings)| Version { name, settings }),
        );
        let wanted = table.declare(&"app".parse().unwrap(), &own, (now, LEASE));
        let wanted = wanted.unwrap();
        (Vec::from_iter(wanted.settings), wanted.is_complete)
    }

    #[test]
    fn a_deploy_keeps_the_schedules_of_both_releases_until_the_old_one_is_gone() {
        let (old, new) = ([(1, 30), (2, 20)], [(1, 10), (3, 30)]);
        let (table, both) = (
            &mut Declarations::default(),
            vec![(1, 10), (2, 20), (3, 30)],
        );
        assert_eq!(declare(table, &old, 0), (old.to_vec(), false));
        for time in (10..200).step_by(20) {
            assert_eq!(declare(table, &new, time).0, both);
            assert_eq!(declare(table, &old, time + 10).0, both);
        }
        for time in [220, 240] {
            assert_eq!(declare(table, &new, time), (both.clone(), true));
        }
        assert_eq!(declare(table, &new, 260), (new.to_vec(), true));
        // A rollback is the newest release.
        assert_eq!(declare(table, &old, 270).0, [(1, 30), (2, 20), (3, 30)]);
    }

    #[test]
    fn nothing_is_complete_until_a_lease_after_a_start_or_an_outage() {
        let table = &mut Declarations::default();
        for start in [0, 100, 1_000] {
            let states = [0, 20, 40, 60].map(|it| declare(table, &[], start + it).1);
            assert_eq!(states, [false, false, false, true], "from {start}");
        }
    }

    #[test]
    fn an_app_at_its_bound_keeps_its_versions_and_leaves_room_for_others() {
        let table = &mut Declarations::default();
        let mut add = |app: &str, settings, now| {
            let own = Vec::from_iter((0..1_000).map(|name| Version { name, settings }));
            let wanted = table.declare(&app.parse().unwrap(), &own, (now, LEASE));
            wanted.is_some()
        };
        let added = [1, 2, 3, 4, 5].map(|it| add("a", it, 0));
        assert_eq!(added, [true, true, true, true, false]);
        assert!(add("a", 4, 1) && add("b", 1, 1) && add("a", 5, LEASE));
    }
}

//! Machines whose wall clocks are wrong, against true time.

use super::hold::{FAR_MS, HOLD_MS, Hold, HoldCause};
use super::keeper::{Keeper, LONE_DELAY_MS, Reading, Saved};
use pilgrimage_core::types::{NodeId, Timestamp};

const DAY: i64 = FAR_MS;
const BEAT: i64 = 200;
const EPOCH: i64 = 1_800_000_000_000;
const ERRORS: [i64; 6] = [
    3650 * DAY,
    -3650 * DAY,
    30 * DAY,
    -30 * DAY,
    DAY / 2,
    -DAY / 2,
];

#[derive(Default)]
struct Machine {
    /// None while the node is down.
    keeper: Option<Keeper>,
    saved: Option<Saved>,
    /// How far its wall clock is ahead.
    error: i64,
    slept: i64,
}

/// Nodes that are all voters.
struct World {
    /// True time since the machines started.
    elapsed: i64,
    machines: Vec<Machine>,
    controller: usize,
}

impl World {
    fn new(nodes: usize) -> Self {
        let mut world = Self {
            elapsed: 0,
            machines: (0..nodes).map(|_| Machine::default()).collect(),
            controller: 0,
        };
        (0..nodes).for_each(|node| world.start(node));
        world.run(2 * BEAT);
        world
    }

    fn read(&self, node: usize) -> Reading {
        let machine = &self.machines[node];
        Reading {
            wall: Timestamp(EPOCH + self.elapsed + machine.error),
            boot: self.elapsed + node as i64 * DAY,
            running: self.elapsed - machine.slept,
        }
    }

    fn start(&mut self, node: usize) {
        let (machine, mut keeper) = (&mut self.machines[node], Keeper::default());
        keeper.load(machine.saved);
        machine.keeper = Some(keeper);
    }

    /// If it `reboots`, the boot clock says nothing about the time in between.
    fn stop(&mut self, node: usize, reboots: bool) {
        let (at, machine) = (self.read(node), &mut self.machines[node]);
        let Some(keeper) = machine.keeper.take() else {
            return;
        };
        if let Some(time) = keeper.shared(at).filter(|time| time.is_agreed) {
            machine.saved = Some(Saved {
                time: time.now,
                offset: keeper.offset().filter(|_| !reboots),
                hold: time.hold,
                jumps: time.jumps,
                is_restored: false,
            });
        }
    }

    fn restart(&mut self, error: i64, down_ms: i64, reboots: bool) {
        self.stop(0, reboots);
        (self.elapsed, self.machines[0].error) = (self.elapsed + down_ms, error);
        self.start(0);
        self.run(BEAT);
    }

    fn keeper(&mut self, node: usize) -> Option<&mut Keeper> {
        self.machines[node].keeper.as_mut()
    }

    fn run(&mut self, ms: i64) {
        for _ in 0..ms / BEAT {
            self.elapsed += BEAT;
            (0..self.machines.len()).for_each(|node| _ = self.beat(node));
        }
    }

    fn beat(&mut self, node: usize) -> Option<()> {
        let (controller, voters) = (self.controller, self.machines.len());
        let (sent, at) = (self.read(node), self.read(controller));
        let theirs = self.keeper(node)?.shared(sent);
        let keeper = self.keeper(controller)?;
        keeper.hear((NodeId(node as u32), sent.wall), theirs, voters, at);
        let time = keeper.shared(at).filter(|_| node != controller)?;
        self.keeper(node)?.adopt(time, sent, sent);
        Some(())
    }

    /// How far a node's present, and the time by which it deletes, are ahead of true time.
    fn errors(&self, node: usize) -> (Option<i64>, Option<i64>) {
        let (at, keeper) = (self.read(node), self.machines[node].keeper.as_ref());
        let error = |time: Timestamp| time.0 - EPOCH - self.elapsed;
        (
            keeper.and_then(|it| it.shared(at)).map(|it| error(it.now)),
            keeper
                .and_then(|it| it.cutoff(at))
                .map(|it| error(it.ago(0))),
        )
    }

    fn hold(&self, node: usize) -> Option<Hold> {
        let keeper = self.machines[node].keeper.as_ref()?;
        keeper.shared(self.read(node))?.hold
    }
}

const RIGHT: (Option<i64>, Option<i64>) = (Some(0), Some(0));

/// Returns numbers below its argument.
fn dice(mut state: u64) -> impl FnMut(usize) -> usize {
    move |below| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (state >> 33) as usize % below
    }
}

#[test]
fn one_wrong_clock_of_three_changes_no_nodes_time_through_crashes_and_elections() {
    for seed in 0..60 {
        let (mut world, mut roll) = (World::new(3), dice(seed));
        let wrong = roll(3);
        for step in 0..40 {
            let node = roll(3);
            match roll(5) {
                0 => world.machines[wrong].error = ERRORS[roll(ERRORS.len())],
                1 => world.stop(node, roll(2) == 0),
                2 => world.controller = node,
                _ if world.keeper(node).is_none() => world.start(node),
                _ => {}
            }
            // Without a quorum there is no controller.
            let running = (0..3).filter(|node| world.machines[*node].keeper.is_some());
            let controller = world.controller;
            if running.count() < 2 || world.keeper(controller).is_none() {
                world.elapsed += 1_000;
                continue;
            }
            for _ in 0..roll(40) {
                world.run(BEAT);
                for (now, deletes_by) in (0..3).map(|node| world.errors(node)) {
                    let errors = (now.unwrap_or(0), deletes_by.unwrap_or(0));
                    assert_eq!(errors, (0, 0), "seed {seed}, step {step}");
                }
            }
        }
        for node in 0..3 {
            if world.keeper(node).is_none() {
                world.start(node);
            }
        }
        world.run(3 * BEAT);
        assert_eq!([0, 1, 2].map(|it| world.errors(it)), [RIGHT; 3], "{seed}");
    }
}

#[test]
fn a_lone_node_deletes_nothing_early_within_a_hold_and_everything_after_it() {
    for seed in 0..30 {
        let (mut world, mut roll) = (World::new(1), dice(seed));
        // Together less than a hold.
        for step in 0..8 {
            let error = [0, ERRORS[roll(ERRORS.len())]][roll(2)];
            match roll(3) {
                0 => world.restart(error, 1_000, false),
                _ => world.machines[0].error = error,
            }
            for _ in 0..roll(40) {
                world.run(10_000);
                let (_, deletes_by) = world.errors(0);
                assert!(deletes_by <= Some(0), "seed {seed}, step {step}");
            }
        }
        world.machines[0].error = 0;
        world.run(LONE_DELAY_MS + HOLD_MS + 1_000);
        assert_eq!((world.errors(0), world.hold(0)), (RIGHT, None), "{seed}");
    }
}

#[test]
fn a_lone_node_follows_a_jump_only_after_five_minutes_and_then_holds_deletion() {
    for error in ERRORS {
        let mut world = World::new(1);
        for error in [error, 0, error] {
            world.machines[0].error = error;
            world.run(LONE_DELAY_MS - BEAT);
            assert_eq!(world.errors(0), RIGHT);
        }
        world.run(2 * BEAT);
        assert_eq!(world.errors(0), (Some(error), Some(error.min(0))));
        world.run(HOLD_MS);
        assert_eq!(world.errors(0), (Some(error), Some(error)));
    }
}

#[test]
fn sleep_counts_as_time_and_not_as_running_time() {
    let mut world = World::new(1);
    let suspend = |world: &mut World| {
        world.elapsed += 7 * DAY;
        world.machines[0].slept += 7 * DAY;
        world.run(BEAT);
    };
    suspend(&mut world);
    assert_eq!((world.errors(0), world.hold(0)), (RIGHT, None));
    world.restart(0, 2 * DAY, true);
    suspend(&mut world);
    assert_eq!(world.hold(0).map(|hold| hold.left_ms), Some(HOLD_MS - BEAT));
}

#[test]
fn a_hold_counts_across_restarts_and_a_new_one_does_not_extend_it() {
    let mut world = World::new(1);
    world.restart(0, DAY / 2, true);
    assert_eq!(world.hold(0), None);
    for start in 1..=3 {
        world.restart(0, 2 * DAY, true);
        let (now, deletes_by) = world.errors(0);
        assert_eq!(
            (now, deletes_by),
            (Some(0), Some(-start * (2 * DAY + BEAT)))
        );
        world.run(HOLD_MS / 3);
    }
    assert_eq!((world.errors(0), world.hold(0)), (RIGHT, None));
}

#[test]
fn records_that_a_slow_clock_stamped_get_a_whole_hold_after_its_correction() {
    let mut world = World::new(1);
    world.restart(-30 * DAY, 1_000, true);
    world.run(HOLD_MS / 2);
    // The jump undoes the start's, so it is followed without the five minutes.
    world.machines[0].error = 0;
    world.run(2_000 + BEAT);
    assert_eq!(world.errors(0), (Some(0), Some(-30 * DAY)));
    assert_eq!(world.hold(0).map(|hold| hold.left_ms), Some(HOLD_MS));
}

#[test]
fn a_majority_is_followed_within_seconds_but_delayed_heartbeats_are_not() {
    let mut world = World::new(3);
    let at = world.read(0);
    for node in [1, 2] {
        let delayed = (NodeId(node), Timestamp(at.wall.0 - 30_000));
        world.keeper(0).unwrap().hear(delayed, None, 3, at);
        world.stop(node as usize, false);
    }
    world.run(10_000);
    assert_eq!((world.errors(0), world.hold(0)), (RIGHT, None));
    for node in [1, 2] {
        world.machines[node].error = DAY;
        world.start(node);
    }
    world.run(3_000);
    let followed = (Some(DAY), Some(0));
    assert_eq!([0, 1, 2].map(|node| world.errors(node)), [followed; 3]);
}

#[test]
fn a_member_that_was_away_for_a_month_adopts_cluster_time_without_a_hold() {
    let mut world = World::new(3);
    world.stop(2, true);
    world.elapsed += 30 * DAY;
    world.start(2);
    world.controller = 2;
    world.run(2 * BEAT);
    assert_eq!((world.errors(2), world.hold(2)), (RIGHT, None));
}

#[test]
fn an_older_controller_confirms_a_right_clock_and_not_a_wrong_one() {
    let at = World::new(1).read(0);
    for (behind, deletes) in [(4_000, true), (-DAY, false)] {
        let mut keeper = Keeper::default();
        keeper.guess_own(at);
        keeper.compare(behind, at);
        assert_eq!(keeper.cutoff(at).is_some(), deletes);
    }
}

#[test]
fn a_restore_says_when_earlier_records_go() {
    let (taken_at, now) = (Timestamp(EPOCH), Timestamp(EPOCH + 30 * DAY));
    let hold = Hold::of_restore(None, taken_at, now);
    assert_eq!(hold.cause, HoldCause::Restore);
    let after = |appended: i64, retention: i64| {
        let at = hold.deletes_at(Timestamp(appended), retention as u64, now);
        at.map(|at| at.0 - now.0)
    };
    assert_eq!(after(EPOCH, 7 * DAY), Some(HOLD_MS));
    assert_eq!(after(EPOCH - 7 * DAY + 60_000, 7 * DAY), Some(60_000));
    assert_eq!(after(EPOCH, 31 * DAY), None);
    assert_eq!(after(now.0, 1_000), None);
}

#[test]
fn restores_carry_a_hold_until_it_has_run_for_an_hour() {
    let mut earlier = None;
    let lags = [0, 1, 2, 3].map(|day| {
        let hold = Hold::of_restore(earlier, Timestamp(day * DAY), Timestamp((day + 1) * DAY));
        earlier = hold.after_running(25 * 60_000);
        hold.lag_ms / DAY
    });
    assert_eq!(lags, [1, 2, 3, 1]);
}

#[test]
fn every_node_knows_a_jump_even_after_the_hold_an_absence_or_a_restart() {
    let knows = |world: &mut World, node: usize| {
        let at = world.read(node);
        let time = world.keeper(node).unwrap().shared(at).unwrap();
        [1_000, 60_000].map(|ms| time.jumps.is_recent(Timestamp(EPOCH), time.now, ms))
    };
    let mut world = World::new(3);
    world.stop(2, true);
    world.machines.iter_mut().for_each(|it| it.error = DAY);
    world.run(5_000);
    let at = world.read(0);
    world.keeper(0).unwrap().set_hold(None, at);
    world.start(2);
    world.run(BEAT);
    assert_eq!(
        [0, 1, 2].map(|it| knows(&mut world, it)),
        [[false, true]; 3]
    );

    (0..3).for_each(|node| world.stop(node, true));
    (0..3).for_each(|node| world.start(node));
    world.run(2 * BEAT);
    assert_eq!(
        [0, 1, 2].map(|it| knows(&mut world, it)),
        [[false, true]; 3]
    );
}

#[test]
fn a_jump_is_announced_before_it_is_made_and_withdrawn_if_the_clocks_return() {
    for error in ERRORS {
        let expects = |world: &mut World, node: usize| {
            let at = world.read(node);
            let time = world.keeper(node).unwrap().shared(at).unwrap();
            let stamp = Timestamp(EPOCH + world.elapsed + error);
            time.jumps.is_recent(stamp, time.now, 1_000)
        };
        let mut world = World::new(3);
        world.machines.iter_mut().for_each(|it| it.error = error);
        world.run(2 * BEAT);
        assert_eq!([0, 1, 2].map(|it| expects(&mut world, it)), [true; 3]);

        world.stop(0, true);
        world.controller = 1;
        for _ in 0..5 {
            world.run(BEAT);
            assert_eq!([1, 2].map(|it| expects(&mut world, it)), [true; 2]);
            assert_eq!([1, 2].map(|it| world.errors(it)), [RIGHT; 2]);
        }
        world.machines.iter_mut().for_each(|it| it.error = 0);
        world.run(2 * BEAT);
        assert_eq!([1, 2].map(|it| expects(&mut world, it)), [false; 2]);
    }
}

//! Unique jobs, expiry and children under concurrent consumers that fail and die, cancellations and failovers. A seed
//! also chooses the queue's mode and tiny thresholds. Replay one with `PILGRIMAGE_SIM_SEED=n`.

use super::*;
use crate::queue::tests::sim::{Rng, number};

const STEPS: usize = 300;
const NAMES: u64 = 6;
/// The thresholds that a run may shrink, each with its value.
const TINY: [(&str, u64); 5] = [
    ("scan_messages", 3),
    ("unique_names", 4),
    ("queue_ends", 16),
    ("queue_messages", 24),
    ("parking_threshold", 2),
];

/// A rule that is taken away, by hiding something from the queue or from its callers.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Mutant {
    Names,
    Expiries,
    Children,
    /// Scans do not find the last record.
    LastRecords,
    /// A new coordinator does not find the jobs that have begun.
    RunningJobs,
    Replacements,
}

type Place = (usize, u64);
type Reserved = (Reservation, Vec<Option<Found>>);

fn place_of(at: Position) -> Place {
    (at.partition.0 as usize, at.offset.0)
}

/// What the model knows of a job.
struct Known {
    job: Job,
    /// It also tells which of two jobs is the newer.
    submitted_at: i64,
    /// When its first attempt began.
    began_at: Option<i64>,
    /// Until when its latest consumer may rely on its lock.
    locked_until: u64,
    is_accepted: bool,
}

struct World {
    rng: Rng,
    mutant: Option<Mutant>,
    bed: Bed,
    budget: ParkingBudget,
    jobs: BTreeMap<Place, Known>,
    successors: BTreeMap<Place, Place>,
    /// With when each was made.
    reservations: Vec<(Reserved, i64)>,
    leases: Vec<Lease>,
    paths: BTreeSet<&'static str>,
}

fn ensure(holds: bool, rule: &str, place: Place) -> Result<(), String> {
    holds.then_some(()).ok_or(format!("{rule}: {place:?}"))
}

impl World {
    fn new(seed: u64, mutant: Option<Mutant>) -> Self {
        let mut rng = Rng(seed);
        shrink(Vec::from_iter(TINY.into_iter().filter(|_| rng.percent(30))));
        let settings = Settings {
            key_ordered: rng.percent(20),
            lock_ms: 3_000,
            dead_letter: None,
            ..settings()
        };
        let fairness = Fairness {
            fair: rng.percent(30),
            concurrency: 3.try_into().ok().filter(|_| rng.percent(15)),
            ..Fairness::default()
        };
        let mut bed = Bed::with_terms(settings, rng.between(1, 3) as u32, fairness);
        let budget = ParkingBudget::new(1 << 20);
        bed.queue.allow_parking(&budget);
        Self {
            rng,
            mutant,
            bed,
            budget,
            jobs: BTreeMap::new(),
            successors: BTreeMap::new(),
            reservations: Vec::new(),
            leases: Vec::new(),
            paths: BTreeSet::new(),
        }
    }

    fn add(&mut self, partition: usize, job: Job) {
        let offset = self.bed.submit_to(partition, job);
        let known = Known {
            job,
            submitted_at: self.bed.wall.0,
            began_at: None,
            locked_until: 0,
            is_accepted: false,
        };
        self.jobs.insert((partition, offset), known);
    }

    fn submit(&mut self) {
        let (rng, partitions) = (&mut self.rng, self.bed.logs.len());
        let (partition, key) = (rng.index(partitions), rng.coin().then(|| rng.between(1, 4)));
        let mut span = |chance| rng.percent(chance).then(|| rng.between(1, 4_000) as i64);
        let (delay, max_delay, expires) = (span(25), span(50), span(15));
        let plain = Job {
            key,
            delay,
            expires,
            ..Job::default()
        };
        if rng.percent(8) {
            let count = rng.below(4) as u32;
            (0..count).for_each(|_| self.add(partition, plain));
            let join = Job {
                key,
                children: Some(count),
                ..Job::default()
            };
            return self.add(partition, join);
        }
        let name = rng.percent(75).then(|| rng.below(NAMES));
        let max_delay = name.and(max_delay);
        let job = Job {
            name,
            max_delay,
            ..plain
        };
        self.add(partition, job);
    }

    /// Returns whether there is anything to read.
    fn reserve(&mut self) -> bool {
        self.bed.report_ends();
        let Some(mut reserved) = self.bed.reserve(self.rng.between(1, 4) as usize) else {
            return false;
        };
        for (read, found) in reserved.0.reads.iter().zip(&mut reserved.1) {
            let (partition, found) = (read.partition.0 as usize, found.as_mut().unwrap());
            let is_scan = read.kind == ReadKind::Terms;
            found.terms.retain_mut(|(offset, terms)| {
                match self.mutant {
                    Some(Mutant::Names) => terms.name = None,
                    Some(Mutant::Expiries) => terms.expires_at = None,
                    Some(Mutant::Children) => terms.children = None,
                    Some(Mutant::LastRecords) => return !is_scan || offset.0 + 1 < found.end.0,
                    Some(Mutant::RunningJobs) => {
                        return !is_scan || self.jobs[&(partition, offset.0)].began_at.is_none();
                    }
                    _ => {}
                }
                true
            });
        }
        self.reservations.push((reserved, self.bed.wall.0));
        true
    }

    fn status(&self, (partition, offset): Place) -> Status {
        self.bed.job_at(position(partition, offset)).status
    }

    fn has_ended(&self, place: Place) -> bool {
        matches!(self.status(place), Status::Ended(_) | Status::Forgotten)
    }

    fn note_replacements(&mut self) {
        let all = self.bed.queue.take_replacements().into_iter();
        let all = all.filter(|_| self.mutant != Some(Mutant::Replacements));
        (self.successors).extend(all.map(|it| (place_of(it.replaced.0), place_of(it.successor.0))));
    }

    fn acquire(&mut self) -> Result<(), String> {
        let Some(((reservation, found), made_at)) = self.rng.draw(&mut self.reservations) else {
            return Ok(());
        };
        let bed = &mut self.bed;
        let histories = histories(&bed.logs, &reservation, &found);
        bed.queue.advance(bed.now, bed.wall);
        bed.queue.learn_histories(&reservation, &histories);
        let taken = (bed.queue).acquire(&reservation, &found, &[], None, bed.now, bed.wall);
        let (leases, changes) = taken.unwrap_or_default();
        bed.write(changes);
        self.note_replacements();
        for lease in leases {
            self.on_lease(lease, made_at)?;
        }
        Ok(())
    }

    fn on_lease(&mut self, lease: Lease, reserved_at: i64) -> Result<(), String> {
        let place = (lease.partition.0 as usize, lease.offset.0);
        let (own, wall) = (&self.jobs[&place], self.bed.wall.0);
        let due = own.submitted_at + own.job.delay.unwrap_or(0);
        let is_late = own.job.expires.is_some_and(|it| due + it <= wall);
        ensure(
            !own.is_accepted,
            "it runs again after its acceptance",
            place,
        )?;
        ensure(!is_late || 1 < lease.attempt, "it begins too late", place)?;
        for child in 1..=own.job.children.unwrap_or(0) {
            let has_ended = self.has_ended((place.0, place.1 - u64::from(child)));
            ensure(has_ended, "it runs before its children", place)?;
            self.paths.insert("joined");
        }
        let mut may_begin_at = due;
        let others = self.jobs.iter().filter(|it| *it.0 != place);
        for (at, other) in
            others.filter(|it| own.job.name.is_some() && it.1.job.name == own.job.name)
        {
            let is_newer = own.submitted_at < other.submitted_at;
            ensure(
                other.locked_until <= self.bed.now,
                "its name runs twice",
                place,
            )?;
            ensure(!is_newer || other.began_at.is_none(), "it is stale", place)?;
            let is_passed = is_newer && other.submitted_at <= reserved_at && lease.attempt == 1;
            ensure(
                !is_passed || self.has_ended(*at),
                "it is not the newest",
                place,
            )?;
            if !is_newer && other.began_at.is_none() {
                // A place passes from job to job, and so does a deadline that has come.
                let deadline = other.job.max_delay.map(|it| other.submitted_at + it);
                may_begin_at = may_begin_at.min(deadline.unwrap_or(i64::MAX));
                let other_due = other.submitted_at + other.job.delay.unwrap_or(0);
                may_begin_at = may_begin_at.min(other_due.max(own.submitted_at));
                self.paths.insert("merged");
            }
        }
        ensure(may_begin_at <= wall, "it begins early", place)?;
        let own = self.jobs.get_mut(&place).unwrap();
        own.began_at.get_or_insert(wall);
        own.locked_until = lease.until;
        self.leases.push(lease);
        Ok(())
    }

    fn acknowledge(&mut self, actions: &[Action]) {
        if let Some(lease) = self.rng.draw(&mut self.leases) {
            let action = self.rng.pick(actions);
            self.bed.queue.advance(self.bed.now, self.bed.wall);
            let is_valid = self.bed.say(lease.token, action.clone()).is_ok();
            let place = (lease.partition.0 as usize, lease.offset.0);
            let known = self.jobs.get_mut(&place).unwrap();
            known.is_accepted |= is_valid && action == Action::Accept;
            if known.locked_until == lease.until {
                known.locked_until = 0;
            }
        }
    }

    fn cancel(&mut self) {
        let places = Vec::from_iter(self.jobs.keys().copied());
        if !places.is_empty() {
            let (partition, offset) = self.rng.pick(&places);
            if self.bed.cancel_scanned(position(partition, offset)) == Cancellation::Cancelled {
                self.paths.insert("cancelled");
            }
            self.note_replacements();
        }
    }

    fn step(&mut self) -> Result<(), String> {
        match self.rng.below(100) {
            0..30 => self.submit(),
            30..50 => _ = self.reserve(),
            50..75 => self.acquire()?,
            75..85 => {
                let accept = || Action::Accept;
                self.acknowledge(&[accept(), accept(), release(None), reject("bad")]);
            }
            85..87 => _ = self.rng.draw(&mut self.leases),
            87..94 => self.bed.run_for(self.rng.below(1_500)),
            94..96 => self.cancel(),
            96..98 => {
                self.bed.scan();
                self.note_replacements();
            }
            _ => {
                self.reservations.clear();
                self.bed.fail_over();
                self.bed.queue.allow_parking(&self.budget);
            }
        }
        if self.bed.queue.has_parked() {
            self.paths.insert("parked");
        }
        self.bed.queue.assert_invariants();
        Ok(())
    }

    /// Lets one good consumer finish everything.
    fn drain(&mut self) -> Result<(), String> {
        for _ in 0..20 * STEPS {
            if self.reservations.is_empty() && self.leases.is_empty() && !self.reserve() {
                let standings = self.bed.queue.describe(self.bed.now, self.bed.wall);
                let mut ends = standings.iter().zip(&self.bed.logs);
                if ends.all(|(standing, log)| standing.done.0 == log.end) {
                    return Ok(());
                }
                self.bed.run_for(1_000);
            }
            self.acquire()?;
            self.acknowledge(&[Action::Accept]);
            self.bed.queue.assert_invariants();
        }
        Err(format!("jobs are left: {}", durable(&self.bed.queue)))
    }

    /// Every job leads to one that has run since its submit, unless that was cancelled or has expired.
    fn check_coverage(&mut self) -> Result<(), String> {
        for (&place, own) in &self.jobs {
            let chain = std::iter::successors(Some(place), |it| self.successors.get(it).copied());
            let at = chain.take(STEPS).last().unwrap();
            let (last, status) = (&self.jobs[&at], self.status(at));
            let is_same = last.job.name == own.job.name && own.submitted_at <= last.submitted_at;
            ensure(is_same, "it leads to another name or an older value", place)?;
            ensure(
                !self.successors.contains_key(&at),
                "it leads in a circle",
                place,
            )?;
            let is_covered = match status {
                Status::Ended(Outcome::Expired) => {
                    self.paths.insert("expired");
                    last.job.expires.is_some()
                }
                Status::Ended(Outcome::Cancelled) | Status::Forgotten => true,
                Status::Ended(Outcome::Replaced) => false,
                _ => Some(own.submitted_at) <= last.began_at,
            };
            ensure(is_covered, "no run covers it", place)?;
        }
        Ok(())
    }

    fn run(mut self) -> Result<BTreeSet<&'static str>, String> {
        (0..STEPS).try_for_each(|_| self.step())?;
        self.drain()?;
        self.check_coverage()?;
        Ok(self.paths)
    }
}

fn run(seed: u64, mutant: Option<Mutant>) -> Result<BTreeSet<&'static str>, String> {
    let run = std::panic::catch_unwind(|| World::new(seed, mutant).run());
    run.unwrap_or_else(|_| Err("an assertion has failed".into()))
}

#[test]
fn every_value_gets_a_later_run_and_no_name_or_join_runs_twice() {
    let (mut seen, mut failures) = (BTreeSet::new(), Vec::new());
    // In the first, a child expires in the read that finds its join. In the second, a job is cancelled whose name
    // the scans have left out.
    let all = [428, 226]
        .into_iter()
        .chain(0..number("PILGRIMAGE_SIM_RUNS").unwrap_or(30));
    for seed in number("PILGRIMAGE_SIM_SEED").map_or_else(|| all.collect(), |it| vec![it]) {
        match run(seed, None) {
            Ok(paths) => seen.extend(paths),
            Err(broken) => failures.push(format!("PILGRIMAGE_SIM_SEED={seed}: {broken}")),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    let paths = ["cancelled", "expired", "joined", "merged", "parked"];
    let is_complete = seen.iter().eq(&paths) || number("PILGRIMAGE_SIM_SEED").is_some();
    assert!(is_complete, "{seen:?}");
}

#[test]
fn every_rule_of_terms_that_is_taken_away_is_missed() {
    use Mutant::*;
    for mutant in [
        Names,
        Expiries,
        Children,
        LastRecords,
        RunningJobs,
        Replacements,
    ] {
        let is_missed = (0..60).any(|seed| run(seed, Some(mutant)).is_err());
        assert!(is_missed, "{mutant:?}");
    }
}

//! The logs, the coordinator, the consumers, and what lies between them.

use std::collections::VecDeque;

use super::*;

/// Steps with trouble, before all is left to come to an end.
const STEPS: usize = 400;
/// The thresholds that a run may shrink, each with its smallest value.
const THRESHOLDS: [(&str, u64); 19] = [
    ("queue_messages", 8),
    ("scan_messages", 2),
    ("reserved_partitions", 1),
    ("read_ahead", 1),
    ("read_ahead_parking", 1),
    ("park_batch", 1),
    ("unpark_batch", 1),
    ("unpark_run", 1),
    ("listed_keys", 1),
    ("restart_matches", 1),
    ("short_scans", 1),
    ("short_scan_gap", 1),
    ("waiting_ranges", 1),
    ("crossed_records", 1),
    ("noted_keys", 1),
    ("queue_overdraft", 8),
    ("spent_keys", 2),
    ("line_up_batch", 1),
    ("key_holdings", 1),
];

/// A reservation, what its reads have found, and where the logs ended then.
type Reading = (Reservation, Vec<Option<Found>>, Vec<u64>);

fn steps(changes: &[Change]) -> impl Iterator<Item = &Step> {
    let moves = changes.iter().flat_map(|change| match change {
        Change::Moved(moves) => &moves[..],
        _ => &[],
    });
    moves.flat_map(|(_, steps)| steps).map(|(step, _)| step)
}

pub(super) struct World {
    rng: Rng,
    mutant: Option<Mutant>,
    settings: Settings,
    logs: Vec<Log>,
    /// Milliseconds that have passed for everybody.
    time: u64,
    /// What the coordinator's clocks show beyond that.
    ahead: u64,
    skew: i64,
    queue: Queue,
    /// The fold of all that was written, and of what is committed.
    written: Queue,
    committed: Queue,
    uncommitted: VecDeque<(Vec<Change>, Event)>,
    reads: Vec<Reading>,
    /// Deliveries that consumers know of.
    held: Vec<Token>,
    requests: Vec<(Token, Action)>,
    /// Transactions that messages are held for, and what another coordinator has decided of them.
    undecided: Vec<u128>,
    decided: BTreeMap<u128, bool>,
    transactions: u128,
    history: History,
    parking: Option<ParkingBudget>,
    changes_limits: bool,
    /// Whether consumers snooze, running messages are cancelled, and the whole queue has limits.
    has_jobs: bool,
    limits: Limits,
    /// Whether consumers take runs, as from a FIFO queue.
    has_runs: bool,
    /// The first offset of the first logs.
    first: u64,
    /// The number of different keys.
    keys: u64,
    /// With a filter, its router and the records that it excludes.
    router: Option<Router>,
    excluded: BTreeSet<(Partition, u64)>,
}

impl World {
    pub(super) fn new(seed: u64, mutant: Option<Mutant>) -> Self {
        let mut rng = Rng(seed);
        let settings = Settings {
            topics: [name("work")].into(),
            lock_ms: 10_000,
            max_deliveries: 2 + rng.below(3) as u32,
            backoff_ms: [0, 500, 5_000][rng.below(3) as usize],
            key_ordered: rng.percent(50),
            dead_letter: rng.percent(80).then(|| name("dead")),
            max_in_flight: 2 + rng.below(20) as u32,
            ..Settings::default()
        };
        let partitions = 1 + rng.below(3) as u32;
        let needs_keys = mutant == Some(Mutant::NoNewerKeys);
        let is_plain = mutant.is_some() && !needs_keys;
        let latest_per_key = needs_keys || (!is_plain && rng.percent(40));
        let router = (!is_plain && rng.percent(25)).then(Router::default);
        let parking = (!is_plain && rng.percent(70)).then(|| {
            let messages = [10, 40, 1_000][rng.below(3) as usize];
            let mut budget = parking::budget(messages, 1 + rng.below(2) as usize);
            budget.covers_tracked = rng.percent(40);
            budget
        });
        // Tests name seeds, which stand for other runs if a draw is added or removed here.
        let may_have_limits = 2 <= rng.below(6);
        let has_runs = !is_plain && settings.key_ordered && !latest_per_key && rng.percent(50);
        // The messages then lie in two blocks of parked offsets.
        let first = if !is_plain && rng.percent(50) {
            4_070
        } else {
            0
        };
        let log = Log {
            start: first,
            end: first,
            ..Log::default()
        };
        let keys = if is_plain { 3 } else { 3 + rng.below(20) };
        let mut thresholds = Vec::new();
        for (name, least) in THRESHOLDS {
            if !is_plain && rng.percent(75) {
                thresholds.push((name, least + rng.below(5)));
            }
        }
        shrink(thresholds);
        let history = History::new(settings.clone(), latest_per_key, has_runs);
        let mut told = settings.clone();
        if mutant == Some(Mutant::OneMoreDelivery) {
            told.max_deliveries += 1;
        }
        let queue = Queue::new(1, told, &shapes(TOPIC, partitions), &[]).unwrap();
        let mut queue = queue.with_latest_per_key(latest_per_key).with_outcomes();
        queue.set_filtered(router.is_some());
        let changes_limits = mutant.is_none() && may_have_limits && rng.percent(50);
        Self {
            changes_limits,
            has_jobs: false,
            limits: Limits::default(),
            rng,
            mutant,
            settings,
            logs: vec![log; partitions as usize],
            time: 0,
            ahead: 0,
            skew: NOON.0,
            written: queue.clone(),
            committed: queue.clone(),
            queue,
            uncommitted: VecDeque::new(),
            reads: Vec::new(),
            held: Vec::new(),
            requests: Vec::new(),
            undecided: Vec::new(),
            decided: BTreeMap::new(),
            transactions: 0,
            history,
            parking,
            has_runs,
            first,
            keys,
            router,
            excluded: BTreeSet::new(),
        }
    }

    /// Makes the queue fair most of the time, with tables that a few messages fill.
    pub(super) fn crowded(mut self) -> Self {
        shrink(THRESHOLDS.map(|(name, least)| (name, least + self.rng.below(3))));
        let mut budget = parking::budget([32, 100, 200][self.rng.below(3) as usize], 1);
        budget.covers_tracked = self.rng.percent(50);
        (self.parking, self.changes_limits) = (Some(budget), true);
        self
    }

    /// Adds what jobs do, with tables that a few of them fill.
    pub(super) fn with_jobs(self) -> Self {
        let mut world = self.crowded();
        let tiny = THRESHOLDS
            .into_iter()
            .chain([("snoozes", 1), ("last_errors", 1)]);
        shrink(Vec::from_iter(
            tiny.map(|(name, least)| (name, least + world.rng.below(3))),
        ));
        world.has_jobs = true;
        for queue in [&mut world.queue, &mut world.written, &mut world.committed] {
            queue.keep_history();
        }
        world
    }

    fn is(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    fn now(&self) -> u64 {
        self.time + self.ahead
    }

    fn wall(&self) -> Timestamp {
        Timestamp(self.time as i64 + self.skew)
    }

    pub(super) fn run(mut self) -> Result<BTreeMap<&'static str, u64>, String> {
        if self.changes_limits && self.rng.percent(70) {
            self.change_limits()?;
        }
        for _ in 0..STEPS {
            self.trouble()?;
            self.assert_invariants();
        }
        self.come_to_an_end()?;
        Ok(self.history.seen)
    }

    fn assert_invariants(&mut self) {
        if self.mutant.is_none() {
            let log = |id: MessageId| &self.logs[id.slot.1 as usize].messages;
            let is_stored = |id| log(id).contains_key(&id.offset.0);
            self.queue.assert_invariants_over(&is_stored);
        }
    }

    fn trouble(&mut self) -> Result<(), String> {
        self.time += match self.rng.below(20) {
            0 => self.rng.below(12_000),
            _ => self.rng.below(100),
        };
        if self.has_jobs && self.rng.percent(12) {
            return match self.rng.percent(80) {
                true => self.snooze(),
                false => self.cancel_job(),
            };
        }
        match self.rng.below(100) {
            0 if self.changes_limits => self.change_limits()?,
            0..15 => self.produce(),
            15..33 => self.reserve()?,
            33 => self.cancel()?,
            34 => self.catch_up()?,
            35..55 => self.acquire()?,
            55..67 => self.consume(),
            67..70 => self.transact()?,
            70..72 => self.decide()?,
            72..84 => self.hear()?,
            84..90 => self.commit()?,
            90..94 => self.tick()?,
            94 => self.bury()?,
            95 => self.trim(),
            96 => self.follow()?,
            97 => self.reset()?,
            98 => {
                self.skew = match self.rng.below(5) {
                    0 => NOON.0 + YEAR_MS,
                    1 => NOON.0 - YEAR_MS,
                    _ => NOON.0 + self.rng.below(20_000) as i64 - 10_000,
                }
            }
            _ => self.replace_coordinator()?,
        }
        Ok(())
    }

    fn change_limits(&mut self) -> Result<(), String> {
        let most = if self.settings.key_ordered { 2 } else { 3 };
        let (concurrency, rate) = (self.rng.below(most) as u32, self.rng.below(3) as u32);
        let mut fairness = match self.rng.percent(80) {
            true if self.rng.percent(20) => fair::one_in(concurrency, 3_000),
            true => fair::limits(concurrency, rate),
            false => Fairness::default(),
        };
        if self.has_jobs {
            let all = fair::limits(
                self.rng.below(5) as u32,
                self.rng.below(6).saturating_sub(3) as u32,
            );
            (fairness.concurrency, fairness.rate) = (all.key_concurrency, all.key_rate);
            fairness.has_urgent = self.rng.percent(40);
        }
        let is_paused = self.rng.percent(10);
        self.store_limits(fairness, is_paused)
    }

    fn store_limits(&mut self, fairness: Fairness, is_paused: bool) -> Result<(), String> {
        while !self.uncommitted.is_empty() {
            self.commit()?;
        }
        if let Some(budget) = &self.parking {
            self.queue.allow_parking(budget);
        }
        self.limits.on_change(&self.queue, fairness);
        self.queue.set_fairness(fairness);
        let urgent = self.settings.topics.iter().filter(|_| fairness.has_urgent);
        self.queue
            .set_urgent(urgent.cloned().collect(), &shapes(TOPIC, 1));
        self.queue.set_paused(is_paused);
        (self.written, self.committed) = (self.queue.stored(), self.queue.stored());
        Ok(())
    }

    fn produce(&mut self) {
        let partition = self.rng.below(self.logs.len() as u64) as u32;
        for _ in 0..self.rng.below(6) {
            let log = &mut self.logs[partition as usize];
            if self.rng.percent(5) {
                // A mark of a transaction.
                log.end += 1;
                continue;
            }
            let key = self.rng.percent(80).then(|| self.rng.below(self.keys));
            // Each two keys have the same hint.
            let key = key.map(|key| (key << 39) + 1);
            let later = Timestamp(self.time as i64 + NOON.0 + self.rng.below(20_000) as i64);
            let offset = log.append(key, self.rng.percent(25).then_some(later));
            let message = log.messages.get_mut(&offset).unwrap();
            let is_tombstone = self.queue.is_latest_per_key() && self.rng.percent(10);
            *message = message.scanned(is_tombstone, false);
            if self.queue.is_latest_per_key() && key.is_some() && !is_tombstone {
                *message = match self.rng.below(20) {
                    0 => message.scanned(false, true),
                    1 => message.replacing(false),
                    _ => *message,
                };
            }
            self.limits.on_append(partition, message);
            self.history.appended(partition, message);
            if self.router.is_some() && !message.is_redriven() && self.rng.percent(40) {
                self.excluded.insert((Partition(partition), offset));
                self.history.excluded(partition, offset);
            }
        }
        if self.rng.percent(70) {
            self.grown(partition);
        }
    }

    fn grown(&mut self, partition: u32) {
        let end = Offset(self.logs[partition as usize].end);
        // With a filter, the router tells the queue how far to read.
        if self.router.is_none() {
            self.queue.grown(TOPIC, Partition(partition), end);
        }
    }

    fn trim(&mut self) {
        let partition = self.rng.below(self.logs.len() as u64) as u32;
        let log = &mut self.logs[partition as usize];
        log.trim(log.start + self.rng.below(1 + log.end - log.start) / 2);
        self.limits.on_trim(partition, log.start);
        self.history.trimmed(partition, log.start);
    }

    /// The router reports what it has compared, and sometimes starts over.
    fn filter(&mut self, is_reliable: bool) -> Result<(), String> {
        let now = self.now();
        let Some(router) = &mut self.router else {
            return Ok(());
        };
        if !is_reliable && self.rng.percent(5) {
            router.lanes.clear();
        }
        let is_match = |partition, offset| !self.excluded.contains(&(partition, offset));
        let takes = is_reliable || self.rng.percent(70);
        let stretches = router.compare(&self.logs, takes, is_match);
        let (demand, changes) = self.queue.skip_filtered(&stretches, now);
        router.restart(&demand);
        self.write(changes, Event::Nothing)
    }

    /// What a coordinator does before each reservation. Returns whether it has parked or unparked a message.
    fn prepare_reservation(&mut self, is_reliable: bool) -> Result<bool, String> {
        self.filter(is_reliable)?;
        if let Some(budget) = &self.parking {
            self.queue.allow_parking(budget);
        }
        let mut changes = self.queue.make_room(self.now(), self.wall());
        let (wall, unparked) = (self.wall(), self.queue.unpark(self.now(), self.wall()));
        if steps(&unparked).any(|it| matches!(it, Step::Kept(at, _) if wall < *at)) {
            self.history.saw("tracked before its time");
        }
        changes.extend(unparked);
        if self.queue.is_full() {
            self.history.saw("full");
        }
        let has_moved = !changes.is_empty();
        self.write(changes, Event::Nothing).map(|()| has_moved)
    }

    /// A consumer asks for messages, and the logs are read for it.
    fn reserve(&mut self) -> Result<(), String> {
        let partition = self.rng.below(self.logs.len() as u64) as u32;
        self.grown(partition);
        let (max, hasty) = (1 + self.rng.below(5) as usize, self.is(Mutant::HastyClock));
        let now = self.now() + if hasty { 5_000 } else { 0 };
        self.prepare_reservation(false)?;
        let reservation = match self.mutant.is_none() && self.rng.percent(10) {
            true => self.queue.reserve_scans(false, now),
            false if self.has_runs => self.queue.reserve_runs(max, now, self.wall()),
            false => self.queue.reserve(max, now, self.wall()),
        };
        let Some(reservation) = reservation else {
            return Ok(());
        };
        if self.is(Mutant::SharedReservations) {
            for look in self.queue.agenda.reservations[&reservation.id]
                .looks
                .clone()
            {
                let mut editor = self.queue.edit(look.slot).unwrap();
                editor.share.live.free.insert(look.offsets);
                editor.settle();
            }
        }
        let mut found = Vec::new();
        for read in &reservation.reads {
            // Batches are read whole, and only so many bytes at once.
            let count = 1 + self.rng.below(2 * u64::from(read.max_messages()).min(50)) as u32;
            let kind = ReadKind::Messages(count);
            let mut result = self.logs[read.partition.0 as usize].read(&Read { kind, ..*read });
            for message in &mut result.messages {
                message.key = message.key.filter(|_| !self.is(Mutant::NoKeys));
                if self.is(Mutant::NoSchedule) {
                    message.kind = CandidateKind::Message(None);
                }
            }
            match read.kind {
                ReadKind::Index => self.history.saw("rebuilt the index"),
                ReadKind::ShortScan(_) => self.history.saw("scanned briefly"),
                ReadKind::Messages(_) | ReadKind::Scan | ReadKind::Terms => {}
            }
            found.push((!self.rng.percent(3)).then_some(result));
        }
        self.reads.push((reservation, found, self.ends()));
        Ok(())
    }

    fn ends(&self) -> Vec<u64> {
        self.logs.iter().map(|log| log.end).collect()
    }

    /// One consumer takes all that it can. Unless the queue is full, no new message that is due may be left.
    fn catch_up(&mut self) -> Result<(), String> {
        if self.mutant.is_some() {
            return Ok(());
        }
        for (reservation, ..) in std::mem::take(&mut self.reads) {
            self.queue.abandon(&reservation);
        }
        // Reservations that were dropped end, and so do the pauses after failed reads.
        self.time += 15_000;
        self.follow_all()?;
        self.tick()?;
        let mut idle = 0;
        for _ in 0..10_000 {
            (0..self.logs.len() as u32).for_each(|partition| self.grown(partition));
            if self.prepare_reservation(true)? {
                idle = 0;
            }
            if let Some(reservation) = self.queue.reserve(5, self.now(), self.wall()) {
                self.check_turn(&reservation)?;
                let reads = reservation.reads.iter();
                let found = reads.map(|it| Some(self.logs[it.partition.0 as usize].read(it)));
                let found = found.collect();
                self.take((reservation, found, self.ends()))?;
                idle = 0;
            } else if self.queue.agenda.turns.is_some()
                && self.queue.has_due_parked(self.wall())
                && !self.queue.is_full()
            {
                // Further messages are about to line up.
            } else if idle < 3 {
                // A router needs a round to start over.
                idle += 1;
            } else if self.queue.is_full() || self.queue.room() == 0 || self.queue.is_paused() {
                return Ok(());
            } else {
                let (ends, wall) = (self.ends(), self.wall());
                let has_window = |slot: &Slot| {
                    self.queue.share(*slot).unwrap().live.leased
                        < self.settings.max_in_flight as usize
                };
                let partitions = self.queue.slots().filter(has_window);
                let ends = partitions
                    .map(|slot| (slot.1, ends[slot.1 as usize]))
                    .collect();
                let limited = self.limits.reached(&self.queue, self.now());
                if !limited.is_empty() {
                    self.history.saw("held back by a limit");
                }
                return self.write(
                    Vec::new(),
                    Event::CaughtUp {
                        ends,
                        limited,
                        wall,
                    },
                );
            }
        }
        Err("a consumer never rests".into())
    }

    /// A fair queue chooses by turn among all the messages that have lined up, however full it is.
    fn check_turn(&mut self, reservation: &Reservation) -> Result<(), String> {
        let (queue, wall) = (&self.queue, self.wall());
        let first = &queue.agenda.reservations[&reservation.id].looks[0];
        let is_by_turn = queue.agenda.turns.is_some()
            && first.is_tracked()
            && queue.agenda.messages < queue.agenda.limit_for_due();
        if !is_by_turn || self.settings.key_ordered || queue.has_due_parked(wall) {
            return Ok(());
        }
        self.history.saw(if queue.is_full() {
            "took turns while full"
        } else {
            "took turns"
        });
        self.limits.check_turn(
            queue,
            &self.logs,
            (first.slot.1, first.offsets.start),
            self.now(),
            wall,
        )
    }

    fn cancel(&mut self) -> Result<(), String> {
        let partition = self.rng.below(self.logs.len() as u64) as u32;
        let log = &self.logs[partition as usize];
        let Some(offset) = self
            .rng
            .draw(&mut Vec::from_iter(log.messages.keys().copied()))
        else {
            return Ok(());
        };
        let position = Position {
            topic: TOPIC,
            partition: Partition(partition),
            offset: Offset(offset),
        };
        match self.queue.cancel_permanently(position, self.now()) {
            Ok((outcome, changes)) => {
                self.write(changes, Event::Cancelled(position, outcome, self.time))
            }
            // The queue has not heard of the partition, or not scanned the record.
            Err(_) => Ok(()),
        }
    }

    /// Cancels a message that a consumer has, or had.
    fn cancel_job(&mut self) -> Result<(), String> {
        let Some(token) = self.rng.draw(&mut self.held) else {
            return Ok(());
        };
        self.held.push(token);
        let position = Position {
            topic: TOPIC,
            partition: Partition(token.slot.1),
            offset: token.offset(),
        };
        match self.queue.cancel_job(position, self.now()) {
            Ok((outcome, changes)) => {
                self.write(changes, Event::JobCancelled(position, outcome, self.time))
            }
            Err(_) => Ok(()),
        }
    }

    fn snooze(&mut self) -> Result<(), String> {
        let Some(token) = self.rng.draw(&mut self.held) else {
            return Ok(());
        };
        if self.rng.percent(30) {
            self.held.push(token);
        }
        let snooze = Snooze {
            token,
            delay_ms: self.rng.below(4) * self.rng.below(4_000),
            whole_key: self.rng.percent(50),
        };
        let (now, wall) = (self.now(), self.wall());
        self.queue.note_failure(token, "busy", None, wall);
        let (answers, changes) = self.queue.snooze(&[snooze], now, wall);
        if !self.queue.agenda.rests.is_empty() {
            self.history.saw("rested its key");
        }
        let event = Event::Said {
            token,
            action: release(Some(snooze.delay_ms)),
            is_snooze: true,
            answer: answers[0],
            at: self.time,
            wall,
        };
        self.write(changes, event)
    }

    fn acquire(&mut self) -> Result<(), String> {
        let Some((reservation, found, ends)) = self.rng.draw(&mut self.reads) else {
            return Ok(());
        };
        if self.rng.percent(10) {
            if self.is(Mutant::LostReservations) {
                self.queue.agenda.reservations.remove(&reservation.id);
            }
            // Otherwise it ends by itself.
            if self.rng.percent(50) {
                self.queue.abandon(&reservation);
            }
            return Ok(());
        }
        self.take((reservation, found, ends))
    }

    fn take(&mut self, (reservation, found, ends): Reading) -> Result<(), String> {
        let histories = histories(&self.logs, &reservation, &found);
        if !histories.is_empty() {
            self.history.saw("looked up a key");
        }
        self.queue.learn_histories(&reservation, &histories);
        let lock_ms = self.rng.percent(30).then(|| self.rng.below(20_000) as u32);
        let (now, wall) = (self.now(), self.wall());
        let now = now
            + if self.is(Mutant::HastyClock) {
                5_000
            } else {
                0
            };
        let Ok((leases, mut changes)) =
            self.queue
                .acquire(&reservation, &found, &[], lock_ms, now, wall)
        else {
            self.history.saw("asked too late");
            return Ok(());
        };
        self.limits.check(&self.queue, &leases, now)?;
        if steps(&changes).any(|it| matches!(it, Step::Kept(..))) {
            self.history.saw("waited for their time or key");
        }
        if self.is(Mutant::UnwrittenLeases) {
            changes.clear();
        }
        if self.is(Mutant::NoNewerKeys) {
            for slot in Vec::from_iter(self.queue.slots()) {
                let forgotten = Change::Parking(slot, Parking::Indexed);
                self.queue.apply(&forgotten, now);
                changes.push(forgotten);
            }
        }
        let event = Event::Leased {
            leases,
            ends,
            at: self.time,
            wall,
            lock_ms: lock_ms.unwrap_or(self.settings.lock_ms).into(),
        };
        self.write(changes, event)
    }

    /// A consumer does something with a message that it has, or had.
    fn consume(&mut self) {
        let Some(token) = self.rng.draw(&mut self.held) else {
            return;
        };
        let action = match self.rng.below(100) {
            0..55 => Action::Accept,
            55..65 => release(None),
            65..72 => release(Some(self.rng.below(10_000))),
            72..76 => reject("broken"),
            76..88 => Action::Renew {
                lock_ms: self.rng.below(15_000) as u32,
            },
            // It dies.
            _ => return,
        };
        if self.rng.percent(30) {
            self.requests.push((token, action.clone()));
        }
        if self.rng.percent(30) || matches!(action, Action::Renew { .. }) {
            self.held.push(token);
        }
        self.requests.push((token, action));
    }

    /// The coordinator hears one of the consumers' requests.
    fn hear(&mut self) -> Result<(), String> {
        let Some((token, action)) = self.rng.draw(&mut self.requests) else {
            return Ok(());
        };
        let mut shown = token;
        if let Some(share) = self.queue.share(token.slot) {
            if self.is(Mutant::AnyToken)
                && let Some(entry) = share.open.get(&token.offset)
            {
                shown.attempt = entry.attempt;
            }
            if self.is(Mutant::AnyGeneration) {
                shown.generation = share.generation;
            }
        }
        if self.is(Mutant::NoEnds) {
            for queue in [&mut self.queue, &mut self.written, &mut self.committed] {
                if let Some(editor) = queue.edit(token.slot) {
                    editor.share.ends.clear();
                }
            }
        }
        let (now, wall) = (self.now(), self.wall());
        let has_lost_slot = self.limits.has_lost_slot(&self.queue, token, now);
        let (answers, changes) = self
            .queue
            .acknowledge(&[(shown, action.clone())], now, wall);
        let (answer, at) = (answers[0], self.time);
        if let Action::Renew { lock_ms: 1.. } = action {
            match (has_lost_slot, answer) {
                (Some(true), Ok(())) => {
                    return Err(format!("{token:?} was renewed without a slot"));
                }
                (Some(true) | None, Err(_)) => {
                    self.history.saw("lost its slot");
                    return self.write(changes, Event::Nothing);
                }
                _ => {}
            }
        }
        self.write(
            changes,
            Event::Said {
                token,
                action,
                is_snooze: false,
                answer,
                at,
                wall,
            },
        )
    }

    /// A consumer wants some of its messages to end with a transaction.
    fn transact(&mut self) -> Result<(), String> {
        let mut requests = Vec::new();
        for _ in 0..=self.rng.below(3) {
            if let Some(token) = self.rng.draw(&mut self.held) {
                self.held.push(token);
                let action = match self.rng.below(4) {
                    0 => release(self.rng.percent(50).then_some(7_000)),
                    1 => reject("broken"),
                    _ => Action::Accept,
                };
                requests.push((token, action));
            }
        }
        let (now, wall) = (self.now(), self.wall());
        if requests.is_empty() || 0 < self.queue.refused(&requests, wall) {
            return Ok(());
        }
        self.transactions += 1;
        let (id, transaction) = (self.transactions, undecided(self.transactions));
        let mut changes = self.queue.prepare(id, transaction, &requests, now, wall);
        if self.is(Mutant::EndingHolds) {
            for (token, _) in &requests {
                let mut offsets = Ranges::default();
                offsets.insert(token.offset..token.offset + 1);
                let steps = vec![(Step::Renewed(5_000), offsets)];
                changes.push(Change::Moved(vec![(token.slot, steps)]));
                self.queue.apply(&changes[changes.len() - 1], now);
            }
        }
        self.write(changes, Event::Prepared { id, requests, wall })
    }

    /// The queue hears how a transaction ended, or hears it again.
    fn decide(&mut self) -> Result<(), String> {
        let Some(id) = self.rng.draw(&mut self.undecided) else {
            return Ok(());
        };
        let happens = self.rng.percent(60);
        self.settle(id, happens)
    }

    fn settle(&mut self, id: u128, happens: bool) -> Result<(), String> {
        let happened = *self.decided.entry(id).or_insert(happens);
        let changes = self.queue.settle_transaction(id, happened, self.now());
        let at = self.time;
        self.write(changes, Event::Settled { id, happened, at })
    }

    fn tick(&mut self) -> Result<(), String> {
        let changes = self.queue.tick(self.now(), self.wall());
        self.write(changes, Event::Ticked)
    }

    /// The coordinator looks for dead messages. It copies them once their death is committed.
    fn bury(&mut self) -> Result<(), String> {
        let letters = self.queue.dying(3, &BTreeSet::new());
        self.write(Vec::new(), Event::Letters(letters))
    }

    fn follow(&mut self) -> Result<(), String> {
        if self.logs.len() < 4 {
            self.logs.push(Log::default());
        }
        let topics = shapes(TOPIC, self.logs.len() as u32);
        let changes = self.queue.follow(&topics, &[], self.now());
        self.write(changes, Event::Nothing)
    }

    fn reset(&mut self) -> Result<(), String> {
        if self.rng.percent(80) {
            return Ok(());
        }
        let partition = Partition(self.rng.below(self.logs.len() as u64) as u32);
        let end = self.logs[partition.0 as usize].end;
        let first = if self.first <= end { self.first } else { 0 };
        let offset = Offset(first + self.rng.below(end - first + 1));
        let position = Position {
            topic: TOPIC,
            partition,
            offset,
        };
        match self.queue.reset(vec![position], self.now()) {
            Ok(changes) => self.write(changes, Event::Reset(position)),
            // The queue has not heard of the partition yet.
            Err(_) => Ok(()),
        }
    }

    /// Has changes written down. What they tell counts once they are committed.
    fn write(&mut self, changes: Vec<Change>, event: Event) -> Result<(), String> {
        for change in &changes {
            let stored = serde_json::to_string(change).unwrap();
            self.written
                .apply(&serde_json::from_str(&stored).unwrap(), self.time);
        }
        if self.queue.stored() != self.written.stored() {
            return Err(format!("{event:?} left more than {changes:?}"));
        }
        if self.is(Mutant::AnswersBeforeCommit) {
            self.answer(&changes, &event)?;
        }
        self.uncommitted.push_back((changes, event));
        Ok(())
    }

    fn commit(&mut self) -> Result<(), String> {
        for _ in 0..=self.rng.below(20) {
            let Some((changes, event)) = self.commit_one()? else {
                break;
            };
            if !self.is(Mutant::AnswersBeforeCommit) {
                self.answer(&changes, &event)?;
            }
        }
        Ok(())
    }

    fn commit_one(&mut self) -> Result<Option<(Vec<Change>, Event)>, String> {
        let Some((changes, event)) = self.uncommitted.pop_front() else {
            return Ok(None);
        };
        for change in &changes {
            self.committed.apply(change, self.time);
        }
        if !self.is(Mutant::AnswersBeforeCommit) {
            self.history.committed(&changes, &event)?;
        }
        Ok(Some((changes, event)))
    }

    /// Whoever asked is told, and the dead are copied.
    fn answer(&mut self, changes: &[Change], event: &Event) -> Result<(), String> {
        if self.is(Mutant::AnswersBeforeCommit) {
            self.history.committed(changes, event)?;
        }
        match event {
            Event::Leased { leases, .. } => {
                self.held.extend(leases.iter().map(|lease| lease.token));
            }
            Event::Prepared { id, .. } => self.undecided.push(*id),
            Event::Letters(letters) => {
                for letter in letters {
                    self.history.copied(letter)?;
                }
                let tokens: Vec<Token> = letters.iter().map(|letter| letter.token).collect();
                if self.rng.percent(70) {
                    let changes = self.queue.buried(&tokens, self.now());
                    self.write(changes, Event::Nothing)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// The coordinator dies or is cut off. Some of what it wrote last may be committed though nobody
    /// was told; the rest is lost. The next one knows what is committed, and has other clocks.
    fn replace_coordinator(&mut self) -> Result<(), String> {
        for _ in 0..self.rng.below(4) {
            if self.commit_one()?.is_some() {
                self.history.saw("kept without an answer");
            }
        }
        if !self.uncommitted.is_empty() {
            self.history.saw("lost with the coordinator");
        }
        self.uncommitted.clear();
        self.ahead = self.rng.below(1_000_000);
        self.skew += self.rng.below(2_000) as i64 - 1_000;
        let whole = serde_json::to_string(&self.committed).map_err(|error| error.to_string())?;
        self.queue = serde_json::from_str(&whole).map_err(|error| error.to_string())?;
        let since = if self.is(Mutant::NoFullLocks) {
            5_000
        } else {
            0
        };
        let (now, wall) = (self.now().saturating_sub(since), self.wall());
        self.queue.resume(now, wall);
        self.limits.on_takeover();
        self.history.replaced(self.time, wall);
        self.written = self.committed.clone();
        Ok(())
    }

    /// Everything works, and consumers accept what they get.
    fn come_to_an_end(&mut self) -> Result<(), String> {
        if self.queue.is_paused() {
            self.store_limits(self.queue.fairness(), false)?;
        }
        for _ in 0..2_000 {
            self.time += 1_000;
            self.skew = NOON.0;
            for partition in 0..self.logs.len() as u32 {
                self.grown(partition);
            }
            self.follow_all()?;
            self.tick()?;
            // Nobody else tells it any more.
            for (id, _) in self.queue.overdue(self.now()) {
                self.settle(id, false)?;
            }
            self.reads.clear();
            self.reserve()?;
            self.acquire()?;
            self.bury()?;
            while !self.uncommitted.is_empty() {
                self.commit()?;
            }
            self.requests.clear();
            for token in std::mem::take(&mut self.held) {
                self.requests.push((token, Action::Accept));
                self.hear()?;
            }
            let standings = self.queue.describe(self.now(), self.wall());
            self.assert_invariants();
            let ends = self.logs.iter().map(|log| Offset(log.end));
            if self.uncommitted.is_empty() && standings.iter().map(|at| at.done).eq(ends) {
                self.history
                    .check_outcomes(&self.queue, self.now(), self.wall())?;
                return self.history.ended();
            }
        }
        Err(format!(
            "it does not end: {:?}",
            self.queue.describe(self.now(), self.wall())
        ))
    }

    fn follow_all(&mut self) -> Result<(), String> {
        let topics = shapes(TOPIC, self.logs.len() as u32);
        let changes = self.queue.follow(&topics, &[], self.now());
        self.write(changes, Event::Nothing)
    }
}

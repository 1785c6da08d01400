//! The logs, the coordinator, the consumers, and what lies between them.

use std::collections::VecDeque;

use super::*;

/// Steps with trouble, before all is left to come to an end.
const STEPS: usize = 400;
const YEAR_MS: i64 = 365 * 24 * 3_600_000;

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
    reads: Vec<(Reservation, Vec<Option<Found>>)>,
    /// Deliveries that consumers know of.
    held: Vec<Token>,
    requests: Vec<(Token, Action)>,
    /// Transactions that messages are held for, and what another coordinator has decided of them.
    undecided: Vec<u128>,
    decided: BTreeMap<u128, bool>,
    transactions: u128,
    history: History,
    parking: Option<ParkingBudget>,
}

impl World {
    pub(super) fn new(seed: u64, mutant: Option<Mutant>) -> Self {
        let mut rng = Rng(seed);
        let settings = Settings {
            topics: [name("work")].into(),
            lock_ms: 10_000,
            max_deliveries: 2 + rng.below(3) as u32,
            backoff_ms: rng.below(3) as u32 * 500,
            key_ordered: rng.percent(50),
            dead_letter: rng.percent(80).then(|| name("dead")),
            max_in_flight: 2 + rng.below(20) as u32,
            ..Settings::default()
        };
        let partitions = 1 + rng.below(3) as u32;
        let history = History::new(settings.clone());
        let mut told = settings.clone();
        if mutant == Some(Mutant::OneMoreDelivery) {
            told.max_deliveries += 1;
        }
        let queue = Queue::new(1, told, &shapes(TOPIC, partitions), &[]).unwrap();
        Self {
            rng,
            mutant,
            settings,
            logs: vec![Log::default(); partitions as usize],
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
            parking: (mutant.is_none() && seed.is_multiple_of(2))
                .then(|| crate::queue::tests::parking::budget(40, 2)),
        }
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
        for _ in 0..STEPS {
            self.trouble()?;
        }
        self.come_to_an_end()?;
        Ok(self.history.seen)
    }

    fn trouble(&mut self) -> Result<(), String> {
        self.time += match self.rng.below(20) {
            0 => self.rng.below(12_000),
            _ => self.rng.below(100),
        };
        match self.rng.below(100) {
            0..15 => self.produce(),
            15..35 => self.reserve(),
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

    fn produce(&mut self) {
        let partition = self.rng.below(self.logs.len() as u64) as u32;
        for _ in 0..self.rng.below(6) {
            let log = &mut self.logs[partition as usize];
            if self.rng.percent(5) {
                // A mark of a transaction.
                log.end += 1;
                continue;
            }
            let key = self.rng.percent(80).then(|| self.rng.below(3));
            let later = Timestamp(self.time as i64 + NOON.0 + self.rng.below(20_000) as i64);
            let offset = log.append(key, self.rng.percent(10).then_some(later));
            self.history.appended(partition, &log.messages[&offset]);
        }
        if self.rng.percent(70) {
            self.grown(partition);
        }
    }

    fn grown(&mut self, partition: u32) {
        let end = Offset(self.logs[partition as usize].end);
        self.queue.grown(TOPIC, Partition(partition), end);
    }

    fn trim(&mut self) {
        let log = self.rng.below(self.logs.len() as u64) as usize;
        let log = &mut self.logs[log];
        log.trim(log.start + self.rng.below(1 + log.end - log.start) / 2);
    }

    /// A consumer asks for messages, and the logs are read for it.
    fn reserve(&mut self) {
        let partition = self.rng.below(self.logs.len() as u64) as u32;
        self.grown(partition);
        let (max, hasty) = (1 + self.rng.below(5) as usize, self.is(Mutant::HastyClock));
        let now = self.now() + if hasty { 5_000 } else { 0 };
        if let Some(budget) = &self.parking {
            self.queue.allow_parking(budget);
            let unparked = self.queue.unpark(self.now(), self.wall());
            self.write(unparked, Event::Nothing).unwrap();
        }
        let Some(reservation) = self.queue.reserve(max, now, self.wall()) else {
            return;
        };
        if self.is(Mutant::SharedReservations) {
            for look in self.queue.agenda.reservations[&reservation.id]
                .looks
                .clone()
            {
                let mut bench = self.queue.bench(look.slot).unwrap();
                bench.share.live.free.insert(look.offsets);
                bench.settle();
            }
        }
        let mut found = Vec::new();
        for read in &reservation.reads {
            // Batches are read whole, and only so many bytes at once.
            let count = 1 + self.rng.below(2 * u64::from(read.count).min(50)) as u32;
            let mut result = self.logs[read.partition.0 as usize].read(&Read { count, ..*read });
            for message in &mut result.messages {
                message.key = message.key.filter(|_| !self.is(Mutant::NoKeys));
                message.deliver_at = message.deliver_at.filter(|_| !self.is(Mutant::NoSchedule));
            }
            found.push((!self.rng.percent(3)).then_some(result));
        }
        self.reads.push((reservation, found));
    }

    fn acquire(&mut self) -> Result<(), String> {
        let Some((reservation, found)) = self.rng.draw(&mut self.reads) else {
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
        let lock_ms = self.rng.percent(30).then(|| self.rng.below(20_000) as u32);
        let (now, wall) = (self.now(), self.wall());
        let now = now
            + if self.is(Mutant::HastyClock) {
                5_000
            } else {
                0
            };
        let Ok((leases, changes)) = self.queue.acquire(&reservation, &found, lock_ms, now, wall)
        else {
            self.history.saw("asked too late");
            return Ok(());
        };
        let waits = |(step, _): &(Step, Ranges)| matches!(step, Step::Kept(..));
        if changes.iter().any(|change| {
            matches!(change, Change::Moved(moves) if moves.iter().any(|(_, steps)| steps.iter().any(waits)))
        }) {
            self.history.saw("waited for their time or key");
        }
        let changes = if self.is(Mutant::UnwrittenLeases) {
            Vec::new()
        } else {
            changes
        };
        let event = Event::Leased {
            leases,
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
                if let Some(bench) = queue.bench(token.slot) {
                    bench.share.ends.clear();
                }
            }
        }
        let (now, wall) = (self.now(), self.wall());
        let (answers, changes) = self
            .queue
            .acknowledge(&[(shown, action.clone())], now, wall);
        let (answer, at) = (answers[0], self.time);
        self.write(
            changes,
            Event::Said {
                token,
                action,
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
        self.write(changes, Event::Nothing)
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
        let offset = Offset(self.rng.below(self.logs[partition.0 as usize].end + 1));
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
            self.written.apply(change, self.time);
        }
        if self.queue != self.written {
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
        self.history.replaced(self.time, wall);
        self.written = self.committed.clone();
        Ok(())
    }

    /// Everything works, and consumers accept what they get.
    fn come_to_an_end(&mut self) -> Result<(), String> {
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
            self.reserve();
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
            let ends = self.logs.iter().map(|log| Offset(log.end));
            if self.uncommitted.is_empty() && standings.iter().map(|at| at.done).eq(ends) {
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

//! Who holds how much of one budget, and whose turn is next.
//!
//! Two rules keep one holder from shutting out the others. The holder with the least is served first, by user and
//! then by task. A holder that already has a share leaves a reserve: a seventh of its holding must stay free.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::SMALL_BYTES;

/// While a budget is throttled, large shares are granted only until one of this many parts is in use.
const THROTTLED_PARTS: usize = 8;
/// A holder gets at most all but one of this many parts of what the others leave.
pub const RESERVE_PARTS: usize = 8;

/// To whom a share is charged. The default is nobody in particular, who may take all of a budget.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Holder {
    user: Option<Arc<str>>,
    task: Option<Arc<str>>,
}

impl Holder {
    /// The user with this name.
    pub fn user(name: impl Into<Arc<str>>) -> Self {
        Self {
            user: Some(name.into()),
            task: None,
        }
    }

    /// The name of its user, if it has one.
    pub fn user_name(&self) -> Option<&Arc<str>> {
        self.user.as_ref()
    }

    /// One of this user's tasks, such as a subscription. The tasks of a user take turns among themselves.
    #[must_use]
    pub fn task(self, name: impl Into<Arc<str>>) -> Self {
        let task = Some(name.into());
        Self { task, ..self }
    }
}

/// A waiter's place in the order of arrival.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket(u64);

#[derive(Debug)]
struct Waiter<W> {
    ticket: Ticket,
    amount: usize,
    reply: W,
}

/// The waiters of one holder.
#[derive(Debug)]
struct Line<W> {
    /// When the line was formed or last served. Holders who hold as much as each other take turns by it.
    turn: Ticket,
    waiters: VecDeque<Waiter<W>>,
}

/// Amounts by key. A key that holds nothing has no entry.
#[derive(Debug)]
struct Holdings<K>(BTreeMap<K, usize>);

impl<K: Ord + Clone> Holdings<K> {
    fn of(&self, key: &K) -> usize {
        self.0.get(key).copied().unwrap_or(0)
    }

    fn add(&mut self, key: &K, amount: usize) {
        match self.0.get_mut(key) {
            Some(held) => *held += amount,
            None if amount == 0 => {}
            None => drop(self.0.insert(key.clone(), amount)),
        }
    }

    fn remove(&mut self, key: &K, amount: usize) {
        match self.0.get_mut(key) {
            Some(held) if amount < *held => *held -= amount,
            _ => drop(self.0.remove(key)),
        }
    }
}

/// The state of one budget. `W` is how a waiter is told that it has been served.
#[derive(Debug)]
pub(super) struct Ledger<W> {
    size: usize,
    keeps_reserve: bool,
    pub(super) is_throttled: bool,
    /// How many shares were not granted at once.
    pub(super) shortages: u64,
    used: usize,
    users: Holdings<Option<Arc<str>>>,
    tasks: Holdings<Holder>,
    waiting: BTreeMap<Holder, Line<W>>,
    next_ticket: Ticket,
}

impl<W> Ledger<W> {
    pub(super) fn new(size: usize, keeps_reserve: bool) -> Self {
        Self {
            size,
            keeps_reserve,
            is_throttled: false,
            shortages: 0,
            used: 0,
            users: Holdings(BTreeMap::new()),
            tasks: Holdings(BTreeMap::new()),
            waiting: BTreeMap::new(),
            next_ticket: Ticket(0),
        }
    }

    pub(super) fn used(&self) -> usize {
        self.used
    }

    /// What is neither held nor waited for.
    pub(super) fn free(&self) -> usize {
        if self.waiting.is_empty() {
            self.size.saturating_sub(self.used)
        } else {
            0
        }
    }

    /// What each named user holds.
    pub(super) fn users(&self) -> impl Iterator<Item = (Arc<str>, usize)> {
        let users = self.users.0.iter();
        users.filter_map(|(user, held)| Some((user.clone()?, *held)))
    }

    /// Charges `amount` if the holder has room for it, and it is nobody else's turn.
    pub(super) fn try_take(&mut self, holder: &Holder, amount: usize) -> bool {
        let is_first = (self.first_waiter())
            .is_none_or(|(first, _)| self.holdings(holder) < self.holdings(first));
        let is_granted = amount == 0 || (is_first && self.fits(holder, amount));
        if is_granted {
            self.charge(holder, amount);
        } else {
            self.shortages += 1;
        }
        is_granted
    }

    pub(super) fn release(&mut self, holder: &Holder, amount: usize) {
        self.used -= amount;
        self.users.remove(&holder.user, amount);
        if holder.task.is_some() {
            self.tasks.remove(holder, amount);
        }
    }

    /// Charges `amount`, whether or not there is room.
    pub(super) fn charge(&mut self, holder: &Holder, amount: usize) {
        self.used += amount;
        self.users.add(&holder.user, amount);
        if holder.task.is_some() {
            self.tasks.add(holder, amount);
        }
    }

    pub(super) fn enqueue(&mut self, holder: &Holder, amount: usize, reply: W) -> Ticket {
        let ticket = self.new_ticket();
        let line = self.waiting.entry(holder.clone()).or_insert_with(|| Line {
            turn: ticket,
            waiters: VecDeque::new(),
        });
        line.waiters.push_back(Waiter {
            ticket,
            amount,
            reply,
        });
        ticket
    }

    fn new_ticket(&mut self) -> Ticket {
        self.next_ticket.0 += 1;
        self.next_ticket
    }

    /// Removes a waiter, unless it has been served.
    pub(super) fn cancel(&mut self, holder: &Holder, ticket: Ticket) -> Option<W> {
        let line = &mut self.waiting.get_mut(holder)?.waiters;
        let at = line.binary_search_by_key(&ticket, |it| it.ticket).ok()?;
        let waiter = line.remove(at)?;
        if line.is_empty() {
            self.waiting.remove(holder);
        }
        Some(waiter.reply)
    }

    /// Charges the waiter whose turn it is, if it has room. Nobody passes it meanwhile, or large shares would starve.
    pub(super) fn serve(&mut self) -> Option<(Holder, usize, W)> {
        let (holder, waiter) = self.first_waiter()?;
        if !self.fits(holder, waiter.amount) {
            return None;
        }
        let (holder, ticket, amount) = (holder.clone(), waiter.ticket, waiter.amount);
        let reply = self.cancel(&holder, ticket)?;
        let turn = self.new_ticket();
        if let Some(line) = self.waiting.get_mut(&holder) {
            line.turn = turn;
        }
        self.charge(&holder, amount);
        Some((holder, amount, reply))
    }

    fn first_waiter(&self) -> Option<(&Holder, &Waiter<W>)> {
        let lines = self.waiting.iter();
        let (holder, line) =
            lines.min_by_key(|(holder, line)| (self.holdings(holder), line.turn))?;
        Some((holder, line.waiters.front()?))
    }

    fn fits(&self, holder: &Holder, amount: usize) -> bool {
        let is_held_back =
            self.is_throttled && SMALL_BYTES < amount && self.size / THROTTLED_PARTS < self.used;
        !is_held_back && amount <= self.room(holder)
    }

    /// What the holder's user holds, and what its task holds.
    pub(super) fn holdings(&self, holder: &Holder) -> (usize, usize) {
        (self.users.of(&holder.user), self.tasks.of(holder))
    }

    /// The most that the holder may take now.
    fn room(&self, holder: &Holder) -> usize {
        let less_reserve = |room: usize, held: usize| {
            if self.keeps_reserve && held != 0 {
                room.saturating_sub((room + held).div_ceil(RESERVE_PARTS))
            } else {
                room
            }
        };
        let (of_user, of_task) = self.holdings(holder);
        let of_named_user = holder.user.as_ref().map_or(0, |_| of_user);
        let free = self.size.saturating_sub(self.used);
        less_reserve(less_reserve(free, of_named_user), of_task)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes one unit at a time, and counts them.
    fn fill(ledger: &mut Ledger<&str>, holder: &Holder) -> usize {
        (0..).find(|_| !ledger.try_take(holder, 1)).unwrap()
    }

    fn served<'a>(ledger: &mut Ledger<&'a str>) -> Vec<&'a str> {
        std::iter::from_fn(|| Some(ledger.serve()?.2)).collect()
    }

    #[test]
    fn each_user_and_each_task_leaves_a_reserve_for_the_next() {
        let ledger = &mut Ledger::new(6400, true);
        let ada = |task| Holder::user("ada").task(task);
        assert_eq!(fill(ledger, &ada("first")), 4900);
        assert_eq!(fill(ledger, &ada("second")), 612);
        assert_eq!(fill(ledger, &Holder::user("ada")), 88);
        assert_eq!(fill(ledger, &ada("third")), 0);
        assert_eq!(fill(ledger, &Holder::user("bob")), 700);
        assert_eq!(fill(ledger, &Holder::default()), 100);
        let users: Vec<_> = ledger.users().collect();
        assert_eq!(users, [("ada".into(), 5600), ("bob".into(), 700)]);
    }

    #[test]
    fn without_a_reserve_one_user_may_take_everything() {
        assert_eq!(fill(&mut Ledger::new(80, false), &Holder::user("ada")), 80);
    }

    #[test]
    fn whoever_holds_the_least_is_served_first() {
        let (ledger, nobody) = (&mut Ledger::new(100, false), Holder::default());
        let (busy, idle) = (
            Holder::user("ada").task("busy"),
            Holder::user("ada").task("idle"),
        );
        assert!(ledger.try_take(&busy, 50) && ledger.try_take(&nobody, 50));
        ledger.enqueue(&busy, 10, "busy");
        ledger.enqueue(&idle, 10, "idle");
        ledger.enqueue(&Holder::user("bob"), 10, "bob");
        assert!(served(ledger).is_empty());
        ledger.release(&nobody, 50);
        assert_eq!(served(ledger), ["bob", "idle", "busy"]);
    }

    #[test]
    fn users_whose_shares_run_one_at_a_time_take_turns() {
        let (ledger, mut running) = (&mut Ledger::new(10, false), Holder::default());
        assert!(ledger.try_take(&running, 10));
        for user in ["ada", "ada", "ada", "bob"] {
            ledger.enqueue(&Holder::user(user), 10, user);
        }
        let order = [(); 4].map(|()| {
            ledger.release(&running, 10);
            let (holder, _, user) = ledger.serve().unwrap();
            running = holder;
            user
        });
        assert_eq!(order, ["ada", "bob", "ada", "ada"]);
    }

    #[test]
    fn a_throttled_budget_grants_small_shares_and_one_large_one() {
        const LARGE: usize = 1 << 20;
        let (ledger, nobody) = (&mut Ledger::new(4 * LARGE, true), Holder::default());
        ledger.is_throttled = true;
        let granted = [LARGE, LARGE, SMALL_BYTES].map(|bytes| ledger.try_take(&nobody, bytes));
        assert_eq!(granted, [true, false, true]);
        ledger.enqueue(&nobody, LARGE, "large");
        assert!(served(ledger).is_empty());
        ledger.is_throttled = false;
        assert_eq!(served(ledger), ["large"]);
    }

    #[test]
    fn only_those_who_hold_less_pass_a_large_share_that_waits() {
        let (ledger, ada) = (&mut Ledger::new(100, true), Holder::user("ada"));
        assert!(ledger.try_take(&ada, 50));
        let large = ledger.enqueue(&ada, 75, "large");
        ledger.enqueue(&ada, 1, "small");
        assert!(served(ledger).is_empty() && !ledger.try_take(&ada, 1));
        assert!(ledger.try_take(&Holder::user("bob"), 1));
        assert_eq!(ledger.cancel(&ada, large), Some("large"));
        assert_eq!(served(ledger), ["small"]);
        assert_eq!((ledger.used(), ledger.free()), (52, 48));
    }
}

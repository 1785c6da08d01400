//! The parts of the node's account that deliveries use, and how a request gets its shares of them.
//!
//! Waits have one order: lane, loan or spare, connection, buffers, request, and then lookups or the node's reads. A request
//! that has the share for a long response waits only for the endpoint, or for the rest of its request.

use std::pin::pin;

use futures_util::poll;
use tokio::time::Instant;

use super::connector::Stream;
use super::loans::{Loan, Loans, most_lent};
use super::pool::Pool;
use super::spare::{Spare, Spared};
use super::standing::{Lane, Standing};
use super::target::Target;
use pilgrimage_messaging::budget::{Budget, Budgets, Exhausted, Holder, Part, Share, Unit};
use pilgrimage_storage::descriptors::Descriptors;
use pilgrimage_storage::platform::anonymous_memory;

const KIB: usize = 1024;
/// The memory of an idle connection.
const PLAIN_BYTES: usize = 4 * KIB;
/// The same with the buffers and certificates of TLS.
const TLS_BYTES: usize = 44 * KIB;
/// What a request adds: its state, and 8 KiB each for hyper's queue and its first buffers for reading and writing.
const EXCHANGE_BYTES: usize = 32 * KIB;
/// How much of a body hyper has at a time.
pub(super) const PIECE_BYTES: usize = 16 * KIB;
/// How much of a body waits for an endpoint that does not read. The kernel exceeds its 16 KiB by up to a segment.
const UNSENT_BYTES: usize = PIECE_BYTES + 16 * KIB + 64 * KIB;
/// The longest status line and headers of a response under a memory limit, and without one.
const RESPONSE_HEAD_BYTES: usize = 64 * KIB;
const UNLIMITED_RESPONSE_HEAD_BYTES: usize = 512 * KIB;
/// The size of the parts for records, requests and responses without a memory limit.
const UNLIMITED_BYTES: usize = 1024 * 1024 * KIB;
/// The smallest part for loans. A budget caps each share by its size, so a smaller one would charge too little.
const LOANS_MIN_BYTES: usize = 1024 * KIB;
/// Lookups at once. Each takes one of the blocking threads, which the logs need too.
const LOOKUPS: usize = 64;
/// No caller sees it, because deliveries wait.
pub(super) const EXHAUSTED: Exhausted = Exhausted::Responses;

/// What a request needs before it starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Need {
    pub(crate) lane: Lane,
    /// Decides what it may borrow if that lane is full.
    pub(crate) standing: Standing,
    /// The memory of its URL and headers, which its connection keeps until the response.
    pub(crate) head: usize,
    /// That, and the memory of its records and of its body.
    pub(crate) bytes: usize,
}

impl Need {
    /// Whether a permit for this need serves for the other.
    pub(crate) fn covers(self, other: Self) -> bool {
        (self.lane, self.standing) == (other.lane, other.standing)
            && other.head <= self.head
            && other.bytes <= self.bytes
    }
}

/// The shares of one request.
pub(crate) struct Permit {
    pub(super) need: Need,
    pub(super) _lane: Share,
    _spare: Spared,
    pub(super) slot: Slot,
    pub(super) request: Portion,
}

/// The shares of one connection.
pub(super) struct Slot {
    _descriptor: Share,
    buffers: Share,
}

/// A part of which endpoints that are not prompt get only half.
pub(super) struct Halved {
    all: Budget,
    half: Budget,
}

/// A share of a [`Halved`] part.
pub(super) struct Portion([Share; 2]);

impl Portion {
    pub(super) fn shrink(&mut self, amount: usize) {
        self.0.iter_mut().for_each(|share| share.shrink(amount));
    }
}

impl Halved {
    fn new(all: Budget) -> Self {
        let half = Budget::counted(all.size().div_ceil(2), EXHAUSTED);
        Self { all, half }
    }

    pub(super) async fn take(&self, target: &Target, lane: Lane, amount: usize) -> Portion {
        let half = match lane.is_prompt() {
            true => Share::default(),
            false => self.half.of(&target.by_origin).take(amount).await,
        };
        Portion([self.all.of(&target.holder).take(amount).await, half])
    }

    /// Whether requests that make no progress should give up their shares.
    pub(super) fn is_in_demand(&self) -> bool {
        self.all.free() < self.all.size() / 4 * 3 || self.half.is_short()
    }
}

pub(crate) struct Capacity {
    /// Open connections, also idle ones.
    connections: Budget,
    /// Their memory.
    buffers: Budget,
    /// Divide the connections of requests in flight, in the order of [`Lane::ALL`]. They count bytes of `buffers`.
    lanes: [Budget; Lane::ALL.len()],
    /// An eighth on top of the lanes. It comes from what they leave unused, since `connections` and `buffers` bound all.
    spare: Spare,
    /// For connections beyond the lanes. None if descriptors are scarcer than memory.
    loans: Option<Loans>,
    /// Name lookups, and second sockets that race the first to a host.
    pub(super) lookups: Halved,
    /// Requests that are being rendered and written.
    pub(super) requests: Halved,
    /// Responses that outgrow their first buffer. An endpoint that stalls in one holds up only other such responses.
    pub(super) responses: Budget,
    /// The longest status line and headers of a response.
    pub(super) response_head_bytes: usize,
    /// Records that subscriptions have acquired.
    records: Budget,
}

fn connection_bytes(target: &Target) -> usize {
    match target.is_tls() {
        true => TLS_BYTES,
        false => PLAIN_BYTES,
    }
}

impl Capacity {
    pub(crate) fn new(budgets: &Budgets) -> Self {
        let memory = |name, sixteenths, unlimited| {
            let all = budgets.plan.deliveries();
            let size = all.map_or(unlimited, |all| all / 16 * sixteenths);
            budgets.account.open(Part::memory(name, EXHAUSTED), size)
        };
        let counted = |name, size| {
            let mut part = Part::memory(name, EXHAUSTED);
            part.unit = Unit::Count;
            budgets.account.open(part, size)
        };
        let descriptors = Descriptors::of_process(budgets.plan).webhooks.max(2);
        let lookups = (descriptors / 8).clamp(1, LOOKUPS);
        let connections = counted("push_connections", descriptors - lookups);
        let largest = connections.size() * (TLS_BYTES + EXCHANGE_BYTES + UNSENT_BYTES);
        let buffers = memory("push_buffers", 6, largest);
        let loans = budgets.plan.limit().and_then(|limit| {
            // Even with the smallest requests, loans take no descriptor that a lane could use.
            let usable = connections.size() * (PLAIN_BYTES + EXCHANGE_BYTES);
            let size = most_lent(limit).min(usable.saturating_sub(buffers.size()));
            let part = Part::memory("push_loans", EXHAUSTED);
            (LOANS_MIN_BYTES <= size).then(|| Loans::new(budgets.account.open(part, size), limit))
        });
        Self {
            lanes: Lane::ALL.map(|lane| Budget::counted(lane.part_of(buffers.size()), EXHAUSTED)),
            spare: Spare::new(buffers.size() / 8),
            connections,
            buffers,
            loans,
            lookups: Halved::new(counted("push_lookups", lookups)),
            requests: Halved::new(memory("push_requests", 5, UNLIMITED_BYTES)),
            responses: memory("push_responses", 1, UNLIMITED_BYTES),
            response_head_bytes: match budgets.is_limited() {
                true => RESPONSE_HEAD_BYTES,
                false => UNLIMITED_RESPONSE_HEAD_BYTES,
            },
            records: memory("push_records", 4, UNLIMITED_BYTES),
        }
    }

    /// The part for acquired records. Nobody waits for it.
    pub(crate) fn records(&self, holder: &Holder) -> Budget {
        self.records.of(holder)
    }

    /// Measures whether the node has memory to lend.
    pub(crate) fn measure_free_memory(&self) {
        if let Some(loans) = &self.loans {
            loans.on_measured(anonymous_memory());
        }
    }

    /// Waits for the turn of a request. Idle connections are closed to make room for it.
    pub(super) async fn permit(&self, target: &Target, need: Need, idle: &Pool) -> Permit {
        let unsent = need.head + (need.bytes - need.head).min(UNSENT_BYTES);
        let bytes = connection_bytes(target) + EXCHANGE_BYTES + unsent;
        // With this weight, a lane holds no more than its part of the descriptors either.
        let weight = bytes.max(self.buffers.size() / self.connections.size());
        let mut spare = Spared::default();
        let (lane, borrowed) = tokio::select! {
            biased;
            lane = self.enter(need.lane, &target.by_origin, weight) => (lane, None),
            Some(loan) = self.loan(target, need, bytes) => (loan.untried, Some(loan.memory)),
            Some(spared) = self.spare.take(target, need.lane, weight, Instant::now()) => {
                spare = spared;
                (Share::default(), None)
            }
        };
        let slot = Slot {
            _descriptor: take_evicting(self.connections.of(&target.holder), 1, idle).await,
            buffers: match borrowed {
                Some(memory) => memory,
                None => take_evicting(self.buffers.of(&target.holder), bytes, idle).await,
            },
        };
        Permit {
            need,
            _lane: lane,
            _spare: spare,
            slot,
            request: self.requests.take(target, need.lane, need.bytes).await,
        }
    }

    async fn enter(&self, lane: Lane, holder: &Holder, weight: usize) -> Share {
        let [own, common] = [lane, Lane::Common].map(|it| self.lanes[it as usize].of(holder));
        if !matches!(lane, Lane::Common | Lane::Hanging)
            && let Ok(share) = own.try_take(weight).or_else(|_| common.try_take(weight))
        {
            return share;
        }
        if lane == Lane::PromptFirst {
            // These endpoints may all have begun to hang, so they leave half of each lane to its own kind.
            let others = [Lane::UntriedFirst, Lane::DoubtfulFirst, Lane::Hanging];
            let mut idle = (others.into_iter().map(|it| &self.lanes[it as usize]))
                .filter(|it| it.size() / 2 + weight <= it.free());
            if let Some(share) = idle.find_map(|it| it.of(holder).try_take(weight).ok()) {
                return share;
            }
        }
        own.take(weight).await
    }

    async fn loan(&self, target: &Target, need: Need, bytes: usize) -> Option<Loan> {
        let holder = match need.lane.is_first() {
            true => &target.first_by_origin,
            false => &target.by_origin,
        };
        self.loans
            .as_ref()?
            .take(holder, need.standing, bytes)
            .await
    }

    /// Keeps a connection for the next request, unless others need its shares.
    pub(super) fn keep_idle(&self, target: &Target, stream: Stream, mut slot: Slot, idle: &Pool) {
        slot.buffers.shrink(connection_bytes(target));
        idle.put(&target.origin, stream, slot);
        // Checked afterwards, so that either this sees a waiter or the waiter sees this connection.
        if self.connections.free() == 0 || self.buffers.free() == 0 {
            idle.close_oldest();
        }
    }
}

async fn take_evicting(budget: Budget, amount: usize, idle: &Pool) -> Share {
    let mut share = pin!(budget.take(amount));
    loop {
        // From the first poll on this is a waiter, so the idle connections become no more.
        if let std::task::Poll::Ready(share) = poll!(tokio::task::unconstrained(&mut share)) {
            return share;
        }
        if !idle.close_oldest() {
            return share.await;
        }
    }
}

//! The parts of the node's account that deliveries use, and how a request gets its shares of them.
//!
//! Waits have one order: lane, connection, buffers, request, and then lookups or the node's reads.

use std::pin::pin;

use futures_util::poll;

use super::pool::Pool;
use super::standing::Lane;
use super::target::Target;
use pilgrimage_messaging::budget::{Budget, Budgets, Exhausted, Holder, Part, Share, Unit};
use pilgrimage_storage::descriptors::Descriptors;

const KIB: usize = 1024;
/// The memory of a connection: its socket, and the state of its request and response.
const PLAIN_BYTES: usize = 8 * KIB;
/// The same with the buffers and certificates of TLS.
const TLS_BYTES: usize = 48 * KIB;
/// How much of a request the kernel may hold for an endpoint that does not read.
pub(super) const UNSENT_BYTES: usize = 32 * KIB;
/// The size of the parts for records and for requests without a memory limit.
const UNLIMITED_BYTES: usize = 1024 * 1024 * KIB;
/// Lookups at once. Each takes one of the blocking threads, which the logs need too.
const LOOKUPS: usize = 64;
/// No caller sees it, because deliveries wait.
const EXHAUSTED: Exhausted = Exhausted::Responses;

/// What a request needs before it starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Need {
    pub(crate) lane: Lane,
    /// The memory of its records, and of their rendered form.
    pub(crate) bytes: usize,
}

/// The shares of one request.
pub(crate) struct Permit {
    pub(super) need: Need,
    pub(super) _lane: Share,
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
    /// Name lookups, and second sockets that race the first to a host.
    pub(super) lookups: Halved,
    /// Requests that are being rendered and written.
    pub(super) requests: Halved,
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
        let descriptors = Descriptors::of_process().webhooks.max(2);
        let lookups = (descriptors / 8).clamp(1, LOOKUPS);
        let connections = counted("push_connections", descriptors - lookups);
        let largest = connections.size() * (TLS_BYTES + UNSENT_BYTES);
        let buffers = memory("push_buffers", 6, largest);
        Self {
            lanes: Lane::ALL.map(|lane| Budget::counted(lane.part_of(buffers.size()), EXHAUSTED)),
            connections,
            buffers,
            lookups: Halved::new(counted("push_lookups", lookups)),
            requests: Halved::new(memory("push_requests", 5, UNLIMITED_BYTES)),
            records: memory("push_records", 5, UNLIMITED_BYTES),
        }
    }

    /// The part for acquired records. Nobody waits for it.
    pub(crate) fn records(&self, holder: &Holder) -> Budget {
        self.records.of(holder)
    }

    /// Waits for the turn of a request. Idle connections are closed to make room for it.
    pub(super) async fn permit(&self, target: &Target, need: Need, idle: &Pool) -> Permit {
        let bytes = connection_bytes(target) + need.bytes.min(UNSENT_BYTES);
        // With this weight, a lane holds no more than its part of the descriptors either.
        let weight = bytes.max(self.buffers.size() / self.connections.size());
        let lane = self.enter(need.lane, &target.by_origin, weight).await;
        let slot = Slot {
            _descriptor: take_evicting(self.connections.of(&target.holder), 1, idle).await,
            buffers: take_evicting(self.buffers.of(&target.holder), bytes, idle).await,
        };
        Permit {
            need,
            _lane: lane,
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
        own.take(weight).await
    }

    /// Reduces the slot to that of an idle connection. None if others need it.
    pub(super) fn keep_idle(&self, target: &Target, mut slot: Slot) -> Option<Slot> {
        slot.buffers.shrink(connection_bytes(target));
        (0 < self.connections.free() && 0 < self.buffers.free()).then_some(slot)
    }
}

async fn take_evicting(budget: Budget, amount: usize, idle: &Pool) -> Share {
    let mut share = pin!(budget.take(amount));
    loop {
        // From the first poll on this is a waiter, so no further connection becomes idle.
        if let std::task::Poll::Ready(share) = poll!(tokio::task::unconstrained(&mut share)) {
            return share;
        }
        if !idle.close_oldest() {
            return share.await;
        }
    }
}

//! The list of a node's budgets, by name.

use std::sync::Arc;

use arc_swap::ArcSwap;

use super::{Budget, Exhausted};
use pilgrimage_core::tuning;
use pilgrimage_core::types::memory::{MemoryPlan, Pressure};

/// What a part counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// Bytes of memory.
    Bytes,
    /// Things, such as connections.
    Count,
}

/// What a budget is for. Each feature defines its parts beside the code that charges them.
#[derive(Debug, Clone, Copy)]
pub struct Part {
    /// Its name in status reports and metrics.
    pub name: &'static str,
    /// What it counts.
    pub unit: Unit,
    /// The error when it is spent.
    pub exhausted: Exhausted,
}

impl Part {
    /// A part that counts bytes of memory.
    pub const fn memory(name: &'static str, exhausted: Exhausted) -> Self {
        let unit = Unit::Bytes;
        Self {
            name,
            unit,
            exhausted,
        }
    }
}

/// How much of a part is in use.
#[derive(Debug, Clone)]
pub struct PartUsage {
    /// Which part it is.
    pub part: Part,
    /// Its size.
    pub size: usize,
    /// How much all holders have taken.
    pub used: usize,
    /// How much of that each named user has taken.
    pub users: Vec<(Arc<str>, usize)>,
}

/// What the account needs to know of a part.
pub trait Meter: Send + Sync {
    /// How much may be used.
    fn size(&self) -> usize;
    /// How much is in use. What was stored before a start or a failover may exceed the size.
    fn used(&self) -> usize;
    /// How much of that each named user has.
    fn users(&self) -> Vec<(Arc<str>, usize)> {
        Vec::new()
    }
    /// How often it had no room for a share. None if nothing waits for it or takes shares of it.
    fn shortages(&self) -> Option<u64> {
        None
    }
    /// Switches on or off that large shares are granted only while little is in use.
    fn throttle(&self, _is_throttled: bool) {}
}

type Entry = (Part, Arc<dyn Meter>);

/// All parts of a node. Clones share them.
#[derive(Clone)]
pub struct Account {
    plan: MemoryPlan,
    parts: Arc<ArcSwap<Vec<Entry>>>,
}

impl std::fmt::Debug for Account {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.usage()).finish()
    }
}

impl Account {
    /// An account without parts.
    pub fn new(plan: MemoryPlan) -> Self {
        let parts = Arc::default();
        Self { plan, parts }
    }

    /// The sizes that follow from the node's memory limit.
    pub fn plan(&self) -> MemoryPlan {
        self.plan
    }

    /// Adds a part of this size, for as long as the node runs.
    pub fn open(&self, part: Part, size: usize) -> Budget {
        let size = tuning::chosen(part.name, size);
        let budget = match part.unit {
            Unit::Bytes => Budget::within(self.plan, size, part.exhausted),
            Unit::Count => Budget::counted(size, part.exhausted),
        };
        self.add(part, Arc::new(budget.clone()));
        budget
    }

    /// Adds a part that its feature charges in a way of its own.
    pub fn add(&self, part: Part, meter: Arc<dyn Meter>) {
        self.parts.rcu(|parts| {
            let mut parts = Vec::clone(parts);
            parts.push((part, meter.clone()));
            parts
        });
    }

    /// Under high pressure, each part of memory serves small work, and hardly more than one large request at a time.
    pub fn set_pressure(&self, pressure: Pressure) {
        for (part, budget) in self.parts.load().iter() {
            budget.throttle(part.unit == Unit::Bytes && pressure == Pressure::High);
        }
    }

    /// The [shortages](Meter::shortages) of each part that counts them, by its name.
    pub fn shortages(&self) -> Vec<(&'static str, u64)> {
        let counted = |(part, meter): &Entry| Some((part.name, meter.shortages()?));
        self.parts.load().iter().filter_map(counted).collect()
    }

    /// The use of each part, in the order in which they were opened.
    pub fn usage(&self) -> Vec<PartUsage> {
        let usage = |(part, budget): &Entry| PartUsage {
            part: *part,
            size: budget.size(),
            used: budget.used(),
            users: budget.users(),
        };
        self.parts.load().iter().map(usage).collect()
    }
}

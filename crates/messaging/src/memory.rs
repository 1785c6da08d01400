//! What the operator and the watch on resident memory need from all features together.

use std::sync::Arc;

use crate::Messaging;
use crate::budget::PartUsage;
use crate::deduplication::Evictor;
use crate::objects::EntryCost;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::memory::Pressure;

impl Messaging {
    /// Charges the entries of the catalog that a feature stores for its users.
    pub fn register_cost(&self, cost: EntryCost) {
        self.coordinators.objects.register(cost);
    }

    /// Starts to keep the count of objects current, and to bound what they lend for deduplication.
    pub fn start_counting_objects(&self) {
        let objects = Arc::clone(&self.coordinators.objects);
        self.node.tasks().spawn("objects", objects.keep_counted());
        Evictor::start(&self.node, &self.coordinators);
    }

    /// The use of the part for objects, as of its last count; none without a memory limit.
    pub fn object_usage(&self) -> Option<PartUsage> {
        self.coordinators.objects.usage()
    }

    /// The use of every part of the node's account.
    #[boxed]
    pub async fn usage(&self) -> Vec<PartUsage> {
        self.coordinators.objects.count().await;
        self.budgets.account.usage()
    }

    /// The bytes by which objects and waiting messages exceed their parts, as they can after a start or a failover.
    pub fn stored_excess(&self) -> usize {
        let (objects, parking) = (self.object_usage(), &self.coordinators.parking);
        let of_objects = objects.map_or(0, |it| it.used.saturating_sub(it.size));
        of_objects + parking.used().saturating_sub(parking.size())
    }

    /// Under high pressure, records and new objects are refused, and large requests run one at a time.
    pub fn set_pressure(&self, pressure: Pressure) {
        self.node.set_pressure(pressure);
        self.budgets.account.set_pressure(pressure);
    }

    /// Frees everything that can be read or computed again, and disconnects some readers with browser tokens.
    pub fn drop_caches(&self) {
        self.budgets.token_readers.shed();
        self.schemas.drop_cache();
        self.budgets.converted.clear();
        self.reader.key_indexes.clear();
        self.reader.split_batches.clear();
        self.reader.cache.clear();
        self.reader.append_times.clear();
        self.queues.backlogs.drop_cache();
        self.dead_letters.origins.clear();
        self.node.drop_caches();
    }
}

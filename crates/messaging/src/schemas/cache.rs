//! Compiled schemas, kept by GUID within a bound.

use std::sync::Arc;

use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter};

use pilgrimage_core::types::memory::MemoryPlan;
use pilgrimage_schema::registry::schema_not_found;
use pilgrimage_schema::{Compiled, Registry, RegistryError};

/// The estimated memory of all cached schemas.
const CAPACITY: u64 = 32 << 20;

/// A schema and the size of its text with all imports.
type Entry = (Arc<Compiled>, usize);

/// With the cache's capacity.
#[derive(Clone, Copy)]
struct EstimatedBytes(u64);

impl Weighter<String, Entry> for EstimatedBytes {
    fn weight(&self, _: &String, (_, text_bytes): &Entry) -> u64 {
        // The largest schemas must fit too, or every request would compile them.
        (4096 + 20 * *text_bytes as u64).min(self.0 / 8)
    }
}

pub(crate) struct SchemaCache(Cache<String, Entry, EstimatedBytes>);

impl SchemaCache {
    pub(crate) fn new(memory: MemoryPlan) -> Self {
        let capacity = memory.cache(CAPACITY as usize) as u64;
        let weighter = EstimatedBytes(capacity);
        // One shard, because each takes only entries that fit its share of the capacity.
        let options = OptionsBuilder::new()
            .shards(1)
            .estimated_items_capacity(1024)
            .weight_capacity(capacity)
            .build();
        let (hasher, lifecycle) = (DefaultHashBuilder::default(), DefaultLifecycle::default());
        Self(match options {
            Ok(options) => Cache::with_options(options, weighter, hasher, lifecycle),
            Err(_) => Cache::with_weighter(1024, capacity, weighter),
        })
    }

    pub(super) fn clear(&self) {
        self.0.clear();
    }

    pub(crate) fn cached(
        &self,
        registry: Registry<'_>,
        context: &str,
        id: u32,
    ) -> Option<Arc<Compiled>> {
        Some(self.0.get(registry.guid(context, id)?)?.0)
    }

    /// Blocking: compiles the schema unless it is cached. Concurrent callers compile it once.
    pub(crate) fn load(
        &self,
        registry: Registry<'_>,
        context: &str,
        id: u32,
    ) -> Result<Arc<Compiled>, RegistryError> {
        let guid = registry.guid(context, id).ok_or_else(schema_not_found)?;
        let entry = self.0.get_or_insert_with(guid, || {
            let (compiled, bytes) = registry.load(context, id)?;
            Ok::<_, RegistryError>((Arc::new(compiled), bytes))
        });
        Ok(entry?.0)
    }
}

//! The schema registry: runs the rules of `schema` on the catalog.

mod cache;
mod operations;

use std::sync::Arc;

use tokio::sync::Semaphore;
use uuid::Uuid;

pub(crate) use self::cache::SchemaCache;
use super::Broker;
use crate::metadata::{ApplyError, Catalog};
use crate::node::CatalogError;
use crate::schema::registry::{Entries, Load, Scan, Write};
use crate::schema::{Registry, RegistryError, SubjectName, TopicSchema};

/// Every change of the registry writes this entry, and is made only if it has not changed since the decision.
pub(crate) const REVISION: &str = "schema/revision";
/// The name of a topic's catalog entry that holds its [`TopicSchema`].
pub(crate) const TOPIC_SCHEMA: &str = "schema";
/// How many requests parse or compare schemas at once.
const WORKERS: usize = 4;

pub(super) struct Schemas {
    cache: Arc<SchemaCache>,
    /// This node's changes take turns, so that they do not conflict with each other.
    editing: Semaphore,
    workers: Arc<Semaphore>,
}

impl Default for Schemas {
    fn default() -> Self {
        Self {
            cache: Arc::default(),
            editing: Semaphore::new(1),
            workers: Arc::new(Semaphore::new(WORKERS)),
        }
    }
}

impl Entries for Catalog {
    fn value(&self, key: &str) -> Option<&str> {
        self.get(key).map(|value| &**value)
    }

    fn scan(&self, prefix: String, reversed: bool) -> Scan<'_> {
        if reversed {
            Box::new(self.under_reversed(prefix))
        } else {
            Box::new(self.under(prefix))
        }
    }
}

pub(crate) fn registry(catalog: &Catalog) -> Registry<'_> {
    Registry(catalog)
}

/// Whether a topic enforces the subject.
fn is_bound(catalog: &Catalog, subject: &SubjectName) -> bool {
    let bindings = catalog.of_all_topics(TOPIC_SCHEMA);
    let bindings = bindings.filter_map(|json| serde_json::from_str::<TopicSchema>(json).ok());
    let mut bound = bindings
        .flat_map(|binding| [binding.key, binding.value])
        .flatten();
    bound.any(|bound| bound.subject == subject.as_str())
}

impl From<CatalogError> for RegistryError {
    fn from(error: CatalogError) -> Self {
        let code = match error {
            CatalogError::Apply(ApplyError::NoLeader) => Self::NO_LEADER,
            CatalogError::Apply(ApplyError::Unknown(_)) | CatalogError::Contended => Self::TIMEOUT,
            CatalogError::Apply(ApplyError::TooLarge { .. }) => Self::TOO_LARGE,
            _ => Self::STORE,
        };
        Self::new(code, error.to_string())
    }
}

impl Broker {
    pub(crate) fn schema_cache(&self) -> &Arc<SchemaCache> {
        &self.parts.schemas.cache
    }

    /// Answers a question that parses no schema, with everything that any node has acknowledged.
    pub(crate) async fn read_registry<T>(&self, read: impl FnOnce(Registry<'_>) -> T) -> T {
        read(registry(&*self.node().latest_catalog().await))
    }

    /// As [`read_registry`](Self::read_registry), for work on schemas.
    pub(crate) async fn query_registry<T: Send + 'static>(
        &self,
        query: impl FnOnce(Registry<'_>, Load<'_>) -> Result<T, RegistryError> + Send + 'static,
    ) -> Result<T, RegistryError> {
        let catalog = self.node().latest_catalog().await;
        self.schema_work(catalog, |catalog, load| query(registry(catalog), load))
            .await
    }

    async fn schema_work<T: Send + 'static>(
        &self,
        catalog: Arc<Catalog>,
        work: impl FnOnce(&Catalog, Load<'_>) -> Result<T, RegistryError> + Send + 'static,
    ) -> Result<T, RegistryError> {
        let cache = self.schema_cache().clone();
        let permit = self.parts.schemas.workers.clone().acquire_owned().await;
        let done = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work(&catalog, &|context, id| {
                cache.load(registry(&catalog), context, id)
            })
        });
        let failed =
            |_| RegistryError::new(RegistryError::STORE, "internal error; see the node's log");
        done.await.map_err(failed)?
    }

    /// Commits what `decide` makes of the latest registry, and decides again if another node was faster.
    async fn edit_registry<T: Send + 'static>(
        &self,
        decide: impl Fn(&Catalog, Load<'_>) -> Result<(Vec<Write>, T), RegistryError>
        + Clone
        + Send
        + Sync
        + 'static,
    ) -> Result<T, RegistryError> {
        let _turn = self.parts.schemas.editing.acquire().await;
        let decide = |catalog| {
            let decide = decide.clone();
            self.schema_work(catalog, move |catalog, load| {
                let (mut writes, result) = decide(catalog, load)?;
                if !writes.is_empty() {
                    writes.push((REVISION.into(), Some(Uuid::new_v4().to_string().into())));
                }
                Ok((writes, result))
            })
        };
        self.node().edit_catalog(REVISION, decide).await
    }
}

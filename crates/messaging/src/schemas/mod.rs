//! The schema registry: runs the rules of `schema` on the catalog.

mod cache;
pub mod dependents;
mod dry_run;
pub(crate) mod key_schemas;
pub mod operations;

use std::sync::Arc;

use futures_util::TryFutureExt;
use tokio::sync::Semaphore;
use uuid::Uuid;

pub(crate) use self::cache::SchemaCache;
use crate::objects::EntryCost;
use pilgrimage_metadata::{ApplyError, Catalog};
use pilgrimage_node::node::{CatalogError, Node, TopicError};
use pilgrimage_schema::registry::{Entries, Load, Scan, Write};
use pilgrimage_schema::{Registry, RegistryError, SubjectName, TopicSchema};

/// Every change of the registry writes this entry, and is made only if it has not changed since the decision.
pub(crate) const REVISION: &str = "schema/revision";
/// The name of a topic's catalog entry that holds its [`TopicSchema`].
pub(crate) const TOPIC_SCHEMA: &str = "schema";
/// How many requests parse or compare schemas at once.
const WORKERS: usize = 4;

/// The catalog as the registry's store.
pub(crate) struct Stored<'a>(pub(crate) &'a Catalog);

impl Entries for Stored<'_> {
    fn value(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(|value| &**value)
    }

    fn scan(&self, prefix: String, reversed: bool) -> Scan<'_> {
        if reversed {
            Box::new(self.0.under_reversed(prefix))
        } else {
            Box::new(self.0.under(prefix))
        }
    }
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

/// The writes that skip the ids which were issued after a restored backup was taken.
pub fn skip_ids(catalog: &Catalog, count: u32) -> Vec<Write> {
    Vec::from_iter(Registry(&Stored(catalog)).skip_ids(count))
}

fn unconfirmed() -> RegistryError {
    let message = "this node has no controller, and cannot confirm that there is no such entry";
    RegistryError::new(RegistryError::UNCONFIRMED, message)
}

/// Clients take "not found" for final, so only confirmed metadata may say it.
fn qualify(error: RegistryError, is_confirmed: bool) -> RegistryError {
    match error.status() {
        404 if !is_confirmed => unconfirmed(),
        _ => error,
    }
}

/// A [`RegistryError`] that a failed edit of the catalog converts to.
struct EditError(RegistryError);

impl From<CatalogError> for EditError {
    fn from(error: CatalogError) -> Self {
        let code = match error {
            CatalogError::Apply(ApplyError::NoLeader) => RegistryError::NO_LEADER,
            CatalogError::Apply(ApplyError::Unknown(_)) | CatalogError::Contended => {
                RegistryError::TIMEOUT
            }
            CatalogError::Apply(ApplyError::TooLarge { .. })
            | CatalogError::NoRoom(TopicError::LimitReached(_)) => RegistryError::TOO_LARGE,
            _ => RegistryError::STORE,
        };
        Self(RegistryError::new(code, error.to_string()))
    }
}

/// The schema registry.
pub struct Schemas {
    node: Arc<Node>,
    cache: Arc<SchemaCache>,
    /// This node's changes take turns, so that they do not conflict with each other.
    editing: Semaphore,
    workers: Arc<Semaphore>,
}

impl Schemas {
    pub(crate) const COST: EntryCost = EntryCost::new("a schema", |key| key.starts_with("schema/"));

    pub(crate) fn new(node: &Arc<Node>) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            cache: Arc::new(SchemaCache::new(node.memory())),
            editing: Semaphore::new(1),
            workers: Arc::new(Semaphore::new(node.memory().concurrency(8 << 20, WORKERS))),
        })
    }

    /// Drops the compiled schemas.
    pub(crate) fn drop_cache(&self) {
        self.cache.clear();
    }

    pub(crate) fn schema_cache(&self) -> &Arc<SchemaCache> {
        &self.cache
    }

    /// Answers a question that parses no schema, with everything that any node has acknowledged. Without a
    /// controller it answers from this node's catalog, but never that something does not exist.
    pub async fn read_registry<T>(
        &self,
        read: impl FnOnce(Registry<'_>) -> Result<T, RegistryError>,
    ) -> Result<T, RegistryError> {
        let (catalog, is_confirmed) = self.node.confirmed_catalog().await;
        read(Registry(&Stored(&catalog))).map_err(|error| qualify(error, is_confirmed))
    }

    /// As [`read_registry`](Self::read_registry), for a list: an empty one says that nothing exists.
    pub async fn list_registry<T>(
        &self,
        list: impl FnOnce(Registry<'_>) -> Vec<T>,
    ) -> Result<Vec<T>, RegistryError> {
        let (catalog, is_confirmed) = self.node.confirmed_catalog().await;
        let list = list(Registry(&Stored(&catalog)));
        match list.is_empty() && !is_confirmed {
            true => Err(unconfirmed()),
            false => Ok(list),
        }
    }

    /// As [`read_registry`](Self::read_registry), for work on schemas.
    pub async fn query_registry<T: Send + 'static>(
        &self,
        query: impl FnOnce(Registry<'_>, Load<'_>) -> Result<T, RegistryError> + Send + 'static,
    ) -> Result<T, RegistryError> {
        let (catalog, is_confirmed) = self.node.confirmed_catalog().await;
        let done = self.schema_work(catalog, |catalog, load| {
            query(Registry(&Stored(catalog)), load)
        });
        done.await.map_err(|error| qualify(error, is_confirmed))
    }

    async fn schema_work<T: Send + 'static>(
        &self,
        catalog: Arc<Catalog>,
        work: impl FnOnce(&Catalog, Load<'_>) -> Result<T, RegistryError> + Send + 'static,
    ) -> Result<T, RegistryError> {
        let cache = self.schema_cache().clone();
        let permit = self.workers.clone().acquire_owned().await;
        let done = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work(&catalog, &|context, id| {
                cache.load(Registry(&Stored(&catalog)), context, id)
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
        let _turn = self.editing.acquire().await;
        let decide = |catalog| {
            let decide = decide.clone();
            self.schema_work(catalog, move |catalog, load| {
                let (mut writes, result) = decide(catalog, load)?;
                if !writes.is_empty() {
                    writes.push((REVISION.into(), Some(Uuid::new_v4().to_string().into())));
                }
                Ok((writes, result))
            })
            .map_err(EditError)
        };
        let edited = self.node.edit_catalog(REVISION, decide).await;
        edited.map_err(|EditError(error)| error)
    }
}

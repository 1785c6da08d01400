//! Finds the schemas that records name, and runs the work on them off the async threads.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::Enforcement;
use crate::TopicError;
use crate::schemas::{SchemaCache, Stored};
use pilgrimage_metadata::ApplyError;
use pilgrimage_metadata::Catalog;
use pilgrimage_schema::Registry;
use pilgrimage_schema::wire::SchemaKey;
use pilgrimage_schema::{Compiled, SubjectName};

/// Bounds the requests that are checked or decoded at once in this process: parsed data is many times as large as
/// its bytes.
static WORKERS: LazyLock<Semaphore> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    Semaphore::new(2 * cores.max(2))
});

/// A pass that takes longer than [`LONG_PASS`] trades its permit for one of these, so that it holds up no others.
static LONG_WORKERS: Semaphore = Semaphore::const_new(16);
const LONG_PASS: Duration = Duration::from_millis(50);
/// The schemas that one pass keeps, whether or not the cache does.
const KEPT_SCHEMAS: usize = 32;

/// An intricate schema can make even a small record slow. After a pass this long on an async thread, all passes
/// run on blocking threads for [`INLINE_BACKOFF`] times its duration.
const SLOW_PASS: Duration = Duration::from_millis(10);
const INLINE_BACKOFF: u32 = 20;
static INLINE_FROM: LazyLock<ArcSwap<Instant>> =
    LazyLock::new(|| ArcSwap::from_pointee(Instant::now()));

/// The registry, for one pass over some records.
pub(super) struct Schemas {
    pub(super) catalog: Arc<Catalog>,
    cache: Arc<SchemaCache>,
    /// The pass needed a schema that it could not compile.
    missed_cache: bool,
    /// The pass failed on a record, which a newer catalog may change.
    pub(super) may_be_stale: bool,
    /// None on an async thread, where nothing may be compiled.
    turn: Option<Turn>,
}

/// A pass on a blocking thread.
struct Turn {
    permit: SemaphorePermit<'static>,
    /// None once the permit is one of [`LONG_WORKERS`].
    began: Option<Instant>,
    abandoned: CancellationToken,
}

impl Turn {
    /// Called for each record. False if nobody waits for the result any more.
    fn goes_on(&mut self) -> bool {
        if self.began.is_some_and(|began| began.elapsed() < LONG_PASS) {
            return true;
        }
        if self.began.is_some()
            && let Ok(permit) = LONG_WORKERS.try_acquire()
        {
            drop(std::mem::replace(&mut self.permit, permit));
            self.began = None;
        }
        !self.abandoned.is_cancelled()
    }
}

/// A schema with its id.
pub(super) type Found = (u32, Arc<Compiled>);

/// Resolves the prefixes of keys or of values. Neighbouring records mostly have the same one.
#[derive(Default)]
pub(super) struct Resolver {
    /// Gives the context of ids; none means the default context.
    subject: Option<SubjectName>,
    last: Option<(SchemaKey, Found)>,
    kept: HashMap<u32, Arc<Compiled>>,
    /// Only versions of the subject are accepted.
    is_strict: bool,
}

impl Resolver {
    /// Accepts the versions of `subject`.
    pub(super) fn of_subject(subject: SubjectName) -> Self {
        Self {
            is_strict: true,
            ..Self::of_context(Some(subject))
        }
    }

    /// Accepts all schemas in the context of `subject`.
    pub(super) fn of_context(subject: Option<SubjectName>) -> Self {
        Self {
            subject,
            ..Self::default()
        }
    }

    /// The schema that `key` names, or why there is none.
    pub(super) fn resolve(
        &mut self,
        schemas: &mut Schemas,
        key: SchemaKey,
    ) -> Result<&Found, String> {
        if schemas.turn.as_mut().is_some_and(|turn| !turn.goes_on()) {
            return Err("the request was cancelled".into());
        }
        let found = match self.last.take() {
            Some((last, found)) if last == key => found,
            _ => self
                .find(schemas, key)
                .inspect_err(|_| schemas.may_be_stale = true)?,
        };
        Ok(&self.last.insert((key, found)).1)
    }

    fn find(&mut self, schemas: &mut Schemas, key: SchemaKey) -> Result<Found, String> {
        let registry = Registry(&Stored(&schemas.catalog));
        let context = self.subject.as_ref().map_or("", SubjectName::context);
        let id = match key {
            SchemaKey::Id(id) => id,
            SchemaKey::Guid(guid) => registry
                .id_of_guid(context, guid)
                .ok_or_else(|| format!("no schema has the GUID {}", Uuid::from_bytes(guid)))?,
        };
        let strict = self.subject.as_ref().filter(|_| self.is_strict);
        if strict.is_some_and(|subject| !registry.has_id(subject, id)) {
            return Err(format!("schema id {id} is not a version of the subject"));
        }
        if let Some(kept) = self.kept.get(&id) {
            return Ok((id, kept.clone()));
        }
        if schemas.turn.is_some() {
            let loaded = schemas.cache.load(registry, context, id);
            let loaded = loaded.map_err(|error| error.message)?;
            if self.kept.len() < KEPT_SCHEMAS {
                self.kept.insert(id, loaded.clone());
            }
            return Ok((id, loaded));
        }
        let cached = schemas.cache.cached(registry, context, id);
        schemas.missed_cache |= cached.is_none();
        Ok((id, cached.ok_or("the schema is not compiled")?))
    }
}

impl Enforcement {
    /// Runs `pass` on this node's catalog, and again on the latest one if that may change its result: what was
    /// registered through another node counts at once. Only a pass that `is_small` and finds its schemas compiled
    /// runs on the async thread. Fails if the latest catalog is needed and cannot be had.
    pub(super) async fn with_schemas<T, P>(&self, is_small: bool, pass: P) -> Result<T, TopicError>
    where
        T: Send + 'static,
        P: Fn(&mut Schemas) -> T + Send + 'static,
    {
        let catalog = self.node.store().catalog();
        let cache = self.schemas.schema_cache();
        let first = self.run_pass(catalog, cache, is_small, pass).await;
        let (pass, result, schemas) = first.ok_or(TopicError::Closing)?;
        if !schemas.may_be_stale {
            return Ok(result);
        }
        let (latest, true) = self.node.confirmed_catalog().await else {
            return Err(TopicError::Apply(ApplyError::NoLeader));
        };
        if Arc::ptr_eq(&latest, &schemas.catalog) {
            return Ok(result);
        }
        drop(result);
        let second = self.run_pass(latest, cache, is_small, pass).await;
        Ok(second.ok_or(TopicError::Closing)?.1)
    }

    pub(super) async fn run_pass<T, P>(
        &self,
        catalog: Arc<Catalog>,
        cache: &Arc<SchemaCache>,
        is_small: bool,
        pass: P,
    ) -> Option<(P, T, Schemas)>
    where
        T: Send + 'static,
        P: Fn(&mut Schemas) -> T + Send + 'static,
    {
        let mut schemas = Schemas {
            catalog,
            cache: cache.clone(),
            turn: None,
            missed_cache: false,
            may_be_stale: false,
        };
        let began = Instant::now();
        if is_small && **INLINE_FROM.load() <= began {
            let result = pass(&mut schemas);
            let took = began.elapsed();
            if SLOW_PASS < took {
                INLINE_FROM.store(Arc::new(began + took * INLINE_BACKOFF));
            }
            if !schemas.missed_cache {
                return Some((pass, result, schemas));
            }
        }
        let abandoned = CancellationToken::new();
        let _waiting = abandoned.clone().drop_guard();
        schemas.may_be_stale = false;
        schemas.turn = Some(Turn {
            permit: WORKERS.acquire().await.ok()?,
            began: Some(Instant::now()),
            abandoned,
        });
        let run = move || {
            let result = pass(&mut schemas);
            schemas.turn = None;
            (pass, result, schemas)
        };
        tokio::task::spawn_blocking(run).await.ok()
    }
}

//! Fetches, verifies and caches blocks and manifests. Concurrent readers of one share a request.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use crate::bucket::Download;
use crate::manifest::Manifest;
use crate::read_ahead::{MIN_BLOCKS, RUN_BLOCKS, ReadAhead};
use crate::{Bucket, StoreError, absence, envelope};
use pilgrimage_core::tasks::Tasks;
use pilgrimage_core::telemetry::OBJECT_STORE_CACHE_BYTES;

/// Requests that run at once.
const GETS: usize = 32;
/// Requests that run or wait. Beyond it, readers are refused.
const PENDING: usize = 1024;

/// An object's path, and a position in it.
type Key = (String, u64);

#[derive(Clone)]
enum Item {
    Block(Bytes),
    List(Arc<Manifest>),
}

/// A part of a data object, and its checksum.
#[derive(Debug, Clone)]
pub(crate) struct Piece {
    pub(crate) path: String,
    pub(crate) range: Range<u64>,
    pub(crate) crc: u32,
}

impl Piece {
    fn key(&self) -> Key {
        (self.path.clone(), self.range.start)
    }
}

#[derive(Clone)]
struct ByMemory;

impl Weighter<Key, Item> for ByMemory {
    fn weight(&self, _: &Key, item: &Item) -> u64 {
        match item {
            Item::Block(bytes) => 256 + bytes.len() as u64,
            Item::List(list) => list.memory(),
        }
    }
}

type Loading = Shared<BoxFuture<'static, Result<Item, StoreError>>>;

/// An item to fetch, and the way to those who wait for it.
struct Order {
    key: Key,
    piece: Option<Piece>,
    reply: oneshot::Sender<Result<Item, StoreError>>,
}

impl Order {
    fn new(key: Key, piece: Option<&Piece>) -> (Self, Loading) {
        let (reply, loaded) = oneshot::channel();
        let closing = |_| Err(StoreError::interrupted("the node is shutting down"));
        (
            Self {
                key,
                piece: piece.cloned(),
                reply,
            },
            loaded
                .map(move |sent| sent.unwrap_or_else(closing))
                .boxed()
                .shared(),
        )
    }
}

pub struct Reader {
    bucket: Bucket,
    cache: Cache<Key, Item, ByMemory>,
    loading: Cache<Key, Loading>,
    pub(crate) read_ahead: ReadAhead,
    gets: Semaphore,
    pending: Arc<Semaphore>,
    tasks: Tasks,
}

impl Reader {
    pub fn new(bucket: Bucket, cache_bytes: u64, tasks: Tasks) -> Arc<Self> {
        // One shard, so that large blocks fit. Half is for new blocks, or prefetched ones would go before their use.
        let options = OptionsBuilder::new()
            .shards(1)
            .hot_allocation(0.5)
            .estimated_items_capacity(1024)
            .weight_capacity(cache_bytes)
            .build();
        let cache = match options {
            Ok(options) => {
                let (hasher, lifecycle) =
                    (DefaultHashBuilder::default(), DefaultLifecycle::default());
                Cache::with_options(options, ByMemory, hasher, lifecycle)
            }
            Err(_) => Cache::with_weighter(1024, cache_bytes, ByMemory),
        };
        Arc::new(Self {
            bucket,
            cache,
            loading: Cache::new(2 * PENDING),
            read_ahead: ReadAhead::new(cache_bytes),
            gets: Semaphore::new(GETS),
            pending: Arc::new(Semaphore::new(PENDING)),
            tasks,
        })
    }

    /// Drops the cached blocks and lists.
    pub fn drop_cache(&self) {
        self.cache.clear();
        self.publish_cache_size();
    }

    pub fn bucket(&self) -> &Bucket {
        &self.bucket
    }

    /// A manifest or a page.
    pub(crate) async fn list(self: &Arc<Self>, path: String) -> Result<Arc<Manifest>, StoreError> {
        match self.item((path.clone(), 0), None).await? {
            Item::List(list) => Ok(list),
            Item::Block(_) => Err(StoreError::Corrupt(path)),
        }
    }

    pub(crate) async fn block(self: &Arc<Self>, piece: &Piece) -> Result<Bytes, StoreError> {
        match self.item(piece.key(), Some(piece)).await? {
            Item::Block(bytes) => Ok(bytes),
            Item::List(_) => Err(StoreError::Corrupt(piece.path.clone())),
        }
    }

    /// Starts to fetch the blocks that follow a reader's, unless the store is busy. Adjacent ones share a request.
    pub(crate) fn prefetch(self: &Arc<Self>, next: impl Iterator<Item = Piece>) {
        let next = Vec::from_iter(next.enumerate());
        let missing = Vec::from_iter(next.iter().filter(|(_, it)| {
            !self.loading.contains_key(&it.key()) && !self.cache.contains_key(&it.key())
        }));
        let adjacent = missing.chunk_by(|(_, one), (_, other)| {
            one.path == other.path && one.range.end == other.range.start
        });
        for run in adjacent.flat_map(|it| it.chunks(RUN_BLOCKS)) {
            let distance = run[0].0;
            let may_grow = MIN_BLOCKS <= distance
                && run.len() < RUN_BLOCKS
                && distance + run.len() == next.len();
            if may_grow || self.pending.available_permits() <= PENDING - GETS / 2 {
                return;
            }
            let Ok(permit) = self.pending.clone().try_acquire_owned() else {
                return;
            };
            let orders = run.iter().map(|(_, piece)| {
                let (order, loading) = Order::new(piece.key(), Some(piece));
                self.loading.insert(piece.key(), loading);
                order
            });
            self.start(orders.collect(), permit);
        }
    }

    /// Caches a manifest that was just written, in place of its predecessor.
    pub(crate) fn replace_list(&self, old: Option<String>, new: Option<(String, Manifest)>) {
        if let Some(old) = old {
            self.cache.remove(&(old, 0));
        }
        if let Some((path, manifest)) = new {
            self.cache.insert((path, 0), Item::List(Arc::new(manifest)));
        }
        self.publish_cache_size();
    }

    fn publish_cache_size(&self) {
        metrics::gauge!(OBJECT_STORE_CACHE_BYTES).set(self.cache.weight() as f64);
    }

    async fn item(self: &Arc<Self>, key: Key, piece: Option<&Piece>) -> Result<Item, StoreError> {
        if let Some(item) = self.cache.get(&key) {
            return Ok(item);
        }
        let loaded = self.load(key.clone(), piece)?.await;
        // The task may have ended before it was listed.
        self.loading.remove_if(&key, |it| it.peek().is_some());
        loaded
    }

    /// The request runs in its own task, so that a reader who timed out finds the block in the cache next time.
    fn load(self: &Arc<Self>, key: Key, piece: Option<&Piece>) -> Result<Loading, StoreError> {
        self.loading.get_or_insert_with(&key, || {
            let permit = self.pending.clone().try_acquire_owned();
            let permit = permit.or(Err(StoreError::Unavailable(
                "too many reads are waiting".into(),
            )))?;
            let (order, loading) = Order::new(key.clone(), piece);
            self.start(vec![order], permit);
            Ok(loading)
        })
    }

    fn start(self: &Arc<Self>, orders: Vec<Order>, permit: OwnedSemaphorePermit) {
        let reader = self.clone();
        self.tasks.spawn("object-read", async move {
            reader
                .tasks
                .stopping()
                .run_until_cancelled(reader.fetch_all(orders))
                .await;
            drop(permit);
        });
    }

    /// Hands out each block as it arrives. If their shared request fails, each gets its own, and so its own error.
    async fn fetch_all(&self, orders: Vec<Order>) {
        let _permit = self.gets.acquire().await;
        let mut shared: Option<Download<'_>> = match &orders[..] {
            [
                Order {
                    piece: Some(first), ..
                },
                ..,
                Order {
                    piece: Some(last), ..
                },
            ] => {
                self.bucket
                    .download(&first.path, first.range.start..last.range.end)
                    .await
            }
            _ => None,
        };
        for Order { key, piece, reply } in orders {
            let mut block = None;
            if let Some((download, piece)) = shared.as_mut().zip(piece.as_ref()) {
                block = download
                    .next(piece.range.end - piece.range.start)
                    .await
                    .filter(|it| crc32c::crc32c(it) == piece.crc);
            }
            let fetched = match block {
                Some(block) => Ok(Item::Block(block)),
                None => {
                    shared = None;
                    self.fetch(&key.0, piece).await
                }
            };
            if let Ok(item) = &fetched {
                self.cache.insert(key.clone(), item.clone());
                self.publish_cache_size();
            }
            self.loading.remove(&key);
            let _ = reply.send(fetched);
        }
    }

    async fn fetch(&self, path: &str, piece: Option<Piece>) -> Result<Item, StoreError> {
        let range = piece.as_ref().map(|piece| piece.range.clone());
        let bytes = absence::get(&self.bucket, path, range).await?;
        match piece {
            None => Ok(Item::List(Arc::new(Manifest {
                stored_bytes: bytes.len() as u64,
                ..envelope::unpack(path, &bytes)?
            }))),
            Some(piece) if crc32c::crc32c(&bytes) == piece.crc => Ok(Item::Block(bytes)),
            Some(_) => Err(StoreError::Corrupt(path.to_owned())),
        }
    }
}

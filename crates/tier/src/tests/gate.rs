//! An object store whose requests wait until a scheduler decides their fate.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryFutureExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, ObjectStoreExt, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use tokio::sync::oneshot;

#[derive(Debug, PartialEq)]
pub(super) enum Fate {
    Succeeds,
    FailsBefore,
    FailsAfter,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Gate {
    pub(super) store: Arc<InMemory>,
    pub(super) waiting: Arc<Mutex<Vec<oneshot::Sender<Fate>>>>,
    /// Counts the objects that were deleted or overwritten.
    pub(super) destroyed: Arc<AtomicU64>,
}

fn failure() -> Error {
    let (store, source) = ("gate", "injected".into());
    Error::Generic { store, source }
}

impl Gate {
    /// The request has its own task, so it may take effect long after its sender has crashed.
    pub(super) fn request<T: Send + 'static, F: Future<Output = Result<T>> + Send + 'static>(
        &self,
        effect: impl FnOnce(Self) -> F,
    ) -> BoxFuture<'static, Result<T>> {
        let ((decide, fate), effect) = (oneshot::channel(), effect(self.clone()));
        self.waiting.lock().unwrap().push(decide);
        let task = tokio::spawn(async {
            match fate.await {
                Ok(Fate::Succeeds) => effect.await,
                Ok(Fate::FailsAfter) => effect.await.and(Err(failure())),
                _ => Err(failure()),
            }
        });
        Box::pin(async { task.await.unwrap() })
    }
}

impl std::fmt::Display for Gate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("gate")
    }
}

#[async_trait]
impl ObjectStore for Gate {
    async fn put_opts(&self, path: &Path, data: PutPayload, how: PutOptions) -> Result<PutResult> {
        let path = path.clone();
        let put = |gate: Self| async move {
            let exists = gate.store.head(&path).await.is_ok();
            gate.destroyed.fetch_add(exists.into(), Ordering::Relaxed);
            gate.store.put_opts(&path, data, how).await
        };
        self.request(put).await
    }

    async fn get_opts(&self, path: &Path, how: GetOptions) -> Result<GetResult> {
        let path = path.clone();
        let get = |gate: Self| async move { gate.store.get_opts(&path, how).await };
        self.request(get).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let deleted = self.request(|gate| async move {
            gate.destroyed.fetch_add(1, Ordering::Relaxed);
            Ok(stream::iter(
                gate.store.delete_stream(paths).collect::<Vec<_>>().await,
            ))
        });
        deleted.try_flatten_stream().boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let prefix = prefix.cloned();
        let listed = self.request(|gate| async move { Ok(gate.store.list(prefix.as_ref())) });
        listed.try_flatten_stream().boxed()
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        unreachable!("a bucket writes whole objects")
    }

    async fn list_with_delimiter(&self, _: Option<&Path>) -> Result<ListResult> {
        unreachable!("a bucket lists everything below a prefix")
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        unreachable!("a bucket copies nothing")
    }
}

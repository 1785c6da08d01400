//! The requests that we make of an object store, each with a timeout.

use std::ops::Range;
use std::os::unix::fs::DirBuilderExt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{
    Error, GetOptions, GetResultPayload, ObjectStore, ObjectStoreExt, PutMode, PutPayload,
};

use crate::link::{Link, TIMEOUT};
use crate::options::Location;
use crate::s3::Variables;
use crate::{ObjectStoreOptions, StoreError};
use pilgrimage_core::telemetry::{OBJECT_STORE_BYTES, OBJECT_STORE_REQUESTS};

/// For each page of a listing, and each bulk deletion.
const BULK_TIMEOUT: Duration = Duration::from_secs(30);
/// The most that one S3 request deletes.
const DELETES: usize = 1000;
/// The largest object that is read whole.
const MAX_BYTES: u64 = 1 << 30;
/// The start of the magic bytes of every object that is read whole.
const MAGIC: &[u8] = b"PL";

/// Where new objects go: a bucket, or a backup.
#[async_trait]
pub trait Sink: Send + Sync {
    async fn put(&self, path: &str, parts: Vec<Bytes>) -> Result<(), StoreError>;
}

#[derive(Debug, Clone)]
pub struct Bucket {
    store: Arc<dyn ObjectStore>,
    /// For servers that lack or refuse `DeleteObjects`.
    without_bulk_delete: Option<Arc<dyn ObjectStore>>,
    uses_instance_role: bool,
    up: Arc<Link>,
    down: Arc<Link>,
}

impl Bucket {
    /// Blocking; makes no request. With `creates`, a missing directory is created if its parent exists.
    pub fn open(options: &ObjectStoreOptions, creates: bool) -> Result<Self, StoreError> {
        match &options.url.0 {
            Location::S3 { bucket, prefix } => {
                let variables = Variables::new(&options.variables);
                let clients = variables.clients(bucket).map_err(StoreError::Refused)?;
                let prefix = Path::parse(prefix).unwrap_or_default();
                let [store, fallback] =
                    clients.map(|client| Arc::new(PrefixStore::new(client, prefix.clone())));
                Ok(Self {
                    without_bulk_delete: Some(fallback),
                    uses_instance_role: variables.use_instance_role(),
                    ..Self::new(store)
                })
            }
            Location::Directory(path) => {
                if creates {
                    // Opening it says what is wrong.
                    let _ = std::fs::DirBuilder::new().mode(0o700).create(path);
                }
                Self::directory(path).inspect(|_| pilgrimage_storage::close_to_others(path))
            }
        }
    }

    /// Blocking.
    pub fn directory(path: &std::path::Path) -> Result<Self, StoreError> {
        let refused = |why: &dyn std::fmt::Display| {
            StoreError::Refused(format!(
                "the directory {} cannot be opened: {why}",
                path.display()
            ))
        };
        std::fs::read_dir(path).map_err(|error| refused(&error))?;
        let store = LocalFileSystem::new_with_prefix(path).map_err(|error| refused(&error))?;
        let store = store.with_fsync(true).with_automatic_cleanup(true);
        Ok(Self::new(Arc::new(store)))
    }

    pub(crate) fn new(store: Arc<dyn ObjectStore>) -> Self {
        Self {
            store,
            without_bulk_delete: None,
            uses_instance_role: false,
            up: Arc::default(),
            down: Arc::default(),
        }
    }

    /// Writes an object unless it exists. That is atomic only on servers with conditional writes.
    pub(crate) async fn create(&self, path: &str, bytes: Bytes) -> Result<(), StoreError> {
        let (store, location, len) = (&self.store, &path.into(), bytes.len());
        let create = async {
            match store
                .put_opts(location, bytes.clone().into(), PutMode::Create.into())
                .await
            {
                // With 409, S3 asks for a retry: the concurrent write may yet fail.
                Err(error @ Error::AlreadyExists { .. }) if !has_status(&error, 409) => Ok(true),
                Err(error) if is_unsupported(&error) => Ok(false),
                put => put.map(|_| true),
            }
        };
        let is_supported = self.write(path, len as u64, create).await?;
        if is_supported || self.listed_size(path).await?.is_some() {
            return Ok(());
        }
        Sink::put(self, path, vec![bytes]).await
    }

    async fn write<T>(
        &self,
        path: &str,
        len: u64,
        put: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, StoreError> {
        let done = count("put", self.outcome(path, self.up.transfer(len, put).await))?;
        metrics::counter!(OBJECT_STORE_BYTES, "direction" => "up").increment(len);
        Ok(done)
    }

    /// Reads an object or a range of it. A response that a gateway may have sent counts only if a listing agrees.
    pub(crate) async fn get(
        &self,
        path: &str,
        range: Option<Range<u64>>,
    ) -> Result<Bytes, StoreError> {
        let is_whole = range.is_none();
        let get = async {
            let (location, options) = (path.into(), GetOptions::new().with_range(range));
            let found = self.store.get_opts(&location, options);
            let found = tokio::time::timeout(TIMEOUT, found).await;
            if matches!(&found, Ok(Err(error)) if is_bare_not_found(error))
                && self.listed_size(path).await?.is_none()
            {
                return Err(StoreError::Missing(path.to_owned()));
            }
            let found = self.outcome(path, found.or(Err(TIMEOUT)))?;
            let len = found.range.end - found.range.start;
            if MAX_BYTES < len {
                return Err(StoreError::Corrupt(path.to_owned()));
            }
            let bytes = self.outcome(path, self.down.transfer(len, found.bytes()).await)?;
            if is_whole && !bytes.starts_with(MAGIC) && self.listed_size(path).await? != Some(len) {
                let why = format!("its response is not the object {path}");
                return Err(StoreError::Unavailable(why));
            }
            Ok(bytes)
        };
        let bytes = count("get", get.await)?;
        metrics::counter!(OBJECT_STORE_BYTES, "direction" => "down").increment(bytes.len() as u64);
        Ok(bytes)
    }

    /// Starts to read a range part by part. None if that fails, or the store is a directory, where it saves nothing.
    pub(crate) async fn download(&self, path: &str, range: Range<u64>) -> Option<Download<'_>> {
        let (location, options) = (path.into(), GetOptions::new().with_range(Some(range)));
        let found = self
            .within(TIMEOUT, path, self.store.get_opts(&location, options))
            .await;
        match count("get", found).ok()?.payload {
            GetResultPayload::Stream(body) => Some(Download {
                link: &self.down,
                body,
                rest: Bytes::new(),
            }),
            GetResultPayload::File(..) => None,
        }
    }

    /// Whether the object exists with a size that `fits`. A response to HEAD has no body that shows who sent it, so
    /// only a listing can deny that.
    pub(crate) async fn has(
        &self,
        path: &str,
        fits: impl Fn(u64) -> bool,
    ) -> Result<bool, StoreError> {
        let head = async {
            match self.store.head(&path.into()).await {
                Err(Error::NotFound { .. }) => Ok(None),
                found => found.map(|found| Some(found.size)),
            }
        };
        let size = count("get", self.within(TIMEOUT, path, head).await)?;
        Ok(size.is_some_and(&fits) || self.listed_size(path).await?.is_some_and(&fits))
    }

    /// An object's size in the listing of its folder; none if it is missing.
    async fn listed_size(&self, path: &str) -> Result<Option<u64>, StoreError> {
        let (folder, _) = path.rsplit_once('/').unwrap_or_default();
        let mut found = None;
        let note = |listed: &str, size| found = found.or((listed == path).then_some(size));
        self.list(folder, note).await?;
        Ok(found)
    }

    /// Calls `each` with the path and size of every object below `prefix`, in no particular order.
    pub(crate) async fn list(
        &self,
        prefix: &str,
        mut each: impl FnMut(&str, u64),
    ) -> Result<(), StoreError> {
        let mut objects = self.store.list(Some(&prefix.into()));
        let listed = async {
            let mut timeout = 2 * TIMEOUT;
            loop {
                let next = async { objects.next().await.transpose() };
                match self.within(timeout, prefix, next).await? {
                    Some(object) => each(object.location.as_ref(), object.size),
                    None => return Ok(()),
                }
                timeout = BULK_TIMEOUT;
            }
        };
        count("list", listed.await)
    }

    pub(crate) async fn delete(&self, paths: &[String]) -> Result<(), StoreError> {
        for paths in paths.chunks(DELETES) {
            let deleted = async {
                match (
                    delete_all(&self.store, paths, self.without_bulk_delete.is_some()).await,
                    &self.without_bulk_delete,
                ) {
                    // Some servers and gateways refuse every POST.
                    (Err(error), Some(store))
                        if is_unsupported(&error)
                            || has_status(&error, 403)
                            || has_status(&error, 404) =>
                    {
                        delete_all(store, paths, false).await
                    }
                    (deleted, _) => deleted,
                }
            };
            count("delete", self.within(BULK_TIMEOUT, "", deleted).await)?;
        }
        Ok(())
    }

    async fn within<T>(
        &self,
        timeout: Duration,
        path: &str,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, StoreError> {
        let ended = tokio::time::timeout(timeout, request).await;
        self.outcome(path, ended.or(Err(timeout)))
    }

    fn outcome<T>(
        &self,
        path: &str,
        ended: Result<Result<T, Error>, Duration>,
    ) -> Result<T, StoreError> {
        let error = match ended {
            Ok(Ok(done)) => return Ok(done),
            Ok(Err(error)) => classify(path, &error),
            Err(timeout) => {
                StoreError::Unavailable(format!("no response within {} s", timeout.as_secs()))
            }
        };
        Err(match error {
            StoreError::Unavailable(why) if self.uses_instance_role => {
                StoreError::Unavailable(format!(
                    "{why} (AWS_ACCESS_KEY_ID is not set, so the node uses its instance's role)"
                ))
            }
            error => error,
        })
    }
}

#[async_trait]
impl Sink for Bucket {
    async fn put(&self, path: &str, parts: Vec<Bytes>) -> Result<(), StoreError> {
        let (location, payload) = (path.into(), PutPayload::from_iter(parts));
        let len = payload.content_length() as u64;
        self.write(path, len, self.store.put(&location, payload))
            .await
            .map(drop)
    }
}

async fn delete_all(
    store: &Arc<dyn ObjectStore>,
    paths: &[String],
    is_bulk: bool,
) -> Result<(), Error> {
    let all: Vec<_> = paths.iter().map(|path| Ok(Path::from(&**path))).collect();
    let mut results = store.delete_stream(stream::iter(all).boxed());
    while let Some(result) = results.next().await {
        match result {
            // A 404 for the whole request says nothing about its objects.
            Err(error) if is_bulk && is_bare_not_found(&error) => return Err(error),
            // S3 deletes a missing object without an error. A directory does not, nor do some other servers.
            Err(error @ Error::NotFound { .. }) if !has_code(&error, "NoSuchBucket") => {}
            result => drop(result?),
        }
    }
    Ok(())
}

fn has_status(error: &Error, status: u16) -> bool {
    error
        .to_string()
        .contains(&format!("status code: {status}"))
}

fn has_code(error: &Error, code: &str) -> bool {
    error.to_string().contains(&format!("<Code>{code}<"))
}

/// Whether it is a 404 that does not say that the key is missing, such as the page of a gateway without a route.
fn is_bare_not_found(error: &Error) -> bool {
    has_status(error, 404) && !has_code(error, "NoSuchKey")
}

/// Whether the server lacks a header or an operation that the request used. A 501 arrives here as 405.
fn is_unsupported(error: &Error) -> bool {
    matches!(error, Error::NotImplemented { .. })
        || has_status(error, 405)
        || (has_status(error, 400) && !error.to_string().contains("RequestTimeout"))
}

/// The body of a response that is being read.
pub(crate) struct Download<'a> {
    link: &'a Link,
    body: stream::BoxStream<'static, Result<Bytes, Error>>,
    rest: Bytes,
}

impl Download<'_> {
    /// The next `len` bytes, in a buffer of their own. None after an error or a timeout.
    pub(crate) async fn next(&mut self, len: u64) -> Option<Bytes> {
        let size = (len <= MAX_BYTES).then_some(len as usize)?;
        let read = async {
            let mut part = Vec::with_capacity(size);
            while part.len() < size {
                if self.rest.is_empty() {
                    self.rest = self.body.next().await.and_then(Result::ok).ok_or(())?;
                }
                part.extend_from_slice(&self.rest.split_to(self.rest.len().min(size - part.len())));
            }
            Ok::<_, ()>(part)
        };
        let part = self.link.transfer(len, read).await.ok()?.ok()?;
        metrics::counter!(OBJECT_STORE_BYTES, "direction" => "down").increment(len);
        Some(part.into())
    }
}

fn count<T>(operation: &'static str, result: Result<T, StoreError>) -> Result<T, StoreError> {
    let outcome = match &result {
        Ok(_) | Err(StoreError::Missing(_)) => "ok",
        Err(_) => "error",
    };
    metrics::counter!(OBJECT_STORE_REQUESTS, "operation" => operation, "result" => outcome)
        .increment(1);
    result
}

/// The library reports most S3 errors only as text. Their bodies echo the request, and are not passed on whole.
fn classify(path: &str, error: &Error) -> StoreError {
    let text = error.to_string();
    let element = |name: &str| {
        let (_, rest) = text.split_once(&format!("<{name}>"))?;
        Some(rest.split_once('<')?.0)
    };
    let code = element("Code").unwrap_or_default();
    let said = element("Message").map(|message| format!("{code}: {message}"));
    let has_status = |status| has_status(error, status);
    if code == "NoSuchBucket" {
        return StoreError::Refused("the object store's bucket does not exist".into());
    }
    if matches!(code, "PermanentRedirect" | "AuthorizationHeaderMalformed")
        || has_status(301)
        || text.contains("redirect without LOCATION")
    {
        return StoreError::Refused(
            "the object store's bucket is in another region: set AWS_REGION".into(),
        );
    }
    match error {
        _ if is_bare_not_found(error) => StoreError::Unavailable(
            said.unwrap_or("it responded with 404, but not with NoSuchKey".into()),
        ),
        Error::NotFound { .. } => StoreError::Missing(path.to_owned()),
        // The object is shorter than its manifest says.
        _ if has_status(416)
            || text.contains("range was invalid")
            || text.contains("Out of range of file") =>
        {
            StoreError::Corrupt(path.to_owned())
        }
        _ if has_status(401) || has_status(403) => StoreError::Refused(format!(
            "the object store refused the credentials ({})",
            said.unwrap_or("access denied".into())
        )),
        _ => StoreError::Unavailable(said.unwrap_or_else(|| root_cause(error))),
    }
}

fn root_cause(mut error: &dyn std::error::Error) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string().chars().take(300).collect()
}

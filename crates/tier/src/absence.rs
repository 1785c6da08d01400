//! Tells a missing object from a store that is not mounted.

use std::ops::Range;

use bytes::Bytes;

use crate::{Bucket, StoreError, claim};

/// Runs `look` again if `is_absence` holds for its result, once the store has shown that it is in use. An unmounted
/// directory lacks every object, and may have been mounted again in between.
pub(crate) async fn confirm<T, F>(
    bucket: &Bucket,
    look: impl Fn() -> F,
    is_absence: impl FnOnce(&Result<T, StoreError>) -> bool,
) -> Result<T, StoreError>
where
    F: Future<Output = Result<T, StoreError>>,
{
    let found = look().await;
    if !is_absence(&found) {
        return found;
    }
    match claim::is_used(bucket).await? {
        true => look().await,
        false => Err(StoreError::Unavailable(
            "it is empty, or not mounted".into(),
        )),
    }
}

/// Reads an object that an upload reaches.
pub(crate) async fn get(
    bucket: &Bucket,
    path: &str,
    range: Option<Range<u64>>,
) -> Result<Bytes, StoreError> {
    let is_missing = |found: &Result<Bytes, _>| matches!(found, Err(StoreError::Missing(_)));
    confirm(bucket, || bucket.get(path, range.clone()), is_missing).await
}

//! Compares the objects that an upload reaches with those that the store has (PROTOCOL O12).

use std::collections::BTreeMap;
use std::ops::Range;

use futures_util::{StreamExt, stream};

use crate::manifest::Manifest;
use crate::{RemoteLog, StoreError, absence, names};
use pilgrimage_core::types::Offset;

/// Requests for single objects that run at once.
const HEADS: usize = 8;

/// An object that an upload reaches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    pub path: String,
    /// The first offset that is needed to write it again; none if that takes no records.
    needs_from: Option<Offset>,
    /// None for a manifest or page that is missing or corrupt, and in no cache.
    size: Option<u64>,
    is_seen: bool,
}

impl Listed {
    /// Whether it can be written again from a log that starts at `log_start`.
    pub fn is_replaceable(&self, log_start: Offset) -> bool {
        self.needs_from.is_none_or(|from| log_start <= from)
    }

    /// The sequence number of the upload that wrote it.
    pub fn sequence(&self) -> Option<u64> {
        names::parse(&self.path).map(|(.., stamp)| stamp.sequence)
    }

    fn fits(&self, size: u64) -> bool {
        self.size == Some(size)
    }
}

/// Objects by name.
#[derive(Default)]
pub(crate) struct Inventory(BTreeMap<String, Listed>);

impl Inventory {
    /// Whether the manifest and all pages could be read.
    pub(crate) fn is_complete(&self) -> bool {
        self.0.values().all(|it| it.size.is_some())
    }

    /// Notes an object that the store has, and returns whether it is listed.
    pub(crate) fn check_off(&mut self, name: &str, size: u64) -> bool {
        let Some(listed) = self.0.get_mut(name) else {
            return false;
        };
        listed.is_seen = listed.fits(size);
        true
    }

    pub(crate) fn missing(self) -> Vec<Listed> {
        self.0.into_values().filter(|it| !it.is_seen).collect()
    }
}

/// None if the list is missing or corrupt.
pub(crate) fn if_readable<T>(list: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
    match list {
        Err(error) if error.bad_object().is_some() => Ok(None),
        list => list.map(Some),
    }
}

impl RemoteLog<'_> {
    /// The objects that are needed to read or restore `offsets`.
    pub(crate) async fn inventory(&self, offsets: Range<Offset>) -> Result<Inventory, StoreError> {
        let mut all = Inventory::default();
        let mut add = |name: &String, needs_from, size| {
            let path = self.dir.path(name);
            all.0.insert(
                name.clone(),
                Listed {
                    path,
                    needs_from,
                    size,
                    is_seen: false,
                },
            );
        };
        // Each list with the first offset that counts in it. Only the manifest has pages and a seed.
        let mut lists = Vec::from_iter(self.upload.manifest.clone().zip(Some(offsets.start)));
        while let Some((name, from)) = lists.pop() {
            let Some(list) = if_readable(self.page(&name).await)? else {
                add(&name, Some(from), None);
                continue;
            };
            add(&name, None, Some(list.stored_bytes));
            let Manifest { start, seed, .. } = &*list;
            if let Some(seed) = seed
                && let Some(name) = &seed.producers
            {
                add(name, None, Some(seed.len));
            }
            let mut from = from.max(*start);
            for object in list
                .objects_from(from)
                .iter()
                .filter(|it| it.base < offsets.end)
            {
                add(
                    &object.name,
                    Some(from.max(object.base)),
                    Some(object.bytes()),
                );
            }
            for page in list.pages_from(from) {
                if from < offsets.end {
                    lists.push((page.name.clone(), from));
                }
                from = page.end;
            }
        }
        Ok(all)
    }

    /// The objects for the records from `start` on that the store lacks, or has with another size.
    pub async fn missing(&self, start: Offset) -> Result<Vec<Listed>, StoreError> {
        let lacks_any = |found: &Result<Vec<Listed>, _>| matches!(found, Ok(it) if !it.is_empty());
        absence::confirm(self.reader.bucket(), || self.unlisted(start), lacks_any).await
    }

    async fn unlisted(&self, start: Offset) -> Result<Vec<Listed>, StoreError> {
        let mut all = self.inventory(start..self.upload.end).await?;
        if all.0.is_empty() {
            return Ok(Vec::new());
        }
        let check_off = |path: &str, size| {
            if let Some((_, name, _)) = names::parse(path) {
                all.check_off(name, size);
            }
        };
        self.reader
            .bucket()
            .list(&self.dir.to_string(), check_off)
            .await?;
        Ok(all.missing())
    }

    /// Fails unless the store has the objects for `offsets`. For a small part of a log, this is cheaper than a listing.
    pub async fn check_stored(&self, offsets: Range<Offset>) -> Result<(), StoreError> {
        let all = self.inventory(offsets).await?.0.into_values();
        let checks = stream::iter(all).map(|listed| async move {
            let bucket = self.reader.bucket();
            let look = || bucket.has(&listed.path, |size| listed.fits(size));
            match absence::confirm(bucket, look, |found| *found == Ok(false)).await? {
                true => Ok(()),
                false => Err(StoreError::Missing(listed.path)),
            }
        });
        let mut checks = checks.buffer_unordered(HEADS);
        while let Some(checked) = checks.next().await {
            checked?;
        }
        Ok(())
    }
}

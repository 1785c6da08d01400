//! A partition's records in the store, as one upload left them.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::manifest::{Block, Manifest, Object, Page};
use crate::reader::Piece;
use crate::writer::block_cipher;
use crate::{Dir, Reader, StoreError};
use pilgrimage_core::record::Header;
use pilgrimage_core::tier::{Retention, Upload};
use pilgrimage_core::types::{Offset, Timestamp};
use pilgrimage_storage::KeySource;

#[derive(Clone, Copy)]
pub struct RemoteLog<'a> {
    pub reader: &'a Arc<Reader>,
    pub dir: Dir,
    pub upload: &'a Upload,
    pub keys: Option<&'a dyn KeySource>,
}

impl RemoteLog<'_> {
    pub(crate) async fn manifest(&self) -> Result<Arc<Manifest>, StoreError> {
        match &self.upload.manifest {
            Some(name) => self.page(name).await,
            None => Ok(Arc::default()),
        }
    }

    pub(crate) async fn page(&self, name: &str) -> Result<Arc<Manifest>, StoreError> {
        self.reader.list(self.dir.path(name)).await
    }

    /// The page that lists the first object at or after `offset`, or else the manifest.
    async fn list_at(&self, offset: Offset) -> Result<Arc<Manifest>, StoreError> {
        let manifest = self.manifest().await?;
        match manifest.pages_from(offset).first() {
            Some(page) => self.page(&page.name).await,
            None => Ok(manifest),
        }
    }

    /// Stored batches from the one that holds `offsets.start`: about `max_bytes`, at least one, and at most a
    /// block. Nothing is prefetched beyond `offsets.end`.
    pub async fn read(
        &self,
        offsets: Range<Offset>,
        max_bytes: usize,
    ) -> Result<Bytes, StoreError> {
        let from = offsets.start;
        let list = self.list_at(from).await?;
        let objects = list.objects_from(from);
        let base = objects
            .first()
            .map_or(self.upload.end, |object| object.base);
        let blocks = objects.iter().flat_map(|object| self.blocks(object));
        let blocks = blocks.scan(base, |end, (block, piece)| {
            Some((std::mem::replace(end, block.end), block, piece))
        });
        let mut blocks = blocks.skip_while(|(_, block, _)| block.end <= from);
        let Some((start, block, piece)) = blocks.next().filter(|_| base <= from) else {
            return Err(StoreError::Lost { end: base });
        };
        let depth = self
            .reader
            .read_ahead
            .on_read(self.dir, start, block.end, block.len);
        self.reader.prefetch(
            blocks
                .take(depth)
                .take_while(|it| it.0 < offsets.end)
                .map(|it| it.2),
        );
        let bytes = self.open(block, &piece, self.reader.block(&piece).await?)?;
        batches_from(&bytes, from, max_bytes).ok_or(StoreError::Corrupt(piece.path))
    }

    /// Where the block ends that holds `offset`.
    pub(crate) async fn block_end(&self, offset: Offset) -> Result<Offset, StoreError> {
        let list = self.list_at(offset).await?;
        let blocks = list.objects_from(offset).iter().flat_map(|it| &it.blocks);
        let end = blocks.map(|block| block.end).find(|end| offset < *end);
        Ok(end.unwrap_or(self.upload.end))
    }

    fn blocks<'o>(&self, object: &'o Object) -> impl Iterator<Item = (&'o Block, Piece)> + use<'o> {
        let (path, mut end) = (self.dir.path(&object.name), 0);
        object.blocks.iter().map(move |block| {
            let range = end..end + u64::from(block.len);
            end = range.end;
            let (path, crc) = (path.clone(), block.crc);
            (block, Piece { path, range, crc })
        })
    }

    fn open(&self, block: &Block, piece: &Piece, bytes: Bytes) -> Result<Bytes, StoreError> {
        let Some(id) = block.key else {
            return Ok(bytes);
        };
        let keys = self
            .keys
            .ok_or_else(|| StoreError::interrupted("there is no master key"))?;
        let key = keys.data_key(self.dir.topic, Some(id));
        let cipher = block_cipher(&key.map_err(StoreError::interrupted)?, &piece.path);
        let opened = cipher.open(&bytes, &block.end.0.to_le_bytes());
        Ok(opened
            .or(Err(StoreError::Corrupt(piece.path.clone())))?
            .into())
    }

    /// Where to read for the first record of `time` or later at or after `from`; none if there is no such record.
    pub async fn seek(&self, time: Timestamp, from: Offset) -> Result<Option<Offset>, StoreError> {
        self.find_block(
            from,
            |page| time <= page.max_time,
            |block| time <= block.max_time,
        )
        .await
    }

    /// The same for a marker of one of the transactions with these filter bits.
    pub async fn seek_marker(
        &self,
        wanted: &[u64],
        from: Offset,
    ) -> Result<Option<Offset>, StoreError> {
        let may_have = |block: &Block| wanted.iter().any(|bits| bits & !block.markers == 0);
        self.find_block(from, |_| true, may_have).await
    }

    /// Whether some offsets from `from` on were lost before their upload.
    pub async fn has_gap(&self, mut from: Offset) -> Result<bool, StoreError> {
        while from < self.upload.end {
            match self.list_at(from).await?.objects_from(from).first() {
                Some(object) if object.base <= from => from = object.end(),
                _ => return Ok(true),
            }
        }
        Ok(false)
    }

    async fn find_block(
        &self,
        from: Offset,
        in_page: impl Fn(&Page) -> bool,
        is_wanted: impl Fn(&Block) -> bool,
    ) -> Result<Option<Offset>, StoreError> {
        let find = |list: &Manifest| {
            list.objects_from(from).iter().find_map(|object| {
                let bases =
                    std::iter::once(object.base).chain(object.blocks.iter().map(|it| it.end));
                let mut blocks = bases.zip(&object.blocks);
                let found = blocks.find(|(_, block)| from < block.end && is_wanted(block));
                found.map(|(base, _)| base.max(from))
            })
        };
        let manifest = self.manifest().await?;
        for page in manifest.pages_from(from) {
            if in_page(page)
                && let Some(found) = find(&*self.page(&page.name).await?)
            {
                return Ok(Some(found));
            }
        }
        Ok(find(&manifest))
    }

    /// The end of the objects that `retention` drops, but at most `until`. Makes no request unless it drops one.
    pub async fn expired(&self, retention: Retention, until: Offset) -> Result<Offset, StoreError> {
        let (mut total, mut end, mut next) = (self.upload.bytes, Offset::ZERO, self.upload.oldest);
        while let Some(object) = next {
            if retention.drops(&object, total) {
                end = object.end;
            } else if !retention.is_undated(&object) {
                break;
            }
            if until <= object.end {
                break;
            }
            total = total.saturating_sub(object.bytes);
            let list = self.list_at(object.end).await?;
            next = list.objects_from(object.end).first().map(Object::as_oldest);
        }
        Ok(end.min(until))
    }
}

fn batches_from(block: &Bytes, from: Offset, max_bytes: usize) -> Option<Bytes> {
    let (mut start, mut end) = (0, 0);
    while end < block.len() {
        let header = Header::parse(&block[end..]).ok()?;
        let next = Some(end + header.batch_len as usize).filter(|next| *next <= block.len())?;
        if header.end_offset() <= from {
            start = next;
        } else if start < end && max_bytes < next - start {
            break;
        }
        end = next;
    }
    (start < end).then(|| block.slice(start..end))
}

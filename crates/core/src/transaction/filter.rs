//! Turns markers and aborted batches into gaps, as compaction leaves them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;

use super::OpenTransaction;
use crate::record::{Decision, HEADER_LEN, Header, Span, TransactionKey, TransactionTag};
use crate::types::Offset;

/// The bytes of each batch. Looks only at the lengths, because every read passes here.
fn each(mut batches: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let len = u32::from_le_bytes(*batches.get(8..)?.first_chunk()?) as usize;
        let (batch, rest) = batches.split_at_checked(len.max(HEADER_LEN))?;
        batches = rest;
        Some(batch)
    })
}

fn tagged(batch: &[u8]) -> Option<(TransactionTag, Header)> {
    Some((TransactionTag::of(batch)?, Header::parse(batch).ok()?))
}

/// The tag of the last batch. A gap that a [`Filter`] has made keeps its tag.
pub fn last_tag(batches: &[u8]) -> Option<TransactionTag> {
    TransactionTag::of(each(batches).last()?)
}

/// Stored batches, and the markers that have been found for them.
#[derive(Debug)]
pub struct Filter {
    batches: Bytes,
    markers: BTreeMap<(TransactionKey, Offset), Decision>,
    /// Those without a marker so far, and the offset from which to look for it.
    pending: BTreeMap<TransactionKey, (OpenTransaction, Offset)>,
}

impl Filter {
    /// None if no batch belongs to a transaction.
    pub fn new(batches: &Bytes) -> Option<Self> {
        let mut all = each(batches).filter_map(tagged).peekable();
        all.peek()?;
        let end = Header::parse(each(batches).last()?).ok()?.end_offset();
        let mut filter = Self {
            batches: batches.clone(),
            markers: BTreeMap::new(),
            pending: BTreeMap::new(),
        };
        for (TransactionTag { key, marker }, header) in all {
            if let Some(decision) = marker {
                filter.on_marker(key, header.base_offset, decision);
            } else {
                filter
                    .pending
                    .entry(key)
                    .or_insert((OpenTransaction::at(key, &header), end));
            }
        }
        Some(filter)
    }

    /// The transactions whose markers are still needed, each with the offset from which to look.
    pub fn pending(&self) -> impl Iterator<Item = (OpenTransaction, Offset)> {
        self.pending.values().copied()
    }

    /// The transaction with this key, if its marker is still needed.
    pub fn pending_of(&self, key: TransactionKey) -> Option<OpenTransaction> {
        self.pending.get(&key).map(|(open, _)| *open)
    }

    pub fn is_complete(&self) -> bool {
        self.pending.is_empty()
    }

    /// Stops looking for the markers of these transactions. Returns the offsets of the leading batches that need one.
    pub fn give_up(&mut self, keys: &BTreeSet<TransactionKey>) -> Option<Range<Offset>> {
        self.pending.retain(|key, _| !keys.contains(key));
        each(&self.batches)
            .map_while(tagged)
            .take_while(|(tag, header)| {
                keys.contains(&tag.key) && self.is_hidden(*tag, header).is_none()
            })
            .map(|(_, header)| header.base_offset..header.end_offset())
            .reduce(|first, last| first.start..last.end)
    }

    /// Where the search continues; none if it is over.
    pub fn search_from(&self) -> Option<Offset> {
        self.pending().map(|(_, from)| from).min()
    }

    /// The transaction has no marker below `end`.
    pub fn on_searched(&mut self, key: TransactionKey, end: Offset) {
        if let Some((_, from)) = self.pending.get_mut(&key) {
            *from = end.max(*from);
        }
    }

    /// Takes in the next marker of a transaction. Returns the transaction if it needed one.
    pub fn on_marker(
        &mut self,
        key: TransactionKey,
        at: Offset,
        decision: Decision,
    ) -> Option<OpenTransaction> {
        let (open, _) = self.pending.remove(&key)?;
        self.markers.insert((key, at), decision);
        Some(open)
    }

    /// None while the batch's marker is unknown.
    fn is_hidden(&self, tag: TransactionTag, header: &Header) -> Option<bool> {
        if tag.marker.is_some() {
            return Some(true);
        }
        let mut later = self
            .markers
            .range((tag.key, header.base_offset)..=(tag.key, Offset(u64::MAX)));
        later
            .next()
            .map(|(_, decision)| *decision == Decision::Abort)
    }

    /// Whether the batches have aborted records, and no others.
    pub fn is_all_aborted(&self) -> bool {
        let is_hidden = |batch| {
            tagged(batch).and_then(|(tag, header)| self.is_hidden(tag, &header)) == Some(true)
        };
        !self.markers.is_empty() && each(&self.batches).all(is_hidden)
    }

    /// What readers may see, with one batch for each stored one. It ends before the first that is still pending.
    pub fn finish(self) -> Bytes {
        with_gaps(&self.batches, |tag, header| self.is_hidden(tag, header))
    }
}

/// The batches with gaps in the place of markers. Open and aborted records stay.
pub fn without_markers(batches: &Bytes) -> Bytes {
    with_gaps(batches, |tag, _| Some(tag.marker.is_some()))
}

/// Replaces the hidden batches of transactions by gaps, and ends before the first of which that is unknown.
fn with_gaps(
    batches: &Bytes,
    is_hidden: impl Fn(TransactionTag, &Header) -> Option<bool>,
) -> Bytes {
    // The stored bytes in `copied..end` are unchanged, and follow `out`.
    let (mut out, mut copied, mut end) = (Vec::new(), 0, 0);
    for batch in each(batches) {
        if let Some((tag, header)) = tagged(batch) {
            let Some(is_hidden) = is_hidden(tag, &header) else {
                break;
            };
            if is_hidden {
                let Ok(gap) = Span::gap(&header, header.base_offset, Some(tag)) else {
                    break;
                };
                out.extend_from_slice(&batches[copied..end]);
                out.extend_from_slice(gap.bytes());
                copied = end + batch.len();
            }
        }
        end += batch.len();
    }
    if copied == 0 {
        return batches.slice(..end);
    }
    out.extend_from_slice(&batches[copied..end]);
    out.into()
}

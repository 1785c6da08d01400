//! The state as bytes: equal states have equal bytes. A snapshot holds only the newest entries, up to a [`Capacity`].
//! An extended one also has an [`overflow`] section.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::sync::Arc;

use super::filter::{Filter, Probe};
use super::keys::{Hash, tag_of};
use super::memory::{Host, Kind, Protection, attach, check};
use super::omission::Omission;
use super::overflow;
use super::state::{Age, Keyed, Place, Producer, Producers, Recent, WINDOW};
use crate::types::{Offset, Timestamp, limits};

/// The bytes of one idempotency key.
pub(super) const KEY_BYTES: usize = 68;

/// The bytes before the numbers of entries.
const TIMES_BYTES: usize = 24;

/// How much snapshots and tables in memory hold.
#[derive(Debug, Clone, Copy)]
#[allow(missing_docs, reason = "exported only to our other crates")]
pub struct Capacity {
    /// The most entries of a snapshot, and of a log's tables. Only tests lower them.
    pub producers: usize,
    pub keys: usize,
    /// For further whole entries, in a snapshot that leaves the node. It is in memory on its way.
    pub overflow_bytes: usize,
    /// For the idle transactional ids of one coordinator.
    pub idle_id_bytes: usize,
}

impl Default for Capacity {
    fn default() -> Self {
        Self {
            producers: limits::PRODUCERS_PER_PARTITION,
            keys: limits::YOUNG_KEYS_PER_PARTITION,
            overflow_bytes: 8 * 1024 * 1024,
            idle_id_bytes: usize::MAX,
        }
    }
}

/// The oldest entry of each kind that fills a snapshot without an overflow section. Earlier ones may have been left out.
#[derive(Debug, Clone, Copy, Default)]
pub struct Omitted {
    producers: Option<Place>,
    keys: Option<Place>,
}

impl Omitted {
    /// Reads only as much of a snapshot as it needs.
    pub fn read(input: &mut dyn Read, capacity: Capacity) -> Option<Self> {
        let (mut take, mut omitted) = (Take(input), Self::default());
        take.bytes::<TIMES_BYTES>()?;
        let (producers, keys) = (take.u32()? as usize, take.u32()? as usize);
        if capacity.producers <= producers {
            for _ in 0..producers {
                keep_oldest(&mut omitted.producers, take_producer(&mut take.0)?.1.last());
            }
        } else if capacity.keys <= keys {
            (0..producers).try_for_each(|_| take_producer(&mut take.0).map(drop))?;
        }
        if capacity.keys <= keys {
            omitted.keys = Some(take_key(&take.bytes::<KEY_BYTES>()?)?.1.place);
        }
        Some(omitted)
    }

    /// Whether a retry may still need what was left out.
    pub fn is_needed(&self, protection: Protection) -> bool {
        self.omissions().any(|it| it.is_needed(protection))
    }

    fn omissions(self) -> impl Iterator<Item = Omission> {
        let places = [(Kind::Producers, self.producers), (Kind::Keys, self.keys)];
        places.into_iter().filter_map(|(kind, place)| {
            Some(Omission {
                kind,
                newest: place?,
                filter: None,
            })
        })
    }
}

fn keep_oldest(oldest: &mut Option<Place>, place: Place) {
    *oldest = oldest.filter(|it| it.offset < place.offset).or(Some(place));
}

/// Takes numbers off the front of bytes.
pub(super) struct Take<R>(pub(super) R);

impl<R: Read> Take<R> {
    pub(super) fn bytes<const N: usize>(&mut self) -> Option<[u8; N]> {
        let mut bytes = [0; N];
        self.0.read_exact(&mut bytes).ok().map(|()| bytes)
    }
    fn u16(&mut self) -> Option<u16> {
        self.bytes().map(u16::from_le_bytes)
    }
    pub(super) fn u32(&mut self) -> Option<u32> {
        self.bytes().map(u32::from_le_bytes)
    }
    fn u64(&mut self) -> Option<u64> {
        self.bytes().map(u64::from_le_bytes)
    }
    fn i64(&mut self) -> Option<i64> {
        self.bytes().map(i64::from_le_bytes)
    }
    pub(super) fn place(&mut self) -> Option<Place> {
        Some(Place {
            offset: Offset(self.u64()?),
            count: self.u32()?,
            append_time: Timestamp(self.i64()?),
            arrived: Timestamp(self.i64()?),
        })
    }
}

pub(super) fn put_place(to: &mut Vec<u8>, place: &Place) {
    to.extend_from_slice(&place.offset.0.to_le_bytes());
    to.extend_from_slice(&place.count.to_le_bytes());
    to.extend_from_slice(&place.append_time.0.to_le_bytes());
    to.extend_from_slice(&place.arrived.0.to_le_bytes());
}

pub(super) fn put_key(to: &mut Vec<u8>, hash: &Hash, key: &Keyed) {
    to.extend_from_slice(hash);
    to.extend_from_slice(&key.fingerprint);
    to.extend_from_slice(&key.at.to_le_bytes());
    put_place(to, &key.place);
}

pub(super) fn take_key(bytes: &[u8]) -> Option<(Hash, Keyed)> {
    let mut take = Take(bytes);
    let hash = take.bytes()?;
    let key = Keyed {
        fingerprint: take.bytes()?,
        at: take.i64()?,
        place: take.place()?,
    };
    Some((hash, key))
}

pub(super) fn put_producer(to: &mut Vec<u8>, id: u64, producer: &Producer) {
    to.extend_from_slice(&id.to_le_bytes());
    to.extend_from_slice(&producer.at.to_le_bytes());
    to.extend_from_slice(&producer.epoch.to_le_bytes());
    to.extend_from_slice(&(producer.recent.len() as u16).to_le_bytes());
    for recent in &producer.recent {
        to.extend_from_slice(&recent.base_sequence.to_le_bytes());
        to.extend_from_slice(&recent.fingerprint.to_le_bytes());
        put_place(to, &recent.place);
    }
}

pub(super) fn take_producer(input: impl Read) -> Option<(u64, Producer)> {
    let mut take = Take(input);
    let (id, at, epoch, count) = (take.u64()?, take.i64()?, take.u16()?, take.u16()?);
    if count == 0 || WINDOW < usize::from(count) {
        return None;
    }
    let mut recent = VecDeque::with_capacity(usize::from(count).next_power_of_two());
    for _ in 0..count {
        recent.push_back(Recent {
            base_sequence: take.u32()?,
            fingerprint: take.u64()?,
            place: take.place()?,
        });
    }
    Some((id, Producer { epoch, at, recent }))
}

impl Producers {
    /// The keys that a snapshot holds, the oldest first, and their number. It has each key once.
    pub(super) fn snapshot_keys(&self) -> (usize, impl Iterator<Item = (Hash, Keyed)>) {
        let (cold, most) = (&self.cold_keys, self.hosting.capacity.keys);
        let (mut count, mut is_held) = (self.keys.len(), Vec::new());
        let mut seen = Filter::with_capacity(cold.len().min(most));
        let mut entries = cold.newest_first();
        while count < most
            && let Some((hash, keyed)) = entries.next()
        {
            let probe = Probe::of(tag_of(&hash));
            let is_replaced = self.keys.get(&hash).is_some()
                || (seen.may_contain(&probe) && cold.get(&hash) != Some(keyed));
            seen.insert(&probe);
            is_held.push(!is_replaced);
            count += usize::from(!is_replaced);
        }
        let older = cold
            .iter(cold.len() - is_held.len())
            .filter(move |_| is_held.pop() == Some(true));
        (count, older.chain(self.keys.iter()))
    }

    /// Adds a producer of a snapshot. None if it is there already.
    pub(super) fn load_producer(&mut self, id: u64, producer: Producer) -> Option<()> {
        let is_new = self.heard.insert(producer.last().offset, id).is_none()
            && self.producers.insert(id, producer).is_none();
        is_new.then(|| self.bound())
    }

    /// The state as bytes. Layout: `docs/internals/log_format.md`, "Producers".
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut to = Vec::new();
        // Writing into memory does not fail.
        let _ = write(self, None, &mut to);
        to
    }

    /// The state that gave these bytes. `None`: no state gives them.
    pub fn from_bytes(mut bytes: &[u8]) -> Option<Self> {
        read(&mut bytes, false, None)
    }
}

/// Writes [`Producers::to_bytes`] a little at a time. With `overflow_bytes`, it is extended by up to so many bytes of
/// whole entries.
///
/// # Errors
/// Those of `output`, and if a page of the state cannot be read.
pub fn write(
    state: &Producers,
    overflow_bytes: Option<usize>,
    output: &mut dyn Write,
) -> io::Result<()> {
    let mut to = Vec::new();
    to.extend_from_slice(&state.end.0.to_le_bytes());
    to.extend_from_slice(&state.age.last.map_or(i64::MIN, |time| time.0).to_le_bytes());
    to.extend_from_slice(&state.age.ms.to_le_bytes());
    if let Some(room) = overflow_bytes {
        output.write_all(&std::mem::take(&mut to))?;
        overflow::write(state, room, output)?;
    }
    let (producer_count, producers) = state.snapshot_producers();
    let (key_count, keys) = state.snapshot_keys();
    to.extend_from_slice(&(producer_count as u32).to_le_bytes());
    to.extend_from_slice(&(key_count as u32).to_le_bytes());
    for (id, producer) in producers {
        output.write_all(&to)?;
        to.clear();
        put_producer(&mut to, id, &producer);
    }
    for (hash, key) in keys {
        output.write_all(&to)?;
        to.clear();
        put_key(&mut to, &hash, &key);
    }
    check(state)?;
    output.write_all(&to)
}

/// The reverse, into a state that has this host from the start.
pub fn read(
    input: &mut dyn Read,
    is_extended: bool,
    host: Option<Arc<dyn Host>>,
) -> Option<Producers> {
    let mut take = Take(input);
    let mut state = Producers::at(Offset(take.u64()?));
    attach(&mut state, || host);
    let last = take.i64()?;
    state.age = Age {
        last: (last != i64::MIN).then_some(Timestamp(last)),
        ms: take.i64()?,
    };
    if is_extended {
        overflow::read(&mut take, &mut state)?;
    }
    let (producers, keys) = (take.u32()? as usize, take.u32()? as usize);
    if limits::PRODUCERS_PER_PARTITION < producers || limits::YOUNG_KEYS_PER_PARTITION < keys {
        return None;
    }
    let (capacity, mut omitted) = (state.hosting.capacity, Omitted::default());
    for _ in 0..producers {
        let (id, producer) = take_producer(&mut take.0)?;
        if capacity.producers <= producers {
            keep_oldest(&mut omitted.producers, producer.last());
        }
        state.load_producer(id, producer)?;
    }
    for _ in 0..keys {
        let (hash, key) = take_key(&take.bytes::<KEY_BYTES>()?)?;
        if capacity.keys <= keys {
            keep_oldest(&mut omitted.keys, key.place);
        }
        if state.keys.push(&hash, &key, state.hosting.host.as_ref()) && !is_extended {
            return None;
        }
        state.bound();
    }
    if !is_extended {
        state.omissions.extend(omitted.omissions());
    }
    take.bytes::<1>().is_none().then_some(state)
}

//! The state as bytes: equal states have equal bytes. A snapshot holds only the newest entries, up to a [`Capacity`].

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::sync::Arc;

use super::filter::{Filter, Probe};
use super::keys::{Hash, tag_of};
use super::memory::{Host, Kind, Protection, attach, check};
use super::state::{Age, Keyed, Place, Producer, Producers, Recent, WINDOW};
use crate::types::{Offset, Timestamp, limits};

/// The bytes of one idempotency key.
pub(super) const KEY_BYTES: usize = 68;

/// The bytes before the numbers of entries.
const TIMES_BYTES: usize = 24;

/// The most entries of a snapshot, and of a log's tables in memory. Only tests lower it.
#[derive(Debug, Clone, Copy)]
#[allow(missing_docs, reason = "exported only to our other crates")]
pub struct Capacity {
    pub producers: usize,
    pub keys: usize,
}

impl Default for Capacity {
    fn default() -> Self {
        Self {
            producers: limits::PRODUCERS_PER_PARTITION,
            keys: limits::YOUNG_KEYS_PER_PARTITION,
        }
    }
}

/// The oldest entry of each kind that fills a snapshot. Earlier ones may have been left out.
#[derive(Debug, Clone, Copy, Default)]
pub struct Omitted {
    pub(super) producers: Option<Place>,
    pub(super) keys: Option<Place>,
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
        self.producers
            .is_some_and(|it| protection.covers(Kind::Producers, &it))
            || self
                .keys
                .is_some_and(|it| protection.covers(Kind::Keys, &it))
    }
}

fn keep_oldest(oldest: &mut Option<Place>, place: Place) {
    *oldest = oldest.filter(|it| it.offset < place.offset).or(Some(place));
}

/// Takes numbers off the front of bytes.
struct Take<R>(R);

impl<R: Read> Take<R> {
    fn bytes<const N: usize>(&mut self) -> Option<[u8; N]> {
        let mut bytes = [0; N];
        self.0.read_exact(&mut bytes).ok().map(|()| bytes)
    }
    fn u16(&mut self) -> Option<u16> {
        self.bytes().map(u16::from_le_bytes)
    }
    fn u32(&mut self) -> Option<u32> {
        self.bytes().map(u32::from_le_bytes)
    }
    fn u64(&mut self) -> Option<u64> {
        self.bytes().map(u64::from_le_bytes)
    }
    fn i64(&mut self) -> Option<i64> {
        self.bytes().map(i64::from_le_bytes)
    }
    fn place(&mut self) -> Option<Place> {
        Some(Place {
            offset: Offset(self.u64()?),
            count: self.u32()?,
            append_time: Timestamp(self.i64()?),
            arrived: Timestamp(self.i64()?),
        })
    }
}

fn put_place(to: &mut Vec<u8>, place: &Place) {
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

    /// The state as bytes. Layout: `docs/internals/log_format.md`, "Producers".
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut to = Vec::new();
        // Writing into memory does not fail.
        let _ = write(self, &mut to);
        to
    }

    /// The state that gave these bytes. `None`: no state gives them.
    pub fn from_bytes(mut bytes: &[u8]) -> Option<Self> {
        read(&mut bytes, None)
    }
}

/// Writes [`Producers::to_bytes`] a little at a time.
///
/// # Errors
/// Those of `output`, and if a page of the state cannot be read.
pub fn write(state: &Producers, output: &mut dyn Write) -> io::Result<()> {
    let mut to = Vec::new();
    to.extend_from_slice(&state.end.0.to_le_bytes());
    to.extend_from_slice(&state.age.last.map_or(i64::MIN, |time| time.0).to_le_bytes());
    to.extend_from_slice(&state.age.ms.to_le_bytes());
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
pub fn read(input: &mut dyn Read, host: Option<Arc<dyn Host>>) -> Option<Producers> {
    let mut take = Take(input);
    let mut state = Producers::at(Offset(take.u64()?));
    attach(&mut state, || host);
    let last = take.i64()?;
    state.age = Age {
        last: (last != i64::MIN).then_some(Timestamp(last)),
        ms: take.i64()?,
    };
    let (producers, keys) = (take.u32()? as usize, take.u32()? as usize);
    if limits::PRODUCERS_PER_PARTITION < producers || limits::YOUNG_KEYS_PER_PARTITION < keys {
        return None;
    }
    let capacity = state.hosting.capacity;
    for _ in 0..producers {
        let (id, producer) = take_producer(&mut take.0)?;
        if capacity.producers <= producers {
            keep_oldest(&mut state.omitted.producers, producer.last());
        }
        if state.heard.insert(producer.last().offset, id).is_some()
            || state.producers.insert(id, producer).is_some()
        {
            return None;
        }
        state.bound();
    }
    for _ in 0..keys {
        let (hash, key) = take_key(&take.bytes::<KEY_BYTES>()?)?;
        if capacity.keys <= keys {
            keep_oldest(&mut state.omitted.keys, key.place);
        }
        if state.keys.push(&hash, &key, state.hosting.host.as_ref()) {
            return None;
        }
        state.bound();
    }
    take.bytes::<1>().is_none().then_some(state)
}

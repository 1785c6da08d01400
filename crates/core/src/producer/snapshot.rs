//! The state as bytes: equal states have equal bytes.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::sync::Arc;

use super::keys::Hash;
use super::memory::{Host, attach, check};
use super::state::{Age, Keyed, Place, Producer, Producers, Recent, WINDOW};
use crate::types::{Offset, Timestamp, limits};

/// The bytes of one idempotency key.
pub(super) const KEY_BYTES: usize = 68;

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

impl Producers {
    /// The state as bytes. Layout: `docs/log_format.md`, "Producers".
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
    to.extend_from_slice(&(state.producers.len() as u32).to_le_bytes());
    to.extend_from_slice(&(state.keys.len() as u32).to_le_bytes());
    for (id, producer) in &state.producers {
        output.write_all(&to)?;
        to.clear();
        to.extend_from_slice(&id.to_le_bytes());
        to.extend_from_slice(&producer.at.to_le_bytes());
        to.extend_from_slice(&producer.epoch.to_le_bytes());
        to.extend_from_slice(&(producer.recent.len() as u16).to_le_bytes());
        for recent in &producer.recent {
            to.extend_from_slice(&recent.base_sequence.to_le_bytes());
            to.extend_from_slice(&recent.fingerprint.to_le_bytes());
            put_place(&mut to, &recent.place);
        }
    }

    for (hash, key) in state.keys.iter() {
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
    for _ in 0..producers {
        let (id, at, epoch, count) = (take.u64()?, take.i64()?, take.u16()?, take.u16()?);
        if count == 0 || WINDOW < usize::from(count) {
            return None;
        }
        let mut recent = VecDeque::with_capacity(usize::from(count));
        for _ in 0..count {
            recent.push_back(Recent {
                base_sequence: take.u32()?,
                fingerprint: take.u64()?,
                place: take.place()?,
            });
        }
        let heard = recent.back()?.place.offset;
        if state.heard.insert(heard, id).is_some() {
            return None;
        }
        let producer = Producer { epoch, at, recent };
        if state.producers.insert(id, producer).is_some() {
            return None;
        }
        state.charge();
    }
    for _ in 0..keys {
        let (hash, key) = take_key(&take.bytes::<KEY_BYTES>()?)?;
        if state.keys.push(&hash, &key, state.hosting.host.as_deref()) {
            return None;
        }
        state.charge();
    }
    take.bytes::<1>().is_none().then_some(state)
}

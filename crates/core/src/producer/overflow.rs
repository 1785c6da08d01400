//! The section of a snapshot for the protected entries beyond its [`Capacity`](super::memory::Capacity) (PROTOCOL P9).
//!
//! It has them whole while it has room, and the others as an [`Omission`].

use std::io::{self, Read, Write};

use super::memory::{Kind, PAGE_BYTES};
use super::omission::{FilterBuilder, Omission};
use super::pages::StoredPages;
use super::snapshot::{KEY_BYTES, Take, put_key, put_place, put_producer, take_key, take_producer};
use super::state::{Place, Producers};

/// The most bytes of all filters. A new one takes up to half of what is left, so that later ones have room too.
const FILTERS_BYTES: usize = 32 * 1024 * 1024;

// The first byte of each item.
const END: u8 = 0;
const PRODUCER: u8 = 1;
const KEY: u8 = 2;
const OMITTED_PRODUCERS: u8 = 3;
const OMITTED_KEYS: u8 = 4;

struct Writer<'a> {
    output: &'a mut dyn Write,
    /// The bytes that are left for whole entries, and for filters.
    room: usize,
    filter_room: usize,
}

impl Writer<'_> {
    /// Writes up to `most` entries, each given with its id and its item.
    fn entries(
        &mut self,
        kind: Kind,
        most: usize,
        entries: impl Iterator<Item = (u128, Place, Vec<u8>)>,
    ) -> io::Result<()> {
        let mut omitted: Option<FilterBuilder> = None;
        for (written, (id, place, item)) in entries.enumerate() {
            if omitted.is_none() && item.len() <= self.room {
                self.room -= item.len();
                self.output.write_all(&item)?;
            } else {
                let (left, bytes) = (most.saturating_sub(written), self.filter_room / 2);
                omitted
                    .get_or_insert_with(|| FilterBuilder::new(left, place, bytes))
                    .insert(id, place);
            }
        }
        omitted.map_or(Ok(()), |it| {
            self.begin_omission(kind, &it.newest, it.probes, it.pages.len())?;
            self.output.write_all(it.pages.as_flattened())
        })
    }

    fn omission(&mut self, omission: &Omission) -> io::Result<()> {
        let Some((probes, pages)) = &omission.filter else {
            return self.begin_omission(omission.kind, &omission.newest, 0, 0);
        };
        self.begin_omission(omission.kind, &omission.newest, *probes, pages.len())?;
        pages.iter().try_for_each(|it| self.output.write_all(&it))
    }

    fn begin_omission(
        &mut self,
        kind: Kind,
        newest: &Place,
        probes: u8,
        pages: usize,
    ) -> io::Result<()> {
        self.filter_room = self.filter_room.saturating_sub(pages * PAGE_BYTES);
        let mut item = vec![if kind == Kind::Producers {
            OMITTED_PRODUCERS
        } else {
            OMITTED_KEYS
        }];
        put_place(&mut item, newest);
        item.push(probes);
        item.extend_from_slice(&(pages as u32).to_le_bytes());
        self.output.write_all(&item)
    }
}

/// Writes the section, with up to `room` bytes of whole entries.
pub(super) fn write(state: &Producers, room: usize, output: &mut dyn Write) -> io::Result<()> {
    let mut writer = Writer {
        output,
        room,
        filter_room: FILTERS_BYTES,
    };
    if let Some(host) = &state.hosting.host {
        let (protection, most) = (host.protection(), state.hosting.capacity);
        for omission in state.omissions.iter().filter(|it| it.is_needed(protection)) {
            writer.omission(omission)?;
        }
        let (producers, keys) = state.len();
        // Producers come first, because an omitted one cannot even continue.
        let entries = state
            .overflowing_producers()
            .filter(|(_, it)| protection.covers(Kind::Producers, &it.last()))
            .map(|(id, producer)| {
                let mut item = vec![PRODUCER];
                put_producer(&mut item, id, &producer);
                (u128::from(id), producer.last(), item)
            });
        writer.entries(
            Kind::Producers,
            producers.saturating_sub(most.producers),
            entries,
        )?;
        // If keys were used again, the newest of these are in the rest of the snapshot too.
        let overflowing = keys.saturating_sub(most.keys);
        let entries = state
            .cold_keys
            .iter(0)
            .take(overflowing)
            .filter(|(_, it)| protection.covers(Kind::Keys, &it.place))
            .map(|(hash, key)| {
                let mut item = Vec::with_capacity(1 + KEY_BYTES);
                item.push(KEY);
                put_key(&mut item, &hash, &key);
                (u128::from_le_bytes(hash), key.place, item)
            });
        writer.entries(Kind::Keys, overflowing, entries)?;
    }
    writer.output.write_all(&[END])
}

/// Adds the section to a state that has no entries yet.
pub(super) fn read(take: &mut Take<impl Read>, state: &mut Producers) -> Option<()> {
    loop {
        match take.bytes::<1>()? {
            [END] => return Some(()),
            [PRODUCER] => {
                let (id, producer) = take_producer(&mut take.0)?;
                state.load_producer(id, producer)?;
            }
            [KEY] => {
                let (hash, key) = take_key(&take.bytes::<KEY_BYTES>()?)?;
                state.keys.push(&hash, &key, state.hosting.host.as_ref());
                state.bound();
            }
            [OMITTED_PRODUCERS] => read_omission(take, Kind::Producers, state)?,
            [OMITTED_KEYS] => read_omission(take, Kind::Keys, state)?,
            _ => return None,
        }
    }
}

fn read_omission(take: &mut Take<impl Read>, kind: Kind, state: &mut Producers) -> Option<()> {
    let (newest, [probes], count) = (take.place()?, take.bytes::<1>()?, take.u32()? as usize);
    if FILTERS_BYTES / PAGE_BYTES < count {
        return None;
    }
    let host = state.hosting.host.as_ref().filter(|_| count != 0);
    let mut filter = host.map(|it| (probes, StoredPages::new(it, count)));
    for _ in 0..count {
        let page = take.bytes::<PAGE_BYTES>()?;
        if let Some((_, pages)) = &mut filter {
            pages.push(&page);
        }
    }
    state.omissions.push(Omission {
        kind,
        newest,
        filter,
    });
    Some(())
}

//! The compact form of a transaction that has ended, or of an idle transactional id. It never outlasts the process.

use super::Transaction;
use super::state::{Stored, SubjectState};
use super::transactional_ids::state_of;
use crate::partition::Appended;
use pilgrimage_core::record::varint::{put, put_signed, take, take_signed};
use pilgrimage_core::types::{Offset, Timestamp};
use pilgrimage_engine::group::of_transactional_id;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    Transaction,
    IdleId,
}

impl Kind {
    pub(super) const ALL: [Self; 2] = [Self::Transaction, Self::IdleId];
}

#[derive(Debug)]
pub(super) struct Encoded {
    kind: Kind,
    time: Timestamp,
    fields: Box<[u8]>,
}

impl Encoded {
    /// None for any other state.
    pub(super) fn of(value: &SubjectState) -> Option<Self> {
        let Some(id) = state_of(value).filter(|it| !it.is_active()) else {
            return Self::of_transaction(value);
        };
        Some(Self {
            kind: Kind::IdleId,
            time: id.used,
            fields: serde_json::to_vec(id).ok()?.into(),
        })
    }

    /// None for anything but a transaction that has ended.
    pub(super) fn of_transaction(value: &SubjectState) -> Option<Self> {
        let ended = match value {
            SubjectState::Transaction(it) if it.is_over() => it,
            _ => return None,
        };
        let (decided_at, mut to) = (ended.decided_at, Vec::with_capacity(64));
        to.extend(ended.id.to_le_bytes());
        to.extend(ended.fingerprint.to_le_bytes());
        put(&mut to, ended.spread.len() as u64);
        for partitions in &ended.spread {
            put(&mut to, u64::from(*partitions));
        }
        put(&mut to, ended.appended.len() as u64);
        for batch in &ended.appended {
            put(&mut to, batch.base_offset.0);
            put(&mut to, u64::from(batch.count));
            put_signed(&mut to, batch.append_time.0.wrapping_sub(decided_at.0));
            put(&mut to, u64::from(batch.replayed.is_some()));
            if let Some(time) = batch.replayed {
                put_signed(&mut to, time.0);
            }
        }
        // Only a transaction without records ends with these.
        if !ended.sources.is_empty() || ended.before.is_some() {
            serde_json::to_writer(&mut to, &(&ended.sources, &ended.before)).ok()?;
        }
        Some(Self {
            kind: Kind::Transaction,
            time: decided_at,
            fields: to.as_slice().into(),
        })
    }

    pub(super) fn row(&self, key: u128, snapshot: Option<Offset>) -> Row<'_> {
        Row {
            key,
            kind: self.kind,
            time: self.time,
            snapshot,
            fields: &self.fields,
        }
    }

    pub(super) fn decode(&self, snapshot: Option<Offset>) -> Option<Stored> {
        self.row(0, snapshot).decode()
    }
}

/// An encoded state with its key, as a bucket holds it.
#[derive(Debug, Clone, Copy, Hash)]
pub(super) struct Row<'a> {
    pub(super) key: u128,
    pub(super) kind: Kind,
    /// When the transaction was decided, or the id last used.
    pub(super) time: Timestamp,
    /// See [`Stored::snapshot`].
    pub(super) snapshot: Option<Offset>,
    fields: &'a [u8],
}

impl<'a> Row<'a> {
    pub(super) fn write(&self, to: &mut Vec<u8>) {
        to.extend_from_slice(&self.key.to_le_bytes());
        to.push(self.kind as u8);
        to.extend_from_slice(&self.time.0.to_le_bytes());
        put(to, self.snapshot.map_or(0, |it| it.0 + 1));
        put(to, self.fields.len() as u64);
        to.extend_from_slice(self.fields);
    }

    /// Reads the first row, and advances `bytes` past it.
    pub(super) fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let (key, rest) = bytes.split_first_chunk()?;
        let (kind, rest) = rest.split_first()?;
        let (time, mut rest) = rest.split_first_chunk()?;
        let snapshot = take(&mut rest)?.checked_sub(1).map(Offset);
        let len = take(&mut rest)? as usize;
        let (fields, rest) = rest.split_at_checked(len)?;
        *bytes = rest;
        Some(Self {
            key: u128::from_le_bytes(*key),
            kind: *Kind::ALL.get(usize::from(*kind))?,
            time: Timestamp(i64::from_le_bytes(*time)),
            snapshot,
            fields,
        })
    }

    pub(super) fn all_in(mut bytes: &'a [u8]) -> impl Iterator<Item = Self> {
        std::iter::from_fn(move || Self::take(&mut bytes))
    }

    pub(super) fn decode(&self) -> Option<Stored> {
        let value = match self.kind {
            Kind::Transaction => SubjectState::Transaction(self.transaction()?),
            Kind::IdleId => {
                let id = serde_json::from_slice(self.fields).ok()?;
                SubjectState::Group(Box::new(of_transactional_id(id)))
            }
        };
        Some(Stored {
            value,
            snapshot: self.snapshot,
        })
    }

    fn transaction(&self) -> Option<Transaction> {
        let (id, rest) = self.fields.split_first_chunk::<16>()?;
        let (fingerprint, mut rest) = rest.split_first_chunk::<16>()?;
        let (mut spread, mut appended) = (Vec::new(), Vec::new());
        for _ in 0..take(&mut rest)? {
            spread.push(take(&mut rest)? as u32);
        }
        for _ in 0..take(&mut rest)? {
            appended.push(Appended {
                base_offset: Offset(take(&mut rest)?),
                count: take(&mut rest)? as u32,
                append_time: Timestamp(take_signed(&mut rest)?.wrapping_add(self.time.0)),
                replayed: match take(&mut rest)? {
                    0 => None,
                    _ => Some(Timestamp(take_signed(&mut rest)?)),
                },
            });
        }
        let (sources, before) = match rest {
            [] => (Vec::new(), None),
            json => serde_json::from_slice(json).ok()?,
        };
        Some(Transaction {
            parent: None,
            id: u128::from_le_bytes(*id),
            fingerprint: u128::from_le_bytes(*fingerprint),
            decided_at: self.time,
            sources,
            before,
            spread,
            appends: Vec::new(),
            holds: None,
            appended,
        })
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use pilgrimage_core::types::{Partition, TopicId};

    /// A transaction that has appended to one partition.
    pub(in crate::coordinator) fn ordinary(decided_at: i64) -> Transaction {
        Transaction {
            id: u128::MAX,
            fingerprint: 2,
            decided_at: Timestamp(decided_at),
            sources: Vec::new(),
            before: None,
            spread: vec![12],
            appends: Vec::new(),
            holds: None,
            parent: None,
            appended: vec![Appended {
                base_offset: Offset(5_000_000_000),
                count: 300,
                append_time: Timestamp(decided_at + 90),
                replayed: None,
            }],
        }
    }

    #[test]
    fn every_field_of_an_ended_transaction_is_decoded() {
        let (mut rare, topic) = (ordinary(7), TopicId(uuid::Uuid::from_u128(9)));
        rare.sources.push((topic, Partition(3)));
        let offsets = [(topic, [(Partition(3), Offset(4))].into())].into();
        rare.before = Some(("g".parse().unwrap(), offsets));
        rare.appended.push(Appended {
            base_offset: Offset(u64::MAX),
            count: u32::MAX,
            append_time: Timestamp(i64::MIN),
            replayed: Some(Timestamp(-1)),
        });
        for value in [ordinary(7), rare].map(SubjectState::Transaction) {
            let decoded = Encoded::of(&value).unwrap().decode(None);
            assert_eq!(
                decoded,
                Some(Stored {
                    value,
                    snapshot: None
                })
            );
        }
    }
}

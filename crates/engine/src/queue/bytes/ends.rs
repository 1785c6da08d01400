//! The outcomes and last attempts of finished messages as JSON.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::queue::Outcome;

#[derive(Serialize, Deserialize)]
enum Stored {
    #[serde(rename = "a")]
    Accepted(u32),
    #[serde(rename = "d")]
    Dead(u32),
    #[serde(rename = "l")]
    Expired,
}

pub(crate) fn serialize<S: Serializer>(
    ends: &BTreeMap<u64, (Outcome, u32)>,
    to: S,
) -> Result<S::Ok, S::Error> {
    to.collect_map(ends.iter().map(|(offset, end)| match *end {
        (Outcome::Dead, attempt) => (offset, Stored::Dead(attempt)),
        (Outcome::Expired, _) => (offset, Stored::Expired),
        (_, attempt) => (offset, Stored::Accepted(attempt)),
    }))
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<BTreeMap<u64, (Outcome, u32)>, D::Error> {
    let ends = BTreeMap::deserialize(from)?.into_iter();
    Ok(BTreeMap::from_iter(ends.map(|(offset, end)| match end {
        Stored::Accepted(attempt) => (offset, (Outcome::Accepted, attempt)),
        Stored::Dead(attempt) => (offset, (Outcome::Dead, attempt)),
        Stored::Expired => (offset, (Outcome::Expired, 0)),
    })))
}

//! The requests to coordinators and their responses keep the bytes of version 0.9.0, which `level_10.txt` holds.

use std::collections::BTreeSet;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::CODECS;
use crate::coordinators::CoordinatorRequest;

const PINS: &str = include_str!("level_10.txt");

/// Decodes JSON and encodes it again.
type RoundTrip = fn(&str) -> serde_json::Result<String>;

fn round_trip<T: Serialize + DeserializeOwned>(json: &str) -> serde_json::Result<String> {
    serde_json::to_string(&serde_json::from_slice::<T>(json.as_bytes())?)
}

/// The types of a path's request and response.
pub(super) struct Codec {
    path: &'static str,
    request: RoundTrip,
    response: RoundTrip,
}

impl Codec {
    pub(super) const fn of<Q: CoordinatorRequest>() -> Self {
        Self {
            path: Q::PATH,
            request: round_trip::<Q>,
            response: round_trip::<Q::Response>,
        }
    }
}

/// The path, the direction and the round trip of each message.
fn served() -> impl Iterator<Item = (&'static str, &'static str, RoundTrip)> {
    CODECS.iter().flat_map(|codec| {
        [
            (codec.path, "request", codec.request),
            (codec.path, "response", codec.response),
        ]
    })
}

/// The path, the direction and the JSON of each sample.
fn pins() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    let lines = PINS.lines();
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| {
        let (path, rest) = line.split_once(' ').unwrap();
        let (direction, json) = rest.split_once(' ').unwrap();
        (path, direction, json)
    })
}

#[test]
fn exactly_the_served_requests_and_their_responses_are_pinned() {
    let served = BTreeSet::from_iter(served().map(|(path, direction, _)| (path, direction)));
    let pinned = BTreeSet::from_iter(pins().map(|(path, direction, _)| (path, direction)));
    let unpinned = Vec::from_iter(served.difference(&pinned));
    assert!(unpinned.is_empty(), "served without a pin: {unpinned:?}");
    let unserved = Vec::from_iter(pinned.difference(&served));
    assert!(unserved.is_empty(), "pinned and not served: {unserved:?}");
}

#[test]
fn requests_and_responses_keep_the_bytes_of_level_10() {
    let mut changed = Vec::new();
    for (path, direction, round_trip) in served() {
        for (_, _, json) in pins().filter(|pin| (pin.0, pin.1) == (path, direction)) {
            let found = round_trip(json).unwrap_or_else(|error| error.to_string());
            if found != json {
                changed.push(format!("{path} {direction}\n was {json}\n now {found}"));
            }
        }
    }
    assert!(changed.is_empty(), "{}", changed.join("\n"));
}

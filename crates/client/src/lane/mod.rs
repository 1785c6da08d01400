//! Lanes, in which the concurrent calls for one destination share requests.
//!
//! A lane belongs to one runtime, so the tasks that serve its calls run for as long as those calls can.

mod batch;
mod feeds;
mod gathering;
mod lines;
mod period;
mod record;
mod spread;
mod submit;
mod waits;

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use reqwest::header::HeaderValue;
use tokio::runtime::{self, Handle};

pub(super) use self::feeds::Update;
use self::gathering::Gathering;
use self::spread::Spread;
pub(super) use self::waits::LONG_WAIT;
use self::waits::Waits;
use super::Client;
use pilgrimage_core::types::{GroupName, Partition, TopicName};

/// The longest that a call waits for company behind a request in flight.
const GATHER_TIMEOUT: Duration = Duration::from_millis(5);
/// So many lanes are kept although no call uses them.
const IDLE_LANES: usize = 256;

/// Where the records of a lane go.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Destination {
    pub(super) topic: TopicName,
    pub(super) partition: Option<Partition>,
    /// The queue whose jobs they are.
    pub(super) queue: Option<GroupName>,
    /// The priority of those jobs, from which the node derives the topic.
    pub(super) priority: Option<&'static str>,
}

/// All that the calls of one request must have in common.
#[derive(PartialEq, Eq, Hash)]
struct Key {
    runtime: runtime::Id,
    to: Destination,
    authorization: Option<HeaderValue>,
    encodes: bool,
    compresses: bool,
    warn: Option<usize>,
}

/// The lanes of a client and its clones.
#[derive(Default)]
pub(super) struct Lanes(Mutex<Table>);

#[derive(Default)]
struct Table {
    lanes: HashMap<Key, Arc<Lane>>,
    /// How many were in use when the idle ones were last removed.
    used: usize,
}

impl fmt::Debug for Lanes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lanes").finish_non_exhaustive()
    }
}

pub(super) struct Lane {
    /// It has no lanes itself, so that these end with the program's last client.
    client: Client,
    to: Destination,
    gathering: Gathering,
    spread: Spread,
    waits: Waits,
}

impl Client {
    /// The lane of the current runtime.
    pub(super) fn lane(&self, to: Destination) -> Arc<Lane> {
        let key = Key {
            runtime: Handle::current().id(),
            to,
            authorization: self.authorization.clone(),
            encodes: self.coding.encode,
            compresses: self.compresses,
            warn: self.warn.map(|warn| warn as usize),
        };
        let mut table = self.lanes.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Table { lanes, used } = &mut *table;
        if let Some(lane) = lanes.get(&key) {
            return lane.clone();
        }
        // Only once the table has doubled, which keeps the cost for each new lane constant.
        if IDLE_LANES + 2 * *used <= lanes.len() {
            lanes.retain(|_, lane| 1 < Arc::strong_count(lane));
            *used = lanes.len();
        }
        let lane = Arc::new(Lane {
            client: Self {
                lanes: Arc::default(),
                ..self.clone()
            },
            to: key.to.clone(),
            gathering: Gathering::default(),
            spread: Spread::default(),
            waits: Waits::default(),
        });
        lanes.insert(key, lane.clone());
        lane
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_lanes_in_use_outlast_many_others() {
        let client = Client::new("localhost:1").unwrap();
        let lane = |number: usize| {
            client.lane(Destination {
                topic: format!("t{number}").parse().unwrap(),
                partition: None,
                queue: None,
                priority: None,
            })
        };
        let used = lane(0);
        (1..10 * IDLE_LANES).for_each(|number| drop(lane(number)));
        assert!(Arc::ptr_eq(&used, &lane(0)));
        assert!(client.lanes.0.lock().unwrap().lanes.len() <= 2 * IDLE_LANES);
    }
}

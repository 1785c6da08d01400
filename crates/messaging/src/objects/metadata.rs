//! Charges topics, their replicas and the entries of the catalog.
//!
//! The node that proposes such a change first reserves its cost on every live node with a limit. A reservation counts
//! until that node sees the change, so concurrent requests through different nodes cannot share the last room.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::entries::{EntryCost, EntryCosts};
use super::{Books, Creator, NoRoom, Objects, Purpose, creator};
use pilgrimage_account::objects::{Source, Tally};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::memory::cost;
use pilgrimage_core::types::{NodeId, TopicName};
use pilgrimage_metadata::{Catalog, CatalogEntry, TopicEntry, View};
use pilgrimage_node::node::CatalogCheck;
use pilgrimage_node::node::rpc::ask;

/// How long a reservation counts if its change is never seen.
const RESERVATION: Duration = Duration::from_secs(10);
/// A node that does not respond for so long is passed over, and may overdraw.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// An entry may always grow by so much, as when a subscription is paused or a schema is marked as deleted.
const SMALL_EDIT_BYTES: usize = 1024;
/// From so many new partitions on, the consumers of a topic are counted first, because each grows with it.
const MANY_PARTITIONS: usize = 16;

fn replicas_on(view: &View, topic: &TopicEntry, node: NodeId) -> usize {
    let partitions = view.partitions_of(topic.id);
    (partitions.filter(|(_, it)| it.replica(node).is_some())).count()
}

fn topic_cost(view: &View, topic: &TopicEntry, node: NodeId) -> usize {
    cost::TOPIC
        + topic.settings.partitions as usize * cost::PARTITION
        + replicas_on(view, topic, node) * cost::REPLICA
}

/// Something in the metadata.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Object {
    Topic(TopicName),
    /// By its key in the catalog.
    Entry(String),
}

impl Object {
    /// What it costs `node`; nothing if it does not exist.
    fn cost(&self, costs: &EntryCosts, view: &View, node: NodeId) -> usize {
        match self {
            Self::Topic(name) => view.topic(name).map_or(0, |it| topic_cost(view, it, node)),
            Self::Entry(key) => view.catalog.get(key).map_or(0, |it| costs.of(key, it)),
        }
    }
}

/// Reserves memory on a node for a change of an object. With no bytes, it ends the reservation.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Reserve {
    object: Object,
    bytes: usize,
    /// The partitions that a topic gains. The node adds what its groups and queues need for them.
    partitions: usize,
    purpose: Purpose,
    creator: Creator,
}

/// The response of a node that has room.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Granted {
    has_limit: bool,
}

ask!(Reserve, "/node/reserve", Control, Result<Granted, NoRoom>);

/// The nodes on which a change has reserved memory.
#[derive(Default)]
pub(crate) struct Reserved(Vec<(NodeId, Reserve)>);

struct Reservation {
    bytes: usize,
    /// What the object cost when this was made. Another cost shows that the change has arrived.
    before: usize,
    creator: Creator,
    until: Instant,
}

/// What is known about the objects in the metadata, besides their tally.
#[derive(Default)]
pub(super) struct Claims {
    creators: BTreeMap<Object, Arc<str>>,
    reservations: BTreeMap<Object, Reservation>,
    /// The index of the metadata that was counted last, unless there were reservations.
    counted: Option<u64>,
}

impl Claims {
    fn tally(&mut self, costs: &EntryCosts, view: &View, node: NodeId, now: Instant) -> Tally {
        let topics = view.topics().map(|topic| topic_cost(view, topic, node));
        let entries = (view.catalog.under("")).map(|(key, value)| costs.of(key, value));
        let mut tally = Tally {
            total: topics.chain(entries).sum(),
            users: BTreeMap::new(),
        };
        self.reservations.retain(|object, reserved| {
            let has_arrived = object.cost(costs, view, node) != reserved.before;
            if has_arrived && let Some(creator) = reserved.creator.take() {
                self.creators.entry(object.clone()).or_insert(creator);
            }
            !has_arrived && now < reserved.until
        });
        for reserved in self.reservations.values() {
            tally.add(reserved.creator.as_ref(), reserved.bytes);
        }
        self.creators.retain(|object, creator| {
            let bytes = object.cost(costs, view, node);
            if bytes != 0 {
                *tally.users.entry(creator.clone()).or_default() += bytes;
            }
            bytes != 0
        });
        self.counted = self.reservations.is_empty().then_some(view.applied);
        tally
    }
}

/// What the writes add to the entries that users create, under the key of the one that grows the most. None for an edit
/// that must always work: one that deletes something, or changes entries only a little.
fn growth_of(
    costs: &EntryCosts,
    view: &View,
    catalog: &Catalog,
    writes: &[CatalogEntry],
) -> Option<Reserve> {
    let mut grown = Vec::new();
    for (key, value) in writes {
        let Some(kind) = costs.find(key) else {
            continue;
        };
        let (old, new) = match (catalog.get(key), value) {
            (None, None) => continue,
            (Some(_), None) => return None,
            (old, Some(new)) => (old, new),
        };
        let growth =
            |cost: &dyn Fn(&str) -> usize| cost(new).saturating_sub(old.map_or(0, |old| cost(old)));
        let of_queue = growth(&|value| kind.of_queue(view, value));
        let is_small = old.is_some_and(|old| new.len() <= old.len() + SMALL_EDIT_BYTES);
        if !is_small || of_queue != 0 {
            let of_entry = growth(&|value| costs.of(key, value));
            grown.push((of_entry + of_queue, key, kind.purpose));
        }
    }
    let (_, key, purpose) = grown.iter().max_by_key(|(bytes, ..)| *bytes)?;
    Some(Reserve {
        object: Object::Entry((*key).clone()),
        bytes: grown.iter().map(|(bytes, ..)| bytes).sum(),
        partitions: 0,
        purpose: *purpose,
        creator: creator(),
    })
}

/// Reserves memory for every edit of the catalog that needs some.
pub(super) fn catalog_check(objects: Weak<Objects>) -> CatalogCheck {
    Box::new(move |catalog, writes| {
        let wanted = objects.upgrade().and_then(|objects| {
            // Most entries wake no watcher, and this edit may delete one that has just arrived.
            objects.note_arrivals();
            let reserve = growth_of(&objects.costs.load(), &objects.node.view(), catalog, writes)?;
            Some((objects, reserve))
        });
        let reserving = async move {
            if let Some((objects, reserve)) = wanted {
                objects.reserve_everywhere(|_| reserve.clone()).await?;
            }
            Ok(())
        };
        reserving.boxed()
    })
}

impl Objects {
    pub(crate) fn register(&self, cost: EntryCost) {
        self.costs.rcu(|costs| costs.with(cost));
        if let Some(mut books) = self.books() {
            books.metadata.counted = None;
        }
        self.count_metadata();
    }

    pub(super) fn count_metadata(&self) {
        let Some(mut books) = self.books() else {
            return;
        };
        // Read under the lock, so that no count replaces a newer one.
        let view = self.node.view();
        if books.metadata.counted != Some(view.applied) {
            let tally =
                books
                    .metadata
                    .tally(&self.costs.load(), &view, self.node.id(), Instant::now());
            books.ledger.replace(Source::Metadata, tally);
        }
    }

    /// Whether any node might refuse an object.
    pub(crate) fn may_refuse(&self) -> bool {
        !self.nodes_to_ask().is_empty()
    }

    /// The live nodes that have a memory limit, or may have one.
    fn nodes_to_ask(&self) -> Vec<NodeId> {
        let (view, unlimited) = (self.node.view(), self.unlimited.load());
        let asked = view.nodes().filter(|node| match node.id == self.node.id() {
            true => self.is_limited(),
            false => node.status.is_live() && unlimited.get(&node.id) != Some(&node.incarnation),
        });
        asked.map(|node| node.id).collect()
    }

    /// Reserves what the topic costs more in `after` than in `before`.
    #[boxed]
    pub(crate) async fn reserve_topic(
        self: &Arc<Self>,
        name: &TopicName,
        (before, after): (&View, &View),
        purpose: Purpose,
    ) -> Result<Reserved, NoRoom> {
        let Some(topic) = after.topic(name).filter(|_| !name.is_internal()) else {
            return Ok(Reserved::default());
        };
        let (object, creator) = (Object::Topic(name.clone()), creator());
        let old = before.topic(name).map(|it| &it.settings);
        let (partitions, factor) = old.map_or((0, 0), |it| (it.partitions, it.replication_factor));
        // The controller adds the replicas of a higher factor later, and spreads them evenly.
        let later = partitions * topic.settings.replication_factor.saturating_sub(factor);
        let later = (later as usize).div_ceil(before.nodes().len().max(1));
        let reserve = |node| {
            let lacking = topic.settings.partitions as usize - replicas_on(after, topic, node);
            let bytes =
                object.cost(&self.costs.load(), after, node) + later.min(lacking) * cost::REPLICA;
            Reserve {
                object: object.clone(),
                bytes: bytes.saturating_sub(object.cost(&self.costs.load(), before, node)),
                partitions: topic.settings.partitions.saturating_sub(partitions) as usize,
                purpose,
                creator: creator.clone(),
            }
        };
        self.reserve_everywhere(reserve).await
    }

    async fn reserve_everywhere(
        self: &Arc<Self>,
        reserve: impl Fn(NodeId) -> Reserve,
    ) -> Result<Reserved, NoRoom> {
        let nodes = self.nodes_to_ask().into_iter();
        let asks = nodes.map(|node| (node, reserve(node)));
        let reserved = Reserved(asks.filter(|(_, ask)| ask.bytes != 0).collect());
        match self.send(&reserved).await {
            Ok(()) => Ok(reserved),
            Err(no_room) => {
                self.release(reserved).await;
                Err(no_room)
            }
        }
    }

    /// Ends the reservations for a change that will not be made.
    pub(crate) async fn release(self: &Arc<Self>, mut reserved: Reserved) {
        for (_, reserve) in &mut reserved.0 {
            reserve.bytes = 0;
        }
        // No node refuses that.
        let _ = self.send(&reserved).await;
    }

    /// Ends the reservations whose changes have arrived. A count would miss an object that is deleted again before it.
    fn note_arrivals(&self) {
        let Some(mut books) = self.books() else {
            return;
        };
        let (view, now) = (self.node.view(), Instant::now());
        for (object, reserved) in &mut books.metadata.reservations {
            if now < reserved.until
                && object.cost(&self.costs.load(), &view, self.node.id()) != reserved.before
            {
                reserved.until = now;
            }
        }
    }

    pub(super) async fn watch_arrivals(&self) {
        let mut views = self.node.store().view();
        while self.is_limited() && views.changed().await.is_ok() {
            self.note_arrivals();
        }
    }

    async fn send(self: &Arc<Self>, asks: &Reserved) -> Result<(), NoRoom> {
        let responses = asks.0.iter().map(|(node, reserve)| async move {
            if *node == self.node.id() {
                return self.reserve(reserve).await;
            }
            // Read first, because a later process of the node may have a limit.
            let incarnation = self.node.view().node(*node).map(|it| it.incarnation);
            let asked = self.node.peering().ask(*node, reserve, &[]);
            if let Ok(Ok((response, _))) =
                tokio::time::timeout(tuning::deadline(REQUEST_TIMEOUT), asked).await
                && !response?.has_limit
            {
                self.unlimited.rcu(|known| {
                    let mut known = BTreeMap::clone(known);
                    known.extend(incarnation.map(|it| (*node, it)));
                    known
                });
            }
            Ok(())
        });
        join_all(responses).await.into_iter().collect()
    }

    /// Serves [`Reserve`].
    pub(crate) async fn serve_reserve(self: &Arc<Self>, ask: Reserve) -> Result<Granted, NoRoom> {
        self.reserve(&ask).await?;
        let has_limit = self.is_limited();
        Ok(Granted { has_limit })
    }

    async fn reserve(self: &Arc<Self>, ask: &Reserve) -> Result<(), NoRoom> {
        if ask.bytes == 0 {
            self.end_reservation(&ask.object);
            return Ok(());
        }
        if ask.partitions < MANY_PARTITIONS && self.reserve_here(ask).is_ok() {
            return Ok(());
        }
        // Something may have been deleted since the last count.
        self.count().await;
        self.reserve_here(ask)
    }

    fn end_reservation(&self, object: &Object) {
        if let Some(mut books) = self.books()
            && let Some(reserved) = books.metadata.reservations.get_mut(object)
        {
            // Not removed, because a concurrent request for the same object may have succeeded.
            reserved.until = Instant::now();
        }
    }

    fn reserve_here(&self, ask: &Reserve) -> Result<(), NoRoom> {
        let Some(mut books) = self.books() else {
            return Ok(());
        };
        let Books {
            ledger,
            metadata,
            coordinators,
        } = &mut *books;
        let (object, per_partition) = match &ask.object {
            Object::Topic(name) => {
                let each = coordinators.values().map(|it| it.per_partition_of(name));
                (format!("topic {name}"), each.sum())
            }
            Object::Entry(key) => (
                self.costs
                    .load()
                    .find(key)
                    .map_or("an entry", |it| it.kind)
                    .to_owned(),
                0,
            ),
        };
        let bytes = ask.bytes + ask.partitions * per_partition;
        let before = ask
            .object
            .cost(&self.costs.load(), &self.node.view(), self.node.id());
        // Retries and concurrent requests for one object share a reservation.
        let earlier = metadata.reservations.get(&ask.object);
        let earlier = earlier
            .filter(|it| it.before == before)
            .map_or(0, |it| it.bytes);
        if earlier < bytes {
            let (creator, pressure) = (ask.creator.as_ref(), self.node.pressure());
            (ledger.charge(
                Source::Metadata,
                creator,
                bytes - earlier,
                ask.purpose,
                pressure,
            ))
            .map_err(|lack| self.no_room(object, bytes, lack))?;
        }
        let reservation = Reservation {
            bytes: bytes.max(earlier),
            before,
            creator: ask.creator.clone(),
            until: Instant::now() + RESERVATION,
        };
        metadata
            .reservations
            .insert(ask.object.clone(), reservation);
        metadata.counted = None;
        Ok(())
    }
}

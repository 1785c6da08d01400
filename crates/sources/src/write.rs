//! Stores one event once, however often it is tried.
//!
//! The topic of ids gets an entry before the record is appended, and another afterwards. A crash between them is what
//! makes a provider retry, so the first entry says where to look for the record.

mod earlier;

use std::sync::Arc;
use std::time::Duration;

use http::HeaderMap;
use tokio::time::{Instant, timeout, timeout_at};

use crate::event::{Event, Identity};
use crate::ids::{self, Entry};
use crate::store::Definition;
use crate::{Result, SourceError, Sources};
use pilgrimage_core::record::seal::random;
use pilgrimage_core::record::{Record, StoredRecord, partition_for_key};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{FetchPosition, Partition, Timestamp};
use pilgrimage_messaging::{From, Once, Placed, Produce};
use pilgrimage_node::node::Topic;

/// How long a request waits for the topic of ids once that is known to be down.
const OUTAGE_TIMEOUT: Duration = Duration::from_millis(500);
/// How far a record's time can be before that of its first entry, on another node's clock, and how far after it.
const EARLY_MS: i64 = 1_000;
const LATE_MS: i64 = 60_000;
/// A record comes soon after its entry, so a search that has not found it in this time ends.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);
const READ_BYTES: usize = 256 * 1024;

pub(crate) struct EventWrite<'a> {
    sources: &'a Sources,
    of: &'a Definition,
    event: &'a Event,
    headers: &'a HeaderMap,
    /// Makes the node's own retries safe. It is random for an event without an id.
    idempotency_key: [u8; 16],
    ids_deadline: Instant,
    is_looked_up: bool,
    announced: Option<Partition>,
}

/// Passes on only the errors that are worth a retry. After others, an event is stored rather than lost.
fn unless_retryable<T: Default>(result: Result<T>) -> Result<T> {
    match result {
        Err(error) if !error.code().retryable() => Ok(T::default()),
        result => result,
    }
}

impl<'a> EventWrite<'a> {
    pub(crate) fn new(
        sources: &'a Sources,
        of: &'a Definition,
        (event, headers): (&'a Event, &'a HeaderMap),
        deadline: Instant,
    ) -> Self {
        let now = Instant::now();
        let for_ids = match sources.ids.is_down() {
            true => OUTAGE_TIMEOUT,
            false => (deadline - now) * 2 / 3,
        };
        Self {
            sources,
            of,
            event,
            headers,
            idempotency_key: event.identity.map_or_else(random, |it| it.id),
            ids_deadline: now + for_ids,
            is_looked_up: false,
            announced: None,
        }
    }

    /// Returns whether the event was already stored.
    pub(crate) async fn attempt(&mut self) -> Result<bool> {
        let (sources, identity) = (self.sources, self.event.identity);
        // A provider must not bring a deleted topic back.
        let topic = sources.node.existing_topic(&self.of.topic).await?;
        let key = identity.map(|it| ids::entry_key(topic.entry.id, &ids::event_key(it)));
        let mut found = None;
        if let Some(key) = key.as_deref().filter(|_| !self.is_looked_up) {
            match self.look_up(key).await? {
                Some(entry) if entry.is_stored(&topic) => return Ok(true),
                Some(entry) => {
                    let search = self.search(entry, &|it| self.is_this(it)).await;
                    found = unless_retryable(search)?.map(|(place, _)| place);
                }
                None => {}
            }
        }
        if !self.is_looked_up
            && found.is_none()
            && !self.of.former.is_empty()
            && self.was_stored_earlier(&topic, key.as_deref()).await?
        {
            return Ok(true);
        }
        self.is_looked_up = true;
        let (mut place, mut is_duplicate) = match found {
            Some(_) => (found, true),
            None => self.append(&topic, key.as_deref()).await?,
        };
        // The first event with an id is written under that id alone, as every release does.
        if let Some(Identity {
            variant: Some(variant),
            ..
        }) = identity
            && let Some(first) = place.filter(|_| is_duplicate && self.idempotency_key != variant)
            && !unless_retryable(self.is_at(first).await)?
        {
            self.idempotency_key = variant;
            (place, is_duplicate) = self.append(&topic, key.as_deref()).await?;
        }
        if let Some((key, place)) = key.zip(place) {
            sources.ids.put_later(key, Entry::of(&topic, place));
        }
        Ok(is_duplicate)
    }

    /// A provider that retries is refused rather than risk a duplicate, but not throughout a long outage.
    async fn look_up(&self, key: &str) -> Result<Option<Entry>> {
        let ids = &self.sources.ids;
        match self.of.settings.is_retried() && !ids.is_down() {
            true => unless_retryable(ids.get(key).await),
            false => self.if_in_time(ids.get(key)).await,
        }
    }

    async fn if_in_time<T: Default>(&self, request: impl Future<Output = Result<T>>) -> Result<T> {
        // A request that has spent its time on other waits still gets a short try.
        let deadline = self.ids_deadline.max(Instant::now() + OUTAGE_TIMEOUT / 2);
        match timeout_at(deadline, request).await {
            Ok(result) if result.is_ok() || Instant::now() < self.ids_deadline => {
                unless_retryable(result)
            }
            _ => Ok(T::default()),
        }
    }

    /// Returns where the record under the idempotency key is, and whether it was there before.
    #[boxed]
    async fn append(
        &mut self,
        topic: &Arc<Topic>,
        entry_key: Option<&str>,
    ) -> Result<(Option<Placed>, bool)> {
        let (sources, record, hash) = (self.sources, &self.event.record, self.idempotency_key);
        let name = format!("source/{:032x}", u128::from_le_bytes(hash));
        let partition = Partition(partition_for_key(
            record.key.as_deref().unwrap_or(name.as_bytes()),
            topic.entry.settings.partitions,
        ));
        let how = Produce {
            once: Once::Key(name),
            ..Produce::default()
        };
        let earlier = sources
            .writer
            .find_in_any_partition(topic, record, &how.once, hash)
            .await?;
        // Only an event's own partition may send it on to its variant's key. Concurrent copies can each see something
        // else in the other partitions, and would then be stored under both keys.
        let variant = self.event.identity.and_then(|it| it.variant);
        let is_shared = variant.is_some_and(|it| it != hash);
        if let Some(place) = earlier
            && (!is_shared
                || place.partition == partition
                || unless_retryable(self.is_at(place).await)?)
        {
            return Ok((earlier, true));
        }
        if let Some(key) = entry_key.filter(|_| self.announced != Some(partition)) {
            let entry = Entry {
                partition,
                time: sources.node.now(),
                history: None,
                identity: None,
            };
            self.if_in_time(sources.ids.put(key, entry)).await?;
            self.announced = Some(partition);
        }
        let records = vec![(None, record.clone())];
        let mut checked = sources
            .enforcement
            .check_records(&self.of.topic, records, false)
            .await?;
        // A provider's retry may have another body, and is still the same event.
        checked.fingerprint = Some(hash);
        // The topic may have been deleted during the waits.
        sources.node.existing_topic(&self.of.topic).await?;
        let produced = sources
            .writer
            .produce_checked(&self.of.topic, checked, &how, None)
            .await?;
        Ok((produced.places.first().copied(), produced.replayed))
    }

    fn is_this(&self, stored: &Record) -> bool {
        self.event
            .identity
            .is_some_and(|it| it.matches(stored, &self.of.settings))
    }

    async fn read(
        &self,
        partition: Partition,
        at: FetchPosition,
        bytes: usize,
    ) -> Result<(Vec<StoredRecord>, FetchPosition)> {
        let mut memory = self.sources.reads.reserve(READ_BYTES).await;
        let read = self
            .sources
            .reader
            .records_from(&self.of.topic, partition, at, bytes);
        Ok(memory.run(read).await?)
    }

    #[boxed]
    async fn is_at(&self, place: Placed) -> Result<bool> {
        let (sources, topic) = (self.sources, &self.of.topic);
        let mut memory = sources.reads.reserve(READ_BYTES).await;
        let read = (sources.reader).acknowledged_record(topic, place.partition, place.offset);
        let stored = memory.run(read).await?;
        Ok(stored.is_some_and(|it| self.is_this(&it.record)))
    }

    /// Looks for the record of an entry, whose write may have failed.
    #[boxed]
    async fn search(
        &self,
        entry: Entry,
        is_sought: &(dyn Fn(&Record) -> bool + Sync),
    ) -> Result<Option<(Placed, Record)>> {
        let Entry {
            partition, time, ..
        } = entry;
        let from = From::Timestamp(Timestamp(time.0 - EARLY_MS));
        let start = self
            .sources
            .reader
            .resolve(&self.of.topic, partition, from)
            .await?;
        let later = time.0 + LATE_MS..self.sources.node.now().0;
        let scan = async {
            let mut at = FetchPosition::from(start);
            loop {
                let (records, next) = self.read(partition, at, READ_BYTES).await?;
                if let Some(it) = records.iter().find(|it| is_sought(&it.record)) {
                    let place = Placed {
                        partition,
                        offset: it.offset,
                        timestamp: it.timestamp,
                    };
                    return Ok(Some((place, it.record.clone())));
                }
                if records.iter().all(|it| later.contains(&it.timestamp.0)) {
                    return Ok::<_, SourceError>(None);
                }
                at = next;
            }
        };
        timeout(SEARCH_TIMEOUT, scan).await.unwrap_or(Ok(None))
    }
}

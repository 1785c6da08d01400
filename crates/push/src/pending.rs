//! The acquired messages of one request. Their records are only cached: a message keeps its lock and its attempt when
//! its record is unloaded, and the record is read again before it is sent.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use crate::payload::rendered_bytes;
use pilgrimage_core::record::{Lineage, Record, RecordId, RedrivenCopy, StoredRecord};
use pilgrimage_core::types::{Timestamp, TopicId};
use pilgrimage_engine::queue::Position;
use pilgrimage_messaging::Message;
use pilgrimage_messaging::budget::Share;
use pilgrimage_messaging::queues::MessageReader;

/// The memory of an acquired message in its runner, with a record of up to `INLINE_BYTES`.
pub(crate) const MESSAGE_BYTES: usize = 768;
/// Records that take no more memory are never unloaded.
const INLINE_BYTES: usize = 128;
/// What a record takes besides its bytes, and what each of its headers does.
const RECORD_OVERHEAD: usize = 48;
const HEADER_OVERHEAD: usize = 128;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Contents {
    Loaded,
    Unloaded,
    /// The log no longer has the record.
    Gone,
}

pub(crate) struct Pending {
    /// Its record is empty unless it is loaded.
    pub(crate) message: Message,
    pub(crate) topic: TopicId,
    /// A hash of its key, if it has one.
    pub(crate) key: Option<u64>,
    /// Present if it is a redriven copy that names its event.
    pub(crate) lineage: Option<Box<Lineage>>,
    pub(crate) is_replayed: bool,
    /// Whether it has had a request since it was acquired.
    pub(crate) was_sent: bool,
    contents: Contents,
    /// The bytes of its key, value and headers.
    pub(crate) size: usize,
    /// The latest of its timestamp, its due time and the time of its replay.
    pub(crate) due: Timestamp,
    /// The memory of its record, or 0 if that is inline.
    pub(crate) memory: usize,
    /// The most that rendering it allocates.
    pub(crate) rendered: usize,
    /// Whether that includes its value, which only a batch copies.
    is_batched: bool,
}

impl Pending {
    pub(crate) fn new(
        message: Message,
        topic: TopicId,
        lineage: Option<Lineage>,
        is_batched: bool,
    ) -> Self {
        let StoredRecord {
            timestamp, record, ..
        } = &message.record;
        let due = record.due_time(*timestamp);
        let size = record.size();
        let memory = size + RECORD_OVERHEAD + HEADER_OVERHEAD * record.headers.len();
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        Self {
            topic,
            key: record.key.as_deref().map(|key| hasher.hash_one(key)),
            lineage: lineage.map(Box::new),
            is_replayed: false,
            was_sent: false,
            contents: Contents::Loaded,
            size,
            due: due.map_or(*timestamp, |it| it.max(*timestamp)),
            memory: if memory <= INLINE_BYTES { 0 } else { memory },
            rendered: rendered_bytes(&message, is_batched),
            is_batched,
            message,
        }
    }

    pub(crate) fn position(&self) -> Position {
        Position {
            topic: self.topic,
            partition: self.message.partition,
            offset: self.message.record.offset,
        }
    }

    /// The record that a client wrote.
    pub(crate) fn event(&self) -> RecordId {
        let own = RecordId::of(self.message.partition, &self.message.record);
        self.lineage.as_ref().map_or(own, |it| it.event)
    }

    /// A hash of its topic and key. Limits span topics, but order does not.
    pub(crate) fn ordering_key(&self) -> Option<u64> {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        self.key.map(|key| hasher.hash_one((self.topic, key)))
    }

    pub(crate) fn is_gone(&self) -> bool {
        self.contents == Contents::Gone
    }

    /// Takes what the log has at its position.
    fn restore(&mut self, found: Option<StoredRecord>) {
        self.contents = Contents::Gone;
        let Some(mut stored) = found else { return };
        // The mark of a redrive was removed when it was acquired.
        if stored.record.size() != self.size {
            let headers = &mut stored.record.headers;
            headers.retain(|(name, _)| !RedrivenCopy::is_header(name));
        }
        // After an unclean election, another record may have the offset.
        if (stored.timestamp, stored.record.size()) == (self.message.record.timestamp, self.size) {
            (self.message.record, self.contents) = (stored, Contents::Loaded);
        }
    }
}

pub(crate) struct Delivery {
    pub(crate) messages: Vec<Pending>,
    /// The memory of their records, while those are cached.
    cached: Option<Share>,
}

impl Delivery {
    /// `cache` may grant the memory to keep the records loaded.
    pub(crate) fn new(
        mut messages: Vec<Pending>,
        cache: impl FnOnce(usize) -> Option<Share>,
    ) -> Self {
        messages.shrink_to_fit();
        let memory = messages.iter().map(|it| it.memory).sum();
        let cached = if memory == 0 { None } else { cache(memory) };
        let mut delivery = Self { messages, cached };
        delivery.unload_uncached();
        delivery
    }

    /// The bytes of their keys, values and headers.
    pub(crate) fn size(&self) -> usize {
        self.messages.iter().map(|it| it.size).sum()
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = u64> {
        self.messages.iter().filter_map(|it| it.key)
    }

    /// Moves the messages with this key into a delivery of their own.
    pub(crate) fn take_key(&mut self, key: u64) -> Self {
        let messages = Vec::from_iter(self.messages.extract_if(.., |it| it.key == Some(key)));
        let memory = messages.iter().map(|it| it.memory).sum();
        let cached = self.cached.as_mut().map(|share| share.split(memory));
        Self { messages, cached }
    }

    pub(crate) fn cached_bytes(&self) -> usize {
        self.cached.as_ref().map_or(0, Share::bytes)
    }

    /// The most memory that loading and rendering them takes.
    pub(crate) fn request_bytes(&self, is_batched: bool) -> usize {
        let each = self
            .messages
            .iter()
            .map(|it| match is_batched && !it.is_batched {
                // The subscription has got batches since it was acquired. JSON writes a byte as up to six.
                true => it.memory + it.rendered + 6 * it.size,
                false => it.memory + it.rendered,
            });
        each.sum()
    }

    /// Deliveries of at most `size` of its messages each.
    pub(crate) fn split(self, size: usize) -> impl Iterator<Item = Self> {
        let (mut rest, mut cached) = (self.messages.into_iter(), self.cached);
        std::iter::from_fn(move || {
            let messages = Vec::from_iter(rest.by_ref().take(size));
            let memory = messages.iter().map(|it| it.memory).sum();
            let cached = cached.as_mut().map(|share| share.split(memory));
            (!messages.is_empty()).then_some(Self { messages, cached })
        })
    }

    pub(crate) fn unload(&mut self) {
        for pending in &mut self.messages {
            if pending.memory != 0 && pending.contents == Contents::Loaded {
                pending.message.record.record = Record::default();
                pending.contents = Contents::Unloaded;
            }
        }
        self.cached = None;
    }

    pub(crate) fn unload_uncached(&mut self) {
        if self.cached.is_none() {
            self.unload();
        }
    }

    /// Reads the unloaded records, and returns whether all records are there.
    pub(crate) async fn load(&mut self, reader: &MessageReader) -> bool {
        let is_unloaded = |it: &Pending| it.contents == Contents::Unloaded;
        let unloaded = self.messages.iter().filter(|it| is_unloaded(it));
        let positions = Vec::from_iter(unloaded.map(Pending::position));
        if !positions.is_empty()
            && let Some(found) = reader.reread(&positions).await
        {
            let unloaded = self.messages.iter_mut().filter(|it| is_unloaded(it));
            unloaded
                .zip(found)
                .for_each(|(it, found)| it.restore(found));
        }
        self.messages
            .iter()
            .all(|it| it.contents == Contents::Loaded)
    }
}

//! Keeps the bytes of a key the same, however it is given and whatever versions its subject gets.
//!
//! The first write or lookup records the topic's [`KeyForm`] in the catalog: that of the keys in the log, or else that
//! of the key being written. A compacted topic or one with reminders converts every key to it. Any other topic only
//! keeps the schema id of the keys that it encodes, until the subject really changes.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

use super::binding::{binding, subject};
use super::check::as_json;
use super::lookup::{Resolver, Schemas};
use super::{Enforcement, Part, headers_of};
use crate::read::keys::{Search, partitions_of};
use crate::schemas::Stored;
use crate::schemas::key_schemas::{form_entry, form_in};
use crate::topics::reminders::has_one_key_form;
use crate::{FetchError, ProduceError, RecordRefusal};
use pilgrimage_api::v1::Addressed;
use pilgrimage_core::record::{Batch, Format, Record, RecordRef, largest_compressed_in};
use pilgrimage_core::types::{Offset, Partition, limits};
use pilgrimage_metadata::{ApplyError, Catalog};
use pilgrimage_node::node::{CatalogError, Topic, TopicError};
use pilgrimage_schema::key_form::{KeyForm, Layout};
use pilgrimage_schema::wire::{Framed, KEY_HEADER, SchemaKey};
use pilgrimage_schema::{Registry, SubjectName};

/// The most batches that are read to learn the form of a topic's keys.
const SAMPLE_BATCHES: usize = 8;
/// The most schema ids, besides the topic's, under which the key of a tombstone is looked up.
const OTHER_IDS: usize = 8;

/// A key, with the value of its record's schema header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Key {
    bytes: Bytes,
    header: Option<Bytes>,
}

/// Keys by the index of their record, or why a record is refused.
pub(super) type Keys = Result<Vec<(usize, Key)>, ProduceError>;

impl Key {
    pub(super) fn new(bytes: Bytes, header: Option<&[u8]>) -> Self {
        let header = header.map(Bytes::copy_from_slice);
        Self { bytes, header }
    }

    fn of(record: &Record) -> Option<Self> {
        let header = Part::Key.header(headers_of(record));
        Some(Self::new(record.key.clone()?, header))
    }

    pub(super) fn in_batch(record: &RecordRef<'_>) -> Option<Self> {
        let header = Part::Key.header(record.headers());
        Some(Self::new(Bytes::copy_from_slice(record.key?), header))
    }

    pub(super) fn put_into(&self, record: &mut Record) {
        record.key = Some(self.bytes.clone());
        if Part::Key.header(headers_of(record)) != self.header.as_deref() {
            record.headers.retain(|(name, _)| name != KEY_HEADER);
            let header = self.header.clone();
            let header = header.map(|value| (KEY_HEADER.to_owned(), value));
            record.headers.extend(header);
        }
    }

    /// Its form. None if it matches neither the subject nor the schema that it names.
    fn form(&self, schemas: &mut Schemas, subject: &SubjectName) -> Option<KeyForm> {
        let framed = Framed::parse(&self.bytes, self.header.as_deref()).ok()?;
        let named = framed.map(|framed| framed.schema);
        let latest = Registry(&Stored(&schemas.catalog)).latest_id(subject);
        // The topic may have had another subject when the key was stored.
        let mut resolver = Resolver::of_context(Some(subject.clone()));
        let found = resolver.resolve(schemas, named.or(latest.map(SchemaKey::Id))?);
        let (id, schema) = found.ok()?;
        if framed.is_some_and(|framed| framed.check(schema).is_err()) {
            return None;
        }
        let layout = match named {
            None => {
                as_json(&self.bytes, Format::Text, |json| schema.check_json(json)).ok()?;
                Layout::Text
            }
            Some(_) if self.header.is_some() => Layout::InHeader,
            Some(SchemaKey::Id(_)) => Layout::ById,
            Some(SchemaKey::Guid(guid)) => Layout::ByGuid(guid),
        };
        Some(KeyForm {
            id: *id,
            layout,
            normalize: false,
        })
    }
}

/// Converts keys to one form. It blocks.
struct Converter {
    form: KeyForm,
    own: Resolver,
    writers: Resolver,
}

impl Converter {
    fn new(form: KeyForm, subject: &SubjectName) -> Self {
        Self {
            form,
            own: Resolver::of_context(Some(subject.clone())),
            writers: Resolver::of_subject(subject.clone()),
        }
    }

    fn convert(&mut self, schemas: &mut Schemas, key: &Key) -> Result<Key, String> {
        let framed = Framed::parse(&key.bytes, key.header.as_deref());
        let framed = framed.map_err(|why| why.to_string())?;
        let form = self.form;
        if framed.is_none() && form.keeps_text() {
            return Ok(key.clone());
        }
        let (_, schema) = self.own.resolve(schemas, SchemaKey::Id(form.id))?;
        let converted = match framed {
            None => as_json(&key.bytes, Format::Text, |json| {
                form.convert_json(schema, json)
            }),
            Some(framed) => {
                let (id, writer) = self.writers.resolve(schemas, framed.schema)?;
                form.convert_framed(schema, &framed, (*id, writer))
            }
        };
        let converted = converted.map_err(|why| why.to_string())?;
        // A header is no part of the key's bytes, so the client's own can stay.
        let header = |ours: Vec<u8>| key.header.clone().unwrap_or_else(|| ours.into());
        Ok(Key {
            bytes: converted.key.into(),
            header: converted.header.map(header),
        })
    }

    fn convert_all(&mut self, schemas: &mut Schemas, keys: &[(usize, Key)]) -> Keys {
        let (mut all, mut bytes) = (Vec::with_capacity(keys.len()), 0);
        for (index, key) in keys {
            let converted = self.convert(schemas, key);
            let converted = converted.map_err(|why| self.refusal(*index, &why))?;
            // Defaults can make a small key arbitrarily large.
            bytes += converted.bytes.len().saturating_sub(key.bytes.len());
            if limits::BATCH_BYTES < bytes {
                return Err(self.refusal(*index, "these are too large; send fewer at once"));
            }
            all.push((*index, converted));
        }
        Ok(all)
    }

    /// Refuses batches with a key in another form, because they are stored as they are.
    fn check_batches(&mut self, schemas: &mut Schemas, all: &[Batch]) -> Result<(), ProduceError> {
        let mut count = 0;
        for (index, batch) in all.iter().enumerate() {
            let malformed = |source| ProduceError::Batch { index, source };
            for record in batch.unpack().map_err(malformed)?.records() {
                if let Some(key) = Key::in_batch(&record.map_err(malformed)?) {
                    let converted = self.convert(schemas, &key);
                    if converted.map_err(|why| self.refusal(count, &why))? != key {
                        let why = "this key has another form, and binary batches are not converted \
                                   or encoded, nor are Kafka's; send the records as JSON";
                        return Err(self.refusal(count, why));
                    }
                }
                count += 1;
            }
        }
        Ok(())
    }

    fn refusal(&self, index: usize, why: &str) -> ProduceError {
        let form = match self.form.layout {
            Layout::Text => "as text of",
            _ => "encoded with",
        };
        let message = format!(
            "the topic is compacted or has reminders (see one_key_form), and stores all its keys {form} schema id {}, \
             so that equal keys meet: {why}",
            self.form.id
        );
        RecordRefusal::KeyForm(message).at(index)
    }
}

/// The key of the newest record in these batches. A tombstone counts last: it may have missed its key.
fn newest_key(batches: &[Bytes]) -> Option<Key> {
    let newest_in = |bytes: &Bytes| {
        let batch = Batch::take(&mut bytes.clone()).ok()?;
        let unpacked = batch.unpack().ok()?;
        let rank = |record: &RecordRef<'_>| (record.value.is_some(), record.timestamp);
        let records = unpacked.records().map_while(Result::ok);
        let newest = records.filter(|it| it.key.is_some()).max_by_key(rank)?;
        Some((rank(&newest), Key::in_batch(&newest)?))
    };
    let newest = batches.iter().filter_map(newest_in);
    Some(newest.max_by_key(|(rank, _)| *rank)?.1)
}

/// Whether all keys of the topic are converted to one form, because a record replaces the earlier ones of its key.
pub(super) fn has_one_form(catalog: &Catalog, topic: &Topic) -> bool {
    topic.cleanup.compacts() || has_one_key_form(catalog, topic.entry.id)
}

/// The keys of a topic that has a key subject.
pub(super) struct TopicKeys<'a> {
    enforcement: &'a Enforcement,
    topic: &'a Arc<Topic>,
    subject: SubjectName,
    entry: String,
    has_one_form: bool,
}

impl<'a> TopicKeys<'a> {
    /// None if the topic has no key subject.
    pub(super) fn of(enforcement: &'a Enforcement, topic: &'a Arc<Topic>) -> Option<Self> {
        let catalog = enforcement.node.store().catalog();
        let (bound, has_one_form) = (
            binding(&catalog, topic.entry.id),
            has_one_form(&catalog, topic),
        );
        Some(Self {
            enforcement,
            topic,
            subject: subject(&bound, Part::Key)?,
            entry: form_entry(topic.entry.id, has_one_form),
            has_one_form,
        })
    }

    /// The keys to store for records that passed the check, which has `encoded` some with the latest version.
    /// Only a request that `is_valid` as a whole may decide the form.
    pub(super) async fn for_records(
        &self,
        records: &[Addressed],
        encoded: Vec<(usize, Key)>,
        (is_valid, is_small): (bool, bool),
    ) -> Result<Keys, TopicError> {
        let has_one_form = self.has_one_form;
        let given = records.iter().enumerate();
        let given = given.filter_map(|(index, (_, record))| Some((index, Key::of(record)?)));
        let keys: Arc<[(usize, Key)]> = match has_one_form {
            true => given.collect(),
            false => encoded.as_slice().into(),
        };
        let Some((_, first)) = encoded.first().or(keys.first()).cloned() else {
            return Ok(Ok(encoded));
        };
        let deciding = is_valid.then(|| first.clone());
        let Some(form) = self.form(deciding, has_one_form).await? else {
            return Ok(Ok(encoded));
        };
        let latest = match Framed::parse(&first.bytes, None) {
            Ok(Some(Framed {
                schema: SchemaKey::Id(id),
                ..
            })) if !has_one_form => Some(id),
            _ => None,
        };
        if latest == Some(form.id) {
            return Ok(Ok(encoded));
        }
        let subject = self.subject.clone();
        let pass =
            move |schemas: &mut Schemas| Converter::new(form, &subject).convert_all(schemas, &keys);
        match (self.enforcement.with_schemas(is_small, pass).await?, latest) {
            // The subject has really changed, and only a compacted topic needs its keys to stay.
            (Err(_), Some(id)) => {
                if is_valid {
                    self.record(Some(form), KeyForm { id, ..form }).await?;
                }
                Ok(Ok(encoded))
            }
            // Only a form that was found in stored keys can have others beside it.
            (Ok(keys), _) if has_one_form && form.layout == Layout::ById && !form.normalize => {
                let missed = Box::pin(self.missed_by_tombstone(form, records, &keys)).await?;
                Ok(missed.map_or(Ok(keys), Err))
            }
            (converted, _) => Ok(converted),
        }
    }

    /// The refusal of the first tombstone whose key has a value under another id of the subject.
    async fn missed_by_tombstone(
        &self,
        form: KeyForm,
        records: &[Addressed],
        keys: &[(usize, Key)],
    ) -> Result<Option<ProduceError>, TopicError> {
        let mut tombstones = keys.to_vec();
        tombstones.retain(|(index, _)| records[*index].1.value.is_none());
        if tombstones.is_empty() {
            return Ok(None);
        }
        let ids = self.other_ids(form);
        for (index, key) in tombstones {
            let payload = key.bytes.get(5..).unwrap_or_default();
            for id in &ids {
                let other = [&[0][..], &id.to_be_bytes(), payload].concat();
                let (reader, homes) = (&self.enforcement.reader, partitions_of(self.topic, &other));
                let last = reader.last_among(self.topic, &homes, &other, Search::default());
                let last = match last.await {
                    Ok(last) => last,
                    Err(FetchError::Route(error)) => return Err(error.into()),
                    Err(FetchError::Closing) => return Err(TopicError::Closing),
                    // Records that are corrupt or were just deleted have no key to meet.
                    Err(_) => None,
                };
                if last.is_some_and(|(_, stored)| stored.record.value.is_some()) {
                    let message = format!(
                        "the topic stores its keys with schema id {}, but this one also has a value under schema id \
                         {id}, which the tombstone would miss; remove the topic's schema, write a tombstone with \
                         key_base64 {}, and bind the topic again",
                        form.id,
                        STANDARD.encode(other)
                    );
                    return Ok(Some(RecordRefusal::KeyForm(message).at(index)));
                }
            }
        }
        Ok(None)
    }

    /// The subject's ids that are nearest to that of the form.
    fn other_ids(&self, form: KeyForm) -> Vec<u32> {
        let catalog = self.enforcement.node.store().catalog();
        let stored = Stored(&catalog);
        let versions = Registry(&stored).versions(&self.subject, true);
        let mut ids: Vec<_> = versions.into_iter().flatten().map(|it| it.id).collect();
        ids.retain(|id| *id != form.id);
        ids.sort_unstable_by_key(|id| id.abs_diff(form.id));
        ids.truncate(OTHER_IDS);
        ids
    }

    /// Why the batches for a compacted topic are refused, if they are. `first` is their first key.
    pub(super) async fn check_batches(
        &self,
        first: Key,
        batches: Vec<Batch>,
        is_small: bool,
    ) -> Result<Result<(), ProduceError>, TopicError> {
        let Some(form) = self.form(Some(first), false).await? else {
            return Ok(Ok(()));
        };
        let subject = self.subject.clone();
        let largest = largest_compressed_in(batches.iter().map(Batch::bytes));
        let turn = self.enforcement.reader.decompression().take(largest).await;
        let pass = move |schemas: &mut Schemas| {
            let _turn = &turn;
            Converter::new(form, &subject).check_batches(schemas, &batches)
        };
        self.enforcement.with_schemas(is_small, pass).await
    }

    /// The bytes under which a compacted topic stores this key. None if it has no such form.
    pub(super) async fn for_lookup(&self, key: &[u8]) -> Result<Option<Bytes>, TopicError> {
        let Some(form) = self.form(None, false).await? else {
            return Ok(None);
        };
        let is_small = key.len() <= super::check::INLINE_BYTES;
        let key = Key::new(Bytes::copy_from_slice(key), None);
        let subject = self.subject.clone();
        let pass =
            move |schemas: &mut Schemas| Converter::new(form, &subject).convert(schemas, &key).ok();
        let converted = self.enforcement.with_schemas(is_small, pass).await?;
        Ok(converted.map(|key| key.bytes))
    }

    /// The topic's form. If it has none and its log has no key of the subject, the key `first` decides it, and
    /// `normalize` says whether that may be spelled differently.
    async fn form(
        &self,
        first: Option<Key>,
        normalize: bool,
    ) -> Result<Option<KeyForm>, TopicError> {
        if let Some(form) = self.recorded(&self.enforcement.node.store().catalog()) {
            return Ok(Some(form));
        }
        let (batches, subject) = (self.sample().await?, self.subject.clone());
        let (has_one_form, is_write) = (self.has_one_form, first.is_some());
        let turn = self
            .enforcement
            .reader
            .decompression()
            .take(largest_compressed_in(&batches))
            .await;
        let pass = move |schemas: &mut Schemas| {
            let _turn = &turn;
            let stored = newest_key(&batches).and_then(|key| key.form(schemas, &subject));
            let stored = stored.filter(|form| {
                let is_version = Registry(&Stored(&schemas.catalog)).has_id(&subject, form.id);
                has_one_form || (form.layout == Layout::ById && is_version)
            });
            stored.or_else(|| {
                let form = first.as_ref()?.form(schemas, &subject)?;
                Some(KeyForm { normalize, ..form })
            })
        };
        let Some(found) = self.enforcement.with_schemas(false, pass).await? else {
            return Ok(None);
        };
        match self.record(None, found).await {
            // Only writes to a compacted topic must not go on without a controller.
            Err(_) if !(is_write && has_one_form) => Ok(Some(found)),
            recorded => recorded.map(Some),
        }
    }

    /// The form in the catalog, unless the topic is not compacted and its schema is no version of the subject.
    fn recorded(&self, catalog: &Catalog) -> Option<KeyForm> {
        let is_version = |id| Registry(&Stored(catalog)).has_id(&self.subject, id);
        form_in(catalog, &self.entry).filter(|form| self.has_one_form || is_version(form.id))
    }

    /// Records `wanted` in place of `seen`, unless another request has recorded a form since. Returns the one in force.
    async fn record(&self, seen: Option<KeyForm>, wanted: KeyForm) -> Result<KeyForm, TopicError> {
        let json = serde_json::to_string(&wanted);
        let json: Arc<str> = json
            .map_err(|error| TopicError::Metadata(error.to_string()))?
            .into();
        let decide = |catalog: Arc<Catalog>| {
            let other = self.recorded(&catalog).filter(|form| Some(*form) != seen);
            std::future::ready(Ok::<_, CatalogError>(match other {
                Some(form) => (Vec::new(), form),
                None => (vec![(self.entry.clone(), Some(json.clone()))], wanted),
            }))
        };
        let recorded = self
            .enforcement
            .node
            .edit_catalog(&self.entry, decide)
            .await;
        recorded.map_err(|error| match error {
            // Whatever became of the form, no record was appended and a retry is safe.
            CatalogError::Apply(ApplyError::Unknown(_)) | CatalogError::Contended => {
                TopicError::Apply(ApplyError::NoLeader)
            }
            CatalogError::Apply(error) => TopicError::Apply(error),
            CatalogError::NoRoom(error) => error,
        })
    }

    /// The first and the last batch of a few partitions.
    async fn sample(&self) -> Result<Vec<Bytes>, TopicError> {
        let (mut batches, mut unreachable) = (Vec::new(), None);
        for partition in (0..self.topic.partitions.len() as u32).map(Partition) {
            match self.sample_partition(partition, &mut batches).await {
                Err(FetchError::Route(error)) => unreachable = Some(error),
                Err(FetchError::Closing) => return Err(TopicError::Closing),
                // Records that are corrupt or were just deleted have no key to meet.
                Ok(()) | Err(_) => {}
            }
            if SAMPLE_BATCHES <= batches.len() {
                break;
            }
        }
        match unreachable.filter(|_| batches.is_empty() && self.has_one_form) {
            Some(error) => Err(error.into()),
            None => Ok(batches),
        }
    }

    async fn sample_partition(
        &self,
        partition: Partition,
        batches: &mut Vec<Bytes>,
    ) -> Result<(), FetchError> {
        let (enforcement, name) = (self.enforcement, &self.topic.entry.name);
        let (start, end) = enforcement.reader.bounds(name, partition).await?;
        if start < end {
            for from in [start, Offset(end.0 - 1)] {
                let fetched = enforcement
                    .reader
                    .fetch_records(name, partition, from.into(), 1)
                    .await?;
                batches.extend(Some(fetched.batches).filter(|bytes| !bytes.is_empty()));
            }
        }
        Ok(())
    }
}

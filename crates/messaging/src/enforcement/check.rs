//! Checks records against the schema of their topic, and encodes JSON in the wire format.

use std::sync::Arc;

use bytes::Bytes;
use serde::de::IgnoredAny;

use super::binding::{binding, subject};
use super::key_forms::{Key, Keys, TopicKeys, has_one_form};
use super::keys::{BatchPartition, key_refusal, missing_key};
use super::lookup::{Resolver, Schemas};
use super::{Enforcement, Part, headers_of};
use crate::error::Refusals;
use crate::schemas::{SchemaCache, Stored};
use crate::{ProduceError, RecordRefusal};
use pilgrimage_api::v1::Addressed;
use pilgrimage_core::record::{
    Batch, Fingerprint, Format, REPLACEMENT_ESCAPE, Record, TraceContext, largest_compressed_in,
    replace_half_surrogates,
};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Partition, TopicName, TopicPartition, limits};
use pilgrimage_metadata::{Catalog, TopicEntry};
use pilgrimage_node::node::{Claim, Topic, TopicError};
use pilgrimage_schema::Registry;
use pilgrimage_schema::wire::{self, Framed, SchemaKey};
use pilgrimage_schema::{Compiled, SubjectName, TopicSchema, Violation};

/// Bytes and records of a request up to which it is checked on the async thread.
pub(super) const INLINE_BYTES: usize = 4096;
const INLINE_RECORDS: usize = 4;

/// The records of a request after the check.
#[derive(Debug)]
pub struct Checked {
    /// As they are to be stored, unless there is a `refusal`.
    pub records: Vec<Addressed>,
    /// With encoding, the request's fingerprint. It covers the values as they were sent, so a retry is recognised
    /// after the subject has got a new version.
    pub fingerprint: Option<[u8; 16]>,
    /// Why the records must not be appended. A retry may still find them in the log, from before the schema
    /// changed.
    pub refusal: Option<ProduceError>,
    /// The topic did not exist at the check. Another request may create it as a compacted topic.
    pub(crate) was_missing: bool,
    pub(crate) trace: Option<TraceContext>,
    pub(crate) compress: bool,
    pub(crate) claim: Claim,
}

impl Checked {
    /// Stores the records with their request's trace context.
    #[must_use]
    pub fn traced(self, trace: Option<TraceContext>) -> Self {
        Self { trace, ..self }
    }

    /// With `compress`, stores the records compressed even if their topic does not ask for it.
    #[must_use]
    pub fn compressed(self, compress: bool) -> Self {
        Self { compress, ..self }
    }

    /// Records that need no check.
    pub(crate) fn exempt(records: Vec<Addressed>) -> Self {
        Self {
            records,
            fingerprint: None,
            refusal: None,
            was_missing: false,
            trace: None,
            compress: false,
            claim: Claim::NewWork,
        }
    }
}

/// The check of a topic's keys or values.
struct Rule<'a> {
    topic: &'a TopicName,
    part: Part,
    subject: SubjectName,
    latest: Option<u32>,
    resolver: Resolver,
}

impl<'a> Rule<'a> {
    /// None if `part` is not bound.
    fn new(
        schemas: &Schemas,
        topic: &'a TopicName,
        bound: &TopicSchema,
        part: Part,
    ) -> Option<Self> {
        let subject = subject(bound, part)?;
        Some(Self {
            topic,
            part,
            latest: Registry(&Stored(&schemas.catalog)).latest_id(&subject),
            resolver: Resolver::of_subject(subject.clone()),
            subject,
        })
    }

    /// Checks a key or value. With `encode`, returns plain JSON in the wire format.
    fn check<'r>(
        &mut self,
        schemas: &mut Schemas,
        (key, value, format): (Option<&'r [u8]>, Option<&'r [u8]>, Format),
        headers: impl Iterator<Item = (&'r str, &'r [u8])>,
        encode: bool,
    ) -> Result<Option<Vec<u8>>, RecordRefusal> {
        let (data, format) = match self.part {
            Part::Key => (key, Format::Text),
            Part::Value => (value, format),
        };
        let Some(data) = data else { return Ok(None) };
        let header = self.part.header(headers);
        let checked = self.check_data(schemas, data, format, header, encode);
        checked.map_err(|why| {
            schemas.may_be_stale = true;
            let (part, subject, topic) = (self.part.name(), self.subject.as_str(), self.topic);
            RecordRefusal::Schema(format!(
                "the {part} does not match subject {subject:?} of topic {topic}: {why}"
            ))
        })
    }

    fn check_data(
        &mut self,
        schemas: &mut Schemas,
        data: &[u8],
        format: Format,
        header: Option<&[u8]>,
        encode: bool,
    ) -> Result<Option<Vec<u8>>, String> {
        let framed = Framed::parse(data, header).map_err(|why| why.to_string())?;
        let key = framed.map(|framed| framed.schema);
        let key = key.or(self.latest.map(SchemaKey::Id));
        let key = key.ok_or("the subject has no version")?;
        let (id, schema) = self.resolver.resolve(schemas, key)?;
        let checked = match framed {
            Some(framed) => check_framed(schema, &framed, (data, header)).map(|()| None),
            None if encode && matches!(self.part, Part::Value) => {
                as_json(data, format, |json| wire::encode_value(*id, schema, json)).map(Some)
            }
            None if encode => {
                as_json(data, format, |json| wire::encode(*id, schema, json)).map(Some)
            }
            None => as_json(data, format, |json| schema.check_json(json)).map(|()| None),
        };
        checked.map_err(|why| format!("{why} (schema id {id})"))
    }

    /// Checks this part of all records, and returns what was encoded, by the index of its record.
    fn check_all(&mut self, schemas: &mut Schemas, records: &[Addressed], encode: bool) -> Encoded {
        let (mut all, mut bytes) = (Vec::new(), 0);
        for (index, (partition, record)) in records.iter().enumerate() {
            let parts = (
                record.key.as_deref(),
                record.value.as_deref(),
                record.format,
            );
            let checked = self.check(schemas, parts, headers_of(record), encode);
            let Some(encoded) = checked.map_err(|refusal| refusal.at(index))? else {
                continue;
            };
            // Defaults can make a small record arbitrarily large.
            bytes += encoded.len();
            if limits::BATCH_BYTES < bytes {
                let partition = TopicPartition {
                    topic: self.topic.clone(),
                    partition: partition.unwrap_or(Partition(0)),
                };
                return Err(ProduceError::TooLarge { partition });
            }
            all.push((index, Bytes::from(encoded)));
        }
        Ok(all)
    }
}

type Encoded = Result<Vec<(usize, Bytes)>, ProduceError>;

/// Checks `framed`, which was parsed from `data` and `header`. In a JSON payload, half of a surrogate pair counts as U+FFFD.
fn check_framed(
    schema: &Compiled,
    framed: &Framed<'_>,
    (data, header): (&[u8], Option<&[u8]>),
) -> Result<(), Violation> {
    let json = matches!(schema, Compiled::Json(_)).then_some(data);
    match json.and_then(|it| replace_half_surrogates(it, REPLACEMENT_ESCAPE)) {
        Some(replaced) => Framed::parse(&replaced, header)?
            .unwrap_or(*framed)
            .check(schema),
        None => framed.check(schema),
    }
}

/// Calls `check` with the JSON that `data` stands for. Text can be JSON (`curl -d`) or a string (`"value":"a"`).
pub(super) fn as_json<T>(
    data: &[u8],
    format: Format,
    check: impl Fn(&[u8]) -> Result<T, Violation>,
) -> Result<T, Violation> {
    let check = |json: &[u8]| {
        let replaced = replace_half_surrogates(json, REPLACEMENT_ESCAPE);
        check(replaced.as_deref().unwrap_or(json))
    };
    if format == Format::Json {
        return check(data);
    }
    let Ok(text) = std::str::from_utf8(data) else {
        return Err(Violation {
            path: String::new(),
            reason: "it is neither JSON nor in the wire format".into(),
        });
    };
    let json = text.strip_prefix('\u{feff}').unwrap_or(text);
    if format == Format::Binary {
        return check(json.as_bytes());
    }
    let is_json = || serde_json::from_str::<IgnoredAny>(json).is_ok();
    let as_string = || check(serde_json::Value::from(text).to_string().as_bytes());
    match json.trim_ascii_start().starts_with(['{', '[', '"']) {
        // An invalid object must not pass as a string, which a JSON Schema without `type` accepts.
        true => check(json.as_bytes()).or_else(|why| match is_json() {
            true => Err(why),
            false => as_string().map_err(|_| why),
        }),
        false => as_string().or_else(|why| match is_json() {
            true => check(json.as_bytes()),
            false => Err(why),
        }),
    }
}

/// Checks the keys and the values of records.
fn check_parts(
    schemas: &mut Schemas,
    topic: &TopicEntry,
    records: &[Addressed],
    encode: bool,
) -> [Encoded; 2] {
    let bound = binding(&schemas.catalog, topic.id);
    if encode && bound == TopicSchema::default() {
        schemas.may_be_stale = true;
        let refusal = RecordRefusal::NoSchema(topic.name.clone());
        return [Ok(Vec::new()), Err(refusal.at(0))];
    }
    [Part::Key, Part::Value].map(|part| match Rule::new(schemas, &topic.name, &bound, part) {
        Some(mut rule) => rule.check_all(schemas, records, encode),
        None => Ok(Vec::new()),
    })
}

/// Puts the encoded keys and values into their records.
fn assemble(mut records: Vec<Addressed>, keys: Keys, values: Encoded, encode: bool) -> Checked {
    for (index, key) in keys.iter().flatten() {
        key.put_into(&mut records[*index].1);
    }
    // With the stored keys, which choose the partitions: under another key schema it is another request.
    let fingerprint = encode.then(|| {
        let mut sum = Fingerprint::default();
        for (partition, record) in &records {
            sum.add(partition.map(|partition| partition.0), record);
        }
        sum.finish()
    });
    for (index, value) in values.iter().flatten() {
        set_encoded(&mut records[*index].1, value.clone());
    }
    let refusals = [keys.err(), values.err()].into_iter().flatten();
    let refusal = refusals.min_by_key(|refusal| match refusal {
        ProduceError::Record { index, .. } => *index,
        _ => usize::MAX,
    });
    Checked {
        records,
        fingerprint,
        refusal,
        was_missing: false,
        trace: None,
        compress: false,
        claim: Claim::NewWork,
    }
}

fn set_encoded(record: &mut Record, value: Bytes) {
    (record.value, record.format) = (Some(value), Format::Binary);
    // It described the JSON.
    record
        .headers
        .retain(|(name, _)| !name.eq_ignore_ascii_case("content-type"));
}

/// Checks the records of batches. The index of a record counts through all of them. Returns their partition as far
/// as it is known, and their first key if keys have one form.
fn check_in_batches(
    schemas: &mut Schemas,
    topic: &Topic,
    batches: &[Batch],
    named: Option<Partition>,
) -> Result<(Option<Partition>, Option<Key>), ProduceError> {
    let bound = binding(&schemas.catalog, topic.entry.id);
    let mut rules =
        [Part::Key, Part::Value].map(|part| Rule::new(schemas, &topic.entry.name, &bound, part));
    let (mut count, mut partition, mut first) = (0, BatchPartition::new(named), None);
    let needs_first = has_one_form(&schemas.catalog, topic);
    for (index, batch) in batches.iter().enumerate() {
        let malformed = |source| ProduceError::Batch { index, source };
        batch.verify().map_err(malformed)?;
        let unpacked = batch.unpack().map_err(malformed)?;
        for record in unpacked.records() {
            let record = record.map_err(malformed)?;
            if topic.cleanup.compacts() {
                let key = record.key.ok_or_else(|| key_refusal(topic, count))?;
                let placed = partition.check(topic, batch, key);
                placed.map_err(|why| RecordRefusal::WrongPartition(why).at(count))?;
            }
            if needs_first {
                first = first.or_else(|| Key::in_batch(&record));
            }
            for rule in rules.iter_mut().flatten() {
                let parts = (record.key, record.value, record.format);
                let checked = rule.check(schemas, parts, record.headers(), false);
                checked.map_err(|refusal| refusal.at(count))?;
            }
            count += 1;
        }
    }
    Ok((partition.chosen, first))
}

impl Enforcement {
    /// Checks records against the schema of their topic, if it has one, and that they have keys if it is
    /// compacted. With `encode` it must have a schema.
    pub async fn check_records(
        &self,
        name: &TopicName,
        records: Vec<Addressed>,
        encode: bool,
    ) -> Result<Checked, ProduceError> {
        match self.node.known_topic(name).await? {
            Some(topic) if encode || self.has_schema(topic.entry.id) => {
                // Boxed, so that topics without a schema have a small future.
                let mut checked = self.check_bound(&topic, records, encode).await?;
                checked.refusal = checked
                    .refusal
                    .or_else(|| missing_key(&topic, &checked.records));
                Ok(checked)
            }
            Some(topic) => Ok(Checked {
                refusal: missing_key(&topic, &records),
                ..Checked::exempt(records)
            }),
            None if encode => Err(TopicError::NotFound(name.clone()).into()),
            None => Ok(Checked {
                was_missing: true,
                ..Checked::exempt(records)
            }),
        }
    }

    /// Every record that does not match its topic's schema, or that lacks the key which a compacted topic needs.
    #[boxed]
    pub(crate) async fn refusals(
        &self,
        name: &TopicName,
        records: &[Addressed],
        encode: bool,
    ) -> Result<Refusals, TopicError> {
        let (topic, records) = (self.node.existing_topic(name).await?, records.to_vec());
        let pass = move |schemas: &mut Schemas| {
            let bound = binding(&schemas.catalog, topic.entry.id);
            let mut rules = [Part::Key, Part::Value]
                .map(|part| Rule::new(schemas, &topic.entry.name, &bound, part));
            let mut refusals = Refusals::new();
            for (index, (_, record)) in records.iter().enumerate() {
                let parts = (
                    record.key.as_deref(),
                    record.value.as_deref(),
                    record.format,
                );
                let violation = (rules.iter_mut().flatten())
                    .find_map(|rule| rule.check(schemas, parts, headers_of(record), encode).err());
                let lacks_key = topic.cleanup.compacts() && record.key.is_none();
                let refusal = (violation.map(|it| it.at(index)))
                    .or_else(|| lacks_key.then(|| key_refusal(&topic, index)));
                refusals.extend(refusal.map(|it| (index, it)));
            }
            refusals
        };
        self.with_schemas(false, pass).await
    }

    /// Checks records against a topic and a catalog that exist only in a dry run.
    #[boxed]
    pub(crate) async fn check_in_draft(
        &self,
        catalog: Arc<Catalog>,
        topic: &Topic,
        records: Vec<Addressed>,
        encode: bool,
    ) -> Result<(), ProduceError> {
        if let Some(refusal) = missing_key(topic, &records) {
            return Err(refusal);
        }
        let entry = topic.entry.clone();
        let pass = move |schemas: &mut Schemas| check_parts(schemas, &entry, &records, encode);
        // A draft's schemas must stay out of the node's cache.
        let cache = Arc::new(SchemaCache::new(self.node.memory()));
        let passed = self.run_pass(catalog, &cache, false, pass).await;
        let (_, [keys, values], _) = passed.ok_or(TopicError::Closing)?;
        keys.and(values).map(drop)
    }

    #[boxed]
    async fn check_bound(
        &self,
        topic: &Arc<Topic>,
        records: Vec<Addressed>,
        encode: bool,
    ) -> Result<Checked, ProduceError> {
        let sizes = records.iter().map(|(_, record)| record.size());
        let is_small = records.len() <= INLINE_RECORDS && sizes.sum::<usize>() <= INLINE_BYTES;
        let records = Arc::new(records);
        let (entry, shared) = (topic.entry.clone(), records.clone());
        let pass = move |schemas: &mut Schemas| check_parts(schemas, &entry, &shared, encode);
        let [keys, values] = self.with_schemas(is_small, pass).await?;
        let keys = keys.map(|keys| {
            let keys = keys.into_iter();
            keys.map(|(index, key)| (index, Key::new(key, None)))
                .collect()
        });
        let is_converted = encode || has_one_form(&self.node.store().catalog(), topic);
        let stored = is_converted.then(|| TopicKeys::of(self, topic)).flatten();
        let keys = match (keys, stored) {
            (Ok(keys), Some(stored)) => {
                let request = (values.is_ok(), is_small);
                stored.for_records(&records, keys, request).await?
            }
            (keys, _) => keys,
        };
        Ok(assemble(
            Arc::unwrap_or_clone(records),
            keys,
            values,
            encode,
        ))
    }

    /// The partition of a client's batches, if they have one: the `named` one, or that of their keys in a compacted
    /// topic. The inner error says why they must not be appended, as in [`Checked::refusal`].
    pub(crate) async fn check_batches(
        &self,
        topic: Arc<Topic>,
        batches: Vec<Batch>,
        named: Option<Partition>,
    ) -> Result<Result<Option<Partition>, ProduceError>, ProduceError> {
        let is_small = matches!(&batches[..], [batch]
            if batch.header.record_count as usize <= INLINE_RECORDS
                && batch.bytes().len().max(batch.header.unpacked_len as usize) <= INLINE_BYTES);
        let (shared, sent) = (topic.clone(), batches.clone());
        let largest = largest_compressed_in(batches.iter().map(Batch::bytes));
        let turn = self.reader.decompression().take(largest).await;
        let pass = move |schemas: &mut Schemas| {
            let _turn = &turn;
            check_in_batches(schemas, &shared, &sent, named)
        };
        let (partition, first) = match self.with_schemas(is_small, pass).await? {
            Err(refusal @ ProduceError::Record { .. }) => return Ok(Err(refusal)),
            checked => checked?,
        };
        let Some((first, keys)) = first.and_then(|key| Some((key, TopicKeys::of(self, &topic)?)))
        else {
            return Ok(Ok(partition));
        };
        let checked = keys.check_batches(first, batches, is_small).await?;
        Ok(checked.map(|()| partition))
    }
}

//! Decodes keys and values in the wire format to JSON.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::sync::Arc;

use super::binding::{binding, subject};
use super::lookup::{Resolver, Schemas};
use super::{Enforcement, Part, headers_of};
use crate::{FetchError, TopicError};
use pilgrimage_core::record::{REPLACEMENT_ESCAPE, Record, replace_half_surrogates};
use pilgrimage_core::types::TopicName;
use pilgrimage_metadata::View;
use pilgrimage_render::Decoded;
use pilgrimage_schema::wire::Framed;

/// A record whose key and value are JSON where they were in the wire format.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DecodedRecord {
    /// The record, without the schema headers of what was decoded.
    pub record: Record,
    /// The schema of the value; none if the value is as it was stored.
    pub schema_id: Option<u32>,
    /// The schema of the key; none if the key is as it was stored.
    pub key_schema_id: Option<u32>,
}

/// Decodes records. It blocks.
pub struct Decoder<'a> {
    schemas: &'a mut Schemas,
    view: &'a View,
    /// The topic of the last record, with the resolvers of its keys and its values.
    last: Option<(TopicName, [Resolver; 2])>,
}

impl Decoder<'_> {
    /// Decodes what it can of a record that has left its batch.
    pub fn record(&mut self, topic: &TopicName, record: &Record) -> Decoded {
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        self.parts(topic, key, value, || headers_of(record))
    }

    /// Decodes what it can of a key and a value.
    pub fn parts<'r, H: Iterator<Item = (&'r str, &'r [u8])>>(
        &mut self,
        topic: &TopicName,
        key: Option<&'r [u8]>,
        value: Option<&'r [u8]>,
        headers: impl Fn() -> H,
    ) -> Decoded {
        let last = self.last.take().filter(|(last, _)| last == topic);
        let last = last.unwrap_or_else(|| (topic.clone(), self.resolvers(topic)));
        let [keys, values] = &mut self.last.insert(last).1;
        let mut decode = |part: Part, data: Option<&'r [u8]>, resolver: &mut Resolver| {
            let framed = Framed::parse(data?, part.header(headers())).ok()??;
            let (id, schema) = resolver.resolve(self.schemas, framed.schema).ok()?;
            let json = framed.decode(schema).ok()?;
            match replace_half_surrogates(json.as_bytes(), REPLACEMENT_ESCAPE) {
                Some(replaced) => Some((*id, String::from_utf8(replaced).ok()?)),
                None => Some((*id, json)),
            }
        };
        Decoded {
            key: decode(Part::Key, key, keys),
            value: decode(Part::Value, value, values),
        }
    }

    /// Ids count within a context: that of the bound subject, else the default one.
    fn resolvers(&self, topic: &TopicName) -> [Resolver; 2] {
        let topic = self.view.topic(topic);
        let bound = topic.map(|topic| binding(&self.schemas.catalog, topic.id));
        let bound = bound.unwrap_or_default();
        [Part::Key, Part::Value].map(|part| Resolver::of_context(subject(&bound, part)))
    }
}

impl Enforcement {
    /// Decodes a record that was read from `topic`.
    pub async fn decode_record(
        &self,
        topic: &TopicName,
        mut record: Record,
    ) -> Result<DecodedRecord, FetchError> {
        let (name, stored) = (topic.clone(), record.clone());
        let decoded = self.decode_topic(topic, move |decoder| decoder.record(&name, &stored));
        let decoded = decoded.await?;
        decoded.apply_to(&mut record);
        Ok(DecodedRecord {
            record,
            schema_id: decoded.value.map(|(id, _)| id),
            key_schema_id: decoded.key.map(|(id, _)| id),
        })
    }

    /// Runs `pass` on a blocking thread; twice if it meets a schema that this node has just learned of.
    pub async fn with_decoder<T: Send + 'static>(
        &self,
        pass: impl Fn(&mut Decoder<'_>) -> T + Send + 'static,
    ) -> Result<T, TopicError> {
        let view: Arc<View> = self.node.view();
        let pass = move |schemas: &mut Schemas| {
            pass(&mut Decoder {
                schemas,
                view: &view,
                last: None,
            })
        };
        self.with_schemas(false, pass).await
    }

    /// As [`with_decoder`](Self::with_decoder), as part of a read of `topic`.
    pub async fn decode_topic<T: Send + 'static>(
        &self,
        topic: &TopicName,
        pass: impl Fn(&mut Decoder<'_>) -> T + Send + 'static,
    ) -> Result<T, FetchError> {
        self.with_decoder(pass).await.map_err(|error| match error {
            TopicError::Closing => FetchError::Closing,
            _ => FetchError::TopicUnknown(topic.clone()),
        })
    }
}

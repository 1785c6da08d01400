//! The body that creates or alters a topic: a [`TopicPatch`] and a [`CleanupPatch`] in one object.

use std::fmt;

use serde::de::value::{self, MapAccessDeserializer, StrDeserializer};
use serde::de::{Deserialize, DeserializeSeed, Deserializer, Error, MapAccess, Visitor};

use crate::types::{CleanupPatch, TopicPatch};

#[derive(Debug, Default)]
pub(crate) struct TopicChange {
    pub(crate) settings: TopicPatch,
    pub(crate) cleanup: CleanupPatch,
}

// With `#[serde(flatten)]`, the error for an unknown field would not list the known ones.
impl<'de> Deserialize<'de> for TopicChange {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for TopicChange {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object of topic settings")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, map: A) -> Result<Self, A::Error> {
        let cleanup = &mut self.cleanup;
        let rest = MapAccessDeserializer::new(WithoutCleanup { map, cleanup });
        self.settings = TopicPatch::deserialize(rest)?;
        Ok(self)
    }
}

/// The fields of an object, except those that it moves into `cleanup`.
struct WithoutCleanup<'a, A> {
    map: A,
    cleanup: &'a mut CleanupPatch,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for WithoutCleanup<'_, A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        let Self { map, cleanup } = self;
        while let Some(name) = map.next_key::<String>()? {
            match name.as_str() {
                "cleanup" => cleanup.cleanup = map.next_value()?,
                "tombstone_retention_ms" => cleanup.tombstone_retention_ms = map.next_value()?,
                "min_compaction_lag_ms" => cleanup.min_compaction_lag_ms = map.next_value()?,
                other => {
                    let known = seed.deserialize(StrDeserializer::<value::Error>::new(other));
                    return known.map(Some).map_err(|unknown| {
                        A::Error::custom(format_args!(
                            "{unknown}, `cleanup`, `tombstone_retention_ms`, `min_compaction_lag_ms`"
                        ))
                    });
                }
            }
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.map.next_value_seed(seed)
    }
}

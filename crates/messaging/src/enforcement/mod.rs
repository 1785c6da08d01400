//! The schemas of topics: binding a topic to subjects, checking and encoding its records, and decoding them.
//! Also the rules for the keys of compacted topics.

mod binding;
mod check;
mod decode;
mod key_forms;
mod keys;
mod lookup;

pub use binding::TopicSchemaError;
pub(crate) use check::Checked;
pub use decode::DecodedRecord;
pub use decode::Decoder;
pub(super) use keys::missing_key;

use std::sync::Arc;

use crate::read::Reader;
use crate::schemas::Schemas;
use pilgrimage_node::node::Node;
use pilgrimage_schema::wire;

/// The key or the value of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    Key,
    Value,
}

impl Part {
    fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    fn header_name(self) -> &'static str {
        match self {
            Self::Key => wire::KEY_HEADER,
            Self::Value => wire::VALUE_HEADER,
        }
    }

    /// The prefix that a record has in a header for this part. Of several, the last one counts, as in Kafka.
    fn header<'a>(self, headers: impl Iterator<Item = (&'a str, &'a [u8])>) -> Option<&'a [u8]> {
        let named = headers.filter(|(name, _)| *name == self.header_name());
        named.last().map(|(_, value)| value)
    }
}

fn headers_of(record: &pilgrimage_core::record::Record) -> impl Iterator<Item = (&str, &[u8])> {
    let headers = record.headers.iter();
    headers.map(|(name, value)| (name.as_str(), value.as_ref()))
}

/// Applies a topic's schemas and its rules for keys to records.
pub struct Enforcement {
    node: Arc<Node>,
    schemas: Arc<Schemas>,
    reader: Arc<Reader>,
}

impl Enforcement {
    pub(crate) fn new(node: &Arc<Node>, schemas: &Arc<Schemas>, reader: &Arc<Reader>) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            schemas: schemas.clone(),
            reader: reader.clone(),
        })
    }
}

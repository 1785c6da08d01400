//! The features that ApiVersions reports. Consoles derive the broker's version from them.

use crate::field::Field;
use crate::messages::ApiVersionsResponse;
use crate::reader::Reader;
use crate::writer::Writer;
use crate::{ApiKey, DecodeError, ResponseBody};

/// Each feature and its only level: the consumer group protocol, and the metadata of Kafka 4.0. Producers use the first
/// protocol for transactions because `transaction.version` is absent.
const FEATURES: [(&str, i16); 2] = [("group.version", 1), ("metadata.version", 25)];
/// The features never change while a node runs.
const EPOCH: i64 = 0;

/// An ApiVersions response that also lists the supported and the finalized features. Reading skips them.
#[derive(Debug)]
pub struct WithFeatures(pub ApiVersionsResponse);

impl ResponseBody for WithFeatures {
    const API: ApiKey = ApiKey::ApiVersions;
}

impl Field for WithFeatures {
    fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        Field::read(reader).map(Self)
    }

    fn write(&self, writer: &mut Writer) {
        self.0.write(writer);
        if writer.flexible {
            writer.replace_tags(&[
                &write_features,
                &|it: &mut Writer| EPOCH.write(it),
                &write_features,
            ]);
        }
    }
}

/// Both lists have a name and the two ends of a range of levels.
fn write_features(writer: &mut Writer) {
    writer.length(Some(FEATURES.len()));
    for (name, level) in FEATURES {
        writer.string(Some(name));
        level.write(writer);
        level.write(writer);
        writer.no_tags();
    }
}

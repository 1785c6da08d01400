//! Which compressed batches a consumer can be sent. Kafka's protocol does not say, and some clients need further
//! libraries for most codecs, so it follows from the name that a client gives in ApiVersions.

use pilgrimage_kafka_wire::Compression;

/// The codecs that a client can decompress. Batches with others are sent uncompressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Codecs {
    #[default]
    None,
    /// The ones whose code librdkafka contains. Builds of it may lack gzip and zstd.
    SnappyAndLz4,
    All,
}

impl Codecs {
    /// Takes note of a client's software name. Earlier versions of the request have none.
    pub(crate) fn learn(&mut self, software: &str) {
        *self = match software {
            "" => *self,
            "librdkafka" => Self::SnappyAndLz4,
            // franz-go calls itself kgo.
            "apache-kafka-java" | "kgo" | "sarama" => Self::All,
            _ if software.starts_with("confluent-kafka-") => Self::All,
            _ => Self::None,
        };
    }

    pub(crate) fn contains(self, codec: Compression) -> bool {
        match self {
            Self::None => false,
            Self::SnappyAndLz4 => matches!(codec, Compression::Snappy | Compression::Lz4),
            Self::All => true,
        }
    }
}

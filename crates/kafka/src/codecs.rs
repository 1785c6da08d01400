//! Which compressed batches a consumer can be sent. Kafka's protocol does not say, and some clients need further
//! libraries for most codecs, so it follows from the name that a client gives in ApiVersions.

use pilgrimage_kafka_wire::Compression::{self, Gzip, Lz4, Snappy, Zstd};

/// The codecs that a client can decompress. Batches with others are sent uncompressed.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Codecs(&'static [Compression]);

impl Codecs {
    /// Takes note of a client's software name. Earlier versions of the request have none.
    pub(crate) fn learn(&mut self, software: &str) {
        const ALL: &[Compression] = &[Gzip, Snappy, Lz4, Zstd];
        self.0 = match software {
            "" => self.0,
            // The other two need native code, which it cannot load without a writable temporary directory.
            "apache-kafka-java" => &[Gzip, Lz4],
            // A build may lack the libraries for the other two.
            "librdkafka" => &[Snappy, Lz4],
            // franz-go calls itself kgo.
            "kgo" | "sarama" => ALL,
            _ if software.starts_with("confluent-kafka-") => ALL,
            _ => &[],
        };
    }

    /// The codecs for a topic whose `compression.type` is `codec`, which may be all that its consumers can load.
    pub(crate) fn within(self, codec: Compression) -> Self {
        let same = self.0.iter().find(|it| **it == codec);
        Self(same.map(std::slice::from_ref).unwrap_or_default())
    }

    pub(crate) fn contains(self, codec: Compression) -> bool {
        self.0.contains(&codec)
    }
}

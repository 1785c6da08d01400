//! Which compressed batches a consumer can be sent. Some clients need further libraries for most codecs.

use pilgrimage_kafka_wire::Compression::{self, Gzip, Lz4, Snappy, Zstd};

use crate::client::Library;

const ALL: &[Compression] = &[Zstd, Lz4, Snappy, Gzip];

/// The codecs that a client can decompress.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Codecs {
    /// Those that its usual installation has. A producer's batch with one of them is sent as it came.
    usual: &'static [Compression],
    /// Those that no installation lacks, the best first. The node compresses with no other, so that it never asks for a
    /// codec that the user has not chosen and may not have.
    built_in: &'static [Compression],
    /// Whether it is taken to have zstd for a topic whose `compression.type` names it.
    follows_topic_to_zstd: bool,
}

/// The codec of a topic's setting.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TopicCodec {
    pub(crate) codec: Compression,
    /// Whether a Kafka client has set it as `compression.type`, with which Kafka would send every consumer this codec.
    /// Our own setting `compression` only says how to store the topic.
    pub(crate) is_named: bool,
}

/// What Java consumers can load besides gzip.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct JavaLibraries {
    /// No consumer has excluded the lz4 library that its client depends on.
    pub(crate) has_lz4: bool,
    /// Each has zstd if its topic's `compression.type` names that.
    pub(crate) has_named_zstd: bool,
}

/// How one topic is sent to one client. The default is uncompressed.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Offer {
    passed: &'static [Compression],
    /// For compressed batches that cannot be sent as they are stored.
    pub(crate) target: Option<Compression>,
}

impl Codecs {
    pub(crate) fn of(library: Library, java: impl FnOnce() -> JavaLibraries) -> Self {
        let java = (library == Library::Java).then(java).unwrap_or_default();
        let (usual, built_in): (&[_], &[_]) = match library {
            // The other two need native code, which it cannot load without a writable temporary directory.
            Library::Java if java.has_lz4 => (&[Gzip, Lz4], &[Lz4, Gzip]),
            Library::Java => (&[Gzip, Lz4], &[Gzip]),
            // A build may lack the libraries for the other two.
            Library::Librdkafka => (&[Snappy, Lz4], &[Lz4]),
            Library::Confluent => (ALL, &[Lz4]),
            Library::FranzGo | Library::Sarama => (ALL, ALL),
            Library::KafkaPython => (&[Gzip], &[Gzip]),
            Library::Unknown => (&[], &[]),
        };
        Self {
            usual,
            built_in,
            follows_topic_to_zstd: java.has_named_zstd,
        }
    }

    /// The offer for a topic with this `compression.type`, which may be all that its consumers can load. With `as_stored`,
    /// the operator vouches that consumers have the codecs of their producers and topics.
    pub(crate) fn offer(self, of_topic: Option<TopicCodec>, as_stored: bool) -> Offer {
        let names_zstd = of_topic.is_some_and(|it| it.is_named && it.codec == Zstd);
        let (usual, certain) = match as_stored {
            true => (ALL, ALL),
            false if names_zstd && self.follows_topic_to_zstd => (ALL, self.built_in),
            false => (self.usual, self.built_in),
        };
        let best = self.built_in.first().copied();
        match of_topic.map(|it| it.codec) {
            None => Offer {
                passed: usual,
                target: best,
            },
            Some(Compression::None) => Offer::default(),
            Some(codec) => Offer {
                passed: usual
                    .iter()
                    .find(|it| **it == codec)
                    .map(std::slice::from_ref)
                    .unwrap_or_default(),
                target: certain.contains(&codec).then_some(codec).or(best),
            },
        }
    }
}

impl Offer {
    /// Whether a batch with this codec can be sent as it is.
    pub(crate) fn passes(self, codec: Compression) -> bool {
        codec == Compression::None || self.passed.contains(&codec) || self.target == Some(codec)
    }
}

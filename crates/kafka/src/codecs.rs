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
}

/// How one topic is sent to one client. The default is uncompressed.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Offer {
    passed: &'static [Compression],
    /// For compressed batches that cannot be sent as they are stored.
    pub(crate) target: Option<Compression>,
}

impl Codecs {
    /// With `java_has_lz4`, no Java consumer has excluded the lz4 library that its client depends on.
    pub(crate) fn of(library: Library, java_has_lz4: impl FnOnce() -> bool) -> Self {
        let (usual, built_in): (&[_], &[_]) = match library {
            // The other two need native code, which it cannot load without a writable temporary directory.
            Library::Java if java_has_lz4() => (&[Gzip, Lz4], &[Lz4, Gzip]),
            Library::Java => (&[Gzip, Lz4], &[Gzip]),
            // A build may lack the libraries for the other two.
            Library::Librdkafka => (&[Snappy, Lz4], &[Lz4]),
            Library::Confluent => (ALL, &[Lz4]),
            Library::FranzGo | Library::Sarama => (ALL, ALL),
            Library::KafkaPython => (&[Gzip], &[Gzip]),
            Library::Unknown => (&[], &[]),
        };
        Self { usual, built_in }
    }

    /// The offer for a topic with this `compression.type`, which may be all that its consumers can load. With `as_stored`,
    /// the operator vouches that consumers have the codecs of their producers and topics.
    pub(crate) fn offer(self, of_topic: Option<Compression>, as_stored: bool) -> Offer {
        let (usual, certain) = match as_stored {
            true => (ALL, ALL),
            false => (self.usual, self.built_in),
        };
        let best = self.built_in.first().copied();
        match of_topic {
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
        self.passed.contains(&codec) || self.target == Some(codec)
    }
}

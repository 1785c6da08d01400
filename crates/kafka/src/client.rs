//! What a consumer can cope with. Kafka's protocol does not say, so it follows from the name that it gives in ApiVersions.

use pilgrimage_kafka_wire::messages::ApiVersionsRequest;

/// The client libraries that the node treats differently.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Library {
    Java,
    /// Any build of librdkafka.
    Librdkafka,
    /// Confluent's packages, which bring a complete build of librdkafka.
    Confluent,
    FranzGo,
    Sarama,
    KafkaPython,
    #[default]
    Unknown,
}

/// The software at the other end of a connection.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Client {
    pub(crate) library: Library,
    /// Its major, minor and patch version; zero for what is not a number.
    version: [u32; 3],
}

impl Client {
    pub(crate) fn learn(&mut self, request: &ApiVersionsRequest) {
        self.library = match request.client_software_name.as_str() {
            // Earlier versions of the request have no name.
            "" => return,
            "apache-kafka-java" => Library::Java,
            "librdkafka" => Library::Librdkafka,
            name if name.starts_with("confluent-kafka-") => Library::Confluent,
            "kgo" => Library::FranzGo,
            "sarama" => Library::Sarama,
            "kafka-python" => Library::KafkaPython,
            _ => Library::Unknown,
        };
        // A binding gives its own version first, as in `1.2.0-rdkafka-2.8.0`.
        let version = request.client_software_version.as_str();
        let version = version.rsplit_once("rdkafka-").map_or(version, |it| it.1);
        let mut numbers = version.trim_start_matches('v').split(['.', '-']);
        self.version = [(); 3].map(|()| numbers.next().and_then(|it| it.parse().ok()).unwrap_or(0));
        // Confluent's Java builds have the version of its platform, whose 7.4 is Kafka 3.4.
        if version.ends_with("-ccs") || version.ends_with("-ce") {
            self.version[0] = self.version[0].saturating_sub(4);
        }
    }

    /// Whether it takes the time of records from their batch if that has the append time. kafka-go does not.
    pub(crate) fn reads_append_time(self) -> bool {
        self.library != Library::Unknown
    }

    /// Whether it returns to the leader when its follower stops, falls behind, loses its replica or has deleted the offset.
    pub(crate) fn returns_from_followers(self) -> bool {
        let since = match self.library {
            Library::Java => [3, 3, 2],
            Library::Librdkafka | Library::Confluent => [2, 1, 1],
            // franz-go waits for a follower that is down. The next two do so if only they cannot reach it, and older Sarama
            // gives the version of its application.
            Library::FranzGo | Library::Sarama | Library::KafkaPython | Library::Unknown => {
                return false;
            }
        };
        since <= self.version
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_versions_return_from_followers() {
        for (name, version, returns) in [
            ("apache-kafka-java", "3.3.2", true),
            ("apache-kafka-java", "3.3.1", false),
            ("apache-kafka-java", "7.4.0-ccs", true),
            ("apache-kafka-java", "6.2.0-ce", false),
            ("apache-kafka-java", "unknown", false),
            ("librdkafka", "v2.10.0-RC1", true),
            ("confluent-kafka-python", "2.3.0-rdkafka-2.0.2", false),
            ("confluent-kafka-javascript", "1.2.0-librdkafka-2.8.0", true),
            ("kgo", "9.0.0", false),
            ("", "", false),
        ] {
            let mut client = Client::default();
            client.learn(&ApiVersionsRequest {
                client_software_name: name.into(),
                client_software_version: version.into(),
            });
            assert_eq!(client.returns_from_followers(), returns, "{name} {version}");
        }
    }
}

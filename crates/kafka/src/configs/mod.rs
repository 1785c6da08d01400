//! Translates between Kafka's configs and our topic settings.

mod overrides;

pub(crate) use overrides::{Overrides, Tolerance, TopicConfigs, topic_codec};

use std::str::FromStr;

use crate::error::Failure;
use pilgrimage_broker::KafkaAddress;
use pilgrimage_core::types::{
    CleanupPolicy, Compression, TimestampType, TopicConfig, TopicPatch, UncleanElection, limits,
};
use pilgrimage_kafka_wire::ErrorCode;

const UNLIMITED: Option<&str> = Some("9223372036854775807");

/// The configs that do not read back from a setting, with their types and, unless Kafka 4 has dropped them, their
/// defaults. Those that are named nowhere else tune Kafka's own storage and replication, and have no effect.
const FURTHER: &[(&str, Kind, Option<&str>)] = &[
    ("compression.gzip.level", Kind::Int, Some("-1")),
    ("compression.lz4.level", Kind::Int, Some("9")),
    ("compression.zstd.level", Kind::Int, Some("3")),
    ("file.delete.delay.ms", Kind::Long, Some("60000")),
    ("flush.messages", Kind::Long, UNLIMITED),
    ("flush.ms", Kind::Long, UNLIMITED),
    (
        "follower.replication.throttled.replicas",
        Kind::List,
        Some(""),
    ),
    ("index.interval.bytes", Kind::Int, Some("4096")),
    (
        "leader.replication.throttled.replicas",
        Kind::List,
        Some(""),
    ),
    // Without a default, which a tool could write back over a limit that was set through HTTP.
    (LOCAL_BYTES, Kind::Long, None),
    (LOCAL_MS, Kind::Long, None),
    (MAX_LAG, Kind::Long, UNLIMITED),
    ("message.downconversion.enable", Kind::Boolean, None),
    ("message.format.version", Kind::String, None),
    (MAX_AFTER, Kind::Long, UNLIMITED),
    (MAX_BEFORE, Kind::Long, UNLIMITED),
    (MAX_DIFFERENCE, Kind::Long, None),
    ("min.cleanable.dirty.ratio", Kind::Double, Some("0.5")),
    ("preallocate", Kind::Boolean, Some("false")),
    (NO_COPY, Kind::Boolean, Some("false")),
    ("remote.log.delete.on.disable", Kind::Boolean, Some("false")),
    ("segment.index.bytes", Kind::Int, Some("10485760")),
    ("segment.jitter.ms", Kind::Long, Some("0")),
];

const MAX_AFTER: &str = "message.timestamp.after.max.ms";
const MAX_BEFORE: &str = "message.timestamp.before.max.ms";
/// The older config for both directions.
const MAX_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const LOCAL_BYTES: &str = "local.retention.bytes";
const LOCAL_MS: &str = "local.retention.ms";
const MIN_INSYNC: &str = "min.insync.replicas";
const NO_COPY: &str = "remote.log.copy.disable";

/// A record can be compacted once its segment is sealed, so this config lowers `segment_ms`.
const MAX_LAG: &str = "max.compaction.lag.ms";

/// Maps to `tiered`. Deleting it changes nothing: Kafka's default is false and ours is true, and tools delete or
/// omit the configs that they do not know.
const REMOTE_STORAGE: &str = "remote.storage.enable";

/// The type of a config's value. Its discriminant is its number on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Boolean = 1,
    String = 2,
    Int = 3,
    Long = 5,
    Double = 6,
    List = 7,
}

/// A config's name, type and value.
pub(crate) type Config = (&'static str, Kind, String);

/// A config's name, an operation of IncrementalAlterConfigs, and its value.
pub(crate) type Edit<'a> = (&'a str, i8, Option<&'a str>);

/// The settings that these configs ask for, of a topic that otherwise has `base`.
pub(crate) fn patch<'a>(
    base: &TopicConfig,
    configs: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
) -> Result<TopicPatch, Failure> {
    let (mut patch, mut max_lag) = (TopicPatch::default(), None);
    for (name, value) in configs {
        let value = value.ok_or_else(|| invalid(name, "needs a value"))?.trim();
        let set = match name {
            MAX_LAG => number::<u64>(value).map(|ms| max_lag = Some(ms)),
            _ => set(&mut patch, name, value),
        };
        set.map_err(|why| invalid(name, why))?;
    }
    // As in Kafka, no more replicas must be in sync than the topic has.
    if let Some(count) = &mut patch.min_insync_replicas {
        *count = base.settings.replication_factor.min(*count);
    }
    let policy = patch.cleanup.unwrap_or(base.cleanup.cleanup);
    if policy != CleanupPolicy::Delete || !patch.tiered.unwrap_or(base.tier.tiered) {
        // As in Kafka, these apply only to records that can leave the disk.
        (patch.local_retention_ms, patch.local_retention_bytes) = (None, None);
    }
    if policy == CleanupPolicy::Compact {
        // Kafka ignores them too, and tools copy them from topic to topic.
        (patch.retention_ms, patch.retention_bytes) = (None, None);
    }
    let segment_ms = patch.segment_ms.unwrap_or(base.settings.segment_ms);
    if let Some(ms) = max_lag.filter(|ms| *ms < segment_ms) {
        patch.segment_ms = Some(ms);
    }
    // Kafka takes any positive time, and our least is 100 ms.
    if let Some(ms @ 1..100) = &mut patch.segment_ms {
        *ms = 100;
    }
    Ok(patch)
}

/// The settings for a new topic with these configs.
///
/// # Errors
/// Why one of them is not supported or out of range.
pub fn topic_settings<'a>(
    configs: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<TopicPatch, String> {
    let (base, configs) = (TopicConfig::default(), configs.into_iter());
    let patch = patch(&base, configs.map(|(name, value)| (name, Some(value))));
    let patch = patch.map_err(|failure| failure.message)?;
    base.of_new_topic(&patch)
        .map_err(|error| error.to_string())?;
    Ok(patch)
}

fn invalid(name: &str, why: &str) -> Failure {
    let why = format!("topic config {name:.100} {why}");
    Failure::new(ErrorCode::INVALID_CONFIG, why)
}

/// The type of a config in [`FURTHER`].
fn kind_of(name: &str) -> Option<Kind> {
    Some(FURTHER.iter().find(|it| it.0 == name)?.1)
}

fn set(patch: &mut TopicPatch, name: &str, value: &str) -> Result<(), &'static str> {
    match name {
        "cleanup.policy" => {
            let policy = value.replace(' ', "").parse();
            patch.cleanup = Some(policy.map_err(|_| "must be delete, compact or compact,delete")?);
        }
        "compression.type" => {
            patch.compression = Some(match value {
                "producer" | "uncompressed" => Compression::Producer,
                "gzip" | "lz4" | "snappy" | "zstd" => Compression::Zstd,
                _ => return Err("must be producer, uncompressed, gzip, lz4, snappy or zstd"),
            });
        }
        "delete.retention.ms" => patch.tombstone_retention_ms = Some(number(value)?),
        "max.message.bytes" => {
            patch.max_record_bytes = Some(limits::RECORD_BYTES_MAX.min(number(value)?))
        }
        "message.timestamp.type" => {
            patch.timestamp_type = Some(match value {
                "CreateTime" => TimestampType::Create,
                "LogAppendTime" => TimestampType::Append,
                _ => return Err("must be CreateTime or LogAppendTime"),
            });
        }
        "min.compaction.lag.ms" => patch.min_compaction_lag_ms = Some(number(value)?),
        MIN_INSYNC => patch.min_insync_replicas = Some(number(value)?),
        "retention.bytes" => patch.retention_bytes = Some(limit(value)?),
        "retention.ms" => patch.retention_ms = Some(limit(value)?),
        "segment.bytes" => patch.segment_bytes = Some(number(value)?),
        "segment.ms" => patch.segment_ms = Some(number(value)?),
        "unclean.leader.election.enable" => {
            patch.unclean_election = Some(match boolean(value)? {
                true => UncleanElection::Aggressive,
                false => UncleanElection::Manual,
            });
        }
        // Either of these two keeps the topic out of the store, whatever the other says.
        REMOTE_STORAGE => patch.tiered = Some(boolean(value)? && patch.tiered != Some(false)),
        NO_COPY => {
            if boolean(value)? {
                patch.tiered = Some(false);
            }
        }
        LOCAL_BYTES => patch.local_retention_bytes = Some(local_limit(value)?),
        LOCAL_MS => patch.local_retention_ms = Some(local_limit(value)?),
        _ => match kind_of(name).ok_or("is not supported")? {
            Kind::Boolean => boolean(value).map(drop)?,
            Kind::Int => number::<i32>(value).map(drop)?,
            Kind::Long if number::<i64>(value)? < 0 => return Err("must not be negative"),
            Kind::Double if !value.parse().is_ok_and(|it: f64| (0.0..=1.0).contains(&it)) => {
                return Err("must be between 0 and 1");
            }
            Kind::Long | Kind::Double | Kind::String | Kind::List => {}
        },
    }
    Ok(())
}

fn boolean(value: &str) -> Result<bool, &'static str> {
    let parsed = value.to_ascii_lowercase().parse();
    parsed.map_err(|_| "must be true or false")
}

fn number<T: FromStr>(value: &str) -> Result<T, &'static str> {
    value
        .parse()
        .map_err(|_| "is not a whole number within its range")
}

/// A retention limit: negative is none, and ours start at 1.
fn limit(value: &str) -> Result<Option<u64>, &'static str> {
    Ok(u64::try_from(number::<i64>(value)?)
        .ok()
        .map(|limit| limit.max(1)))
}

/// A limit of the disk. -1 is none, and -2 leaves it to retention, which comes to the same.
fn local_limit(value: &str) -> Result<Option<u64>, &'static str> {
    match number::<i64>(value)? {
        ..-2 => Err("must be at least -2"),
        limit => Ok(limit.try_into().ok()),
    }
}

fn unlimited_as_negative(limit: Option<u64>) -> String {
    limit.map_or_else(|| "-1".into(), |limit| limit.to_string())
}

/// A topic's configs, always the same ones in the same order.
pub(crate) fn of_topic(config: &TopicConfig) -> Vec<Config> {
    let (settings, cleanup) = (&config.settings, &config.cleanup);
    let compression = match settings.compression {
        Compression::Producer => "producer",
        Compression::Zstd => "zstd",
    };
    let timestamp_type = match settings.timestamp_type {
        TimestampType::Create => "CreateTime",
        TimestampType::Append => "LogAppendTime",
    };
    let is_unclean = settings.unclean_election != UncleanElection::Manual;
    // Clients parse it as a 32-bit number, which our greatest value exceeds by one.
    let segment_bytes = i32::try_from(settings.segment_bytes).unwrap_or(i32::MAX);
    vec![
        ("cleanup.policy", Kind::List, cleanup.cleanup.to_string()),
        ("compression.type", Kind::String, compression.into()),
        (
            "delete.retention.ms",
            Kind::Long,
            cleanup.tombstone_retention_ms.to_string(),
        ),
        (
            "max.message.bytes",
            Kind::Int,
            settings.max_record_bytes.to_string(),
        ),
        (
            "message.timestamp.type",
            Kind::String,
            timestamp_type.into(),
        ),
        (
            "min.compaction.lag.ms",
            Kind::Long,
            cleanup.min_compaction_lag_ms.to_string(),
        ),
        (
            "min.insync.replicas",
            Kind::Int,
            settings.min_insync_replicas.to_string(),
        ),
        (
            "retention.bytes",
            Kind::Long,
            unlimited_as_negative(settings.retention_bytes),
        ),
        (
            "retention.ms",
            Kind::Long,
            unlimited_as_negative(settings.retention_ms),
        ),
        ("segment.bytes", Kind::Int, segment_bytes.to_string()),
        ("segment.ms", Kind::Long, settings.segment_ms.to_string()),
        (
            "unclean.leader.election.enable",
            Kind::Boolean,
            is_unclean.to_string(),
        ),
    ]
}

/// A broker's configs, given its defaults for new topics.
pub(crate) fn of_broker(defaults: &TopicConfig, auto_create: bool) -> Vec<Config> {
    let settings = &defaults.settings;
    vec![
        (
            "auto.create.topics.enable",
            Kind::Boolean,
            auto_create.to_string(),
        ),
        (
            "default.replication.factor",
            Kind::Int,
            settings.replication_factor.to_string(),
        ),
        ("delete.topic.enable", Kind::Boolean, true.to_string()),
        (
            "log.cleanup.policy",
            Kind::List,
            defaults.cleanup.cleanup.to_string(),
        ),
        (
            "log.retention.bytes",
            Kind::Long,
            unlimited_as_negative(settings.retention_bytes),
        ),
        (
            "log.retention.ms",
            Kind::Long,
            unlimited_as_negative(settings.retention_ms),
        ),
        (
            "message.max.bytes",
            Kind::Int,
            settings.max_record_bytes.to_string(),
        ),
        (
            "min.insync.replicas",
            Kind::Int,
            settings.min_insync_replicas.to_string(),
        ),
        ("num.partitions", Kind::Int, settings.partitions.to_string()),
    ]
}

/// The config that says how to reach a broker.
pub(crate) fn of_listener(address: &KafkaAddress, has_login: bool, has_tls: bool) -> Config {
    let login = if has_login { "SASL_" } else { "" };
    let transport = if has_tls { "SSL" } else { "PLAINTEXT" };
    let listener = format!("{login}{transport}://{address}");
    ("advertised.listeners", Kind::String, listener)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_kafka_wire::messages::IncrementalAlterConfigsRequestConfig as Operation;

    fn created(configs: &[(&str, &str)]) -> Result<Vec<(&'static str, String)>, Failure> {
        let given = configs.iter().map(|(name, value)| (*name, Some(*value)));
        let patch = patch(&TopicConfig::default(), given)?;
        let described = of_topic(&TopicConfig::default().of_new_topic(&patch)?);
        Ok(described
            .into_iter()
            .map(|(name, _, value)| (name, value))
            .collect())
    }

    #[test]
    fn every_described_config_can_be_set_and_reads_back() {
        let configs = [
            ("cleanup.policy", "compact,delete"),
            ("compression.type", "zstd"),
            ("delete.retention.ms", "1"),
            ("max.message.bytes", "2"),
            ("message.timestamp.type", "LogAppendTime"),
            ("min.compaction.lag.ms", "3"),
            ("min.insync.replicas", "1"),
            ("retention.bytes", "4"),
            ("retention.ms", "-1"),
            ("segment.bytes", "5000"),
            ("segment.ms", "600"),
            ("unclean.leader.election.enable", "true"),
        ];
        let expected = configs.map(|(name, value)| (name, value.to_owned()));
        assert_eq!(created(&configs), Ok(expected.to_vec()));
    }

    #[test]
    fn retention_of_a_compacted_topic_and_tuning_have_no_effect() {
        let compact = ("cleanup.policy", "compact");
        let more = [
            ("retention.ms", "5"),
            ("min.cleanable.dirty.ratio", "0.1"),
            ("remote.log.copy.disable", "false"),
            ("local.retention.ms", "-2"),
            ("max.compaction.lag.ms", "9223372036854775807"),
            compact,
        ];
        assert_eq!(created(&more).unwrap(), created(&[compact]).unwrap());
    }

    #[test]
    fn a_compaction_lag_only_shortens_segments() {
        for (lag, segment_ms) in [("500", "500"), ("5000", "1000")] {
            assert_eq!(
                created(&[(MAX_LAG, lag), ("segment.ms", "1000")]),
                created(&[("segment.ms", segment_ms)])
            );
        }
    }

    #[test]
    fn edits_name_only_the_settings_that_they_change() {
        let (defaults, mut current) = (TopicConfig::default(), TopicConfig::default());
        current.settings.segment_ms = 500;
        current.settings.segment_bytes = 2 << 30;
        let topic = TopicConfigs::new(current, &defaults, None, None);
        let json = |edits: &[Edit<'_>]| {
            let (patch, _) = topic.edited(edits).map_err(|it| it.message)?;
            Ok::<_, String>(serde_json::to_string(&patch).unwrap())
        };
        let policy = |operation, value| ("cleanup.policy", operation, Some(value));
        let delete = |name| (name, Operation::DELETE, None);
        for (edits, expected) in [
            (
                vec![
                    delete("min.insync.replicas"),
                    delete("remote.storage.enable"),
                ],
                Ok("{}"),
            ),
            (vec![delete("segment.ms")], Ok(r#"{"segment_ms":86400000}"#)),
            (
                vec![policy(Operation::APPEND, "compact")],
                Ok(r#"{"cleanup":"compact,delete"}"#),
            ),
            (
                vec![
                    policy(Operation::SET, "compact"),
                    ("retention.ms", Operation::SET, Some("5")),
                ],
                Ok(r#"{"cleanup":"compact"}"#),
            ),
            (
                topic.replacing([("segment.bytes", Some("2147483647"))].into_iter()),
                Ok(r#"{"segment_ms":86400000}"#),
            ),
            (
                vec![policy(Operation::SUBTRACT, "delete")],
                Err("topic config cleanup.policy must be delete, compact or compact,delete"),
            ),
            (
                vec![("segment.ms", Operation::APPEND, Some("1"))],
                Err("topic config segment.ms cannot be changed by this operation"),
            ),
        ] {
            assert_eq!(json(&edits).as_deref().map_err(String::as_str), expected);
        }
    }

    #[test]
    fn a_listener_is_named_by_its_security_protocol() {
        let (host, port) = ("::1".into(), 9092);
        let address = KafkaAddress { host, port };
        assert_eq!(of_listener(&address, true, true).2, "SASL_SSL://[::1]:9092");
        assert_eq!(
            of_listener(&address, false, false).2,
            "PLAINTEXT://[::1]:9092"
        );
    }

    #[test]
    fn a_bad_config_is_named() {
        for (config, message) in [
            (
                ("retention.hours", "1"),
                "topic config retention.hours is not supported",
            ),
            (
                ("min.cleanable.dirty.ratio", "2"),
                "topic config min.cleanable.dirty.ratio must be between 0 and 1",
            ),
            (
                ("retention.ms", "1h"),
                "topic config retention.ms is not a whole number within its range",
            ),
            (
                ("segment.ms", "0"),
                "segment_ms must be between 100 and 9223372036854775807, not 0",
            ),
        ] {
            assert_eq!(
                created(&[config]),
                Err(Failure::new(ErrorCode::INVALID_CONFIG, message))
            );
        }
    }
}

//! Turns the effective configs of a Kafka topic into the settings of its mirror.

use std::collections::BTreeMap;
use std::time::Duration;

use pilgrimage_core::types::{CleanupPolicy, CleanupSettings, TopicPatch, limits};
use pilgrimage_kafka::topic_settings;
use pilgrimage_kafka_client::Config;

const POLICY: &str = "cleanup.policy";
const RETENTION_BYTES: &str = "retention.bytes";
const RETENTION_MS: &str = "retention.ms";
const FOREVER: &str = "9223372036854775807";
/// These decide which records a mirror keeps. Each has the value that keeps the most, for one without an equivalent.
const KEEPING: [(&str, &str); 5] = [
    (POLICY, "delete"),
    (RETENTION_BYTES, "-1"),
    (RETENTION_MS, "-1"),
    ("delete.retention.ms", FOREVER),
    ("min.compaction.lag.ms", FOREVER),
];
/// The starts of the configs that describe Kafka's brokers and disks more than the topic.
const OF_CLUSTER: [&str; 6] = [
    "min.insync.",
    "unclean.",
    "remote.",
    "local.",
    "leader.",
    "follower.",
];

/// The settings of a mirror.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Translated {
    pub(crate) settings: TopicPatch,
    /// The configs that are not Kafka's defaults.
    pub(crate) kafka_configs: BTreeMap<String, String>,
    /// How the mirror differs from its origin, a sentence each.
    pub(crate) notes: Vec<String>,
}

impl Translated {
    /// Names a setting with which a mirror removes records that its origin keeps. Either side may have changed since
    /// the mirror was created.
    pub(crate) fn kept_longer_than(
        &self,
        cleanup: CleanupPolicy,
        (retention_ms, retention_bytes): (Option<u64>, Option<u64>),
    ) -> Option<&'static str> {
        let (origin, settings) = (self.settings.cleanup?, &self.settings);
        // The patch of a topic that is only compacted has no retention.
        let is_lower = |here: Option<u64>, there: Option<Option<u64>>| {
            here.is_some_and(|here| there.flatten().is_none_or(|there| here < there))
        };
        [
            (cleanup.compacts() && !origin.compacts(), "cleanup"),
            (
                is_lower(retention_ms, settings.retention_ms),
                "retention_ms",
            ),
            (
                is_lower(retention_bytes, settings.retention_bytes),
                "retention_bytes",
            ),
        ]
        .into_iter()
        .find_map(|(differs, name)| differs.then_some(name))
    }

    /// None unless the topic is compacted.
    pub(crate) fn tombstone_retention(&self) -> Option<Duration> {
        let cleanup = CleanupSettings::default()
            .with(&self.settings.cleanup_patch())
            .ok();
        let compacted = cleanup.filter(|it| it.cleanup.compacts())?;
        Some(Duration::from_millis(compacted.tombstone_retention_ms))
    }
}

/// The policy in our spelling, since Kafka takes any list. None if it removes nothing, as an empty one does.
fn policy(value: &str) -> Option<&'static str> {
    let has = |word| value.split(',').any(|it| it.trim() == word);
    match (has("compact"), has("delete")) {
        (true, true) => Some("compact,delete"),
        (true, false) => Some("compact"),
        (false, true) => Some("delete"),
        (false, false) => None,
    }
}

/// No config stops a copy: one without an equivalent gets a note, and the mirror then keeps at least what Kafka keeps.
pub(crate) fn translate(configs: &[Config]) -> Translated {
    let (mut values, mut notes) = (BTreeMap::<&str, String>::new(), Vec::new());
    let keeps_all = (configs.iter()).any(|it| it.name == POLICY && policy(&it.value).is_none());
    let mut settings = TopicPatch::default();
    // Some configs are valid only together, so each is tried with those before it.
    let mut take = |values: &mut BTreeMap<_, String>, name, value: &str| {
        let others = values.iter().filter(|it| *it.0 != name);
        settings = topic_settings(
            others
                .map(|(name, value)| (*name, value.as_str()))
                .chain([(name, value)]),
        )?;
        values.insert(name, value.to_owned());
        Ok::<_, String>(())
    };
    let most_of = |name: &str| KEEPING.iter().find(|it| it.0 == name).map(|it| it.1);
    let mut ordered = Vec::from_iter(configs);
    ordered.sort_by_key(|it| most_of(&it.name).is_none());
    for config in ordered {
        let name = config.name.as_str();
        let value = match name {
            POLICY => policy(&config.value).unwrap_or("delete"),
            RETENTION_MS | RETENTION_BYTES if keeps_all => "-1",
            // That is how Redpanda keeps tombstones for good.
            "delete.retention.ms" if config.value.starts_with('-') => FOREVER,
            _ => config.value.as_str(),
        };
        let taken = match OF_CLUSTER.iter().any(|start| name.starts_with(start)) {
            true => Err("replication and tiering follow this cluster's defaults".into()),
            false => take(&mut values, name, value),
        };
        match (taken, most_of(name)) {
            (Err(why), Some(most)) if take(&mut values, name, most).is_ok() => {
                notes.push(format!("{name}={value} becomes {most}: {why}"));
            }
            (Err(why), _) if config.is_set_on_topic => {
                notes.push(format!("{name}={value} is not copied: {why}"));
            }
            _ => {}
        }
    }
    let number = |name| values.get(name)?.trim().parse::<u64>().ok();
    let max = limits::RECORD_BYTES_MAX;
    if Some(max.into()) < number("max.message.bytes") {
        notes.push(format!(
            "a record of more than {max} bytes would stop its partition, unless you use --skip-unstorable"
        ));
    }
    // Kafka's own, which our bounds may have kept from being copied.
    let segment = configs.iter().find(|it| it.name == "segment.bytes");
    let segment_bytes = segment.and_then(|it| it.value.trim().parse::<u64>().ok());
    // Kafka deletes only whole segments, so it keeps up to one more than its limit, and we keep much less beyond ours.
    let deletes = values.get(POLICY).is_none_or(|it| it.contains("delete"));
    let limit = number(RETENTION_BYTES).filter(|_| deletes);
    if let Some((limit, segment)) = limit.zip(segment_bytes) {
        let most = limit.saturating_add(segment).min(i64::MAX.cast_unsigned());
        if take(&mut values, RETENTION_BYTES, &most.to_string()).is_ok() {
            notes.push(format!(
                "retention.bytes becomes {most}, because Kafka keeps up to segment.bytes more than its {limit}"
            ));
        }
    }
    let changed = configs.iter().filter(|it| !it.is_default);
    let kafka_configs = changed.filter_map(|it| Some((it.name.clone(), values.remove(&*it.name)?)));
    Translated {
        kafka_configs: kafka_configs.collect(),
        settings,
        notes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translated(defaults: &[(&str, &str)], set: &[(&str, &str)]) -> Translated {
        let defaults = defaults.iter().map(|it| (it, false));
        let all = defaults.chain(set.iter().map(|it| (it, true)));
        let configs = all.map(|((name, value), is_set)| Config {
            name: (*name).into(),
            value: (*value).into(),
            is_set_on_topic: is_set,
            is_default: !is_set,
        });
        translate(&Vec::from_iter(configs))
    }

    #[test]
    fn a_mirror_keeps_at_least_what_kafka_keeps() {
        let defaults = [("retention.ms", "-1"), ("segment.bytes", "5000")];
        let found = translated(&defaults, &[("retention.bytes", "100")]);
        let settings = &found.settings;
        assert_eq!(
            (settings.retention_ms, settings.retention_bytes),
            (Some(None), Some(Some(5100)))
        );
        assert_eq!((found.notes.len(), found.tombstone_retention()), (1, None));
        assert_eq!(Vec::from_iter(found.kafka_configs.values()), ["5100"]);

        let found = translated(&[("retention.ms", "5")], &[("cleanup.policy", "")]);
        assert_eq!(found.settings.retention_ms, Some(None));
    }

    #[test]
    fn a_config_without_an_equivalent_keeps_the_most() {
        let found = translated(&[("retention.ms", "5")], &[("cleanup.policy", "none")]);
        assert_eq!(found.settings.retention_ms, Some(None));
        let odd = [
            ("cleanup.policy", "delete, compact,compact"),
            ("delete.retention.ms", "-1"),
            ("message.format.version", "0.10.2"),
            ("retention.ms", "infinite"),
        ];
        let found = translated(&odd, &[]);
        let forever = Duration::from_millis(i64::MAX as u64);
        assert_eq!(found.tombstone_retention(), Some(forever));
        assert_eq!(
            (found.settings.retention_ms, found.notes.len()),
            (Some(None), 1)
        );
    }

    #[test]
    fn a_mirror_that_keeps_less_than_its_origin_is_noticed() {
        let origin = |policy| {
            let configs = [
                ("cleanup.policy", policy),
                ("retention.ms", "9"),
                ("retention.bytes", "-1"),
            ];
            translated(&configs, &[])
        };
        let (delete, compact) = (CleanupPolicy::Delete, CleanupPolicy::Compact);
        for (policy, here, expected) in [
            ("delete", (delete, (Some(9), None)), None),
            ("delete", (delete, (None, None)), None),
            ("delete", (delete, (Some(8), None)), Some("retention_ms")),
            ("delete", (delete, (None, Some(1))), Some("retention_bytes")),
            ("delete", (compact, (None, None)), Some("cleanup")),
            ("compact", (compact, (None, None)), None),
            ("compact", (delete, (Some(9), None)), Some("retention_ms")),
        ] {
            assert_eq!(origin(policy).kept_longer_than(here.0, here.1), expected);
        }
    }

    #[test]
    fn only_what_is_set_on_the_topic_is_reported_as_not_copied() {
        let defaults = [("vendor.a", "1"), ("remote.storage.enable", "false")];
        let set = [("vendor.b", "1"), ("min.insync.replicas", "1")];
        let found = translated(&defaults, &set);
        assert_eq!(found.settings, TopicPatch::default());
        let names = found.notes.iter().map(|it| it.split('=').next().unwrap());
        assert_eq!(Vec::from_iter(names), ["vendor.b", "min.insync.replicas"]);
    }
}

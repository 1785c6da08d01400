//! The configs that are set on a topic, in the words of the client that set them.
//!
//! The topic's settings alone cannot say which were set, and some configs map to no setting or to an approximation. So
//! the configs are stored too. The settings remain the authority: a stored config counts only while they agree with it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{
    Config, Edit, FURTHER, Kind, LOCAL_BYTES, LOCAL_MS, MAX_AFTER, MAX_BEFORE, MAX_DIFFERENCE,
    MAX_LAG, MIN_INSYNC, NO_COPY, REMOTE_STORAGE, invalid, kind_of, of_topic, patch,
};
use crate::codecs::TopicCodec;
use crate::error::Failure;
use crate::limits::CONFIG_BYTES;
use pilgrimage_core::types::{Compression, Timestamp, TopicConfig, TopicPatch};
use pilgrimage_kafka_wire::messages::IncrementalAlterConfigsRequestConfig as Operation;
use pilgrimage_kafka_wire::{Compression as Codec, ErrorCode};

const CODEC: &str = "compression.type";

/// Values by config name. They are stored as a JSON object.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Overrides(BTreeMap<String, String>);

impl Overrides {
    pub(crate) fn of<'a>(configs: impl Iterator<Item = (&'a str, Option<&'a str>)>) -> Self {
        let given = configs.filter_map(|(name, value)| Some((name.into(), value?.trim().into())));
        Self(given.collect())
    }

    fn decode(stored: Option<Arc<str>>) -> Self {
        let decoded = stored.and_then(|json| serde_json::from_str(&json).ok());
        Self(decoded.unwrap_or_default())
    }

    pub(crate) fn encode(&self) -> Option<Arc<str>> {
        let json = serde_json::to_string(&self.0).ok();
        json.filter(|_| !self.0.is_empty()).map(Arc::from)
    }

    /// `latest` with the changes that lead from `before` to these, so that concurrent edits of other configs survive.
    pub(crate) fn merged(&self, before: &Self, latest: Option<Arc<str>>) -> Self {
        let Self(mut merged) = Self::decode(latest);
        merged.retain(|name, _| self.0.contains_key(name) || !before.0.contains_key(name));
        let all = self.0.clone().into_iter();
        merged.extend(all.filter(|(name, value)| before.0.get(name) != Some(value)));
        Self(merged)
    }

    /// Refuses too much text.
    pub(crate) fn validate(&self) -> Result<(), Failure> {
        let mut bytes = 0;
        for (name, value) in &self.0 {
            bytes += value.len();
            if CONFIG_BYTES < bytes {
                return Err(invalid(
                    name,
                    &format!("exceeds the {CONFIG_BYTES} bytes for all values"),
                ));
            }
        }
        Ok(())
    }

    fn names_zstd(&self) -> bool {
        self.0.get(CODEC).is_some_and(|it| it == "zstd")
    }

    fn pairs(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        self.0
            .iter()
            .map(|(name, value)| (name.as_str(), Some(value.as_str())))
    }
}

/// The codec of a topic's `compression.type`, as clients see it described. None for `producer`.
pub(crate) fn topic_codec(setting: Compression, stored: Option<Arc<str>>) -> Option<TopicCodec> {
    let Overrides(set) = Overrides::decode(stored.filter(|it| it.contains(CODEC)));
    let (codec, is_named) = match (setting, set.get(CODEC).map(String::as_str)) {
        (Compression::Producer, Some("uncompressed")) => (Codec::None, true),
        (Compression::Producer, _) => return None,
        (Compression::Zstd, Some("gzip")) => (Codec::Gzip, true),
        (Compression::Zstd, Some("snappy")) => (Codec::Snappy, true),
        (Compression::Zstd, Some("lz4")) => (Codec::Lz4, true),
        (Compression::Zstd, name) => (Codec::Zstd, name == Some("zstd")),
    };
    Some(TopicCodec { codec, is_named })
}

/// How many milliseconds a record's timestamp may lie before and after its arrival.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Tolerance {
    before: Option<i64>,
    after: Option<i64>,
}

impl Tolerance {
    pub(crate) fn of(stored: Option<Arc<str>>) -> Self {
        // This runs for every batch, and few topics have such a config.
        let Overrides(set) = Overrides::decode(stored.filter(|it| it.contains(".max.ms")));
        let limit = |name: &str| set.get(name).or(set.get(MAX_DIFFERENCE))?.parse().ok();
        Self {
            before: limit(MAX_BEFORE),
            after: limit(MAX_AFTER),
        }
    }

    pub(crate) fn allows(self, time: Timestamp, now: Timestamp) -> bool {
        self.before
            .is_none_or(|max| now.0.saturating_sub(time.0) <= max)
            && self
                .after
                .is_none_or(|max| time.0.saturating_sub(now.0) <= max)
    }
}

/// The configs of one topic.
pub(crate) struct TopicConfigs {
    pub(crate) current: TopicConfig,
    pub(crate) stored: Overrides,
    defaults: Vec<Config>,
    /// The stored configs that still hold, and the settings that were changed in another way.
    overrides: Overrides,
    tiered: Option<bool>,
}

impl TopicConfigs {
    /// `tiered` is none if there is no object store and the topic is not kept out of a later one.
    pub(crate) fn new(
        current: TopicConfig,
        defaults: &TopicConfig,
        tiered: Option<bool>,
        stored: Option<Arc<str>>,
    ) -> Self {
        let replicas = TopicPatch {
            replication_factor: Some(current.settings.replication_factor),
            ..TopicPatch::default()
        };
        let mut topic = Self {
            defaults: of_topic(
                defaults
                    .of_new_topic(&replicas)
                    .as_ref()
                    .unwrap_or(defaults),
            ),
            current,
            stored: Overrides::decode(stored),
            overrides: Overrides::default(),
            tiered,
        };
        topic.overrides = topic.find_overrides();
        topic
    }

    fn find_overrides(&self) -> Overrides {
        let actual = of_topic(&self.current);
        let hold = |configs: &[(&str, Option<&str>)]| {
            patch(&self.current, configs.iter().copied()).is_ok_and(|patch| {
                let (wanted, tier) = (patch.tier_patch(), self.current.tier);
                wanted.tiered.is_none_or(|it| Some(it) == self.tiered)
                    && wanted
                        .local_retention_ms
                        .is_none_or(|it| it == tier.local_retention_ms)
                    && wanted
                        .local_retention_bytes
                        .is_none_or(|it| it == tier.local_retention_bytes)
                    && self
                        .current
                        .with(&patch)
                        .is_ok_and(|it| of_topic(&it) == actual)
            })
        };
        // These two overrule another config, which is therefore tested together with them.
        let overruling = self
            .stored
            .pairs()
            .filter(|it| [MAX_LAG, NO_COPY].contains(&it.0) && hold(&[*it]));
        let overruling: Vec<_> = overruling.collect();
        let mut found = Overrides::of(
            self.stored
                .pairs()
                .filter(|it| hold(&[&overruling[..], &[*it]].concat())),
        );

        let is_kept_out = patch(&self.current, found.pairs()).is_ok_and(|it| it.tiered.is_some());
        let was_deleted = self
            .stored
            .0
            .get(REMOTE_STORAGE)
            .is_some_and(String::is_empty);
        if self.tiered == Some(false) && !is_kept_out && !was_deleted {
            found.0.insert(REMOTE_STORAGE.into(), false.to_string());
        }
        let implied = self.implied_by(&found).unwrap_or_default();
        for (name, _, value) in actual.iter().filter(|it| !implied.contains(it)) {
            found
                .0
                .entry((*name).into())
                .or_insert_with(|| value.clone());
        }
        found
    }

    /// The settings, as configs, that the topic would have with these overrides.
    fn implied_by(&self, overrides: &Overrides) -> Result<Vec<Config>, Failure> {
        let patch = patch(
            &self.current,
            pairs(&self.defaults).chain(overrides.pairs()),
        )?;
        Ok(of_topic(&self.current.with(&patch)?))
    }

    /// All configs by name, and whether each is set on the topic.
    pub(crate) fn described(&self) -> Vec<(Config, bool)> {
        // Without a store the default is not listed: a tool that wrote it back would keep the topic out of a later one.
        let tiered = self.tiered.map(|it| if it { "true" } else { "false" });
        let mapped = self
            .defaults
            .iter()
            .map(|(name, kind, value)| (*name, *kind, Some(value.as_str())));
        let all =
            mapped
                .chain(FURTHER.iter().copied())
                .chain([(REMOTE_STORAGE, Kind::Boolean, tiered)]);
        let all = all.filter_map(|(name, kind, default)| {
            let own = self.overrides.0.get(name).map(String::as_str);
            Some(((name, kind, own.or(default)?.to_owned()), own.is_some()))
        });
        let mut all: Vec<_> = all.collect();
        all.sort_by_key(|((name, ..), _)| *name);
        all
    }

    /// The edits that give the topic these configs, and the defaults for all others.
    pub(crate) fn replacing<'a>(
        &'a self,
        configs: impl Iterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Vec<Edit<'a>> {
        let deletions = self
            .overrides
            .pairs()
            .map(|(name, _)| (name, Operation::DELETE, None));
        // A null value stands for the default.
        let given = configs.filter(|(_, value)| value.is_some());
        deletions
            .chain(given.map(|(name, value)| (name, Operation::SET, value)))
            .collect()
    }

    /// The patch for these edits, and the overrides after them. The patch names only what changes: some of our values
    /// read back as others, and naming `min_insync_replicas` ends automatic replication.
    pub(crate) fn edited(&self, edits: &[Edit<'_>]) -> Result<(TopicPatch, Overrides), Failure> {
        let mut new = self.overrides.clone();
        for &(name, operation, value) in edits {
            let is_list = name == "cleanup.policy" || kind_of(name) == Some(Kind::List);
            match (operation, value) {
                // MirrorMaker deletes every config that has its default at the source, also those that no topic has here.
                (Operation::DELETE, _) => new.0.remove(name),
                (_, None) => {
                    return Err(Failure {
                        code: ErrorCode::INVALID_REQUEST,
                        ..invalid(name, "needs a value")
                    });
                }
                (Operation::SET, Some(value)) => new.0.insert(name.into(), value.trim().into()),
                (Operation::APPEND | Operation::SUBTRACT, Some(value)) if is_list => {
                    let mut all = self.overrides.pairs().chain(pairs(&self.defaults));
                    let old = all.find(|it| it.0 == name).and_then(|it| it.1);
                    new.0.insert(
                        name.into(),
                        edited_list(old.unwrap_or_default(), operation, value),
                    )
                }
                _ => return Err(invalid(name, "cannot be changed by this operation")),
            };
        }
        let (old, mut changed) = (of_topic(&self.current), self.implied_by(&new)?);
        changed.retain(|it| !old.contains(it));
        let mut changes = patch(&self.current, pairs(&changed))?;
        let set = edits.iter().filter(|it| it.1 == Operation::SET);
        changes.tiered = patch(&self.current, set.map(|it| (it.0, it.2)))?.tiered;
        self.patch_local_limits(&new, &mut changes)?;
        if self.only_implies_zstd(edits) && new.names_zstd() {
            new.0.remove(CODEC);
        }
        if self.tiered == Some(false) {
            // The topic stays out of the store without the config. An empty value records that it is no longer set.
            new.0.entry(REMOTE_STORAGE.into()).or_default();
        }
        Ok((changes, new))
    }

    /// Whether zstd is only the HTTP setting, and these edits at most write it back with all other configs. It must then not
    /// be stored, because Java consumers would be sent it.
    fn only_implies_zstd(&self, edits: &[Edit<'_>]) -> bool {
        let has = |operation| edits.iter().any(|it| (it.0, it.1) == (CODEC, operation));
        let is_chosen = has(Operation::SET) && !has(Operation::DELETE);
        self.overrides.names_zstd() && !self.stored.names_zstd() && !is_chosen
    }

    /// Adds the limits of the disk that `new` sets or drops. Those that were set in another way stay.
    fn patch_local_limits(&self, new: &Overrides, changes: &mut TopicPatch) -> Result<(), Failure> {
        let mut after = self.current.with(changes)?;
        after.tier.tiered = changes.tiered.unwrap_or(after.tier.tiered);
        let limits = new
            .pairs()
            .filter(|it| [LOCAL_MS, LOCAL_BYTES].contains(&it.0));
        let (wanted, tier) = (patch(&after, limits)?.tier_patch(), self.current.tier);
        let change = |name: &str, wanted: Option<Option<u64>>, current| {
            let removal = self.overrides.0.contains_key(name).then_some(None);
            wanted.or(removal).filter(|it| *it != current)
        };
        changes.local_retention_ms =
            change(LOCAL_MS, wanted.local_retention_ms, tier.local_retention_ms);
        changes.local_retention_bytes = change(
            LOCAL_BYTES,
            wanted.local_retention_bytes,
            tier.local_retention_bytes,
        );
        Ok(())
    }

    /// The patch for another replication factor, after which `min.insync.replicas` is still what was set, or the default.
    pub(crate) fn with_factor(
        &self,
        defaults: &TopicConfig,
        factor: u32,
    ) -> Result<TopicPatch, Failure> {
        let mut changes = TopicPatch {
            replication_factor: Some(factor),
            ..TopicPatch::default()
        };
        let usual = defaults.of_new_topic(&changes)?;
        let own = patch(
            &usual,
            self.overrides.pairs().filter(|it| it.0 == MIN_INSYNC),
        )?;
        let minimum = own.min_insync_replicas;
        changes.min_insync_replicas = minimum.or(Some(usual.settings.min_insync_replicas));
        Ok(changes)
    }
}

fn pairs(configs: &[Config]) -> impl Iterator<Item = (&str, Option<&str>)> {
    configs
        .iter()
        .map(|(name, _, value)| (*name, Some(value.as_str())))
}

/// A comma-separated list with items appended or subtracted.
fn edited_list(old: &str, operation: i8, items: &str) -> String {
    let items = items.split(',').map(str::trim);
    let mut skipped = BTreeSet::from([""]);
    if operation == Operation::SUBTRACT {
        skipped.extend(items.clone());
    }
    let all = old.split(',').map(str::trim).chain(items);
    Vec::from_iter(all.filter(|item| skipped.insert(item))).join(",")
}

//! The settings of the object store.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::NodeConfigError::{self, Invalid, Requires};
use super::NodeOptions;
use pilgrimage_broker::{ObjectStoreOptions, ObjectStoreUrl};
use pilgrimage_core::types::memory::MemoryPlan;

const UPLOAD_INTERVAL: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(86_400);
/// One block of an object.
const MIN_CACHE_BYTES: u64 = 1 << 20;

pub(super) fn options(
    given: &NodeOptions,
    memory: MemoryPlan,
) -> Result<Option<ObjectStoreOptions>, NodeConfigError> {
    let restore = given.restore == Some(true);
    let accept_data_loss = given.accept_data_loss == Some(true);
    let Some(url) = &given.object_store else {
        let dependent = [
            ("restore", restore),
            ("accept_data_loss", accept_data_loss),
            ("reclaim_generation", given.reclaim_generation.is_some()),
            ("upload_interval", given.upload_interval.is_some()),
            (
                "object_store_cache_bytes",
                given.object_store_cache_bytes.is_some(),
            ),
        ];
        return match dependent.iter().find(|(_, is_set)| *is_set) {
            Some((setting, _)) => Err(Requires(setting, "object_store")),
            None => Ok(None),
        };
    };
    let invalid = |setting, why| Invalid { setting, why };
    let url = url.parse::<ObjectStoreUrl>();
    let url = url.map_err(|error| invalid("object_store", format!("is not valid: {error}")))?;
    let mut options = ObjectStoreOptions::new(url);
    options.restore = restore;
    options.accept_data_loss = accept_data_loss;
    options.cache_bytes = memory.cache(options.cache_bytes as usize) as u64;
    options.reclaim_generation = given.reclaim_generation;
    if let Some(interval) = given.upload_interval {
        if !UPLOAD_INTERVAL.contains(&interval) {
            let why = format!("must be between 1s and 1d, and is {interval:?}");
            return Err(invalid("upload_interval", why));
        }
        options.upload_interval = interval;
    }
    if let Some(bytes) = given.object_store_cache_bytes {
        if bytes < MIN_CACHE_BYTES {
            let why = format!("must be at least 1MiB, and is {bytes}");
            return Err(invalid("object_store_cache_bytes", why));
        }
        if let Some(limit) = memory.limit().filter(|limit| limit / 2 < bytes) {
            let why = format!("must be at most half of memory_limit ({limit}), and is {bytes}");
            return Err(invalid("object_store_cache_bytes", why));
        }
        options.cache_bytes = bytes;
    }
    Ok(Some(options))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::NodeConfig;

    const STORE: &str = "object_store = 'file:///bucket'";

    fn load(file: &str) -> Result<Option<ObjectStoreOptions>, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pilgrimage.toml");
        std::fs::write(&path, file).unwrap();
        let config = NodeConfig::load(NodeOptions::default(), Some(&path));
        Ok(config.map_err(|error| error.to_string())?.object_store)
    }

    #[test]
    fn the_settings_have_defaults_and_take_units() {
        let read = |more: &str| {
            let it = load(&format!("{STORE}\n{more}")).unwrap().unwrap();
            (it.restore, it.upload_interval.as_secs(), it.cache_bytes)
        };
        assert_eq!(read(""), (false, 60, 128 << 20));
        let all = "restore = true\nupload_interval = '5m'\nobject_store_cache_bytes = '1GiB'";
        assert_eq!(read(all), (true, 300, 1 << 30));
        assert!(load("restore = false").unwrap().is_none());
    }

    #[test]
    fn a_setting_that_is_invalid_or_would_be_ignored_is_refused() {
        for (file, why) in [
            ("object_store = 'bucket'", "object_store is not valid"),
            ("restore = true", "restore needs object_store"),
            ("accept_data_loss = true", "accept_data_loss needs"),
            ("reclaim_generation = 1", "reclaim_generation needs"),
            ("shutdown_timeout = '2h'", "between 1s and 1h"),
            ("upload_interval = '5s'", "upload_interval needs"),
            ("object_store_cache_bytes = '1GiB'", "cache_bytes needs"),
            (&format!("{STORE}\nupload_interval = '999ms'"), "between 1s"),
            (&format!("{STORE}\nobject_store_cache_bytes = 128"), "1MiB"),
        ] {
            let error = load(file).unwrap_err();
            assert!(error.contains(why), "{file}: {error}");
        }
    }
}

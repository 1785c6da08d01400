//! The flags of `start` for object storage.

use std::time::Duration;

use clap::{ArgAction, Args};
use pilgrimage::config::NodeOptions;

use crate::input;

// No doc comment: clap would show it as the description of `start`.
#[derive(Debug, Args)]
#[command(next_help_heading = "Object storage")]
pub(super) struct ObjectStoreArgs {
    /// Upload records and metadata to s3://BUCKET/PREFIX (with the AWS_* variables) or file:///DIR; the same on all
    /// nodes.
    #[arg(
        long,
        value_name = "URL",
        env = "PILGRIMAGE_OBJECT_STORE",
        hide_env_values = true
    )]
    object_store: Option<String>,
    /// Rebuild the cluster from the object store, if this node would otherwise create a new one.
    #[arg(long, env = "PILGRIMAGE_RESTORE", hide_env_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = ArgAction::Set)]
    restore: Option<bool>,
    /// Let --restore go on without the records of missing or corrupt objects.
    #[arg(long, env = "PILGRIMAGE_ACCEPT_DATA_LOSS", hide_env_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = ArgAction::Set)]
    accept_data_loss: Option<bool>,
    /// Take back an object store that was emptied or taken over. The error or health finding gives the number, which
    /// acts only once.
    #[arg(
        long,
        value_name = "N",
        env = "PILGRIMAGE_RECLAIM_GENERATION",
        hide_env_values = true
    )]
    reclaim_generation: Option<u64>,
    /// Time between two restore points, 1s to 1d: about as much is lost with all disks [default: 60s].
    #[arg(long, value_name = "DURATION", env = "PILGRIMAGE_UPLOAD_INTERVAL", hide_env_values = true, value_parser = input::span)]
    upload_interval: Option<Duration>,
    /// Memory for records that are read from the object store [default: 128MiB].
    #[arg(long, value_name = "SIZE", env = "PILGRIMAGE_OBJECT_STORE_CACHE_BYTES", hide_env_values = true, value_parser = input::size)]
    object_store_cache_bytes: Option<u64>,
}

impl ObjectStoreArgs {
    pub(super) fn apply(&self, options: &mut NodeOptions) {
        options.object_store = self.object_store.clone();
        options.restore = self.restore;
        options.accept_data_loss = self.accept_data_loss;
        options.reclaim_generation = self.reclaim_generation;
        options.upload_interval = self.upload_interval;
        options.object_store_cache_bytes = self.object_store_cache_bytes;
    }
}

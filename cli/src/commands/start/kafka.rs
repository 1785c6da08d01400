//! The flags of `start` for Kafka clients.

use std::time::Duration;

use clap::{ArgAction, Args};
use pilgrimage::config::NodeOptions;

// No doc comment: clap would show it as the description of `start`.
#[derive(Debug, Args)]
#[command(next_help_heading = "Kafka clients")]
pub(super) struct KafkaArgs {
    /// Also listen for Kafka clients, on IP:PORT or PORT; port 0 = any free one. Add ,NAME=ADDRESS for each
    /// further listener [default: off].
    #[arg(
        long,
        value_name = "ADDRESS",
        env = "PILGRIMAGE_KAFKA_LISTEN",
        hide_env_values = true
    )]
    kafka_listen: Option<String>,
    /// Address that is advertised to Kafka clients, and ,NAME=HOST:PORT for each further listener [default:
    /// derived from --kafka-listen].
    #[arg(
        long,
        value_name = "HOST:PORT",
        env = "PILGRIMAGE_KAFKA_ADVERTISE",
        hide_env_values = true
    )]
    kafka_advertise: Option<String>,
    /// The longest transaction.timeout.ms that a producer may have [default: 1h].
    #[arg(long, value_name = "DURATION", env = "PILGRIMAGE_KAFKA_MAX_TRANSACTION_TIMEOUT", hide_env_values = true, value_parser = crate::input::span)]
    kafka_max_transaction_timeout: Option<Duration>,
    /// Give consumers with isolation.level=read_uncommitted the records of open and aborted transactions, as Kafka does.
    #[arg(long, env = "PILGRIMAGE_KAFKA_READ_UNCOMMITTED", hide_env_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = ArgAction::Set)]
    kafka_read_uncommitted: Option<bool>,
    /// Send every consumer batches with the codec of their producer or topic, as Kafka does. It must have that codec.
    #[arg(long, env = "PILGRIMAGE_KAFKA_FETCH_AS_STORED", hide_env_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = ArgAction::Set)]
    kafka_fetch_as_stored: Option<bool>,
    /// Which consumers with a client.rack read from a follower in that rack: auto (clients that are known to recover
    /// when the follower fails), all or off [default: auto].
    #[arg(
        long,
        value_name = "WHICH",
        env = "PILGRIMAGE_KAFKA_FOLLOWER_READS",
        hide_env_values = true
    )]
    kafka_follower_reads: Option<String>,
    /// The codec of batches that are converted for Java consumers: lz4, gzip, or auto, which keeps gzip on a cluster
    /// that was founded before version 0.6.0 [default: auto].
    #[arg(
        long,
        value_name = "CODEC",
        env = "PILGRIMAGE_KAFKA_JAVA_CODEC",
        hide_env_values = true
    )]
    kafka_java_codec: Option<String>,
}

impl KafkaArgs {
    pub(super) fn apply(&self, options: &mut NodeOptions) {
        options.kafka_listen = self.kafka_listen.clone();
        options.kafka_advertise = self.kafka_advertise.clone();
        options.kafka_max_transaction_timeout = self.kafka_max_transaction_timeout;
        options.kafka_read_uncommitted = self.kafka_read_uncommitted;
        options.kafka_fetch_as_stored = self.kafka_fetch_as_stored;
        options.kafka_follower_reads = self.kafka_follower_reads.clone();
        options.kafka_java_codec = self.kafka_java_codec.clone();
    }
}

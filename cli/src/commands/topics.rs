//! Topics: `topic create|list|describe|alter|delete|compact|offload|trim|recover`.

use std::str::FromStr;

use clap::{Args, Subcommand};
use pilgrimage::api::v1::{DryRunAction, PartitionInfo, Topic, TopicEncryption, TopicSummary};
use pilgrimage::client::Creation;
use pilgrimage::types::{
    Compression, Durability, Offset, Partition, TimestampType, TopicName, TopicPatch,
    UncleanElection,
};
use pilgrimage_core::types::limits;
use serde::Serialize;
use serde_json::json;

use crate::commands::compaction::{self, CleanupArgs};
use crate::commands::keys;
use crate::commands::node;
use crate::commands::object_storage::{self, TierArgs};
use crate::commands::previews::Change;
use crate::commands::topic_growth::{self, MaxPartitions};
use crate::connection::target::Target;
use crate::failure::Failure;
use crate::input;
use crate::output::{self, Output, bytes, millis};

/// Create, list, describe, alter, delete, compact, offload, trim and recover topics.
#[derive(Debug, Args)]
pub(crate) struct TopicArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Create a topic. Creating it again with the same settings changes nothing.
    Create {
        /// The topic's name.
        name: TopicName,
        #[command(flatten)]
        settings: Settings,
    },
    /// List topics.
    List {
        /// Only names with this prefix.
        #[arg(long)]
        prefix: Option<String>,
    },
    /// Show a topic's settings and partitions.
    Describe {
        /// The topic's name.
        name: TopicName,
    },
    /// Change settings of a topic.
    Alter {
        /// The topic's name.
        name: TopicName,
        #[command(flatten)]
        settings: Settings,
        /// Add partitions even if the topic has a backlog with key_ordered or latest_per_key, or is a FIFO queue.
        #[arg(long, requires = "partitions")]
        force: bool,
        /// Only show what it would give up.
        #[arg(long)]
        dry_run: bool,
    },
    /// Delete a topic and all its records.
    Delete {
        /// The topic's name.
        name: TopicName,
        /// Do not ask for confirmation.
        #[arg(long, short)]
        yes: bool,
        /// Give up dead letters that are still being copied, and the offsets of a mirror's moved groups.
        #[arg(long)]
        force: bool,
        /// Only show what it would give up.
        #[arg(long)]
        dry_run: bool,
    },
    /// Seal the active segments of a compacted topic and compact it now.
    Compact {
        /// The topic's name.
        name: TopicName,
        /// Also remove replaced records that queues and subscriptions have not finished, and pending dead letters.
        #[arg(long)]
        force: bool,
    },
    /// Upload a topic to the object store now, with all group offsets and metadata.
    Offload {
        /// The topic's name.
        name: TopicName,
    },
    /// Delete the records of a partition below an offset.
    Trim {
        /// The topic.
        name: TopicName,
        /// The partition.
        #[arg(long, short)]
        partition: u32,
        /// First offset to keep.
        #[arg(long, value_name = "OFFSET")]
        before: u64,
        /// Do not wait for dead letters that are still being copied. They are lost.
        #[arg(long)]
        force: bool,
        /// Only show what it would give up.
        #[arg(long)]
        dry_run: bool,
    },
    /// Bring partitions that lost every complete replica (data_lost) back online, without the lost records.
    Recover {
        /// The topic.
        name: TopicName,
        /// Confirm that those records are permanently lost, even if a replica comes back.
        #[arg(long, required = true)]
        accept_data_loss: bool,
    },
}

#[derive(Debug, Clone, Args)]
struct Settings {
    /// Number of partitions; can grow, never shrink.
    #[arg(long, short, value_parser = clap::value_parser!(u32).range(1..=i64::from(limits::PARTITIONS_PER_TOPIC)))]
    partitions: Option<u32>,
    /// Lets the autoscaler add partitions up to this number, which moves keys to other partitions; or none.
    #[arg(long, value_name = "N")]
    max_partitions: Option<MaxPartitions>,
    /// Replicas per partition; `auto`: one for each node, up to 3.
    #[arg(long, short)]
    replication: Option<Copies>,
    /// Minimum in-sync replicas for a write to be accepted.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=i64::from(limits::REPLICATION_FACTOR)))]
    min_insync_replicas: Option<u32>,
    /// Retention time: 7d, 12h, 500ms, none.
    #[arg(long, value_name = "DURATION", value_parser = optional(input::span_ms))]
    retention: Option<Bound>,
    /// Retention size per partition: 10GiB, 500MB, none.
    #[arg(long, value_name = "SIZE", value_parser = optional(input::size))]
    retention_bytes: Option<Bound>,
    #[command(flatten)]
    cleanup: CleanupArgs,
    #[command(flatten)]
    tier: TierArgs,
    /// Size at which a segment is sealed.
    #[arg(long, value_name = "SIZE", value_parser = input::size)]
    segment_bytes: Option<u64>,
    /// Age at which a segment is sealed.
    #[arg(long, value_name = "DURATION", value_parser = input::span_ms)]
    segment_age: Option<u64>,
    /// Compression of stored records: as sent by the producer, or zstd.
    #[arg(long, ignore_case = true, value_parser = ["producer", "zstd"])]
    compression: Option<String>,
    /// Record timestamp: the producer's, or the time of the append.
    #[arg(long, ignore_case = true, value_parser = ["create", "append"])]
    timestamp_type: Option<String>,
    /// Maximum record size.
    #[arg(long, value_name = "SIZE", value_parser = input::size)]
    max_record_bytes: Option<u64>,
    /// What an acknowledgement guarantees: on stable storage, or in the replicas' memory.
    #[arg(long, ignore_case = true, value_parser = ["fsync", "replicated"])]
    durability: Option<String>,
    /// Election when no complete replica is left: by an operator, the most complete replica once all are
    /// back, or the most complete online replica after 10 seconds.
    #[arg(long, ignore_case = true, value_parser = ["manual", "balanced", "aggressive"])]
    unclean_election: Option<String>,
}

/// A number of copies; none: as many as the cluster sees fit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Copies(Option<u32>);

impl FromStr for Copies {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            _ if text.eq_ignore_ascii_case("auto") => Ok(Self(None)),
            _ => match text.parse() {
                Ok(copies @ 1..=limits::REPLICATION_FACTOR) => Ok(Self(Some(copies))),
                _ => Err(format!("give 1 to {}, or auto", limits::REPLICATION_FACTOR)),
            },
        }
    }
}

/// A bound that can be lifted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Bound(pub(crate) Option<u64>);

pub(crate) fn optional(
    parse: fn(&str) -> Result<u64, String>,
) -> impl Fn(&str) -> Result<Bound, String> + Clone + Send + Sync + 'static {
    move |text| {
        if text.eq_ignore_ascii_case("none") {
            Ok(Bound(None))
        } else {
            parse(text).map(|n| Bound(Some(n)))
        }
    }
}

impl Settings {
    fn patch(self) -> Result<TopicPatch, Failure> {
        let (cleanup, tier) = (self.cleanup.patch(), self.tier.patch());
        topic_growth::check(self.max_partitions, self.partitions)?;
        topic_growth::check_cleanup(self.max_partitions, &cleanup)?;
        let max_record_bytes = self
            .max_record_bytes
            .map(|n| {
                u32::try_from(n).map_err(|_| Failure::usage("--max-record-bytes is too large"))
            })
            .transpose()?;
        Ok(TopicPatch {
            partitions: self.partitions,
            replication_factor: self.replication.and_then(|copies| copies.0),
            auto_replication: self
                .replication
                .filter(|copies| copies.0.is_none())
                .map(|_| true),
            min_insync_replicas: self.min_insync_replicas,
            retention_ms: self.retention.map(|bound| bound.0),
            retention_bytes: self.retention_bytes.map(|bound| bound.0),
            segment_bytes: self.segment_bytes,
            segment_ms: self.segment_age,
            compression: self
                .compression
                .map(|text| match text.to_ascii_lowercase().as_str() {
                    "zstd" => Compression::Zstd,
                    _ => Compression::Producer,
                }),
            timestamp_type: self.timestamp_type.map(|text| {
                match text.to_ascii_lowercase().as_str() {
                    "append" => TimestampType::Append,
                    _ => TimestampType::Create,
                }
            }),
            max_record_bytes,
            durability: self
                .durability
                .map(|text| match text.to_ascii_lowercase().as_str() {
                    "replicated" => Durability::Replicated,
                    _ => Durability::Fsync,
                }),
            unclean_election: self.unclean_election.map(|text| {
                match text.to_ascii_lowercase().as_str() {
                    "balanced" => UncleanElection::Balanced,
                    "aggressive" => UncleanElection::Aggressive,
                    _ => UncleanElection::Manual,
                }
            }),
            cleanup: cleanup.cleanup,
            tombstone_retention_ms: cleanup.tombstone_retention_ms,
            min_compaction_lag_ms: cleanup.min_compaction_lag_ms,
            tiered: tier.tiered,
            local_retention_ms: tier.local_retention_ms,
            local_retention_bytes: tier.local_retention_bytes,
        })
    }
}

#[derive(Debug, Serialize)]
struct Described<'a> {
    #[serde(flatten)]
    topic: &'a Topic,
    partition_list: &'a [PartitionInfo],
    #[serde(skip_serializing_if = "Option::is_none")]
    max_partitions: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encryption: Option<&'a TopicEncryption>,
}

#[derive(Debug, Serialize)]
struct Deleted<'a> {
    deleted: &'a TopicName,
}

/// Runs `topic`.
pub(crate) async fn run(args: TopicArgs, target: &Target, output: Output) -> Result<(), Failure> {
    let client = target.client()?;
    match args.action {
        Action::Create { name, settings } => {
            let max_partitions = settings.max_partitions;
            let patch = settings.patch()?;
            topic_growth::check_on_node(&client, &name, max_partitions, &patch).await?;
            let (topic, verb) = match client.create_topic(&name, &patch).await? {
                Creation::Created(topic) => (topic, "created"),
                Creation::Existed(topic) => (topic, "already exists with the same settings:"),
            };
            topic_growth::set(&client, &name, max_partitions).await?;
            output.one(&topic, || {
                format!("topic {name} {verb}\n{}", describe(&topic))
            })
        }
        Action::List { prefix } => {
            let topics = client.all_topics(prefix.as_deref()).await?;
            output.many(&topics, || list(&topics))
        }
        Action::Describe { name } => {
            let topic = client.topic(&name).await?;
            let partitions = client.partitions(&name).await?.partitions;
            let nodes = match client.nodes().await {
                // Corrupt ranges are shown only to a caller who may describe the cluster.
                Err(error) if error.status() == Some(403) => Vec::new(),
                nodes => nodes?.nodes,
            };
            let encryption = keys::of_topic(&client, &name).await?;
            let max_partitions = client.max_partitions(&name).await?;
            let damage = node::damage(&nodes, |range| range.topic == name.as_str());
            let mirror = super::mirror::describe(&client, &name).await;
            output.one(
                &Described {
                    topic: &topic,
                    partition_list: &partitions,
                    max_partitions,
                    encryption: encryption.as_ref(),
                },
                || {
                    let partitions = list_partitions(&partitions)
                        + &object_storage::describe(&topic, &partitions)
                        + &topic_growth::describe(max_partitions)
                        + &keys::describe(encryption.as_ref(), topic.partitions);
                    format!("{}\n\n{partitions}{mirror}{damage}", describe(&topic))
                },
            )
        }
        Action::Alter {
            name,
            settings,
            force,
            dry_run,
        } => {
            let max_partitions = settings.max_partitions;
            let patch = settings.patch()?;
            if patch == TopicPatch::default() && max_partitions.is_none() {
                return Err(Failure::usage(
                    "nothing to alter: name at least one setting",
                ));
            }
            topic_growth::check_on_node(&client, &name, max_partitions, &patch).await?;
            if dry_run {
                let mut settings = json!(patch);
                if let Some(MaxPartitions(most)) = max_partitions {
                    settings["autoscaling"] = json!({"max_partitions": most});
                }
                let change = Change::new(DryRunAction::Put, "topic", &name).with(&settings)?;
                return change.print(&client, output).await;
            }
            let topic = match force {
                true => client.force_alter_topic(&name, &patch).await?,
                false => client.alter_topic(&name, &patch).await?,
            };
            topic_growth::set(&client, &name, max_partitions).await?;
            output.one(&topic, || {
                format!("topic {name} altered\n{}", describe(&topic))
            })
        }
        Action::Delete {
            name,
            yes,
            force,
            dry_run,
        } => {
            let (change, mut client) = (Change::deletion("topic", &name), client);
            if dry_run {
                return change.print(&client, output).await;
            }
            if !yes {
                let cluster = target.describe()?;
                let question = format!(
                    "Delete topic {name} and all its records from {cluster}? Type its name: "
                );
                client = change.confirm(&client, &question).await?;
            }
            match force {
                true => client.force_delete_topic(&name).await?,
                false => client.delete_topic(&name).await?,
            }
            output.one(&Deleted { deleted: &name }, || {
                format!("topic {name} deleted")
            })
        }
        Action::Compact { name, force } => {
            let result = match force {
                true => client.force_compact_topic(&name).await?,
                false => client.compact_topic(&name).await?,
            };
            output.one(&result, || compaction::report(&name, &result))
        }
        Action::Offload { name } => {
            let result = client.offload_topic(&name).await?;
            output.one(&result, || object_storage::report(&name, &result))
        }
        Action::Trim {
            name,
            partition,
            before,
            force,
            dry_run,
        } => {
            if dry_run {
                return Change::new(DryRunAction::Trim, "topic", &name)
                    .with(&json!({"partition": partition, "before": before}))?
                    .print(&client, output)
                    .await;
            }
            let (partition, before) = (Partition(partition), Offset(before));
            let trimmed = match force {
                true => client.force_trim(&name, partition, before).await?,
                false => client.trim(&name, partition, before).await?,
            };
            output.one(&trimmed, || {
                format!(
                    "{name}/{partition} now starts at offset {}",
                    trimmed.log_start
                )
            })
        }
        Action::Recover { name, .. } => {
            let recovered = client.recover_topic(&name).await?;
            output.one(&recovered, || {
                let lines = recovered.partitions.iter().map(|at| {
                    format!(
                        "{name}/{} continues at offset {}, led by {}",
                        at.partition, at.log_end, at.leader
                    )
                });
                let lines = lines.reduce(|all, line| all + "\n" + &line);
                lines.unwrap_or_else(|| format!("no partition of {name} is lost"))
            })
        }
    }
}

fn kept(bound: Option<u64>, show: impl Fn(u64) -> String) -> String {
    bound.map_or_else(|| "unbounded".to_owned(), show)
}

fn describe(t: &Topic) -> String {
    let replication = format!(
        "{}{} (at least {} in sync)",
        t.replication_factor,
        match t.auto_replication {
            true => ", one for each node up to 3",
            false => "",
        },
        t.min_insync_replicas
    );
    let compression = match t.compression {
        Compression::Producer => "as sent by the producer",
        Compression::Zstd => "zstd",
    };
    let durability = match t.durability {
        Durability::Fsync => "fsync: acknowledged = on stable storage",
        Durability::Replicated => "replicated: acknowledged = in memory of every in-sync replica",
    };
    let unclean = match t.unclean_election {
        UncleanElection::Manual => "an operator chooses the leader",
        UncleanElection::Balanced => "the most complete replica leads, once all are back",
        UncleanElection::Aggressive => "the most complete online replica leads after 10 s",
    };
    let timestamp = match t.timestamp_type {
        TimestampType::Create => "set by the producer",
        TimestampType::Append => "time of the append",
    };
    let mut fields = vec![
        ("Topic", t.name.to_string()),
        ("Id", t.id.clone()),
        ("Created", t.created_at.clone()),
        ("Partitions", t.partitions.to_string()),
        ("Replication", replication),
        (
            "Retention",
            format!(
                "{}, {}",
                kept(t.retention_ms, millis),
                kept(t.retention_bytes, bytes)
            ),
        ),
        (
            "Segments",
            format!("{}, {}", bytes(t.segment_bytes), millis(t.segment_ms)),
        ),
        ("Compression", compression.into()),
        ("Timestamps", timestamp.into()),
        ("Max record size", bytes(t.max_record_bytes.into())),
        ("Durability", durability.into()),
        ("Unclean election", unclean.into()),
    ];
    fields.extend(compaction::fields(t));
    fields.extend(object_storage::fields(t));
    output::fields(&fields)
}

fn list(topics: &[TopicSummary]) -> String {
    let rows = topics
        .iter()
        .map(|summary| {
            let t = &summary.topic;
            vec![
                t.name.to_string(),
                t.partitions.to_string(),
                t.replication_factor.to_string(),
                match (summary.unknown_partitions, summary.records) {
                    (0, records) => records.to_string(),
                    // Nobody can say more while a leader is away.
                    (_, 0) => "?".into(),
                    (_, records) => format!("{records}+?"),
                },
                bytes(summary.bytes),
                kept(t.retention_ms, millis),
            ]
        })
        .collect();
    output::table(
        &[
            "NAME",
            "PARTITIONS>",
            "REPLICATION>",
            "RECORDS>",
            "BYTES>",
            "RETENTION",
        ],
        rows,
    )
}

fn list_partitions(partitions: &[PartitionInfo]) -> String {
    let partitions = partitions.iter();
    let rows = partitions
        .clone()
        .map(|p| {
            vec![
                p.partition.to_string(),
                p.leader.clone().unwrap_or_else(|| "-".into()),
                p.leader_epoch.to_string(),
                p.replicas.join(","),
                p.isr.join(","),
                p.log_start.to_string(),
                p.high_watermark.to_string(),
                p.segments.to_string(),
                bytes(p.bytes),
                bytes(p.unpacked_bytes.saturating_sub(p.bytes)),
                p.state.clone(),
            ]
        })
        .collect();
    let unclean = partitions.filter(|p| !p.unclean_epochs.is_empty());
    let unclean = unclean.map(|p| {
        format!(
            "\n\nPartition {} may have lost records that only other replicas had: unclean election in epoch {:?}",
            p.partition, p.unclean_epochs
        )
    });
    let table = output::table(
        &[
            "PARTITION>",
            "LEADER",
            "EPOCH>",
            "REPLICAS",
            "ISR",
            "START>",
            "END>",
            "SEGMENTS>",
            "BYTES>",
            "SAVED>",
            "STATE",
        ],
        rows,
    );
    unclean.fold(table, |text, line| text + &line)
}

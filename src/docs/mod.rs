//! The manual. Its pages link to each other by file name, so follow those links in the repository.
//! `src/docs/README.md` lists them in the order of reading.
// Only rustdoc reads the pages, so that editing one recompiles nothing.
#![cfg_attr(not(doc), allow(missing_docs))]

// Start

#[cfg_attr(any(doc, doctest), doc = include_str!("concepts.md"))]
pub mod concepts {}

#[cfg_attr(any(doc, doctest), doc = include_str!("tour.md"))]
pub mod tour {}

// Guides

#[cfg_attr(any(doc, doctest), doc = include_str!("shop.md"))]
pub mod shop {}

#[cfg_attr(any(doc, doctest), doc = include_str!("webhook_service.md"))]
pub mod webhook_service {}

#[cfg_attr(any(doc, doctest), doc = include_str!("producing.md"))]
pub mod producing {}

#[cfg_attr(any(doc, doctest), doc = include_str!("reading.md"))]
pub mod reading {}

#[cfg_attr(any(doc, doctest), doc = include_str!("browsers.md"))]
pub mod browsers {}

#[cfg_attr(any(doc, doctest), doc = include_str!("delivery.md"))]
pub mod delivery {}

#[cfg_attr(any(doc, doctest), doc = include_str!("consumers.md"))]
pub mod consumers {}

#[cfg_attr(any(doc, doctest), doc = include_str!("queues.md"))]
pub mod queues {}

#[cfg_attr(any(doc, doctest), doc = include_str!("tasks.md"))]
pub mod tasks {}

#[cfg_attr(any(doc, doctest), doc = include_str!("workers.md"))]
pub mod workers {}

#[cfg_attr(any(doc, doctest), doc = include_str!("jobs.md"))]
pub mod jobs {}

#[cfg_attr(any(doc, doctest), doc = include_str!("sqs.md"))]
pub mod sqs {}

#[cfg_attr(any(doc, doctest), doc = include_str!("transactions.md"))]
pub mod transactions {}

#[cfg_attr(any(doc, doctest), doc = include_str!("push.md"))]
pub mod push {}

#[cfg_attr(any(doc, doctest), doc = include_str!("schedules.md"))]
pub mod schedules {}

#[cfg_attr(any(doc, doctest), doc = include_str!("sources.md"))]
pub mod sources {}

#[cfg_attr(any(doc, doctest), doc = include_str!("tracing.md"))]
pub mod tracing {}

#[cfg_attr(any(doc, doctest), doc = include_str!("compaction.md"))]
pub mod compaction {}

#[cfg_attr(any(doc, doctest), doc = include_str!("schemas.md"))]
pub mod schemas {}

#[cfg_attr(any(doc, doctest), doc = include_str!("kafka.md"))]
pub mod kafka {}

#[cfg_attr(any(doc, doctest), doc = include_str!("from_kafka.md"))]
pub mod from_kafka {}

#[cfg_attr(any(doc, doctest), doc = include_str!("console.md"))]
pub mod console {}

#[cfg_attr(any(doc, doctest), doc = include_str!("embedding.md"))]
pub mod embedding {}

// Operations

#[cfg_attr(any(doc, doctest), doc = include_str!("deployment.md"))]
pub mod deployment {}

#[cfg_attr(any(doc, doctest), doc = include_str!("kubernetes.md"))]
pub mod kubernetes {}

#[cfg_attr(any(doc, doctest), doc = include_str!("definitions.md"))]
pub mod definitions {}

#[cfg_attr(any(doc, doctest), doc = include_str!("previews.md"))]
pub mod previews {}

#[cfg_attr(any(doc, doctest), doc = include_str!("security.md"))]
pub mod security {}

#[cfg_attr(any(doc, doctest), doc = include_str!("tls.md"))]
pub mod tls {}

#[cfg_attr(any(doc, doctest), doc = include_str!("encryption.md"))]
pub mod encryption {}

#[cfg_attr(any(doc, doctest), doc = include_str!("operations.md"))]
pub mod operations {}

#[cfg_attr(any(doc, doctest), doc = include_str!("object_storage.md"))]
pub mod object_storage {}

#[cfg_attr(any(doc, doctest), doc = include_str!("autoscaling.md"))]
pub mod autoscaling {}

#[cfg_attr(any(doc, doctest), doc = include_str!("health.md"))]
pub mod health {}

#[cfg_attr(any(doc, doctest), doc = include_str!("metrics.md"))]
pub mod metrics {}

#[cfg_attr(any(doc, doctest), doc = include_str!("troubleshooting.md"))]
pub mod troubleshooting {}

// Reference

#[cfg_attr(any(doc, doctest), doc = include_str!("settings.md"))]
pub mod settings {}

#[cfg_attr(any(doc, doctest), doc = include_str!("http_input.md"))]
pub mod http_input {}

#[cfg_attr(any(doc, doctest), doc = include_str!("queue_reference.md"))]
pub mod queue_reference {}

#[cfg_attr(any(doc, doctest), doc = include_str!("push_reference.md"))]
pub mod push_reference {}

#[cfg_attr(any(doc, doctest), doc = include_str!("schema_reference.md"))]
pub mod schema_reference {}

#[cfg_attr(any(doc, doctest), doc = include_str!("kafka_mapping.md"))]
pub mod kafka_mapping {}

#[cfg_attr(any(doc, doctest), doc = include_str!("sqs_reference.md"))]
pub mod sqs_reference {}

#[cfg_attr(any(doc, doctest), doc = include_str!("guarantees.md"))]
pub mod guarantees {}

#[cfg_attr(any(doc, doctest), doc = include_str!("performance.md"))]
pub mod performance {}

#[cfg_attr(any(doc, doctest), doc = include_str!("comparisons.md"))]
pub mod comparisons {}

// Internals

#[cfg_attr(any(doc, doctest), doc = include_str!("internals/architecture.md"))]
pub mod architecture {}

#[cfg_attr(any(doc, doctest), doc = include_str!("internals/replication.md"))]
pub mod replication {}

#[cfg_attr(any(doc, doctest), doc = include_str!("internals/coordinators.md"))]
pub mod coordinators {}

#[cfg_attr(any(doc, doctest), doc = include_str!("internals/push_internals.md"))]
pub mod push_internals {}

#[cfg_attr(any(doc, doctest), doc = include_str!("internals/kafka_internals.md"))]
pub mod kafka_internals {}

#[cfg_attr(any(doc, doctest), doc = include_str!("internals/queue_internals.md"))]
pub mod queue_internals {}

#[cfg_attr(any(doc, doctest), doc = include_str!("internals/client_internals.md"))]
pub mod client_internals {}

#[cfg_attr(any(doc, doctest), doc = include_str!("internals/http_internals.md"))]
pub mod http_internals {}

#[cfg_attr(any(doc, doctest), doc = include_str!("internals/source_internals.md"))]
pub mod source_internals {}

#[cfg_attr(any(doc, doctest), doc = include_str!("internals/schema_internals.md"))]
pub mod schema_internals {}

#[cfg_attr(any(doc, doctest), doc = include_str!("internals/budgets.md"))]
pub mod budgets {}

#[cfg_attr(any(doc, doctest), doc = include_str!("internals/key_reads.md"))]
pub mod key_reads {}

#[cfg_attr(any(doc, doctest), doc = include_str!("internals/object_store.md"))]
pub mod object_store {}

#[cfg_attr(any(doc, doctest), doc = include_str!("internals/cryptography.md"))]
pub mod cryptography {}

#[cfg_attr(any(doc, doctest), doc = include_str!("internals/protocol.md"))]
pub mod protocol {}

#[cfg_attr(any(doc, doctest), doc = include_str!("internals/log_format.md"))]
pub mod log_format {}

#[cfg_attr(any(doc, doctest), doc = include_str!("internals/storage.md"))]
pub mod storage {}

#[cfg_attr(any(doc, doctest), doc = include_str!("internals/levels.md"))]
pub mod levels {}

#[cfg_attr(any(doc, doctest), doc = include_str!("internals/verification.md"))]
pub mod verification {}

//! The manual. Its pages link to each other by file name, so follow those links in the repository.

#[doc = include_str!("concepts.md")]
pub mod concepts {}

#[doc = include_str!("tour.md")]
pub mod tour {}

#[doc = include_str!("producing.md")]
pub mod producing {}

#[doc = include_str!("reading.md")]
pub mod reading {}

#[doc = include_str!("http_input.md")]
pub mod http_input {}

#[doc = include_str!("delivery.md")]
pub mod delivery {}

#[doc = include_str!("consumers.md")]
pub mod consumers {}

#[doc = include_str!("queues.md")]
pub mod queues {}

#[doc = include_str!("push.md")]
pub mod push {}

#[doc = include_str!("transactions.md")]
pub mod transactions {}

#[doc = include_str!("compaction.md")]
pub mod compaction {}

#[doc = include_str!("schemas.md")]
pub mod schemas {}

#[doc = include_str!("topic_schemas.md")]
pub mod topic_schemas {}

#[doc = include_str!("console.md")]
pub mod console {}

#[doc = include_str!("embedding.md")]
pub mod embedding {}

#[doc = include_str!("settings.md")]
pub mod settings {}

#[doc = include_str!("deployment.md")]
pub mod deployment {}

#[doc = include_str!("operations.md")]
pub mod operations {}

#[doc = include_str!("metrics.md")]
pub mod metrics {}

#[doc = include_str!("troubleshooting.md")]
pub mod troubleshooting {}

#[doc = include_str!("security.md")]
pub mod security {}

#[doc = include_str!("tls.md")]
pub mod tls {}

#[doc = include_str!("encryption.md")]
pub mod encryption {}

#[doc = include_str!("autoscaling.md")]
pub mod autoscaling {}

#[doc = include_str!("kubernetes.md")]
pub mod kubernetes {}

#[doc = include_str!("performance.md")]
pub mod performance {}

#[doc = include_str!("guarantees.md")]
pub mod guarantees {}

#[doc = include_str!("verification.md")]
pub mod verification {}

#[doc = include_str!("architecture.md")]
pub mod architecture {}

#[doc = include_str!("storage.md")]
pub mod storage {}

#[doc = include_str!("replication.md")]
pub mod replication {}

#[doc = include_str!("protocol.md")]
pub mod protocol {}

#[doc = include_str!("log_format.md")]
pub mod log_format {}

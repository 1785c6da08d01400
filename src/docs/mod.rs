//! Long documents: how Pilgrimage is built and what it promises.

#[doc = include_str!("tour.md")]
pub mod tour {}

#[doc = include_str!("guarantees.md")]
pub mod guarantees {}

#[doc = include_str!("log_format.md")]
pub mod log_format {}

#[doc = include_str!("architecture.md")]
pub mod architecture {}

#[doc = include_str!("delivery.md")]
pub mod delivery {}

#[doc = include_str!("http_input.md")]
pub mod http_input {}

#[doc = include_str!("consumers.md")]
pub mod consumers {}

#[doc = include_str!("topic_schemas.md")]
pub mod topic_schemas {}

#[doc = include_str!("schemas.md")]
pub mod schemas {}

#[doc = include_str!("replication.md")]
pub mod replication {}

#[doc = include_str!("protocol.md")]
pub mod protocol {}

#[doc = include_str!("operations.md")]
pub mod operations {}

#[doc = include_str!("autoscaling.md")]
pub mod autoscaling {}

#[doc = include_str!("kubernetes.md")]
pub mod kubernetes {}

#[doc = include_str!("security.md")]
pub mod security {}

#[doc = include_str!("encryption.md")]
pub mod encryption {}

#[doc = include_str!("tls.md")]
pub mod tls {}

#[doc = include_str!("performance.md")]
pub mod performance {}

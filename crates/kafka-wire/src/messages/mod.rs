//! The requests and responses, with the field names of Kafka's protocol guide.
//!
//! Build one with `..Default::default()`. A field that a version lacks is not written, and reads as its default. Tagged
//! fields are skipped, and only [`WithFeatures`](crate::WithFeatures) writes any.

mod acls;
mod alter;
mod cluster;
mod connection;
mod consumer_groups;
mod fetch;
mod groups;
mod metadata;
mod offsets;
mod produce;
mod replicas;
mod topics;
mod transactions;
mod users;

pub use acls::*;
pub use alter::*;
pub use cluster::*;
pub use connection::*;
pub use consumer_groups::*;
pub use fetch::*;
pub use groups::*;
pub use metadata::*;
pub use offsets::*;
pub use produce::*;
pub use replicas::*;
pub use topics::*;
pub use transactions::*;
pub use users::*;

/// The value of an `authorized_operations` field that was not requested.
pub const OPERATIONS_OMITTED: i32 = i32::MIN;

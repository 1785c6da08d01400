//! The routes that describe and change topics, the node and the cluster.

pub(super) mod cluster;
pub(super) mod legacy;
pub(super) mod node;
pub(super) mod topics;

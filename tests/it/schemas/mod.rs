//! The schema registry, and topics with a schema.

pub mod registry;
mod registry_clients;
mod topics;

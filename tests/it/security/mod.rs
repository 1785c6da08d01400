//! Authentication, authorisation, TLS and encryption at rest.

mod admission;
pub mod auth;
pub mod encryption;
mod forgotten_auth;
mod forwarded;
mod tls;

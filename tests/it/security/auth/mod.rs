//! Authentication, authorisation, audit and quotas, as an HTTP client sees them.

pub mod audit;
mod bodies;
pub mod browser_tokens;
mod cluster;
mod denied_letters;
mod idempotency;
mod input;
mod job_requests;
mod jobs;
mod key_rotation;
mod limits;
mod loopholes;
mod matrix;
pub mod oidc;
mod readers;
mod secrets;
mod subjects;
mod tasks;
mod tokens;

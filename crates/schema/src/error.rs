//! The errors of the registry.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Why the schema registry refused a request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize, ToSchema)]
#[error("{message}")]
#[non_exhaustive]
pub struct RegistryError {
    /// The kind of error. Its first three digits are the HTTP status.
    pub error_code: u32,
    /// What failed, and why.
    pub message: String,
}

impl RegistryError {
    /// There is no such subject.
    pub const SUBJECT_NOT_FOUND: u32 = 40401;
    /// The subject has no such version.
    pub const VERSION_NOT_FOUND: u32 = 40402;
    /// There is no such schema.
    pub const SCHEMA_NOT_FOUND: u32 = 40403;
    /// The subject is soft-deleted already.
    pub const SUBJECT_SOFT_DELETED: u32 = 40404;
    /// The subject must be soft-deleted first.
    pub const SUBJECT_NOT_SOFT_DELETED: u32 = 40405;
    /// The version is soft-deleted already.
    pub const VERSION_SOFT_DELETED: u32 = 40406;
    /// The version must be soft-deleted first.
    pub const VERSION_NOT_SOFT_DELETED: u32 = 40407;
    /// The subject has no configuration of its own.
    pub const NO_CONFIG: u32 = 40408;
    /// The subject has no mode of its own.
    pub const NO_MODE: u32 = 40409;
    /// The schema breaks the subject's compatibility level.
    pub const INCOMPATIBLE: u32 = 409;
    /// The schema cannot be parsed, or a reference cannot be resolved.
    pub const INVALID_SCHEMA: u32 = 42201;
    /// The version is not a positive number or `latest`.
    pub const INVALID_VERSION: u32 = 42202;
    /// There is no such compatibility level or setting.
    pub const INVALID_LEVEL: u32 = 42203;
    /// There is no such mode.
    pub const INVALID_MODE: u32 = 42204;
    /// The mode forbids the operation.
    pub const NOT_PERMITTED: u32 = 42205;
    /// Another schema or a topic still uses what was to be deleted.
    pub const REFERENCED: u32 = 42206;
    /// An imported id, version or GUID belongs to another schema.
    pub const ID_DIFFERS: u32 = 42207;
    /// The subject's name is not valid.
    pub const INVALID_SUBJECT: u32 = 42208;
    /// The schema is too large.
    pub const TOO_LARGE: u32 = 42209;
    /// The metadata could not be read or written.
    pub const STORE: u32 = 50001;
    /// The change timed out, and may have been made.
    pub const TIMEOUT: u32 = 50002;
    /// The metadata has no leader.
    pub const NO_LEADER: u32 = 50004;
    /// The node found nothing, and has no controller to confirm that.
    pub const UNCONFIRMED: u32 = 50301;

    /// An error with one of the registry's codes.
    pub fn new(error_code: u32, message: impl Into<String>) -> Self {
        let message = message.into();
        Self {
            error_code,
            message,
        }
    }

    /// The HTTP status.
    pub fn status(&self) -> u16 {
        let status = match self.error_code {
            code @ ..1000 => code,
            code => code / 100,
        };
        u16::try_from(status).unwrap_or(500)
    }
}

//! Why work with the object store failed.

use pilgrimage_core::types::{Code, Offset};

/// Why an offload, a backup or a restore failed, or why an object store's address is not valid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{detail}")]
pub struct ObjectStoreError {
    code: Code,
    detail: String,
}

impl ObjectStoreError {
    /// An error with this code.
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        let detail = detail.into();
        Self { code, detail }
    }

    /// The code on the wire.
    pub fn code(&self) -> Code {
        self.code
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
pub enum StoreError {
    #[error("the object store is unavailable: {0}")]
    Unavailable(String),
    /// Trying again will not help until an operator acts.
    #[error("{0}")]
    Refused(String),
    #[error(
        "another cluster was restored from the object store and has taken it over; this cluster no longer \
         writes to it"
    )]
    TakenOver,
    #[error("object {0} is missing from the object store")]
    Missing(String),
    #[error("object {0} in the object store is corrupt")]
    Corrupt(String),
    /// The records up to `end` were corrupt on every replica before they could be uploaded.
    #[error("the records before offset {end} are lost")]
    Lost { end: Offset },
    /// The cause is in the cluster, and not in the store.
    #[error("{0}")]
    Interrupted(String),
}

impl StoreError {
    pub fn interrupted(cause: impl ToString) -> Self {
        Self::Interrupted(cause.to_string())
    }

    /// The object that cannot be used.
    pub fn bad_object(&self) -> Option<&str> {
        match self {
            Self::Missing(path) | Self::Corrupt(path) => Some(path),
            _ => None,
        }
    }
}

impl From<StoreError> for ObjectStoreError {
    fn from(error: StoreError) -> Self {
        let code = match error {
            StoreError::Unavailable(_) | StoreError::Refused(_) => Code::NodeUnreachable,
            StoreError::TakenOver => Code::Conflict,
            StoreError::Missing(_) | StoreError::Corrupt(_) => Code::Corrupt,
            StoreError::Lost { .. } => Code::RecordCorrupt,
            StoreError::Interrupted(_) => Code::NotReady,
        };
        Self::new(code, error.to_string())
    }
}

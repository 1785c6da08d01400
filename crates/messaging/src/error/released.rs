//! The errors of writes as the released Rust API knows them.

pub use super::produce_error::ProduceError;
pub use pilgrimage_node::node::released::TopicError;
pub use pilgrimage_node::partition::released::AppendError;

use super::RecordRefusal;
use pilgrimage_core::record::InvalidRecord;
use pilgrimage_core::types::{Code, Offset, Outcome};

impl ProduceError {
    /// The code on the wire.
    pub fn code(&self) -> Code {
        super::ProduceError::from(self.clone()).code()
    }

    /// Whether the records were appended.
    pub fn outcome(&self) -> Outcome {
        super::ProduceError::from(self.clone()).outcome()
    }

    /// Where the partition ends, when that is what the error is about.
    pub fn end_offset(&self) -> Option<Offset> {
        super::ProduceError::from(self.clone()).end_offset()
    }
}

#[doc(hidden)]
impl From<RecordRefusal> for InvalidRecord {
    fn from(refusal: RecordRefusal) -> Self {
        match refusal {
            RecordRefusal::Invalid(error) => error,
            // No other released variant can hold a whole message.
            refusal => Self::Due {
                header: refusal.to_string(),
            },
        }
    }
}

//! The errors of topics as the released Rust API knows them.

pub use super::error::topic_error::TopicError;

use pilgrimage_core::auth::AuthError;
use pilgrimage_core::types::{Code, InvalidSettings, TopicName};
use pilgrimage_engine::queue::UncopiedLetters;

/// The setting that a released error names for a shortage of memory.
pub const MEMORY_LIMIT: &str = "memory_limit";
/// The setting that a released error names for [`UncopiedLetters`].
pub const DEAD_LETTERS: &str = "dead letters";
/// The released form recognises a mirror by this text, so it must not change.
pub(super) const MIRROR: &str =
    "is a mirror of a Kafka topic, and takes no other writes until `pilgrimage mirror move`";

impl TopicError {
    /// The code on the wire.
    pub fn code(&self) -> Code {
        super::TopicError::from(self.clone()).code()
    }
}

impl From<TopicError> for pilgrimage_tier::ObjectStoreError {
    fn from(error: TopicError) -> Self {
        super::TopicError::from(error).into()
    }
}

impl From<TopicError> for AuthError {
    fn from(error: TopicError) -> Self {
        super::TopicError::from(error).into()
    }
}

pub(super) fn memory_pressure(why: String) -> TopicError {
    let setting = MEMORY_LIMIT.into();
    InvalidSettings { setting, why }.into()
}

pub(super) fn uncopied(UncopiedLetters { why }: UncopiedLetters) -> TopicError {
    let setting = DEAD_LETTERS.into();
    InvalidSettings { setting, why }.into()
}

pub(super) fn mirror(topic: TopicName) -> TopicError {
    let (setting, why) = (topic.to_string().into(), MIRROR.into());
    InvalidSettings { setting, why }.into()
}

pub(super) fn recognise(error: &TopicError) -> Option<super::TopicError> {
    let TopicError::Settings(InvalidSettings { setting, why }) = error else {
        return None;
    };
    let why = why.clone();
    match &**setting {
        topic if why == MIRROR => topic.parse().ok().map(super::TopicError::Mirror),
        MEMORY_LIMIT => Some(super::TopicError::MemoryPressure(why)),
        DEAD_LETTERS => Some(UncopiedLetters { why }.into()),
        _ => None,
    }
}

//! Refusals that the released errors have no variant for. Each is sent as an [`InvalidSettings`] with a name of its own.

use pilgrimage_core::types::InvalidSettings;

/// Why a queue refuses a request that can succeed later.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transient {
    /// The change would destroy dead letters that are not copied yet.
    Uncopied,
    /// The queue has not read the record that is to be cancelled.
    Unread,
}

impl Transient {
    /// What this error stands for, unless it is about a setting.
    pub fn of(error: &InvalidSettings) -> Option<Self> {
        let mut all = [Self::Uncopied, Self::Unread].into_iter();
        all.find(|it| error.setting == it.subject())
    }

    pub(in crate::queue) fn error(self, why: String) -> InvalidSettings {
        let setting = self.subject().into();
        InvalidSettings { setting, why }
    }

    fn subject(self) -> &'static str {
        match self {
            Self::Uncopied => "dead letters",
            Self::Unread => "cancellation",
        }
    }
}

//! Holds back a message while an open transaction hides a record that may replace it (PROTOCOL Q15).

use pilgrimage_core::types::Timestamp;

use super::Candidate;
use super::agenda::Bench;

pub(super) const IN_DOUBT: Option<Timestamp> = Some(Timestamp(i64::MIN));

impl Candidate {
    /// Marks a message whose key occurs among the hidden records of its partition. From cluster level 5.
    #[doc(hidden)]
    pub fn mark_in_doubt(&mut self) {
        self.deliver_at = IN_DOUBT;
    }
}

impl Bench<'_> {
    /// Offers the messages in doubt again, because a scan has read more of the log.
    pub(super) fn reconsider_doubts(&mut self) {
        for offset in std::mem::take(&mut self.share.live.in_doubt) {
            if let Some(entry) = self.share.open.get(&offset).copied() {
                self.attach(offset, &entry);
            }
        }
    }
}

//! Lets a subscription correct the rates of its keys, because it may send a leased message late, twice or never.

use pilgrimage_core::types::Timestamp;

use crate::queue::{Moment, Queue, Token};

impl Queue {
    /// Takes in for how many more milliseconds the key of each unfinished message has used up its rate.
    pub fn set_spent_rates(&mut self, spent: &[(Token, u64)], now: u64, wall: Timestamp) {
        self.pass(Moment(now), wall);
        for (token, ms) in spent {
            let id = token.message();
            let key = self
                .share(id.slot)
                .and_then(|it| it.entry(id.offset.0)?.key);
            if let Some(turns) = &mut self.agenda.turns {
                turns.set_spent(key, *ms);
            }
        }
    }
}

//! Webhooks: their settings and secrets, the address policy, signing, sending and pacing.

mod address;
pub(crate) mod backoff;
pub(crate) mod capacity;
mod client;
pub(crate) mod conditions;
mod connector;
pub(crate) mod exchange;
pub(crate) mod lineup;
mod loans;
pub(crate) mod pacing;
mod pool;
pub(crate) mod secrets;
pub(crate) mod sender;
pub(crate) mod settings;
pub(crate) mod signature;
mod spare;
pub(crate) mod standing;
pub(crate) mod target;

use self::sender::Outcome;
use self::settings::Settings;

//! Dead letters: copying them to their topic, listing, redriving and discarding them.

pub(crate) mod by_origin;
pub(crate) mod chosen;
pub(crate) mod copier;
mod copy;
mod first_pending;
pub(crate) mod handled;
pub(crate) mod headers;
pub(crate) mod letter_queue;
mod list;
mod losses;
pub(crate) mod of_key;
mod of_partition;
mod pending;
mod redrive;
mod repeated;
pub(crate) mod retry;
pub(crate) mod search;
mod settle;
pub(crate) mod sources;
mod topic;

pub(crate) use first_pending::LetterCursor;
pub use headers::DEAD_LETTER_HEADERS;
pub use list::PendingLetter;
pub(crate) use redrive::MayWrite;
pub use redrive::{LetterEnds, Portion, RedrivenPortion};
pub use settle::{LetterScan, ScannedLetter};

use std::sync::Arc;

use crate::coordinators::Coordinators;
use crate::enforcement::Enforcement;
use crate::groups::Groups;
use crate::queues::Queues;
use crate::read::Reader;
use crate::topics::Topics;
use crate::write::Writer;
use pilgrimage_node::node::Node;

/// The dead letters of all queues and subscriptions. A redrive and a move task both go through it, so that a letter
/// leaves only once.
pub struct DeadLetters {
    pub(crate) node: Arc<Node>,
    pub(crate) coordinators: Arc<Coordinators>,
    pub(crate) topics: Arc<Topics>,
    pub(crate) reader: Arc<Reader>,
    pub(crate) enforcement: Arc<Enforcement>,
    pub(crate) writer: Arc<Writer>,
    pub(crate) groups: Arc<Groups>,
    pub(crate) queues: Arc<Queues>,
    pub(crate) origins: by_origin::OriginIndex,
}

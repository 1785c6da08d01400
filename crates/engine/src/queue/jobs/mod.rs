//! What a queue does for jobs beyond delivering them (PROTOCOL Q31 to Q33, Q37, Q38 and Q40).

mod census;
mod history;
mod interrupt;
mod last_errors;
mod marks;
mod rejections;
mod run_now;
mod search;
mod snooze;
mod status;
mod timeouts;

pub use census::{Census, LogSpan};
pub(crate) use history::History;
pub use history::{JobTimes, Note, RetriedAs};
pub(crate) use last_errors::LastErrors;
pub use last_errors::shorten_stack;
pub use marks::Marks;
pub use rejections::Rejection;
pub use run_now::Promotion;
pub use search::{FoundJobs, Phase};
pub use snooze::Snooze;
pub(crate) use snooze::Snoozes;
pub use status::{JobStatus, TokenCheck};
pub use timeouts::{Lapse, Loss};

//! How messages leave a queue, what it remembers of that, and how they come back.

pub(super) mod cancel;
pub(super) mod cancelled;
pub(super) mod detached;
pub(super) mod exits;
pub(super) mod former;
pub(super) mod outcomes;
pub(super) mod replay;
pub(super) mod uncopied;

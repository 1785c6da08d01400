//! What brokers ask one another, how it is asked, and how it is answered.

#[path = "../peer_server.rs"]
pub(super) mod answer;
#[path = "../../node/rpc/append_batcher.rs"]
mod appends;
#[path = "../../node/rpc/client.rs"]
mod ask;
#[path = "../../node/rpc/frames.rs"]
pub(super) mod frames;
#[path = "../read/remote_watch.rs"]
pub(super) mod watch;
#[path = "../../node/rpc/mod.rs"]
pub(super) mod wire;

pub(super) use answer::answer;
pub(super) use ask::{AskError, Peering, ask_at};
pub(super) use watch::Watches;

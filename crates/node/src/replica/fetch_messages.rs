//! The messages of a replication stream.
//!
//! A write to a quiet partition takes four of them, so they are *compact*: JSON arrays in the order of the fields, which
//! serde reads into the same types. That order is therefore part of the protocol.

use bytes::BytesMut;
use serde::{Deserialize, Serialize};

use crate::node::rpc::{PartitionKey, put_message};
use pilgrimage_cluster::WireError;
use pilgrimage_core::replication::{Fetch, FetchAnswer};
use pilgrimage_storage::{Gap, Horizon};

/// One follower's request in the stream.
#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
pub(super) struct FetchRequest {
    pub(super) key: PartitionKey,
    pub(super) fetch: Fetch,
    /// Whether an answer is wanted.
    pub(super) wants: bool,
    /// Says that the follower takes several responses to a fetch (F7), as all do. Leaders of 0.8.0 read it.
    #[serde(default)]
    pub(super) pipelined: bool,
}

/// One answer in the stream; batches follow.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct FetchResponse {
    pub(super) key: PartitionKey,
    pub(super) fetch: Fetch,
    pub(super) answer: FetchAnswer,
    /// Whether the first batch is not chained to the one before it.
    pub(super) begins_chain: bool,
    /// Bytes before the batches that tell what is remembered of producers.
    pub(super) producers: u32,
    /// In the place of batches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) gap: Option<Gap>,
    /// Present if compaction may have changed the batches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) horizon: Option<Horizon>,
    /// Whether `fetch` is the leader's continuation of an earlier response.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) ahead: bool,
    /// Whether another response follows without a fetch.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) continues: bool,
}

impl FetchRequest {
    pub(super) fn put(&self, out: &mut BytesMut) -> Result<(), WireError> {
        let key = (self.key.topic, self.key.partition);
        put_message(
            out,
            &(key, compact(self.fetch), self.wants, self.pipelined),
            &[],
        )
    }
}

impl FetchResponse {
    pub(super) fn put(&self, out: &mut BytesMut, bytes: &[u8]) -> Result<(), WireError> {
        let Self {
            key,
            fetch,
            answer,
            begins_chain,
            producers,
            gap,
            horizon,
            ahead,
            continues,
        } = *self;
        let (key, fetch) = ((key.topic, key.partition), compact(fetch));
        let fields = (
            key,
            fetch,
            answer,
            begins_chain,
            producers,
            gap,
            horizon,
            ahead,
            continues,
        );
        put_message(out, &fields, bytes)
    }
}

fn compact(fetch: Fetch) -> impl Serialize {
    (
        fetch.node,
        fetch.incarnation,
        fetch.generation,
        fetch.leader_epoch,
        fetch.fetch_offset,
        fetch.last_epoch,
        fetch.durable_offset,
        fetch.high_watermark,
        fetch.log_start,
        fetch.round,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = r#"["00000000-0000-0000-0000-00000000000b",12]"#;
    const FETCH: &str = "[1,2,3,4,5,6,7,8,9,10]";

    /// The JSON that `put` writes.
    fn json(put: impl FnOnce(&mut BytesMut) -> Result<(), WireError>) -> String {
        let mut out = BytesMut::new();
        put(&mut out).unwrap();
        String::from_utf8(out[8..].to_vec()).unwrap()
    }

    #[test]
    fn the_bytes_of_a_request_do_not_change() {
        let compact = format!("[{KEY},{FETCH},false,true]");
        let request: FetchRequest = serde_json::from_str(&compact).unwrap();
        assert_eq!((request.wants, request.pipelined), (false, true));
        assert_eq!(json(|out| request.put(out)), compact);
    }

    #[test]
    fn the_bytes_of_a_response_do_not_change() {
        let answer = r#"{"ok":{"high_watermark":13,"log_start":14}}"#;
        for (flags, expected) in [
            ("true,15,null,null,false,false", [true, false, false]),
            ("false,15,null,null,true,false", [false, true, false]),
            ("false,15,null,null,false,true", [false, false, true]),
        ] {
            let compact = format!("[{KEY},{FETCH},{answer},{flags}]");
            let mut response: FetchResponse = serde_json::from_str(&compact).unwrap();
            assert_eq!(
                [response.begins_chain, response.ahead, response.continues],
                expected
            );
            assert_eq!(json(|out| response.put(out, &[])), compact);
            response.horizon = Some(Horizon::default());
            let sent = json(|out| response.put(out, &[]));
            assert_eq!(
                serde_json::from_str::<FetchResponse>(&sent).unwrap(),
                response
            );
        }
    }
}

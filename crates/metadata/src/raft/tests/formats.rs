//! The JSON of openraft's types, as released nodes store and send it. Another version of openraft
//! must read and write the same, or these files and messages need a translation.

use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::raft::snapshot::Meta;
use crate::raft::{Entry, LogId, Membership, Types, Vote};

/// Checks both directions: reading alone would accept a renamed field that has a default.
#[track_caller]
fn unchanged<T: Serialize + DeserializeOwned>(released: Value) {
    let value: T = serde_json::from_str(&released.to_string()).unwrap();
    assert_eq!(serde_json::to_value(value).unwrap(), released);
}

fn vote() -> Value {
    json!({"leader_id": {"term": 3, "voted_for": 1}, "committed": true})
}

fn log_id() -> Value {
    json!({"leader_id": 3, "index": 7})
}

#[test]
fn stored_types_keep_their_released_format() {
    unchanged::<Vote>(vote());
    unchanged::<LogId>(log_id());
    let nodes = json!({"1": {"addr": "one:8081"}, "2": {"addr": "two:8081"}});
    let members = json!({"configs": [[1], [1, 2]], "nodes": nodes});
    let checksum = json!({"checksum/1": {"version": "0.1.0", "node": 1, "index": 6, "hash": 9}});
    for payload in [
        json!("Blank"),
        json!({"Normal": checksum}),
        json!({"Membership": members}),
    ] {
        unchanged::<Entry>(json!({"log_id": log_id(), "payload": payload}));
    }
    // A node that has not joined a cluster yet.
    unchanged::<Membership>(json!({"log_id": null, "membership": {"configs": [], "nodes": {}}}));
    let stored = json!({"log_id": log_id(), "membership": members});
    unchanged::<Meta>(
        json!({"last_log_id": log_id(), "last_membership": stored, "snapshot_id": ""}),
    );
}

#[test]
fn peer_messages_keep_their_released_format() {
    let (vote, id) = (vote(), log_id());
    let entries = json!([{"log_id": id, "payload": "Blank"}]);
    unchanged::<AppendEntriesRequest<Types>>(
        json!({"vote": vote, "prev_log_id": id, "entries": entries, "leader_commit": id}),
    );
    // openraft 0.10.2 replaces this type with `AppendResult`.
    for response in [
        json!("Success"),
        json!("Conflict"),
        json!({"HigherVote": vote}),
    ] {
        unchanged::<AppendEntriesResponse<Types>>(response);
    }
    // openraft 0.10.2 replaces the flag with `leadership_transfer_from`, and each version ignores
    // the other's field.
    unchanged::<VoteRequest<Types>>(
        json!({"vote": vote, "last_log_id": id, "leadership_transfer": true}),
    );
    unchanged::<VoteResponse<Types>>(
        json!({"vote": vote, "vote_granted": true, "last_log_id": id}),
    );
    unchanged::<SnapshotResponse<Types>>(json!({"vote": vote}));
    unchanged::<TransferLeaderRequest<Types>>(
        json!({"from_leader": vote, "to_node_id": 2, "last_log_id": id}),
    );
    for response in [
        json!({"Ok": null}),
        json!({"Err": {"VoteChanged": {"expected": vote, "actual": vote}}}),
        json!({"Err": {"LogNotFlushed": {"expected": id, "actual": null}}}),
    ] {
        unchanged::<TransferLeaderResponse<Types>>(response);
    }
}

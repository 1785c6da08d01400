//! The JSON of openraft's types, as released nodes store and send it. Another version of openraft
//! must read and write the same, or these files and messages need a translation.

use openraft::raft::{
    AppendEntriesRequest, AppendError, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::raft::snapshot::Meta;
use crate::raft::wire::{AppendResponse, Candidacy};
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
    for response in [
        json!("Success"),
        json!("Conflict"),
        json!({"HigherVote": vote}),
    ] {
        unchanged::<AppendResponse>(response);
    }
    unchanged::<Candidacy>(json!({"vote": vote, "last_log_id": id, "leadership_transfer": true}));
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

#[test]
fn an_append_response_gets_its_log_ids_from_the_request() {
    let entries = json!([{"log_id": {"leader_id": 3, "index": 8}, "payload": "Blank"}]);
    let request = json!({"vote": vote(), "prev_log_id": log_id(), "entries": entries});
    let mut request: AppendEntriesRequest<Types> = serde_json::from_value(request).unwrap();
    let (log_id, hint) = (LogId::new_term_index(3, 7), None);
    for result in [
        Ok(Some(LogId::new_term_index(3, 8))),
        Err(AppendError::Conflict { log_id, hint }),
        Err(AppendError::HigherVote(Vote::new(4, 2))),
    ] {
        let sent = AppendResponse::from(result.clone());
        assert_eq!(sent.into_result(&request), Some(result));
    }
    request.entries.clear();
    let heartbeat = AppendResponse::Success.into_result(&request);
    assert_eq!(heartbeat, Some(Ok(Some(log_id))));
    request.prev_log_id = None;
    assert_eq!(AppendResponse::Conflict.into_result(&request), None);
}

#[test]
fn a_transfer_overrides_only_the_lease_of_the_leader_that_asked_for_it() {
    let leader = Vote::new_committed(3, 1);
    let received = |leadership_transfer_from, own| {
        let sent = Candidacy::from(VoteRequest {
            leadership_transfer_from,
            ..VoteRequest::new(Vote::new(4, 2), None)
        });
        sent.into_request(own).leadership_transfer_from
    };
    assert_eq!(received(Some(leader), leader), Some(leader));
    assert_eq!(received(None, leader), None);
    for other in [
        Vote::new_committed(2, 3),
        Vote::new(3, 3),
        Vote::new_committed(4, 3),
    ] {
        assert_eq!(received(Some(leader), other), None);
    }
}

//! The errors that nodes send each other, with the bytes of version 0.8.0 at cluster level 9.
//!
//! Never change a form: a cluster in an upgrade still sends it. A new variant needs a row, and waits for a new level.

use std::any::type_name;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::FetchError;
use crate::coordinators::error::Denial;
use crate::mirrors::NotMoved;
use crate::objects::NoRoom;
use crate::topics::TrimError;
use crate::write::AppendFailed;
use pilgrimage_account::objects::Lack;
use pilgrimage_core::replication::control::ReassignRefused;
use pilgrimage_core::transaction;
use pilgrimage_engine::{group, queue};
use pilgrimage_metadata::Rejected;
use pilgrimage_node::coordinator::Lost;
use pilgrimage_node::node::RouteError;
use pilgrimage_node::node::rpc::{NotLeader, PeerError, SentMaintainError};
use pilgrimage_node::partition::{AppendError, MaintainError, SequenceError};
use pilgrimage_tier::StoreError;

fn sent(error: &impl Serialize) -> String {
    serde_json::to_string(error).unwrap()
}

/// Reads `json`, and checks that the result is written as the same bytes.
#[track_caller]
fn received<E: Serialize + DeserializeOwned>(json: &str) -> E {
    let error = serde_json::from_str(json);
    let error = error.unwrap_or_else(|it| panic!("{json} is no {}: {it}", type_name::<E>()));
    assert_eq!(sent(&error), json);
    error
}

/// Defines a test of each variant's form. It does not compile unless it has all variants, apart from those that are tested elsewhere.
macro_rules! pin_forms {
    ($test:ident: $error:ty { $($variant:pat => $json:literal,)* } $(except $other:pat)?) => {
        #[test]
        fn $test() {
            type E = $error;
            let row = |error: E| match error {
                $($variant => $json,)*
                $($other => "",)?
            };
            $(assert_eq!(row(received($json)), $json);)*
        }
    };
}

pin_forms! {
    append_errors_keep_their_bytes: AppendError {
        E::NotLeader { .. } => r#"{"NotLeader":{"partition":{"topic":"t","partition":1}}}"#,
        E::NotEnoughReplicas { .. } => r#"{"NotEnoughReplicas":{"partition":{"topic":"t","partition":1},"in_sync":1,"min":2}}"#,
        E::LeadershipLost { .. } => r#"{"LeadershipLost":{"partition":{"topic":"t","partition":1}}}"#,
        E::AckTimeout { .. } => r#"{"AckTimeout":{"partition":{"topic":"t","partition":1}}}"#,
        E::Overloaded { .. } => r#"{"Overloaded":{"partition":{"topic":"t","partition":1},"waiting":5}}"#,
        E::OffsetMismatch { .. } => r#"{"OffsetMismatch":{"partition":{"topic":"t","partition":1},"expected":3,"end":4}}"#,
        E::Sequence { .. } => r#"{"Sequence":{"partition":{"topic":"t","partition":1},"reason":"KeyReused"}}"#,
        E::NoSpace { .. } => r#"{"NoSpace":{"partition":{"topic":"t","partition":1}}}"#,
        E::Held { .. } => r#"{"NoSpace":{"partition":{"topic":"t","partition":1},"held":"w"}}"#,
        E::Write { .. } => r#"{"Write":{"partition":{"topic":"t","partition":1},"reason":"r"}}"#,
        E::Sync { .. } => r#"{"Sync":{"partition":{"topic":"t","partition":1},"reason":"r"}}"#,
        E::Offline { .. } => r#"{"Offline":{"partition":{"topic":"t","partition":1},"reason":"r"}}"#,
        E::Closed { .. } => r#"{"Closed":{"partition":{"topic":"t","partition":1}}}"#,
        E::MemoryPressure { .. } => r#"{"Overloaded":{"partition":{"topic":"t","partition":1},"waiting":67108864,"memory_pressure":true}}"#,
        E::MayBeDuplicate { .. } => r#"{"Overloaded":{"partition":{"topic":"t","partition":1},"waiting":67108864,"may_be_duplicate":true}}"#,
    } except E::ForwardingBudget { .. }
}

pin_forms! {
    sequence_errors_keep_their_bytes: SequenceError {
        E::Fenced { .. } => r#"{"Fenced":{"epoch":2}}"#,
        E::OutOfOrder { .. } => r#"{"OutOfOrder":{"sequence":3,"expected":4}}"#,
        E::Reused { .. } => r#"{"Reused":{"sequence":3}}"#,
        E::TooOld { .. } => r#"{"TooOld":{"sequence":3}}"#,
        E::UnknownProducer { .. } => r#"{"UnknownProducer":{"sequence":3}}"#,
        E::KeyReused => r#""KeyReused""#,
        E::Overtaken => r#""Overtaken""#,
    }
}

pin_forms! {
    failed_appends_keep_their_bytes: AppendFailed {
        E::Append(..) => r#"{"Append":{"Closed":{"partition":{"topic":"t","partition":1}}}}"#,
        E::Route(..) => r#"{"Route":{"NoLeader":{"partition":{"topic":"t","partition":1}}}}"#,
    }
}

pin_forms! {
    route_errors_keep_their_bytes: RouteError {
        E::Partition(..) => r#"{"Partition":{"topic":"t","partition":1,"partitions":1}}"#,
        E::NoLeader { .. } => r#"{"NoLeader":{"partition":{"topic":"t","partition":1}}}"#,
        E::DataLost { .. } => r#"{"DataLost":{"partition":{"topic":"t","partition":1}}}"#,
        E::Unreachable { .. } => r#"{"Unreachable":{"partition":{"topic":"t","partition":1},"node":"n","reason":"r"}}"#,
        E::EndUnknown { .. } => r#"{"EndUnknown":{"partition":{"topic":"t","partition":1}}}"#,
        E::ConnectionLost { .. } => r#"{"ConnectionLost":{"partition":{"topic":"t","partition":1},"node":"n","reason":"r"}}"#,
    }
}

pin_forms! {
    fetch_errors_keep_their_bytes: FetchError {
        E::TopicNotFound(..) => r#"{"TopicNotFound":"t"}"#,
        E::TopicUnknown(..) => r#"{"TopicUnknown":"t"}"#,
        E::Partition(..) => r#"{"Partition":{"topic":"t","partition":1,"partitions":1}}"#,
        E::OutOfRange { .. } => r#"{"OutOfRange":{"partition":{"topic":"t","partition":1},"asked":5,"end":4}}"#,
        E::Trimmed { .. } => r#"{"Trimmed":{"partition":{"topic":"t","partition":1},"asked":3,"start":4}}"#,
        E::Truncated { .. } => r#"{"Truncated":{"partition":{"topic":"t","partition":1},"kept":4}}"#,
        E::Corrupt { .. } => r#"{"Corrupt":{"partition":{"topic":"t","partition":1},"offset":3,"goes_on":4}}"#,
        E::Storage { .. } => r#"{"Storage":{"partition":{"topic":"t","partition":1},"reason":"r"}}"#,
        E::Route(..) => r#"{"Route":{"NoLeader":{"partition":{"topic":"t","partition":1}}}}"#,
        E::Closing => r#""Closing""#,
    }
}

pin_forms! {
    maintain_errors_keep_their_bytes: MaintainError {
        E::Closed(..) => r#"{"Closed":{"topic":"t","partition":1}}"#,
        E::NotLeader(..) => r#"{"NotLeader":{"topic":"t","partition":1}}"#,
        E::Storage { .. } => r#"{"Storage":{"partition":{"topic":"t","partition":1},"reason":"r"}}"#,
        E::NoSpace(..) => r#"{"NoSpace":{"topic":"t","partition":1}}"#,
        E::Kept(..) => r#"{"Kept":{"topic":"t","partition":1}}"#,
        E::Unconfirmed(..) => r#"{"Unconfirmed":{"topic":"t","partition":1}}"#,
    }
}

pin_forms! {
    trim_errors_keep_their_bytes: TrimError {
        E::BeyondEnd(..) => r#"{"BeyondEnd":4}"#,
        E::Maintain(..) => r#"{"Maintain":{"Typed":{"Kept":{"topic":"t","partition":1}}}}"#,
        E::NoController => r#""NoController""#,
        E::NoSpace => r#""NoSpace""#,
    }
}

pin_forms! {
    store_errors_keep_their_bytes: StoreError {
        E::Unavailable(..) => r#"{"Unavailable":"w"}"#,
        E::Refused(..) => r#"{"Refused":"w"}"#,
        E::TakenOver => r#""TakenOver""#,
        E::Missing(..) => r#"{"Missing":"w"}"#,
        E::Corrupt(..) => r#"{"Corrupt":"w"}"#,
        E::Lost { .. } => r#"{"Lost":{"end":4}}"#,
        E::Interrupted(..) => r#"{"Interrupted":"w"}"#,
    }
}

pin_forms! {
    denials_keep_their_bytes: Denial {
        E::NotFound(..) => r#"{"NotFound":"g"}"#,
        E::NoQueue(..) => r#"{"NoQueue":"g"}"#,
        E::IsQueue(..) => r#"{"IsQueue":"g"}"#,
        E::IsGroup(..) => r#"{"IsGroup":"g"}"#,
        E::HasKafkaMembers(..) => r#"{"HasKafkaMembers":"g"}"#,
        E::KeyReused => r#""KeyReused""#,
        E::EarlierUnfinished => r#""EarlierUnfinished""#,
        E::KeyOrdered => r#""KeyOrdered""#,
        E::OnItsWay => r#""OnItsWay""#,
        E::TooLate => r#""TooLate""#,
        E::LocksLost(..) => r#"{"LocksLost":2}"#,
        E::Group(..) => r#"{"Group":"Full"}"#,
        E::Queue(..) => r#"{"Queue":"KeyOrderIsFixed"}"#,
        E::Lost(..) => r#"{"Lost":"NotHere"}"#,
        E::MemoryPressure { .. } => r#"{"MemoryPressure":{"partition":{"topic":"t","partition":1}}}"#,
        E::NoRoom(..) => r#"{"NoRoom":"w"}"#,
        E::Uncopied(..) => r#"{"Uncopied":{"why":"w"}}"#,
        E::Unread => r#""Unread""#,
        E::LatestPerKey(..) => r#"{"LatestPerKey":"w"}"#,
        E::LevelTooLow(..) => r#"{"LevelTooLow":"w"}"#,
        E::EndangersCancellations(..) => r#"{"EndangersCancellations":{"setting":"lock_ms","why":"w"}}"#,
        E::LetterUnavailable(..) => r#"{"LetterUnavailable":"w"}"#,
    }
}

pin_forms! {
    refusals_of_groups_keep_their_bytes: group::Refusal {
        E::UnknownMember(..) => r#"{"UnknownMember":"000000000000002a"}"#,
        E::Fenced(..) => r#"{"Fenced":"000000000000002a"}"#,
        E::Stale { .. } => r#"{"Stale":{"topic":"00000000-0000-0000-0000-000000000007","partition":1}}"#,
        E::NotOwner { .. } => r#"{"NotOwner":{"topic":"00000000-0000-0000-0000-000000000007","partition":1}}"#,
        E::Moved { .. } => r#"{"Moved":{"topic":"00000000-0000-0000-0000-000000000007","partition":1,"present":4}}"#,
        E::NotEmpty(..) => r#"{"NotEmpty":2}"#,
        E::Full => r#""Full""#,
    }
}

pin_forms! {
    refusals_of_queues_keep_their_bytes: queue::Refusal {
        E::Settings(..) => r#"{"Settings":{"setting":"lock_ms","why":"w"}}"#,
        E::KeyOrderIsFixed => r#""KeyOrderIsFixed""#,
        E::UnknownPartition(..) => r#"{"UnknownPartition":["00000000-0000-0000-0000-000000000007",1]}"#,
        E::ReservationOver => r#""ReservationOver""#,
    }
}

pin_forms! {
    refusals_of_kafka_transactions_keep_their_bytes: transaction::Refusal {
        E::InvalidId => r#""InvalidId""#,
        E::UnknownProducer => r#""UnknownProducer""#,
        E::Fenced => r#""Fenced""#,
        E::Concurrent => r#""Concurrent""#,
        E::InvalidState => r#""InvalidState""#,
        E::NotAdded => r#""NotAdded""#,
        E::TooLarge => r#""TooLarge""#,
        E::TooMany => r#""TooMany""#,
        E::Restored => r#""Restored""#,
    }
}

pin_forms! {
    lost_changes_keep_their_bytes: Lost {
        E::NotHere => r#""NotHere""#,
        E::Overloaded => r#""Overloaded""#,
        E::Refused(..) => r#"{"Refused":{"NoSpace":{"partition":{"topic":"t","partition":1}}}}"#,
        E::Unknown(..) => r#"{"Unknown":"w"}"#,
    }
}

pin_forms! {
    unmoved_offsets_keep_their_bytes: NotMoved {
        E::Further(..) => r#"{"Further":[1,4]}"#,
        E::HasMembers => r#""HasMembers""#,
        E::Refused(..) => r#"{"Refused":"w"}"#,
    }
}

pin_forms! {
    lacks_of_memory_keep_their_bytes: Lack {
        E::Pressure => r#""pressure""#,
        E::Full { .. } => r#"{"full":{"used":3,"size":4}}"#,
        E::Share { .. } => r#"{"share":{"held":3,"size":4}}"#,
    }
}

pin_forms! {
    rejected_commands_keep_their_bytes: Rejected {
        E::TopicExists { .. } => r#"{"topic_exists":{"same_settings":true}}"#,
        E::TopicIdInUse { .. } => r#"{"topic_id_in_use":{"id":"00000000-0000-0000-0000-000000000007"}}"#,
        E::TopicNotFound => r#""topic_not_found""#,
        E::PartitionNotFound { .. } => r#"{"partition_not_found":{"partition":2,"partitions":1}}"#,
        E::FewerPartitions { .. } => r#"{"fewer_partitions":{"current":2,"asked":1}}"#,
        E::InvalidSettings(..) => r#"{"invalid_settings":{"setting":"lock_ms","why":"w"}}"#,
        E::InvalidGroup => r#""invalid_group""#,
        E::InvalidOffset { .. } => r#"{"invalid_offset":{"offset":4}}"#,
        E::NameTaken { .. } => r#"{"name_taken":{"name":"n","holder":2}}"#,
        E::NodeIdInUse { .. } => r#"{"node_id_in_use":{"id":2}}"#,
        E::InvalidAddress { .. } => r#"{"invalid_address":{"what":"w"}}"#,
        E::NodeNotFound { .. } => r#"{"node_not_found":{"id":2}}"#,
        E::StaleIncarnation { .. } => r#"{"stale_incarnation":{"id":2,"current":3}}"#,
        E::NodeAtWork { .. } => r#"{"node_at_work":{"id":2}}"#,
        E::ReplacesItself { .. } => r#"{"replaces_itself":{"id":2}}"#,
        E::NodeHoldsReplicas { .. } => r#"{"node_holds_replicas":{"id":2,"replicas":3}}"#,
        E::NoNodes => r#""no_nodes""#,
        E::StalePartition { .. } => r#"{"stale_partition":{"current":3}}"#,
        E::NodeNotActive { .. } => r#"{"node_not_active":{"id":2,"status":"fenced"}}"#,
        E::NotInSync { .. } => r#"{"not_in_sync":{"id":2}}"#,
        E::NoReplica { .. } => r#"{"no_replica":{"id":2}}"#,
        E::HasLeader { .. } => r#"{"has_leader":{"leader":2}}"#,
        E::TooManyReplicas { .. } => r#"{"too_many_replicas":{"max":3}}"#,
        E::Reassign(..) => r#"{"reassign":"invalid_target"}"#,
        E::LimitReached { .. } => r#"{"limit_reached":{"what":"w","max":3}}"#,
    }
}

pin_forms! {
    refused_reassignments_keep_their_bytes: ReassignRefused {
        E::InvalidTarget => r#""invalid_target""#,
        E::BelowMinInsync { .. } => r#"{"below_min_insync":{"min":2}}"#,
        E::NotReassigning => r#""not_reassigning""#,
        E::TooFewInSync => r#""too_few_in_sync""#,
    }
}

pin_forms! {
    refused_connections_keep_their_bytes: pilgrimage_cluster::Refusal {
        E::OtherCluster { .. } => r#"{"refused":"other_cluster","cluster":"00000000-0000-0000-0000-000000000007"}"#,
        E::OtherNode { .. } => r#"{"refused":"other_node","node":2,"name":"n"}"#,
        E::Unsigned { .. } => r#"{"refused":"unsigned","header":"h"}"#,
    }
}

#[test]
fn a_spent_budget_for_forwarding_arrives_as_an_overloaded_partition() {
    let partition = received(r#"{"topic":"t","partition":1}"#);
    let json = r#"{"Overloaded":{"partition":{"topic":"t","partition":1},"waiting":134217728}}"#;
    assert_eq!(sent(&AppendError::ForwardingBudget { partition }), json);
    assert!(matches!(received(json), AppendError::Overloaded { .. }));
}

#[test]
fn errors_without_variants_keep_their_bytes() {
    received::<NotLeader>(r#"{"leader":2,"epoch":3}"#);
    received::<NotLeader>(r#"{"leader":null,"epoch":0}"#);
    received::<NoRoom>(r#"{"node":"n","object":"o","bytes":5,"lack":"pressure"}"#);
    received::<Result<(), queue::LockLost>>(r#"{"Err":null}"#).unwrap_err();
}

#[test]
fn denials_and_maintain_errors_travel_in_an_envelope() {
    type SentDenial = PeerError<Denial>;

    let json = r#"{"Typed":{"NoRoom":"w"}}"#;
    let denial = received::<SentDenial>(json).into_error();
    assert!(matches!(denial, Denial::NoRoom(_)));
    assert_eq!(sent(&SentDenial::Typed(denial)), json);

    let json = r#"{"Typed":{"NoSpace":{"topic":"t","partition":1}}}"#;
    let error = received::<SentMaintainError>(json).into_error();
    assert!(matches!(error, MaintainError::NoSpace(_)));
    assert_eq!(sent(&SentMaintainError::Typed(error)), json);
}

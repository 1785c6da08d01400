//! What all requests and responses have in common: decoding, encoding, throttle times and metrics.

use std::iter::once;
use std::time::Duration;

use bytes::Bytes;

use crate::frames::Closed;
use crate::limits::{ELEMENT_BYTES, UNCOUNTED_ELEMENTS, UNCOUNTED_PRODUCE_ELEMENTS};
use crate::server::Shared;
use pilgrimage_broker::budget::Share;
use pilgrimage_kafka_wire::messages::*;
use pilgrimage_kafka_wire::{
    ApiKey, ErrorCode, Frame, Request, RequestError, RequestHeader, ResponseBody, WithFeatures,
    decline, decode_request_within, unsupported_api_versions,
};

/// A frame after decoding.
pub(crate) enum Decoded {
    Request(RequestHeader, Request),
    /// An ApiVersions request of a later version, with its response.
    Negotiation(Frame),
    /// A call that is not offered, with its error response.
    Declined(Frame),
}

/// Also returns the memory that the request takes beyond its frame, for which it may wait.
pub(crate) async fn decode(shared: &Shared, frame: Bytes) -> Result<(Decoded, Share), Closed> {
    let (budget, mut share) = (
        shared.admission.budgets().decoded.of_caller(),
        Share::default(),
    );
    let decoded = loop {
        let (decoded, bytes) = decode_within(&frame, budget.size())?;
        if budget.cover(&mut share, bytes).is_ok() {
            break decoded;
        }
        drop(decoded);
        share = budget.take(bytes).await;
    };
    match &decoded {
        Decoded::Request(header, _) => shared.telemetry.request(header.api),
        Decoded::Negotiation(_) => shared.telemetry.request(ApiKey::ApiVersions),
        Decoded::Declined(_) => {}
    }
    Ok((decoded, share))
}

fn decode_within(frame: &Bytes, bytes: usize) -> Result<(Decoded, usize), Closed> {
    match decode_request_within(frame.clone(), bytes / ELEMENT_BYTES) {
        Ok((header, request, elements)) => {
            let uncounted = match header.api {
                ApiKey::Produce => UNCOUNTED_PRODUCE_ELEMENTS,
                _ => UNCOUNTED_ELEMENTS,
            };
            Ok((
                Decoded::Request(header, request),
                elements.saturating_sub(uncounted) * ELEMENT_BYTES,
            ))
        }
        Err(RequestError::UnsupportedVersion {
            api: ApiKey::ApiVersions,
            correlation_id,
            ..
        }) => {
            let response = unsupported_api_versions(correlation_id);
            response
                .map(|frame| (Decoded::Negotiation(frame), 0))
                .map_err(Closed::refused)
        }
        Err(error) => match decline(frame.clone()) {
            Some(response) => Ok((Decoded::Declined(response), 0)),
            None => Err(Closed::refused(error)),
        },
    }
}

pub(crate) fn encode(
    shared: &Shared,
    header: &RequestHeader,
    mut response: impl Response,
    throttle: Duration,
) -> Result<Frame, Closed> {
    shared.telemetry.errors(header.api, response.codes());
    response.set_throttle(i32::try_from(throttle.as_millis()).unwrap_or(i32::MAX));
    header.respond(&response).map_err(Closed::refused)
}

pub(crate) trait Response: ResponseBody {
    /// Its error codes at all levels, including `NONE`.
    fn codes(&self) -> impl Iterator<Item = ErrorCode>;

    fn set_throttle(&mut self, _ms: i32) {}
}

impl Response for WithFeatures {
    fn codes(&self) -> impl Iterator<Item = ErrorCode> {
        once(self.0.error_code)
    }

    fn set_throttle(&mut self, ms: i32) {
        self.0.throttle_time_ms = ms;
    }
}

macro_rules! responses {
    ($($type:ty $([$throttle:ident])?: |$it:ident| $codes:expr;)*) => {$(
        impl Response for $type {
            fn codes(&self) -> impl Iterator<Item = ErrorCode> {
                let $it = self;
                $codes
            }

            $(fn set_throttle(&mut self, ms: i32) {
                self.$throttle = ms;
            })?
        }
    )*};
}

/// The codes of a list's entries, or of the entries of their lists.
macro_rules! codes {
    ($list:expr) => {
        $list.iter().map(|entry| entry.error_code)
    };
    ($list:expr, $inner:ident) => {
        $list.iter().flat_map(|entry| codes!(entry.$inner))
    };
}

responses! {
    AddOffsetsToTxnResponse [throttle_time_ms]: |it| once(it.error_code);
    AddPartitionsToTxnResponse [throttle_time_ms]: |it| codes!(it.topics, partitions);
    AlterClientQuotasResponse [throttle_time_ms]: |it| codes!(it.entries);
    AlterConfigsResponse [throttle_time_ms]: |it| codes!(it.responses);
    AlterPartitionReassignmentsResponse [throttle_time_ms]: |it| once(it.error_code).chain(codes!(it.responses, partitions));
    AlterReplicaLogDirsResponse [throttle_time_ms]: |it| codes!(it.results, partitions);
    ConsumerGroupDescribeResponse [throttle_time_ms]: |it| codes!(it.groups);
    ConsumerGroupHeartbeatResponse [throttle_time_ms]: |it| once(it.error_code);
    CreateAclsResponse [throttle_time_ms]: |it| codes!(it.results);
    CreatePartitionsResponse [throttle_time_ms]: |it| codes!(it.results);
    CreateTopicsResponse [throttle_time_ms]: |it| codes!(it.topics);
    DeleteAclsResponse [throttle_time_ms]: |it| codes!(it.filter_results).chain(codes!(it.filter_results, matching_acls));
    DeleteGroupsResponse [throttle_time_ms]: |it| codes!(it.results);
    DeleteRecordsResponse [throttle_time_ms]: |it| codes!(it.topics, partitions);
    DeleteTopicsResponse [throttle_time_ms]: |it| codes!(it.responses);
    DescribeAclsResponse [throttle_time_ms]: |it| once(it.error_code);
    DescribeClientQuotasResponse [throttle_time_ms]: |it| once(it.error_code);
    DescribeClusterResponse [throttle_time_ms]: |it| once(it.error_code);
    DescribeConfigsResponse [throttle_time_ms]: |it| codes!(it.results);
    DescribeGroupsResponse [throttle_time_ms]: |it| codes!(it.groups);
    DescribeLogDirsResponse [throttle_time_ms]: |it| once(it.error_code);
    DescribeProducersResponse [throttle_time_ms]: |it| codes!(it.topics, partitions);
    DescribeQuorumResponse: |it| once(it.error_code).chain(codes!(it.topics, partitions));
    DescribeTransactionsResponse [throttle_time_ms]: |it| codes!(it.transaction_states);
    DescribeUserScramCredentialsResponse [throttle_time_ms]: |it| once(it.error_code);
    ElectLeadersResponse [throttle_time_ms]: |it| once(it.error_code).chain(codes!(it.replica_election_results, partitions));
    EndTxnResponse [throttle_time_ms]: |it| once(it.error_code);
    FetchResponse [throttle_time_ms]: |it| once(it.error_code).chain(codes!(it.responses, partitions));
    FindCoordinatorResponse [throttle_time_ms]: |it| once(it.error_code).chain(codes!(it.coordinators));
    HeartbeatResponse [throttle_time_ms]: |it| once(it.error_code);
    IncrementalAlterConfigsResponse [throttle_time_ms]: |it| codes!(it.responses);
    InitProducerIdResponse [throttle_time_ms]: |it| once(it.error_code);
    JoinGroupResponse [throttle_time_ms]: |it| once(it.error_code);
    LeaveGroupResponse [throttle_time_ms]: |it| once(it.error_code).chain(codes!(it.members));
    ListGroupsResponse [throttle_time_ms]: |it| once(it.error_code);
    ListOffsetsResponse [throttle_time_ms]: |it| codes!(it.topics, partitions);
    ListPartitionReassignmentsResponse [throttle_time_ms]: |it| once(it.error_code);
    ListTransactionsResponse [throttle_time_ms]: |it| once(it.error_code);
    MetadataResponse [throttle_time_ms]: |it| codes!(it.topics).chain(codes!(it.topics, partitions));
    OffsetCommitResponse [throttle_time_ms]: |it| codes!(it.topics, partitions);
    OffsetDeleteResponse [throttle_time_ms]: |it| once(it.error_code).chain(codes!(it.topics, partitions));
    OffsetFetchResponse [throttle_time_ms]: |it| once(it.error_code).chain(codes!(it.topics, partitions))
        .chain(it.groups.iter().flat_map(|group| once(group.error_code).chain(codes!(group.topics, partitions))));
    OffsetForLeaderEpochResponse [throttle_time_ms]: |it| codes!(it.topics, partitions);
    ProduceResponse [throttle_time_ms]: |it| codes!(it.responses, partition_responses);
    SaslAuthenticateResponse: |it| once(it.error_code);
    SaslHandshakeResponse: |it| once(it.error_code);
    SyncGroupResponse [throttle_time_ms]: |it| once(it.error_code);
    TxnOffsetCommitResponse [throttle_time_ms]: |it| codes!(it.topics, partitions);
}

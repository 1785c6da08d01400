//! The table of supported APIs and versions.

use std::fmt;
use std::ops::RangeInclusive;

use crate::DecodeError;
use crate::field::Field;
use crate::messages::*;
use crate::reader::Reader;

/// The body of a request.
pub trait RequestBody: Field + Into<Request> {
    /// The API that it calls.
    const API: ApiKey;
    /// The body of its response.
    type Response: ResponseBody;
}

/// The body of a response.
pub trait ResponseBody: Field {
    /// The API that returns it.
    const API: ApiKey;
}

macro_rules! apis {
    ($($api:ident = $key:literal, $versions:expr, $flexible:expr, $request:ident, $response:ident;)*) => {
        /// A supported API. Its discriminant is its key on the wire.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[repr(i16)]
        pub enum ApiKey {
            $(#[doc = concat!("See [`", stringify!($request), "`].")] $api = $key,)*
        }

        impl ApiKey {
            /// Every supported API, by key.
            pub const ALL: &[Self] = &[$(Self::$api),*];

            /// The API with this key, if it is supported.
            pub const fn from_key(key: i16) -> Option<Self> {
                match key {
                    $($key => Some(Self::$api),)*
                    _ => None,
                }
            }

            /// Kafka's name for the API.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$api => stringify!($api),)*
                }
            }

            /// The versions that can be decoded and encoded.
            pub const fn versions(self) -> RangeInclusive<i16> {
                match self {
                    $(Self::$api => $versions,)*
                }
            }

            /// The first version with compact lengths and tagged fields.
            pub const fn first_flexible_version(self) -> Option<i16> {
                match self {
                    $(Self::$api => $flexible,)*
                }
            }
        }

        /// The body of any supported request.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum Request {
            $(#[doc = concat!("A call of ", stringify!($api), ".")] $api($request),)*
        }

        impl Request {
            pub(crate) fn read(api: ApiKey, reader: &mut Reader) -> Result<Self, DecodeError> {
                match api {
                    $(ApiKey::$api => Field::read(reader).map(Self::$api),)*
                }
            }
        }

        $(
            impl From<$request> for Request {
                fn from(request: $request) -> Self {
                    Self::$api(request)
                }
            }

            impl RequestBody for $request {
                const API: ApiKey = ApiKey::$api;
                type Response = $response;
            }

            impl ResponseBody for $response {
                const API: ApiKey = ApiKey::$api;
            }
        )*

        /// One case for each version of each API.
        #[cfg(test)]
        pub(crate) fn cases() -> Vec<crate::tests::Case> {
            [$(crate::tests::Case::all::<$request>()),*].concat()
        }
    };
}

// Name = key, versions, first flexible version, request, response.
apis! {
    Produce = 0, 0..=12, Some(9), ProduceRequest, ProduceResponse;
    Fetch = 1, 4..=18, Some(12), FetchRequest, FetchResponse;
    ListOffsets = 2, 1..=8, Some(6), ListOffsetsRequest, ListOffsetsResponse;
    Metadata = 3, 0..=12, Some(9), MetadataRequest, MetadataResponse;
    OffsetCommit = 8, 2..=9, Some(8), OffsetCommitRequest, OffsetCommitResponse;
    OffsetFetch = 9, 1..=9, Some(6), OffsetFetchRequest, OffsetFetchResponse;
    FindCoordinator = 10, 0..=6, Some(3), FindCoordinatorRequest, FindCoordinatorResponse;
    JoinGroup = 11, 0..=9, Some(6), JoinGroupRequest, JoinGroupResponse;
    Heartbeat = 12, 0..=4, Some(4), HeartbeatRequest, HeartbeatResponse;
    LeaveGroup = 13, 0..=5, Some(4), LeaveGroupRequest, LeaveGroupResponse;
    SyncGroup = 14, 0..=5, Some(4), SyncGroupRequest, SyncGroupResponse;
    DescribeGroups = 15, 0..=5, Some(5), DescribeGroupsRequest, DescribeGroupsResponse;
    ListGroups = 16, 0..=5, Some(3), ListGroupsRequest, ListGroupsResponse;
    SaslHandshake = 17, 0..=1, None, SaslHandshakeRequest, SaslHandshakeResponse;
    ApiVersions = 18, 0..=4, Some(3), ApiVersionsRequest, ApiVersionsResponse;
    CreateTopics = 19, 2..=7, Some(5), CreateTopicsRequest, CreateTopicsResponse;
    DeleteTopics = 20, 1..=6, Some(4), DeleteTopicsRequest, DeleteTopicsResponse;
    DeleteRecords = 21, 0..=2, Some(2), DeleteRecordsRequest, DeleteRecordsResponse;
    InitProducerId = 22, 0..=5, Some(2), InitProducerIdRequest, InitProducerIdResponse;
    OffsetForLeaderEpoch = 23, 2..=4, Some(4), OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse;
    AddPartitionsToTxn = 24, 0..=3, Some(3), AddPartitionsToTxnRequest, AddPartitionsToTxnResponse;
    AddOffsetsToTxn = 25, 0..=3, Some(3), AddOffsetsToTxnRequest, AddOffsetsToTxnResponse;
    EndTxn = 26, 0..=3, Some(3), EndTxnRequest, EndTxnResponse;
    TxnOffsetCommit = 28, 0..=3, Some(3), TxnOffsetCommitRequest, TxnOffsetCommitResponse;
    DescribeAcls = 29, 1..=3, Some(2), DescribeAclsRequest, DescribeAclsResponse;
    CreateAcls = 30, 1..=3, Some(2), CreateAclsRequest, CreateAclsResponse;
    DeleteAcls = 31, 1..=3, Some(2), DeleteAclsRequest, DeleteAclsResponse;
    DescribeConfigs = 32, 1..=4, Some(4), DescribeConfigsRequest, DescribeConfigsResponse;
    AlterConfigs = 33, 0..=2, Some(2), AlterConfigsRequest, AlterConfigsResponse;
    AlterReplicaLogDirs = 34, 1..=2, Some(2), AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse;
    DescribeLogDirs = 35, 1..=4, Some(2), DescribeLogDirsRequest, DescribeLogDirsResponse;
    SaslAuthenticate = 36, 0..=2, Some(2), SaslAuthenticateRequest, SaslAuthenticateResponse;
    CreatePartitions = 37, 0..=3, Some(2), CreatePartitionsRequest, CreatePartitionsResponse;
    DeleteGroups = 42, 0..=2, Some(2), DeleteGroupsRequest, DeleteGroupsResponse;
    ElectLeaders = 43, 0..=2, Some(2), ElectLeadersRequest, ElectLeadersResponse;
    IncrementalAlterConfigs = 44, 0..=1, Some(1), IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse;
    AlterPartitionReassignments = 45, 0..=1, Some(0), AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse;
    ListPartitionReassignments = 46, 0..=0, Some(0), ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse;
    OffsetDelete = 47, 0..=0, None, OffsetDeleteRequest, OffsetDeleteResponse;
    DescribeClientQuotas = 48, 0..=1, Some(1), DescribeClientQuotasRequest, DescribeClientQuotasResponse;
    AlterClientQuotas = 49, 0..=1, Some(1), AlterClientQuotasRequest, AlterClientQuotasResponse;
    DescribeUserScramCredentials = 50, 0..=0, Some(0), DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse;
    DescribeQuorum = 55, 0..=1, Some(0), DescribeQuorumRequest, DescribeQuorumResponse;
    DescribeCluster = 60, 0..=1, Some(0), DescribeClusterRequest, DescribeClusterResponse;
    DescribeProducers = 61, 0..=0, Some(0), DescribeProducersRequest, DescribeProducersResponse;
    DescribeTransactions = 65, 0..=0, Some(0), DescribeTransactionsRequest, DescribeTransactionsResponse;
    ListTransactions = 66, 0..=1, Some(0), ListTransactionsRequest, ListTransactionsResponse;
    ConsumerGroupHeartbeat = 68, 0..=1, Some(0), ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse;
    ConsumerGroupDescribe = 69, 0..=1, Some(0), ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse;
}

impl ApiKey {
    /// The key on the wire.
    pub const fn key(self) -> i16 {
        self as i16
    }

    /// Whether this version has compact lengths and tagged fields.
    pub fn is_flexible(self, version: i16) -> bool {
        self.first_flexible_version()
            .is_some_and(|first| first <= version)
    }
}

impl fmt::Display for ApiKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

//! The APIs. A handler takes its request apart, calls the broker and builds the response.

mod acls;
mod alter;
mod call;
mod cluster;
mod consumer_groups;
mod elections;
mod fetch;
mod groups;
mod log_offsets;
mod metadata;
mod offsets;
mod produce;
mod reassignments;
mod topics;
mod transaction_admin;
mod transactions;
mod users;

pub(crate) use call::{Call, Reply, Session};
pub(crate) use fetch::Fetches;
pub(crate) use produce::produce;

use crate::frames::Closed;
use pilgrimage_kafka_wire::messages::{
    ApiVersionsResponse, SaslAuthenticateResponse, SaslHandshakeResponse,
};
use pilgrimage_kafka_wire::{ErrorCode, Request, WithFeatures};

/// Handles any request but Produce.
pub(crate) async fn handle(
    call: Call<'_>,
    request: Request,
    fetches: &mut Fetches,
) -> Result<Reply, Closed> {
    match request {
        Request::ApiVersions(it) => {
            fetches.client.learn(&it);
            call.respond(WithFeatures(ApiVersionsResponse::supported()))
        }
        Request::Metadata(it) => call.respond(metadata::metadata(&call, it).await),
        Request::InitProducerId(it) => call.respond(produce::init_producer_id(&call, it).await),
        Request::AddPartitionsToTxn(it) => {
            call.respond(transactions::add_partitions(&call, it).await)
        }
        Request::AddOffsetsToTxn(it) => call.respond(transactions::add_offsets(&call, it).await),
        Request::TxnOffsetCommit(it) => call.respond(transactions::commit_offsets(&call, it).await),
        Request::EndTxn(it) => call.respond(transactions::end(&call, it).await),
        Request::DescribeTransactions(it) => {
            call.respond(transaction_admin::describe(&call, it).await)
        }
        Request::ListTransactions(it) => call.respond(transaction_admin::list(&call, it).await),
        Request::DescribeProducers(it) => {
            call.respond(transaction_admin::describe_producers(&call, it).await)
        }
        Request::Fetch(it) => fetch::fetch(call, it, fetches).await,
        Request::ListOffsets(it) => call.respond(log_offsets::list(&call, it).await),
        Request::OffsetForLeaderEpoch(it) => call.respond(log_offsets::epoch_ends(&call, it).await),
        Request::DescribeAcls(it) => call.respond(acls::describe(&call, it).await),
        Request::CreateAcls(it) => call.respond(acls::create(&call, it).await),
        Request::DeleteAcls(it) => call.respond(acls::delete(&call, it).await),
        Request::ListPartitionReassignments(it) => {
            call.respond(reassignments::list(&call, it).await)
        }
        Request::AlterPartitionReassignments(it) => {
            call.respond(reassignments::alter(&call, it).await)
        }
        Request::AlterReplicaLogDirs(it) => {
            call.respond(reassignments::confirm_log_dirs(&call, it).await)
        }
        Request::ElectLeaders(it) => call.respond(elections::elect(&call, it).await),
        Request::DescribeQuorum(it) => call.respond(cluster::quorum(&call, it).await),
        Request::DescribeClientQuotas(it) => call.respond(users::describe_quotas(&call, it).await),
        Request::AlterClientQuotas(it) => call.respond(users::alter_quotas(&call, it).await),
        Request::DescribeUserScramCredentials(it) => {
            call.respond(users::describe_scram(&call, it).await)
        }
        Request::OffsetCommit(it) => call.respond(offsets::commit(&call, it).await),
        Request::OffsetFetch(it) => call.respond(offsets::committed(&call, it).await),
        Request::FindCoordinator(it) => call.respond(groups::find_coordinator(&call, it).await),
        Request::JoinGroup(it) => call.respond(groups::join(&call, it).await),
        Request::SyncGroup(it) => call.respond(groups::sync(&call, it).await),
        Request::Heartbeat(it) => call.respond(groups::heartbeat(&call, it).await),
        Request::LeaveGroup(it) => call.respond(groups::leave(&call, it).await),
        Request::DescribeGroups(it) => call.respond(groups::describe(&call, it).await),
        Request::ListGroups(it) => call.respond(groups::list(&call, it).await),
        Request::CreateTopics(it) => call.respond(topics::create(&call, it).await),
        Request::DeleteTopics(it) => call.respond(topics::delete(&call, it).await),
        Request::DescribeConfigs(it) => call.respond(topics::describe_configs(&call, it).await),
        Request::ConsumerGroupHeartbeat(it) => {
            call.respond(consumer_groups::heartbeat(&call, it).await)
        }
        Request::ConsumerGroupDescribe(it) => {
            call.respond(consumer_groups::describe(&call, it).await)
        }
        Request::DeleteGroups(it) => call.respond(groups::delete(&call, it).await),
        Request::OffsetDelete(it) => call.respond(offsets::delete(&call, it).await),
        Request::AlterConfigs(it) => call.respond(alter::replace_configs(&call, it).await),
        Request::IncrementalAlterConfigs(it) => {
            call.respond(alter::change_configs(&call, it).await)
        }
        Request::CreatePartitions(it) => call.respond(alter::create_partitions(&call, it).await),
        Request::DeleteRecords(it) => call.respond(alter::delete_records(&call, it).await),
        Request::DescribeLogDirs(it) => call.respond(cluster::log_dirs(&call, it).await),
        Request::DescribeCluster(it) => call.respond(cluster::describe(&call, &it)),
        Request::SaslHandshake(_) => {
            call.warn(unexpected_sasl(&call));
            call.respond(SaslHandshakeResponse {
                error_code: ErrorCode::ILLEGAL_SASL_STATE,
                mechanisms: Vec::new(),
            })
        }
        Request::SaslAuthenticate(_) => call.respond(SaslAuthenticateResponse {
            error_code: ErrorCode::ILLEGAL_SASL_STATE,
            error_message: Some(unexpected_sasl(&call).into()),
            ..SaslAuthenticateResponse::default()
        }),
        Request::Produce(_) => Err(Closed::refused("a produce request was not pipelined")),
    }
}

fn unexpected_sasl(call: &Call<'_>) -> &'static str {
    match call.user() {
        Some(_) => "the connection is already authenticated",
        None => "the node has no authentication: set security.protocol to PLAINTEXT or SSL",
    }
}

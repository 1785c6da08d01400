//! ElectLeaders.

use futures_util::future::join_all;

use super::Call;
use super::call::topic_name;
use super::reassignments::partition_outcome;
use crate::error::Failure;
use crate::limits::CONCURRENT_MOVES;
use pilgrimage_broker::{LocalTopic, TopicError};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::Partition;
use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::*;

const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

pub(super) async fn elect(call: &Call<'_>, request: ElectLeadersRequest) -> ElectLeadersResponse {
    let (allowed, mut response) = (
        call.authorize_admin().await,
        ElectLeadersResponse::default(),
    );
    let is_for_all = request.topic_partitions.is_none();
    let mut wanted = request.topic_partitions.unwrap_or_default();
    if let Err(failure) = &allowed {
        response.error_code = failure.code;
    } else if is_for_all {
        wanted.extend(
            call.topics()
                .all()
                .iter()
                .map(|it| ElectLeadersRequestTopic {
                    topic: it.entry().name.to_string(),
                    partitions: (0..it.entry().settings.partitions.cast_signed()).collect(),
                }),
        );
    }
    for ElectLeadersRequestTopic {
        topic: name,
        partitions: indexes,
    } in wanted
    {
        let find = async {
            allowed.clone()?;
            Ok::<_, Failure>(call.topics().latest(&topic_name(&name)?).await?)
        };
        let (topic, mut partitions) = (find.await, Vec::new());
        for chunk in indexes.chunks(CONCURRENT_MOVES) {
            let elections = chunk
                .iter()
                .map(|at| elect_one(call, &topic, *at, request.election_type));
            let results = chunk.iter().zip(join_all(elections).await);
            partitions.extend(results.map(|(at, result)| partition_outcome(*at, result)));
        }
        partitions.retain(|it| !is_for_all || it.error_code != ErrorCode::ELECTION_NOT_NEEDED);
        response
            .replica_election_results
            .push(TopicOutcomes { name, partitions });
    }
    response
}

async fn elect_one(
    call: &Call<'_>,
    topic: &Result<LocalTopic, Failure>,
    index: i32,
    kind: i8,
) -> Result<(), Failure> {
    let (topic, partition) = (
        topic.as_ref().map_err(Failure::clone)?,
        Partition(index.cast_unsigned()),
    );
    let record = topic.record(partition).map_err(TopicError::from)?;
    let preferred = record.replicas.first().map(|replica| replica.node);
    let refuse = |code, why: &str| Err(Failure::new(code, why));
    match (kind, preferred) {
        (PREFERRED, Some(node)) if record.leader != preferred => {
            let elect = async {
                let moved = call
                    .features
                    .cluster()
                    .move_leader(topic.entry().id, partition, node)
                    .await;
                moved.map_err(|error| {
                    Failure::of_move(error, ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE)
                })
            };
            let name = format!("{}/{partition}", topic.entry().name);
            call.audited(Operation::Admin, Resource::Cluster, &name, elect)
                .await
        }
        (UNCLEAN, _) if record.leader.is_none() => refuse(
            ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE,
            "an unclean election gives up records: use `pilgrimage cluster elect --unclean`",
        ),
        (PREFERRED | UNCLEAN, _) => refuse(
            ErrorCode::ELECTION_NOT_NEEDED,
            "the partition has that leader",
        ),
        _ => refuse(ErrorCode::INVALID_REQUEST, "the election type is unknown"),
    }
}

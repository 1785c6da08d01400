//! DescribeClientQuotas, AlterClientQuotas and DescribeUserScramCredentials. As over HTTP, they need the admin role.

use super::Call;
use super::alter::outcome;
use crate::error::Failure;
use pilgrimage_core::auth::{KafkaRates, Operation, Resource};
use pilgrimage_kafka_wire::messages::*;
use pilgrimage_kafka_wire::{ErrorCode, Float};

const USER: &str = "user";
const ENTITY_TYPES: [&str; 3] = [USER, "client-id", "ip"];
const PRODUCER_RATE: &str = "producer_byte_rate";
const CONSUMER_RATE: &str = "consumer_byte_rate";

// How a filter matches an entity's name. Type 1 matches the default entity, which has no quota here.
const EXACT_NAME: i8 = 0;
const ANY_NAME: i8 = 2;

fn invalid(why: impl ToString) -> Failure {
    Failure::new(ErrorCode::INVALID_REQUEST, why)
}

pub(super) async fn describe_quotas(
    call: &Call<'_>,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    let (filter, mut response) = (&request.components, DescribeClientQuotasResponse::default());
    let is_known = |it: &DescribeClientQuotasRequestComponent| {
        ENTITY_TYPES.contains(&it.entity_type.as_str())
            && (EXACT_NAME..=ANY_NAME).contains(&it.match_type)
    };
    let is_valid = filter.len() <= ENTITY_TYPES.len() && filter.iter().all(is_known);
    let validated = is_valid
        .then_some(())
        .ok_or_else(|| invalid("a filter names a user, a client-id or an ip"));
    (response.error_code, response.error_message) =
        outcome(call.authorize_admin().await.and(validated));
    if response.error_code != ErrorCode::NONE {
        return response;
    }
    let mut users = call.features.access.kafka_rates().await;
    users.retain(|(name, _)| {
        let matches = |it: &DescribeClientQuotasRequestComponent| match it.match_type {
            _ if it.entity_type != USER => false,
            EXACT_NAME => it.name.as_ref() == Some(name),
            other => other == ANY_NAME,
        };
        filter.iter().all(matches) && !(request.strict && filter.is_empty())
    });
    response.entries = Some(users.into_iter().map(described).collect());
    response
}

fn described((name, rates): (String, KafkaRates)) -> DescribeClientQuotasResponseEntry {
    let values = [
        (PRODUCER_RATE, rates.producer),
        (CONSUMER_RATE, rates.consumer),
    ];
    let values = values.into_iter().filter_map(|(key, rate)| {
        Some(DescribeClientQuotasResponseValue {
            key: key.into(),
            value: Float::new(rate? as f64),
        })
    });
    DescribeClientQuotasResponseEntry {
        entity: vec![QuotaEntity {
            entity_type: USER.into(),
            entity_name: Some(name),
        }],
        values: values.collect(),
    }
}

pub(super) async fn alter_quotas(
    call: &Call<'_>,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let (allowed, mut response) = (
        call.authorize_admin().await,
        AlterClientQuotasResponse::default(),
    );
    for entry in request.entries {
        let (error_code, error_message) = outcome(match allowed.clone() {
            Ok(()) => alter_quota(call, &entry, request.validate_only).await,
            denied => denied,
        });
        response.entries.push(AlterClientQuotasResponseEntry {
            error_code,
            error_message,
            entity: entry.entity,
        });
    }
    response
}

async fn alter_quota(
    call: &Call<'_>,
    entry: &AlterClientQuotasRequestEntry,
    validate_only: bool,
) -> Result<(), Failure> {
    if call.user().is_none() {
        let why = "the node has no authentication, so no quotas apply";
        return Err(Failure::new(ErrorCode::SECURITY_DISABLED, why));
    }
    let name = match &entry.entity[..] {
        [entity] if entity.entity_type == USER => entity.entity_name.as_deref(),
        _ => None,
    };
    let name = name.ok_or_else(|| {
        invalid("only named users have quotas: no client ids, addresses or defaults")
    })?;
    let (mut producer, mut consumer) = (None, None);
    for op in &entry.ops {
        let change = match op.key.as_str() {
            PRODUCER_RATE => &mut producer,
            CONSUMER_RATE => &mut consumer,
            _ if op.remove => continue,
            key => {
                return Err(invalid(format!(
                    "the quotas are {PRODUCER_RATE} and {CONSUMER_RATE}, not {key}"
                )));
            }
        };
        let rate = op.value.get();
        *change = Some(match op.remove {
            true => None,
            false if 1.0 <= rate && rate.fract() == 0.0 => Some(rate as u64),
            false => {
                return Err(invalid(format!(
                    "{} must be a whole number above 0",
                    op.key
                )));
            }
        });
    }
    let edit = |rates: KafkaRates| KafkaRates {
        producer: producer.unwrap_or(rates.producer),
        consumer: consumer.unwrap_or(rates.consumer),
    };
    let change = async {
        let edited = call
            .features
            .access
            .edit_kafka_rates(name, validate_only, edit);
        edited.await.map_err(Failure::of_account)
    };
    match validate_only {
        true => change.await,
        false => {
            call.audited(Operation::Admin, Resource::Cluster, name, change)
                .await
        }
    }
}

/// No user has a SCRAM password, because SCRAM uses API keys. Kafka's tools ask whenever they describe a user's quotas.
pub(super) async fn describe_scram(
    call: &Call<'_>,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let mut response = DescribeUserScramCredentialsResponse::default();
    (response.error_code, response.error_message) = outcome(call.authorize_admin().await);
    if response.error_code == ErrorCode::NONE {
        let users = request.users.into_iter().flatten();
        response.results.extend(
            users.map(|user| DescribeUserScramCredentialsResponseResult {
                user: user.name,
                error_code: ErrorCode::RESOURCE_NOT_FOUND,
                ..DescribeUserScramCredentialsResponseResult::default()
            }),
        );
    }
    response
}

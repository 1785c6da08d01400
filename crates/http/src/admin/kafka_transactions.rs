//! Lists and aborts the transactions of Kafka producers.

use axum::http::StatusCode;

use crate::AdmittedApp;
use crate::auth::caller::Caller;
use crate::dry_run::{PreviewParams, Step};
use crate::error::ApiError;
use crate::extract::{Json, Params};
use pilgrimage_api::v1::{AbortKafkaTransaction, DryRunAction, KafkaTransactionList, Problem};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::types::kafka_group_name;

/// The Kafka transactions that may be holding readers back.
///
/// It has the transactional ids, topics and groups that the caller may describe.
#[utoipa::path(get, path = "/v1/kafka/transactions", tag = "Cluster", responses((status = 200, body = KafkaTransactionList)))]
pub(crate) async fn list_kafka_transactions(
    app: AdmittedApp,
    caller: Caller,
) -> axum::Json<KafkaTransactionList> {
    let mut list = app.kafka_transactions.active().await;
    list.transactions.retain_mut(|it| {
        it.partitions.retain(|topic, _| {
            topic
                .parse()
                .is_ok_and(|topic| caller.sees(Resource::Topic(topic)))
        });
        it.groups.retain(|id| {
            kafka_group_name(id).is_ok_and(|group| caller.sees(Resource::Group(group)))
        });
        caller
            .user()
            .is_none_or(|user| user.sees_transactional_id(&it.id))
    });
    axum::Json(list)
}

/// Aborts an open Kafka transaction, and fences its producer.
///
/// Its records are discarded. Needs `write` on the transactional id.
#[utoipa::path(post, path = "/v1/kafka/transactions/abort", tag = "Cluster", params(PreviewParams), request_body = AbortKafkaTransaction, responses(
    (status = 204, description = "The transaction is aborted, and readers continue in a moment"),
    (status = 404, description = "The id has no open transaction", body = Problem, content_type = "application/problem+json"),
    (status = 409, description = "The transaction is committed", body = Problem, content_type = "application/problem+json"),
))]
pub(crate) async fn abort_kafka_transaction(
    app: AdmittedApp,
    caller: Caller,
    Params(params): Params<PreviewParams>,
    Json(abort): Json<AbortKafkaTransaction>,
) -> Result<StatusCode, ApiError> {
    if let Some(user) = caller.user() {
        user.authorize_transactional_id(Operation::Write, &abort.id)
            .await?;
        user.set_audit_detail(|| format!("transactional id {}", abort.id));
    }
    let step = Step::new(DryRunAction::Abort, "transaction", &abort.id);
    step.check_preview(&app, &caller, params.if_preview).await?;
    let aborted = app.kafka_transactions.abort(&abort.id).await;
    aborted.map_err(|error| ApiError::new(error.code(), error.to_string()))?;
    Ok(StatusCode::NO_CONTENT)
}

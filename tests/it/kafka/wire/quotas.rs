//! Kafka's quotas are the users' byte limits.

use pilgrimage_kafka_wire::messages::*;
use pilgrimage_kafka_wire::{ErrorCode, Float};
use serde_json::json;

use super::consumer_groups::as_user;
use super::kafka_address;
use crate::security::auth::audit::records_through;
use crate::support::kafka::Connection;
use crate::support::server::{ADMIN_PASSWORD, Server};

const PRODUCER: &str = "producer_byte_rate";
const CONSUMER: &str = "consumer_byte_rate";

fn change(kind: &str, name: &str, key: &str, rate: Option<f64>) -> AlterClientQuotasRequest {
    let entry = AlterClientQuotasRequestEntry {
        entity: vec![QuotaEntity {
            entity_type: kind.into(),
            entity_name: Some(name.into()),
        }],
        ops: vec![AlterClientQuotasRequestOp {
            key: key.into(),
            value: Float::new(rate.unwrap_or_default()),
            remove: rate.is_none(),
        }],
    };
    AlterClientQuotasRequest {
        entries: vec![entry],
        validate_only: false,
    }
}

/// The rates of all users, the producer's first.
async fn rates(kafka: &mut Connection) -> Vec<f64> {
    let all = kafka.call(&DescribeClientQuotasRequest::default()).await;
    let values = all.entries.unwrap().into_iter().flat_map(|it| it.values);
    values.map(|it| it.value.get()).collect()
}

#[tokio::test]
async fn an_admin_sets_rates_that_read_back_and_whose_sum_is_the_limit() {
    let server = Server::start_with(&["--kafka-listen", "0"]).await;
    let (http, address) = (&server.admin, kafka_address(&server.admin).await);
    let mut admin = as_user(&address, "admin", ADMIN_PASSWORD).await;
    let mut ada = as_user(
        &address,
        "ada",
        http.user("ada", &["operator"]).await.token(),
    )
    .await;
    let limit =
        async || http.get("/v1/users/ada").await.json()["limits"]["bytes_per_second"].as_u64();

    let (set, denied) = (
        change("user", "ada", PRODUCER, Some(1e6)),
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
    );
    assert_eq!(ada.call(&set).await.entries[0].error_code, denied);
    assert_eq!(
        ada.call(&DescribeClientQuotasRequest::default())
            .await
            .error_code,
        denied
    );
    assert_eq!(
        ada.call(&DescribeUserScramCredentialsRequest::default())
            .await
            .error_code,
        denied
    );
    let validation = AlterClientQuotasRequest {
        validate_only: true,
        ..set.clone()
    };
    for (request, code, expected, total) in [
        (validation, 0, &[][..], None),
        (change("user", "bob", PRODUCER, Some(1e6)), 42, &[], None),
        (
            change("client-id", "ada", PRODUCER, Some(1e6)),
            42,
            &[],
            None,
        ),
        (
            change("user", "ada", "request_percentage", Some(5.0)),
            42,
            &[],
            None,
        ),
        (
            change("user", "ada", PRODUCER, Some(f64::NAN)),
            42,
            &[],
            None,
        ),
        (set, 0, &[1e6], Some(1_000_000)),
        (
            change("user", "ada", CONSUMER, Some(3e6)),
            0,
            &[1e6, 3e6],
            Some(4_000_000),
        ),
        (
            change("user", "ada", PRODUCER, None),
            0,
            &[3e6],
            Some(3_000_000),
        ),
    ] {
        let found = admin.call(&request).await.entries[0].error_code.0;
        let seen = (found, rates(&mut admin).await, limit().await);
        assert_eq!(seen, (code, expected.to_vec(), total), "{request:?}");
    }
    records_through(http, "Kafka AlterClientQuotas ada").await;

    let limits = json!({"limits": {"bytes_per_second": 8000}});
    http.put("/v1/users/ada", limits).await.success();
    assert_eq!(rates(&mut admin).await, [4000.0, 4000.0]);
}

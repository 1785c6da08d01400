//! Fetches that name their topics by id.

use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::{FetchRequest, FetchRequestForgottenTopic};

use super::consumer_groups::as_user;
use super::kafka_address;
use crate::support::kafka::{fetch, fetched, values};
use crate::support::server::Server;

#[tokio::test]
async fn a_fetch_by_id_needs_the_right_keeps_its_session_and_never_reads_a_new_topic_of_that_name()
{
    let server = Server::start_with(&["--kafka-listen", "0"]).await;
    let http = &server.admin;
    http.topic("t", &["a"]).await;
    let (ada, address) = (http.user("ada", &[]).await, kafka_address(http).await);
    let right = http.acl("ada allow read topic t").await;
    http.acl("ada allow describe topic t").await;
    let mut kafka = as_user(&address, "ada", ada.token()).await;
    let topic_id = kafka.metadata("t", false).await.topics[0].topic_id;
    let mut by_id = fetch("", 0, 0);
    by_id.topics[0].topic_id = topic_id;
    for version in 13..=18 {
        let response = kafka.call_in(version, &by_id).await;
        assert_eq!(response.responses[0].topic_id, topic_id);
        assert_eq!(values(&fetched(response)), ["a"]);
    }

    let first = FetchRequest {
        session_epoch: 0,
        ..by_id.clone()
    };
    let session_id = kafka.call_in(18, &first).await.session_id;
    let next = |session_epoch| FetchRequest {
        session_id,
        session_epoch,
        ..Default::default()
    };
    assert_eq!(values(&fetched(kafka.call_in(18, &next(1)).await)), ["a"]);
    let by_name = kafka.call_in(12, &next(2)).await;
    assert_eq!(by_name.error_code, ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
    let mut forget = next(2);
    forget.forgotten_topics_data = vec![FetchRequestForgottenTopic {
        topic_id,
        partitions: vec![0],
        ..Default::default()
    }];
    let forgotten = kafka.call_in(18, &forget).await;
    assert_eq!(
        (forgotten.error_code, forgotten.responses),
        (ErrorCode::NONE, vec![])
    );

    http.delete(&right).await.success();
    let denied = fetched(kafka.call_in(18, &by_id).await);
    assert_eq!(denied.error_code, ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    http.acl("ada allow read topic t").await;
    http.delete("/v1/topics/t").await.success();
    http.topic("t", &["new"]).await;
    let unknown = fetched(kafka.call_in(18, &by_id).await);
    assert_eq!(unknown.error_code, ErrorCode::UNKNOWN_TOPIC_ID);
}

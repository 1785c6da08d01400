//! Bad input closes its own connection, with a log line that says why.

use pilgrimage_kafka_wire::messages::{ApiVersionsRequest, ApiVersionsResponse};
use pilgrimage_kafka_wire::{ErrorCode, decode_response};

use super::Server;
use crate::support::kafka::{Connection, batch, text};
use crate::support::tls_site::{Site, TLS};

#[tokio::test]
async fn a_frame_that_is_no_request_closes_only_its_connection() {
    let server = Server::start().await;
    let mut bystander = server.connect().await;
    let metadata_of_many_topics = b"\0\0\0\x0e\0\x03\0\x01\0\0\0\x01\xff\xff\x7f\xff\xff\xff";
    for (bytes, why) in [
        (
            &b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n"[..],
            "sent HTTP to a Kafka listener",
        ),
        (b"\x16\x03\x01\x02\x00\x01", "started a TLS handshake"),
        (
            b"\x02\0\0\x01\0\x03",
            "33554433 bytes exceeds the limit of 33554432",
        ),
        (b"\xff\xff\xff\xff", "4294967295 bytes exceeds the limit"),
        (b"\0\0\0\0", "malformed request"),
        (
            b"\0\0\0\x08\x03\xe7\0\0\0\0\0\x01",
            "key 999 is not supported",
        ),
        (
            b"\0\0\0\x08\0\x01\0\x63\0\0\0\x01",
            "version 99 of Fetch is not supported",
        ),
        (metadata_of_many_topics, "malformed Metadata request"),
    ] {
        let mut kafka = server.connect().await;
        kafka.write(bytes).await;
        assert_eq!(kafka.frame().await, None, "{why}");
        server.logs(why).await;
    }
    let versions = bystander.call(&ApiVersionsRequest::default()).await;
    assert_eq!(versions, ApiVersionsResponse::supported());
}

#[tokio::test]
async fn a_corrupt_batch_and_a_later_api_versions_request_are_answered() {
    let server = Server::start().await;
    server.http.topic("t", &[]).await;
    let mut kafka = server.connect().await;
    kafka.write(b"\0\0\0\x08\0\x12\0\x63\0\0\0\x07").await;
    let frame = kafka.frame().await.unwrap();
    let (id, response) = decode_response::<ApiVersionsResponse>(0, frame).unwrap();
    assert_eq!(
        (id, response.error_code),
        (7, ErrorCode::UNSUPPORTED_VERSION)
    );

    let mut corrupt = batch(None, &[text("value")]).to_vec();
    *corrupt.last_mut().unwrap() ^= 1;
    let response = kafka.produce("t", corrupt.into()).await;
    assert_eq!(response.error_code, ErrorCode::CORRUPT_MESSAGE);
    let cut_off = kafka
        .produce("t", batch(None, &[text("value")]).slice(..64))
        .await;
    assert_eq!(cut_off.error_code, ErrorCode::INVALID_RECORD);
}

#[tokio::test]
async fn a_client_without_tls_on_a_tls_port_is_named_in_the_log() {
    let site = Site::new();
    let mut node = site.start(&format!("{TLS} --kafka-listen 0")).await;
    let mut kafka = Connection::open(&node.field("Kafka").unwrap()).await;
    kafka.send(&ApiVersionsRequest::default()).await;
    assert_eq!(kafka.frame().await, None);
    node.wait_for_output("this port speaks TLS, and the client does not")
        .await;
}

#[tokio::test]
async fn an_admin_call_that_is_not_offered_gets_an_error_and_keeps_its_connection() {
    let server = Server::start().await;
    let mut kafka = server.connect().await;
    // DescribeDelegationToken 1, for all owners.
    kafka
        .write(b"\0\0\0\x0e\0\x29\0\x01\0\0\0\x07\xff\xff\xff\xff\xff\xff")
        .await;
    assert_eq!(
        kafka.frame().await.unwrap(),
        &b"\0\0\0\x07\0\x23\0\0\0\0\0\0\0\0"[..]
    );
    // AlterUserScramCredentials, deleting a password of ada.
    kafka
        .write(b"\0\0\0\x14\0\x33\0\0\0\0\0\x08\xff\xff\0\x02\x04ada\x01\0\x01\0")
        .await;
    let response = kafka.frame().await.unwrap();
    assert!(response.starts_with(b"\0\0\0\x08\0\0\0\0\0\x02\x04ada\0\x23"));
    assert!(String::from_utf8_lossy(&response).contains("create an API key"));

    kafka.send(&ApiVersionsRequest::default()).await;
    let versions = kafka.frame().await.unwrap();
    assert!(versions.ends_with(b"\x11metadata.version\0\x19\0\x19\0"));
}

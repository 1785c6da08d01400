//! The group protocol of KIP-848, and the calls of the tools around Kafka.

use super::run;

#[tokio::test]
#[ignore = "soak: a further drill with a Kafka client"]
async fn confluent_kafka_members_come_and_go_under_load_in_the_consumer_protocol() {
    run("consumer_protocol").await;
}

#[tokio::test]
async fn the_calls_of_connect_debezium_and_mirrormaker_succeed() {
    run("connectors").await;
}

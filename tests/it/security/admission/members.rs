//! What credentials, rights and quotas do to consumers and to the members of groups.

use std::pin::pin;
use std::time::Duration;

use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::*;
use serde_json::json;
use tokio::time::timeout;

use super::{debt, set_limits, start};
use crate::kafka::wire::consumer_groups::{beat, commit, join};
use crate::kafka::wire::security::login;
use crate::support::caller::Caller;
use crate::support::kafka::{Connection, batch, fetch, produce, text, values};
use crate::support::{wait_for, wait_until};

async fn member(
    address: &str,
    ada: &Caller,
    join: &ConsumerGroupHeartbeatRequest,
) -> (Connection, i32) {
    wait_for("the coordinator", || async {
        let mut kafka = login(address, "ada", ada.token()).await.unwrap();
        let joined = kafka.call(join).await;
        assert_eq!(joined.assignment?.topic_partitions.len(), 1);
        Some((kafka, joined.member_epoch))
    })
    .await
}

#[tokio::test]
async fn a_member_that_may_no_longer_read_a_topic_does_not_keep_it_or_see_its_history() {
    let (server, address) = start().await;
    let (admin, ada) = (&server.admin, server.admin.user("ada", &[]).await);
    admin.topic("t", &[]).await;
    admin.acl("ada allow read group *").await;
    let right = admin.acl("ada allow read topic t").await;
    let by_regex = ConsumerGroupHeartbeatRequest {
        subscribed_topic_names: Some(Vec::new()),
        subscribed_topic_regex: Some("t.*".into()),
        ..join("regex", "m")
    };
    let (mut named, named_epoch) = member(&address, &ada, &join("named", "m")).await;
    let (mut regex, regex_epoch) = member(&address, &ada, &by_regex).await;
    ada.get("/v1/groups/named/history").await.success();

    admin.delete(&right).await.success();
    let refused = named.call(&beat("named", "m", named_epoch)).await;
    assert_eq!(refused.error_code, ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    let revoked = regex.call(&beat("regex", "m", regex_epoch)).await;
    assert_eq!(revoked.assignment.unwrap().topic_partitions, []);
    for route in ["lag", "history"] {
        ada.get(&format!("/v1/groups/named/{route}"))
            .await
            .denied("topic t");
    }

    admin.acl("ada allow read topic t").await;
    assert_eq!(
        named
            .call(&beat("named", "m", named_epoch))
            .await
            .error_code,
        ErrorCode::NONE
    );
    let restored = regex.call(&beat("regex", "m", revoked.member_epoch)).await;
    assert_eq!(restored.assignment.unwrap().topic_partitions.len(), 1);
}

#[tokio::test]
async fn a_revoked_key_closes_a_waiting_fetch_and_every_login_names_the_key() {
    let (server, address) = start().await;
    let admin = &server.admin;
    admin.topic("t", &[]).await;
    admin.user("ada", &["consumer"]).await;
    let (key, ada) = admin.api_key("ada").await;
    let mut kafka = login(&address, "ada", ada.token()).await.unwrap();
    kafka.send(&fetch("t", 0, 30_000)).await;
    admin.delete(&key).await.success();
    admin.publish("t", "secret").await.success();
    assert_eq!(kafka.frame().await, None);

    let cause = ada.whoami().await.unauthorized().field("detail");
    let (id, secret) = (key.rsplit('/').next().unwrap(), ada.token());
    for (mechanism, token) in [
        ("PLAIN", format!("\0ada\0{secret}")),
        (
            "OAUTHBEARER",
            format!("n,,\x01auth=Bearer {secret}\x01\x01"),
        ),
        ("SCRAM-SHA-256", format!("n,,n={id},r=nonce")),
    ] {
        let (mechanism, auth_bytes) = (mechanism.into(), token.into());
        let mut kafka = Connection::open(&address).await;
        kafka.call(&SaslHandshakeRequest { mechanism }).await;
        let message = kafka
            .call(&SaslAuthenticateRequest { auth_bytes })
            .await
            .error_message
            .unwrap();
        assert!(message.starts_with(&cause), "{message}");
    }
}

#[tokio::test]
async fn throttled_members_get_no_records_but_stay_in_their_groups() {
    let (server, address) = start().await;
    let (admin, ada) = (&server.admin, server.admin.user("ada", &["consumer"]).await);
    admin.topic("t", &[&"x".repeat(100_000)]).await;
    let (mut kafka, epoch) = member(&address, &ada, &join("g", "m")).await;
    set_limits(admin, "ada", json!({"bytes_per_second": 100})).await;
    let polled = ada
        .post("/v1/groups/h/poll", json!({"topics": ["t"]}))
        .await
        .success()
        .json();
    assert!(500 < debt(&ada).await);

    assert_eq!(values(&kafka.fetch("t", 0).await), [""; 0]);
    assert_eq!(commit(&mut kafka, "g", ("m", epoch), 0).await, 0);
    assert_eq!(
        kafka.call(&beat("g", "m", epoch)).await.error_code,
        ErrorCode::NONE
    );

    let me = json!({"member": polled["member"], "generation": polled["generation"]});
    let mut next = me.clone();
    next["commit"] = json!([{"topic": "t", "partition": 0, "offset": 1}]);
    let refused = ada.post("/v1/groups/h/poll", next).await.throttled();
    assert!(refused.header("retry-after").parse::<u32>().unwrap() <= 16);
    assert_eq!(admin.get("/v1/groups/h/lag").await.json()["lag"], 0);
    ada.post("/v1/groups/h/commit", me).await.success();
}

#[tokio::test]
async fn members_data_beyond_an_allowance_waits_for_the_quota() {
    let (server, address) = start().await;
    let admin = &server.admin;
    for (name, bytes) in [("large", 2_000_000), ("medium", 400_000), ("small", 4_000)] {
        let user = admin.user(name, &["consumer"]).await;
        let mut kafka = login(&address, name, user.token()).await.unwrap();
        set_limits(admin, name, json!({"bytes_per_second": 10})).await;
        let join = |group: usize| JoinGroupRequest {
            group_id: format!("{name}{group}"),
            session_timeout_ms: 60_000,
            rebalance_timeout_ms: 60_000,
            protocol_type: "connect".into(),
            protocols: vec![JoinGroupRequestProtocol {
                name: "default".into(),
                metadata: vec![0; bytes].into(),
            }],
            ..Default::default()
        };
        // The first may be of any size. After it, the user is far beyond its quota.
        kafka.call(&join(0)).await;
        let allowed = match bytes < 1 << 20 {
            true => (1 << 20) / (bytes + 200),
            false => 1,
        };
        for group in 1..allowed {
            kafka.call(&join(group)).await;
        }
        let mut beyond = pin!(async {
            for group in allowed..allowed + allowed / 3 + 1 {
                kafka.call(&join(group)).await;
            }
        });
        let passed = timeout(Duration::from_secs(3), &mut beyond).await;
        assert!(passed.is_err(), "{name}");
        set_limits(admin, name, json!({})).await;
        beyond.await;
    }
}

#[tokio::test]
async fn the_metadata_of_small_commits_counts_as_members_data() {
    let (server, address) = start().await;
    let (admin, ada) = (&server.admin, server.admin.user("ada", &["consumer"]).await);
    admin.topic("t", &[]).await;
    let mut kafka = login(&address, "ada", ada.token()).await.unwrap();
    set_limits(admin, "ada", json!({"bytes_per_second": 10})).await;
    let commit = OffsetCommitRequest {
        group_id: "g".into(),
        topics: vec![OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: vec![OffsetCommitRequestPartition {
                committed_metadata: Some("x".repeat(3_900)),
                ..Default::default()
            }],
        }],
        ..Default::default()
    };
    for _ in 0..250 {
        kafka.call(&commit).await;
    }
    let beyond = timeout(Duration::from_secs(3), async {
        for _ in 0..20 {
            kafka.call(&commit).await;
        }
    });
    assert!(beyond.await.is_err());
}

#[tokio::test]
async fn throttled_clients_that_have_left_free_their_connections() {
    let (server, address) = start().await;
    let (admin, ada) = (&server.admin, server.admin.user("ada", &["producer"]).await);
    admin.topic("t", &[]).await;
    set_limits(admin, "ada", json!({"bytes_per_second": 10})).await;
    ada.publish("t", &"x".repeat(10_000)).await.success();
    let connect = || login(&address, "ada", ada.token());
    connect()
        .await
        .unwrap()
        .send(&MetadataRequest::default())
        .await;
    connect()
        .await
        .unwrap()
        .send(&produce("t", -1, batch(None, &[text("late")])))
        .await;
    connect()
        .await
        .unwrap()
        .send(&produce("t", 0, batch(None, &[text("never retried")])))
        .await;
    wait_until("the connections to close", || async {
        admin
            .get("/metrics")
            .await
            .body
            .contains("\npilgrimage_kafka_connections 0")
    })
    .await;
    assert_eq!(admin.read("t").await.values()[1..], ["never retried"]);
}

#[tokio::test]
async fn the_command_line_consumes_to_the_end_under_a_quota() {
    let (server, _) = start().await;
    let (admin, ada) = (&server.admin, server.admin.user("ada", &["consumer"]).await);
    admin.topic("t", &[&"x".repeat(750_000)]).await;
    set_limits(admin, "ada", json!({"bytes_per_second": 50_000})).await;
    let mut consume = crate::support::shell::command(server.dir.path());
    consume.args([
        "consume",
        "--topic",
        "t",
        "--group",
        "g",
        "--url",
        &server.node.url(),
    ]);
    let ran = consume
        .env("PILGRIMAGE_TOKEN", ada.token())
        .output()
        .unwrap();
    assert!(
        ran.status.success(),
        "{}",
        String::from_utf8_lossy(&ran.stderr)
    );
}

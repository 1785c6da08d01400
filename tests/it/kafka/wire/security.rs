//! SASL, reauthentication, ACLs, revocation, the audit log and quotas.

use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::*;
use serde_json::json;

use super::kafka_address;
use crate::security::auth::audit::records_through;
use crate::security::encryption::Stolen;
use crate::support::kafka::{Connection, batch, fetch, fetched, produce, produced, text, values};
use crate::support::server::{ADMIN_PASSWORD, Server};
use crate::support::wait_until;

async fn start() -> (Server, String) {
    let server = Server::start_with(&["--kafka-listen", "0"]).await;
    let address = kafka_address(&server.admin).await;
    server.admin.topic("t", &[]).await;
    (server, address)
}

fn handshake(mechanism: &str) -> SaslHandshakeRequest {
    SaslHandshakeRequest {
        mechanism: mechanism.into(),
    }
}

pub(crate) async fn login(
    address: &str,
    user: &str,
    secret: &str,
) -> Result<Connection, ErrorCode> {
    let mut kafka = Connection::open(address).await;
    kafka.call(&ApiVersionsRequest::default()).await;
    assert_eq!(
        kafka.call(&handshake("PLAIN")).await.error_code,
        ErrorCode::NONE
    );
    let auth_bytes = format!("\0{user}\0{secret}").into();
    match kafka
        .call(&SaslAuthenticateRequest { auth_bytes })
        .await
        .error_code
    {
        ErrorCode::NONE => Ok(kafka),
        code => {
            assert_eq!(kafka.frame().await, None);
            Err(code)
        }
    }
}

fn token(text: String) -> SaslAuthenticateRequest {
    let auth_bytes = text.into();
    SaslAuthenticateRequest { auth_bytes }
}

fn bearer(key: &str) -> SaslAuthenticateRequest {
    token(format!("n,,\x01auth=Bearer {key}\x01\x01"))
}

#[tokio::test]
async fn a_connection_needs_a_password_or_its_own_users_api_key() {
    let (server, address) = start().await;
    let ada = server.admin.user("ada", &[]).await;
    let failed = Some(ErrorCode::SASL_AUTHENTICATION_FAILED);
    for (user, secret, error) in [
        ("admin", ADMIN_PASSWORD, None),
        ("ada", ada.token(), None),
        ("admin", ada.token(), failed),
        ("admin", "wrong", failed),
    ] {
        assert_eq!(
            login(&address, user, secret).await.err(),
            error,
            "{user} {secret}"
        );
    }

    let mut old = Connection::open(&address).await;
    old.call_in(0, &handshake("PLAIN")).await;
    let token = format!("\0admin\0{ADMIN_PASSWORD}");
    old.write(&[&(token.len() as u32).to_be_bytes(), token.as_bytes()].concat())
        .await;
    assert_eq!(old.frame().await.unwrap(), "");
    assert_eq!(old.fetch("t", 0).await.error_code, ErrorCode::NONE);

    let mut kerberos = Connection::open(&address).await;
    let refused = kerberos.call(&handshake("GSSAPI")).await;
    assert_eq!(refused.error_code.0, 33);
    assert_eq!(
        refused.mechanisms,
        ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"]
    );

    let mut large = Connection::open(&address).await;
    large.write(&(64 * 1024 + 1_u32).to_be_bytes()).await;
    assert_eq!(large.frame().await, None);

    let mut anonymous = Connection::open(&address).await;
    anonymous.send(&fetch("t", 0, 0)).await;
    assert_eq!(anonymous.frame().await, None);
    let audit = records_through(&server.admin, "Kafka Fetch").await;
    let logins = audit
        .iter()
        .filter(|it| it["action"] == "Kafka SaslAuthenticate");
    assert_eq!(
        logins.map(|it| &it["principal"]).collect::<Vec<_>>(),
        ["admin", "admin"]
    );
}

#[tokio::test]
async fn a_malformed_or_browser_token_gets_a_reason_and_scram_also_works_in_bare_frames() {
    let (server, address) = start().await;
    let issued = server.admin.post("/v1/tokens", json!({"topic": "t"})).await;
    let browser_token = issued.field("token");
    let as_bearer = format!("n,,\x01auth=Bearer {browser_token}\x01\x01");
    let as_password = format!("\0admin\0{browser_token}");
    for (mechanism, text, reason) in [
        (
            "OAUTHBEARER",
            as_bearer.as_str(),
            "a browser token works only",
        ),
        ("PLAIN", as_password.as_str(), "password is wrong"),
        ("SCRAM-SHA-256", "n,,n=,r=a", "not the id of an API key"),
        ("SCRAM-SHA-256", "n,,r=a", "malformed"),
        ("SCRAM-SHA-512", "p=tls-unique,,n=a,r=a", "channel binding"),
        ("OAUTHBEARER", "", "GS2 header"),
    ] {
        let mut kafka = Connection::open(&address).await;
        kafka.call(&handshake(mechanism)).await;
        let refused = kafka.call(&token(text.into())).await;
        assert_eq!(refused.error_code, ErrorCode::SASL_AUTHENTICATION_FAILED);
        let message = refused.error_message.unwrap();
        assert!(message.contains(reason), "{message}");
        assert_eq!(kafka.frame().await, None);
    }

    let ada = server.admin.user("ada", &["consumer"]).await;
    let first = format!("n,,n={},r=own", ada.token().split('_').nth(1).unwrap());
    let mut old = Connection::open(&address).await;
    old.call_in(0, &handshake("SCRAM-SHA-256")).await;
    old.write(&[&(first.len() as u32).to_be_bytes(), first.as_bytes()].concat())
        .await;
    assert!(old.frame().await.unwrap().starts_with(b"r=own"));

    // Naming a key is not proving it.
    let mut kafka = Connection::open(&address).await;
    kafka.call(&handshake("SCRAM-SHA-512")).await;
    assert_eq!(kafka.call(&token(first)).await.error_code, ErrorCode::NONE);
    kafka.send(&fetch("t", 0, 0)).await;
    assert_eq!(kafka.frame().await, None);
}

#[tokio::test]
async fn a_connection_outlives_its_credentials_only_if_the_same_user_authenticates_again() {
    let (server, address) = start().await;
    let admin = &server.admin;
    let ada = admin.user("ada", &["producer", "consumer"]).await;
    let new = json!({"user": "ada", "name": "brief", "expires_in": "5s"});
    let brief = admin.post("/v1/api-keys", new).await.success().field("key");
    let connect = async || {
        let mut kafka = Connection::open(&address).await;
        kafka.call(&handshake("OAUTHBEARER")).await;
        let lifetime = kafka.call(&bearer(&brief)).await.session_lifetime_ms;
        assert!((1..=5000).contains(&lifetime), "{lifetime}");
        kafka
    };
    let (mut busy, mut idle) = (connect().await, connect().await);
    let (mut late, mut waiting) = (connect().await, connect().await);

    // Requests before and within the exchange are answered in order.
    let record = produce("t", -1, batch(None, &[text("a")]));
    busy.send(&record).await;
    busy.send(&handshake("OAUTHBEARER")).await;
    busy.send(&record).await;
    busy.send(&bearer(ada.token())).await;
    assert_eq!(produced(busy.receive().await).base_offset, 0);
    busy.receive::<SaslHandshakeResponse>().await;
    assert_eq!(produced(busy.receive().await).base_offset, 1);
    let renewed: SaslAuthenticateResponse = busy.receive().await;
    assert_eq!(renewed, SaslAuthenticateResponse::default());

    // An expiry during a fetch must not look like a missing right.
    waiting.send(&fetch("t", 2, 6000)).await;
    assert_eq!(waiting.frame().await, None);
    late.send(&record).await;
    assert_eq!(late.frame().await, None);
    idle.call(&handshake("OAUTHBEARER")).await;
    idle.call(&bearer(ada.token())).await;
    for kafka in [&mut busy, &mut idle] {
        assert_eq!(values(&kafka.fetch("t", 0).await), ["a", "a"]);
    }

    for (kafka, key) in [(&mut busy, admin.token()), (&mut idle, brief.as_str())] {
        kafka.call(&handshake("OAUTHBEARER")).await;
        let refused = kafka.call(&bearer(key)).await;
        assert_eq!(refused.error_code, ErrorCode::SASL_AUTHENTICATION_FAILED);
        assert_eq!(kafka.frame().await, None);
    }
}

#[tokio::test]
async fn acls_apply_to_every_request_and_a_revocation_reaches_an_open_connection() {
    let (server, address) = start().await;
    let admin = &server.admin;
    admin.put("/v1/users/ada", json!({})).await.success();
    let (key, ada) = admin.api_key("ada").await;
    let mut kafka = login(&address, "ada", ada.token()).await.unwrap();
    let denied = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
    let record = || batch(None, &[text("a")]);
    let all_topics = MetadataRequest::default();
    assert_eq!(kafka.produce("t", record()).await.error_code, denied);
    assert_eq!(
        kafka.metadata("t", false).await.topics[0].error_code,
        denied
    );
    assert_eq!(kafka.call(&all_topics).await.topics, []);
    let find = FindCoordinatorRequest {
        key: "g".into(),
        ..Default::default()
    };
    assert_eq!(
        kafka.call_in(3, &find).await.error_code,
        ErrorCode::GROUP_AUTHORIZATION_FAILED
    );

    let acl = admin.acl("ada allow read,write topic t*").await;
    assert_eq!(
        kafka.produce("t", record()).await.error_code,
        ErrorCode::NONE
    );
    assert_eq!(values(&kafka.fetch("t", 0).await), ["a"]);
    assert_eq!(kafka.call(&all_topics).await.topics.len(), 1);
    assert_eq!(
        kafka.metadata("t2", true).await.topics[0].error_code,
        denied
    );

    kafka.send(&fetch("t", 1, 60_000)).await;
    let both_fetches = "pilgrimage_kafka_requests_total{api=\"Fetch\"} 2";
    wait_until("the fetch", || async {
        admin.get("/metrics").await.body.contains(both_fetches)
    })
    .await;
    admin.delete(&acl).await.success();
    admin.publish("t", "secret").await.success();
    assert_eq!(fetched(kafka.receive().await).error_code, denied);

    admin.delete(&key).await.success();
    kafka.send(&ApiVersionsRequest::default()).await;
    assert_eq!(kafka.frame().await, None);
    let audit = records_through(admin, "Kafka ApiVersions").await;
    let denials = audit
        .iter()
        .filter(|it| it["event"] == "denied" && it["principal"] == "ada");
    let apis = [
        "Produce",
        "Metadata",
        "FindCoordinator",
        "Metadata",
        "Fetch",
        "ApiVersions",
    ];
    assert_eq!(
        denials
            .map(|it| it["action"].as_str().unwrap())
            .collect::<Vec<_>>(),
        apis.map(|api| format!("Kafka {api}"))
    );
}

#[tokio::test]
async fn a_user_beyond_a_quota_is_told_to_pause_and_is_made_to() {
    let (server, address) = start().await;
    let ada = server.admin.user("ada", &["producer"]).await;
    let limits = json!({"limits": {"bytes_per_second": 10_000}});
    server.admin.put("/v1/users/ada", limits).await.success();
    let mut kafka = login(&address, "ada", ada.token()).await.unwrap();
    let began = std::time::Instant::now();
    let large = produce("t", -1, batch(None, &[text(&"x".repeat(20_000))]));
    assert!(1000 <= kafka.call(&large).await.throttle_time_ms);
    assert_eq!(
        kafka
            .produce("t", batch(None, &[text("a")]))
            .await
            .base_offset,
        1
    );
    assert!(1000 <= began.elapsed().as_millis());
}

#[tokio::test]
async fn a_master_key_encrypts_the_metadata_of_offsets() {
    let dir = tempfile::tempdir().unwrap();
    crate::support::shell::run(dir.path(), &["keys", "generate", "master.key"]).ok();
    let key = dir.path().join("master.key");
    let server = super::Server::start_in(dir, &["--master-key-file", key.to_str().unwrap()]).await;
    server.http.topic("t", &[]).await;
    let partition = OffsetCommitRequestPartition {
        committed_metadata: Some("application state".into()),
        ..Default::default()
    };
    let commit = OffsetCommitRequest {
        group_id: "billing-group".into(),
        generation_id_or_member_epoch: -1,
        topics: vec![OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: vec![partition],
        }],
        ..Default::default()
    };
    let files = || Stolen::from(server.node.storage());
    wait_until("the commit", || async {
        server.connect().await.call(&commit).await.topics[0].partitions[0].error_code
            == ErrorCode::NONE
    })
    .await;
    // Only the table of groups has the name in plain text.
    wait_until("the group's row", || async {
        !files().holding("billing-group").is_empty()
    })
    .await;
    assert_eq!(files().holding("application state").len(), 0);
}

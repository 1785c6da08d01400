//! Browser tokens: what one reads, what it must not reveal, and when it ends. `matrix` has the routes that refuse it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use pilgrimage::api::v1::{BATCHES, NDJSON};
use reqwest::Method;
use serde_json::{Value, json};

use super::secrets::LoggedServer;
use crate::support::caller::{Caller, Reply};
use crate::support::server::{ADMIN_PASSWORD, Server};
use crate::support::{Node, wait_until};

const RECORDS: &str = "/v1/topics/chats/records";
/// In the value and the headers of every record of another key.
const FOREIGN: &str = "foreign";

/// A caller with a new browser token.
pub async fn browser_token(issuer: &Caller, body: Value) -> Caller {
    let issued = issuer.post("/v1/tokens", body).await.expect(201);
    issuer.bearer(&issued.field("token"))
}

async fn for_key(issuer: &Caller, key: &str) -> Caller {
    browser_token(issuer, json!({"topic": "chats", "key": key})).await
}

async fn write(admin: &Caller, key: &str, value: &str) {
    let records = json!([{"key": key, "value": value}]);
    admin.post(RECORDS, records).await.success();
}

/// A read with the page's token in the URL, and no other credential.
async fn get(page: &Caller, path: &str, query: &str, accept: &str) -> Reply {
    let path = format!("{path}?access_token={}&{query}", page.token());
    let request = page.without_credential().request(Method::GET, &path);
    Reply::to(request.header("accept", accept)).await
}

async fn values(page: &Caller, query: &str) -> Vec<String> {
    let mut values = get(page, RECORDS, query, "*/*").await.expect(200).values();
    values.sort();
    values
}

#[tokio::test]
async fn a_browser_token_reveals_only_its_key_and_is_recorded_nowhere() {
    let logged = LoggedServer::start(&[]).await;
    let admin = &logged.server.admin.clone();
    admin.create("chats", json!({"partitions": 2})).await;
    let foreign = |key: Value| json!({"key": key, "value": {"is": FOREIGN}, "headers": {"h": FOREIGN}, "partition": 0});
    // One batch holds similar keys, and the key lies in several partitions.
    let mut records = Vec::from(["c1", "c170", "C17", "\"c17\""].map(|key| foreign(json!(key))));
    records.extend([
        json!({"key": "c17", "value": "a", "partition": 0}),
        json!({"key": "c17", "value": "b", "partition": 1}),
        foreign(Value::Null),
    ]);
    admin.post(RECORDS, json!(records)).await.success();
    let page = for_key(admin, "c17").await;
    let grow = admin.request(Method::PATCH, "/v1/topics/chats");
    Reply::to(grow.json(&json!({"partitions": 3})))
        .await
        .success();
    let late = json!([{"key": "c17", "value": "c", "partition": 2}]);
    admin.post(RECORDS, late).await.success();

    for query in ["", "key=c17", "decode=true", "from=-1h&replica=local"] {
        assert_eq!(values(&page, query).await, ["a", "b", "c"], "{query}");
    }
    let mut responses = no_format_or_filter_shows_another_key(&page).await;
    // The console's cookie or a proxy's header does not widen a link.
    let link = format!("{RECORDS}?access_token={}", page.token());
    assert_eq!(admin.get(&link).await.values().len(), 3);
    let whole = browser_token(admin, json!({"topic": "chats", "allow": ["read"]})).await;
    assert_eq!(
        whole.read("chats").await.ok()["records"]
            .as_array()
            .unwrap()
            .len(),
        8
    );
    assert_eq!(values(&whole, "key=c17").await, ["a", "b", "c"]);
    admin.topic("other", &[FOREIGN]).await;
    responses.push(
        whole
            .read("other")
            .await
            .denied("only reads the topic chats"),
    );
    keys_match_byte_for_byte(admin).await;
    bad_requests_for_a_token_name_their_cause(admin).await;

    let (_, api_key) = admin.api_key("admin").await;
    let cut = admin.bearer(&page.token()[..page.token().len() - 1]);
    for refused in [admin, &api_key, &cut] {
        responses.push(get(refused, RECORDS, "", "*/*").await.unauthorized());
    }
    let twice = format!("access_token={}", page.token());
    responses.push(get(&page, RECORDS, &twice, "*/*").await.expect(400));
    responses.push(get(&page, "/v1/topics", "", "*/*").await.unauthorized());
    let sqs = [("x-amz-target", "AmazonSQS.ListQueues")];
    for (caller, path) in [
        (&page, "/"),
        (&page.without_credential(), &format!("/?{twice}")),
    ] {
        let reply = caller.send(Method::POST, path, &sqs, "{}").await;
        reply.failed(403, "requires Signature V4");
        responses.push(reply);
    }
    let tokens = [&page, &whole, &api_key].map(|it| &it.token()[24..48]);
    logged.assert_no_leak(&tokens, &responses).await;
}

async fn no_format_or_filter_shows_another_key(page: &Caller) -> Vec<Reply> {
    let partition = "/v1/topics/chats/partitions/0/records";
    let mut responses = Vec::new();
    for path in [RECORDS, partition] {
        for (query, accept, status) in [
            ("", NDJSON, 200),
            ("limit=1", "text/event-stream", 200),
            ("limit=1", "application/octet-stream", 200),
            ("limit=1&text=foreign", "application/octet-stream", 404),
            ("", BATCHES, 400),
            ("key=c1", "*/*", 403),
            ("%6Bey=c1", "*/*", 403),
            ("key=", "*/*", 403),
            ("key=c17&key=c1", "*/*", 400),
            ("max_bytes=1", "*/*", 403),
        ] {
            let reply = get(page, path, query, accept).await;
            let is_right = reply.status == status && !format!("{reply:?}").contains(FOREIGN);
            assert!(is_right, "{path}?{query} as {accept}: {reply:?}");
            responses.push(reply);
        }
        // A right guess about another record and a wrong one get the same response, with the same position.
        for filter in ["text=GUESS", "header=h:GUESS", "json=/is:%22GUESS%22"] {
            let guess = async |value| get(page, path, &filter.replace("GUESS", value), "*/*").await;
            let (right, wrong) = (guess(FOREIGN).await, guess("wrong").await);
            assert_eq!(right.expect(200).body, wrong.body, "{filter}");
        }
    }
    responses
}

async fn keys_match_byte_for_byte(admin: &Caller) {
    let schema = json!({"schema": "\"string\""});
    let registered = admin.post("/subjects/chats-key/versions", schema).await;
    let id = u32::try_from(registered.ok()["id"].as_u64().unwrap()).unwrap();
    let avro = [&[0][..], &id.to_be_bytes(), b"\x06ada"].concat();
    let keys: [&[u8]; 6] = [
        b"",
        b"\xff",
        b"\xfe",
        "a+b &=%2F é".as_bytes(),
        &avro,
        &[7; 1024],
    ];
    let keys = keys.map(|key| STANDARD.encode(key));
    let records = keys
        .iter()
        .map(|key| json!({"key_base64": key, "value": key}));
    admin.post(RECORDS, records.collect()).await.success();
    for key in keys {
        let page = browser_token(admin, json!({"topic": "chats", "key_base64": key})).await;
        assert_eq!(values(&page, "decode=true").await, [key]);
    }
    // An ordinary filter finds the decoded key under both names, which may be two people.
    let whole = browser_token(admin, json!({"topic": "chats"})).await;
    assert_eq!(values(&whole, "decode=true&key=ada").await.len(), 1);
    for key in ["ada", "\"ada\""] {
        assert_eq!(
            values(&for_key(admin, key).await, "decode=true").await,
            [""; 0]
        );
    }
}

async fn bad_requests_for_a_token_name_their_cause(admin: &Caller) {
    for (mut body, cause) in [
        (json!({"allow": ["write"]}), "cannot write"),
        (json!({"allow": ["read", "write"]}), "cannot write"),
        (json!({"allow": []}), "allow must be"),
        (json!({"key": null}), "the key is null"),
        (json!({"keys": ["a"]}), "unknown field"),
        (json!({"key": "a", "key_base64": "YQ=="}), "either key"),
        (json!({"key_base64": "?"}), "not base64"),
        (json!({"key": "k".repeat(1025)}), "at most 1024 bytes"),
        (json!({"expires_in": "25h"}), "from 1s to 24h"),
    ] {
        body["topic"] = json!("chats");
        admin.post("/v1/tokens", body).await.refused(&[cause]);
    }
    let missing = admin.post("/v1/tokens", json!({"topic": "missing"})).await;
    missing.failed(404, "topic_not_found");
}

/// Expects `end` to close the page's open stream before a later record, and returns the response to its next read.
async fn ends_with(admin: &Caller, page: &Caller, end: impl Future) -> Reply {
    let link = format!("{RECORDS}?from=latest&access_token={}", page.token());
    let mut stream = page.without_credential().events(&link).await;
    write(admin, "c17", "before").await;
    stream.receive("before").await;
    end.await;
    write(admin, "c17", "afterwards").await;
    stream.ends().await;
    assert!(
        !stream.received.contains("afterwards"),
        "{}",
        stream.received
    );
    page.read("chats").await
}

#[tokio::test]
async fn a_browser_token_ends_with_its_time_its_topic_and_its_issuers_right_or_credential() {
    let server = Server::start().await;
    let admin = &server.admin;
    admin.topic("chats", &[]).await;
    let brief = json!({"topic": "chats", "key": "idle", "expires_in": "4s"});
    let brief = admin.post("/v1/tokens", brief).await.expect(201);
    let expiring = admin.bearer(&brief.field("token"));
    let mut idle = expiring.events(RECORDS).await;

    let shop = admin.user("shop", &["consumer"]).await;
    let page = for_key(&shop, "c17").await;
    let denied = ends_with(admin, &page, admin.acl("shop deny read topic chats")).await;
    denied.denied("read topic chats");
    let refused = shop.post("/v1/tokens", json!({"topic": "chats"})).await;
    refused.denied("read topic chats");

    let (key_path, key) = admin.api_key("admin").await;
    let page = for_key(&key, "c17").await;
    ends_with(admin, &page, admin.delete(&key_path))
        .await
        .unauthorized();
    let session = admin.session("admin", ADMIN_PASSWORD).await;
    let page = for_key(&session, "c17").await;
    ends_with(admin, &page, session.logout())
        .await
        .unauthorized();
    let ada = |password| {
        admin.put(
            "/v1/users/ada",
            json!({"password": password, "roles": ["consumer"]}),
        )
    };
    ada("first password").await.success();
    let page = for_key(&admin.basic("ada", "first password"), "c17").await;
    ends_with(admin, &page, ada("second password"))
        .await
        .unauthorized();

    let expiry: Timestamp = brief.field("expires_at").parse().unwrap();
    wait_until("the expiry", || async {
        !expiring.read("chats").await.is_success()
    })
    .await;
    assert!(expiry <= Timestamp::now());
    expiring.read("chats").await.failed(401, "has expired");
    idle.ends().await;

    // The write creates the topic again, and its key may now be another person's.
    let page = for_key(admin, "c17").await;
    let recreated = ends_with(admin, &page, admin.delete("/v1/topics/chats")).await;
    recreated.failed(401, "an earlier topic of this name");
}

#[tokio::test]
async fn a_busy_page_leaves_quota_to_other_pages_and_to_its_back_end() {
    let server = Server::start().await;
    let admin = &server.admin;
    admin.topic("chats", &[]).await;
    let shop = admin.user("shop", &["consumer"]).await;
    let (busy, other) = (for_key(&shop, "c1").await, for_key(&shop, "c2").await);
    for limits in [
        json!({"requests_per_second": 8}),
        json!({"bytes_per_second": 400}),
    ] {
        let limited = admin.put("/v1/users/shop", json!({"limits": limits}));
        limited.await.success();
        while busy.read("chats").await.is_success() {}
        other.read("chats").await.success();
        for_key(&shop, "c3").await;
    }
}

#[tokio::test]
async fn a_page_gets_its_position_with_each_record_and_when_the_node_shuts_down() {
    let mut server = Server::start().await;
    let admin = &server.admin.clone();
    admin.create("chats", json!({"partitions": 17})).await;
    let record = |key, value| json!({"key": key, "value": value, "partition": 0});
    let records = json!([record("c17", "first"), record("c17", "second")]);
    admin.post(RECORDS, records).await.success();
    let whole = browser_token(admin, json!({"topic": "chats"})).await;
    // Other readers of so many partitions get only one position for both records.
    for (reader, query, expected) in [(&whole, "", true), (admin, "key=c17", false)] {
        let mut stream = reader.events(&format!("{RECORDS}?{query}")).await;
        stream.receive("second").await;
        assert_eq!(stream.received.contains("id: 0:1@"), expected, "{query}");
    }

    let mut sleeping = for_key(admin, "c17").await.events(RECORDS).await;
    let mut woken = for_key(admin, "c18").await.events(RECORDS).await;
    sleeping.receive("second").await;
    for value in ["third", "fourth"] {
        let records = json!([record("c18", value)]);
        admin.post(RECORDS, records).await.success();
        woken.receive(value).await;
    }
    assert!(server.node.terminate().success());
    sleeping.receive("id: 0:4@").await;
}

#[tokio::test]
async fn a_node_without_authentication_refuses_browser_tokens_instead_of_showing_every_key() {
    let node = Node::start().await;
    let anyone = Caller::anonymous(&node);
    anyone.topic("chats", &[FOREIGN]).await;
    let page = anyone.bearer("pgt_any");
    for reply in [
        anyone.post("/v1/tokens", json!({"topic": "chats"})).await,
        get(&page, RECORDS, "", "*/*").await,
        page.read("chats").await,
    ] {
        reply.failed(409, "--auth");
    }
}

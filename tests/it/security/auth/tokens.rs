//! Malformed, modified and expired credentials.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::support::caller::Caller;
use crate::support::server::{ADMIN_PASSWORD, NODE_ID, Server, start_node};
use crate::support::wait_until;

/// Sets one field of a JWT's encoded header or claims.
fn with_field(part: &str, name: &str, value: Value) -> String {
    let mut fields: Value = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).unwrap()).unwrap();
    fields[name] = value;
    URL_SAFE_NO_PAD.encode(fields.to_string())
}

/// Expects 401 for every modification of the caller's valid JWT.
pub async fn modified_tokens_are_refused(valid: &Caller) {
    let parts: Vec<&str> = valid.token().split('.').collect();
    let [header, claims, signature] = parts[..] else {
        panic!("the token is not a JWT");
    };
    // First, so that a cache of verified tokens holds the original.
    valid.whoami().await.expect(200);

    let mut flipped = URL_SAFE_NO_PAD.decode(signature).unwrap();
    flipped[0] ^= 1;
    let mut tokens = vec![
        format!("{header}.{claims}.{}", URL_SAFE_NO_PAD.encode(flipped)),
        format!("{header}.{claims}.{}", &signature[..8]),
        format!("{header}.{claims}."),
        format!("{header}.{claims}"),
        format!("{header}.{claims}.{signature}.{signature}"),
    ];
    for (name, value) in [
        ("sub", json!("admin")),
        ("roles", json!(["admin"])),
        ("exp", json!(4_000_000_000_u64)),
        ("aud", json!("other")),
        ("iss", json!("other")),
    ] {
        let claims = with_field(claims, name, value);
        tokens.push(format!("{header}.{claims}.{signature}"));
    }
    for algorithm in ["none", "None", "HS512", "RS384", "ES384"] {
        let header = with_field(header, "alg", json!(algorithm));
        tokens.push(format!("{header}.{claims}."));
        tokens.push(format!("{header}.{claims}.{signature}"));
    }
    for token in tokens {
        let reply = valid.bearer(&token).whoami().await;
        assert!(reply.is_unauthorized(), "{token}: {reply:?}");
    }
    valid.whoami().await.expect(200);
}

/// Expects the caller's credential to work until `expires_at`, and no longer.
async fn expires(caller: &Caller, expires_at: &str) {
    let expiry: Timestamp = expires_at.parse().unwrap();
    wait_until("the expiry", || async {
        let sent = Timestamp::now();
        let reply = caller.whoami().await;
        if reply.is_success() {
            // Tokens count in whole seconds.
            assert!(
                sent.as_second() <= expiry.as_second(),
                "accepted at {sent}, after {expiry}"
            );
            return false;
        }
        reply.unauthorized();
        assert!(expiry <= Timestamp::now(), "refused before {expiry}");
        true
    })
    .await;
}

#[tokio::test]
async fn modified_malformed_foreign_and_expired_credentials_get_401() {
    let dir = tempfile::tempdir().unwrap();
    let short_sessions = start_node(dir.path(), NODE_ID, &["--session-ttl", "2s"]);
    let (server, other) = tokio::join!(Server::start(), short_sessions);
    let admin = &server.admin;

    let ada = json!({"password": "correct horse battery"});
    admin.put("/v1/users/ada", ada).await.expect(201);
    modified_tokens_are_refused(&admin.session("ada", "correct horse battery").await).await;

    let long = format!("Bearer {}", "a.".repeat(4000));
    let no_scheme = admin.token();
    for value in [
        "",
        "Bearer",
        "Bearer ..",
        "Basic",
        "Basic !",
        "Basic YWRtaW4=",
        "Digest x",
        &long,
        no_scheme,
    ] {
        let reply = admin.with_header("authorization", value).whoami().await;
        assert!(reply.is_unauthorized(), "{value}: {reply:?}");
    }
    // The scheme is case-insensitive (RFC 9110).
    let lowercase = admin.with_header("authorization", &format!("bearer {no_scheme}"));
    lowercase.whoami().await.expect(200);

    // Each cluster generates its own signing key.
    admin.at(&other).whoami().await.unauthorized();

    admin.topic("orders", &[]).await;
    let expiring = json!({"user": "admin", "name": "short", "expires_in": "2s"});
    let key = admin.post("/v1/api-keys", expiring).await.expect(201);
    let with_key = admin.bearer(&key.field("key"));
    let mut stream = with_key
        .events("/v1/topics/orders/records?follow=true")
        .await;
    let login = admin.at(&other).login("admin", ADMIN_PASSWORD).await;
    let session = admin.at(&other).bearer(&login.field("token"));
    let expiries = [key.field("expires_at"), login.field("expires_at")];
    tokio::join!(
        expires(&with_key, &expiries[0]),
        expires(&session, &expiries[1])
    );
    stream.ends().await;
}

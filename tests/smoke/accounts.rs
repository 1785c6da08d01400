//! Users, passwords, sessions and API keys.

use jiff::{SignedDuration, Timestamp};
use reqwest::Method;
use serde_json::json;

use crate::support::caller::{Caller, Reply};
use crate::support::server::{NODE_ID, Server, start_node};
use crate::support::wait_until;

const PASSWORD: &str = "correct: hörse battery";
const NEW_PASSWORD: &str = "another long password";

async fn create_ada(admin: &Caller) -> Reply {
    let ada = json!({"password": PASSWORD, "roles": ["producer"]});
    admin.put("/v1/users/ada", ada).await.expect(201)
}

#[tokio::test]
async fn users_and_keys_are_created_changed_and_deleted() {
    let server = Server::start().await;
    users(&server.admin).await;
    api_keys(&server.admin).await;
    deleting_a_user_revokes_everything(&server.admin).await;
    the_last_admin_stays(&server.admin).await;
}

async fn users(admin: &Caller) {
    let created = create_ada(admin).await.json();
    assert_eq!(created["roles"], json!(["producer"]));
    assert_eq!(created["has_password"], true);
    assert_eq!(admin.get("/v1/users/ada").await.json(), created);
    let users = admin.get("/v1/users").await;
    assert_eq!(users.each("users", "name"), ["ada", "admin"]);
    assert!(!users.body.contains("argon2"), "{users:?}");

    // New roles apply to existing sessions, and a field that is left out keeps its value.
    admin.topic("orders", &[]).await;
    let ada = admin.session("ada", PASSWORD).await;
    ada.publish("orders", "x").await.success();
    let roles = json!({"roles": ["consumer"]});
    let changed = admin.put("/v1/users/ada", roles).await.expect(200);
    assert_eq!(changed.json()["has_password"], true);
    let denied = ada.publish("orders", "x").await;
    denied.denied("user ada may not write topic orders");
    assert_eq!(ada.read("orders").await.values(), ["x"]);

    for (name, body) in [
        ("bob", json!({"password": "short"})),
        ("bob", json!({"password": "x".repeat(1025)})),
        ("bob", json!({"role": "admin"})),
        // These would get the ACLs of a role or of an OIDC user.
        ("role:admin", json!({})),
        ("oidc:bob", json!({})),
    ] {
        let path = format!("/v1/users/{name}");
        admin.put(&path, body).await.expect(400);
    }
    admin.get("/v1/users/bob").await.expect(404);
}

async fn api_keys(admin: &Caller) {
    let (path, key) = admin.api_key("ada").await;
    assert!(key.token().starts_with("pgk_"));
    let identity = json!({"name": "ada", "roles": ["consumer"], "method": "api_key"});
    assert_eq!(key.whoami().await.json(), identity);
    let listed = admin.get("/v1/api-keys").await;
    assert_eq!(listed.each("api_keys", "user"), ["ada"]);
    assert!(listed.json()["api_keys"][0].get("key").is_none());

    // The right id with a wrong secret.
    let token = key.token();
    let (head, tail) = token.split_at(token.len() - 8);
    let wrong = if tail == "00000000" {
        "11111110"
    } else {
        "00000000"
    };
    for token in [&format!("{head}{wrong}"), head, "pgk_"] {
        admin.bearer(token).whoami().await.unauthorized();
    }

    let (_, other) = admin.api_key("ada").await;
    admin.delete(&path).await.expect(204);
    key.whoami().await.unauthorized();
    other.whoami().await.expect(200);
    admin.delete(&path).await.expect(404);

    let unknown_user = json!({"user": "bob", "name": "ci"});
    admin.post("/v1/api-keys", unknown_user).await.expect(404);
    let bad_expiry = json!({"user": "ada", "name": "ci", "expires_in": "soon"});
    admin.post("/v1/api-keys", bad_expiry).await.expect(400);
}

async fn deleting_a_user_revokes_everything(admin: &Caller) {
    admin.acl("ada allow all topic *").await;
    let credentials = [
        admin.session("ada", PASSWORD).await,
        admin.basic("ada", PASSWORD),
        admin.api_key("ada").await.1,
    ];
    for ada in &credentials {
        ada.whoami().await.expect(200);
    }
    admin.delete("/v1/users/ada").await.expect(204);
    admin.delete("/v1/users/ada").await.expect(404);
    assert_eq!(admin.get("/v1/acls").await.json()["acls"], json!([]));
    let keys = admin.get("/v1/api-keys").await;
    assert_eq!(keys.json()["api_keys"], json!([]));

    // A new user of the same name inherits nothing.
    let new_ada = admin.user("ada", &[]).await;
    new_ada.read("orders").await.denied("read topic orders");
    for ada in &credentials {
        ada.whoami().await.unauthorized();
    }
}

async fn the_last_admin_stays(admin: &Caller) {
    admin.delete("/v1/users/admin").await.expect(409);
    let demoted = admin.put("/v1/users/admin", json!({"roles": []})).await;
    demoted.expect(409);
    let root = admin.user("root", &["admin"]).await;
    root.delete("/v1/users/admin").await.expect(204);
    admin.whoami().await.unauthorized();
}

#[tokio::test]
async fn sessions_end_with_a_logout_or_a_password_change() {
    let server = Server::start().await;
    create_ada(&server.admin).await;
    login_and_logout(&server.anonymous()).await;
    the_session_cookie(&server.anonymous()).await;
    password_changes(&server.admin).await;
}

async fn login_and_logout(anonymous: &Caller) {
    let login = anonymous.login("ada", PASSWORD).await.expect(200);
    let expires: Timestamp = login.field("expires_at").parse().unwrap();
    let lifetime = expires.duration_since(Timestamp::now());
    assert!((lifetime - SignedDuration::from_hours(12)).abs() < SignedDuration::from_mins(2));
    let first = anonymous.bearer(&login.field("token"));
    assert_eq!(
        first.whoami().await.json(),
        json!({"name": "ada", "roles": ["producer"], "method": "session", "expires_at": login.field("expires_at")})
    );

    let second = anonymous.session("ada", PASSWORD).await;
    first.logout().await.expect(204);
    first.whoami().await.unauthorized();
    second.whoami().await.expect(200);

    // The response does not reveal whether the user exists.
    let wrong = anonymous.login("ada", NEW_PASSWORD).await.unauthorized();
    let unknown = anonymous.login("bob", NEW_PASSWORD).await.unauthorized();
    assert_eq!(wrong.body, unknown.body);
}

async fn the_session_cookie(anonymous: &Caller) {
    let login = anonymous.login("ada", PASSWORD).await.expect(200);
    let parts: Vec<&str> = login.header("set-cookie").split("; ").collect();
    assert!(parts[0].starts_with("pilgrimage_session="), "{parts:?}");
    assert!(parts.contains(&"HttpOnly") && parts.contains(&"SameSite=Strict"));
    let browser = anonymous.with_header("cookie", &format!("theme=dark; {}", parts[0]));
    assert_eq!(browser.whoami().await.field("name"), "ada");

    // The cookie does not replace the Origin check.
    let logout = browser.request(Method::POST, "/v1/logout");
    let refused = Reply::to(logout.header("origin", "https://other.example")).await;
    assert_eq!(refused.field("code"), "origin_not_allowed");

    let logout = browser.logout().await.expect(204);
    assert!(logout.header("set-cookie").contains("Max-Age=0"));
    browser.whoami().await.unauthorized();
}

async fn password_changes(admin: &Caller) {
    let session = admin.session("ada", PASSWORD).await;
    let basic = admin.basic("ada", PASSWORD);
    let (_, key) = admin.api_key("ada").await;
    assert_eq!(basic.whoami().await.field("method"), "password");

    let change = |current| json!({"current_password": current, "password": NEW_PASSWORD});
    let wrong = session
        .post("/v1/password", change("not the password"))
        .await;
    wrong.denied("password");
    let changed = session.post("/v1/password", change(PASSWORD)).await;
    changed.expect(204);
    session.whoami().await.unauthorized();
    key.whoami().await.expect(200);
    let session = admin.session("ada", NEW_PASSWORD).await;
    // The node had cached the successful check of the old password.
    basic.whoami().await.unauthorized();

    let reset = json!({"password": PASSWORD});
    admin.put("/v1/users/ada", reset).await.expect(200);
    session.whoami().await.unauthorized();
}

#[tokio::test]
async fn credentials_and_revocations_survive_kill_9() {
    let mut server = Server::start().await;
    let admin = server.admin.clone();
    create_ada(&admin).await;
    admin.topic("orders", &["x"]).await;
    admin.acl("ada allow read topic orders").await;
    admin.acl("role:producer deny write topic orders").await;
    let session = admin.session("ada", PASSWORD).await;
    let (_, key) = admin.api_key("ada").await;
    let logged_out = admin.session("ada", PASSWORD).await;
    logged_out.logout().await.expect(204);
    let (path, revoked) = admin.api_key("ada").await;
    admin.delete(&path).await.expect(204);
    let deleted = admin.user("bob", &["admin"]).await;
    admin.delete("/v1/users/bob").await.expect(204);
    let password = json!({"password": NEW_PASSWORD});
    admin.put("/v1/users/admin", password).await.expect(200);

    server.node.kill();
    server.node = start_node(server.dir.path(), NODE_ID, &[]).await;

    for gone in [&logged_out, &revoked, &deleted, &admin] {
        gone.at(&server.node).whoami().await.unauthorized();
    }
    for ada in [&session, &key, &key.basic("ada", PASSWORD)] {
        let ada = ada.at(&server.node);
        wait_until("a read", || async { ada.read("orders").await.status < 500 }).await;
        assert_eq!(ada.read("orders").await.values(), ["x"]);
        ada.publish("orders", "y")
            .await
            .denied("write topic orders");
    }
    // PILGRIMAGE_ADMIN_PASSWORD is still set, but applies to the first start only.
    let login = server.anonymous().login("admin", NEW_PASSWORD).await;
    login.expect(200);
}

//! Passwords and tokens reach no log, error, metric or file.

use std::fs::File;
use std::path::Path;

use reqwest::Method;
use serde_json::json;

use super::audit::records_through;
use crate::support::Node;
use crate::support::caller::{Caller, Reply};
use crate::support::server::{ADMIN_PASSWORD, NODE_ID, Server, start_command};

/// Not a secret. It proves that a search looks at what the node writes.
const CONTROL: &str = "planted-control";

/// A node that logs at trace level into its directory.
pub struct LoggedServer {
    pub server: Server,
}

impl LoggedServer {
    pub async fn start(arguments: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut start = start_command(dir.path(), NODE_ID);
        start.args(["--log-level", "trace"]).args(arguments);
        start.stderr(File::create(dir.path().join("log")).unwrap());
        let node = Node::start_as(start, &dir.path().join(NODE_ID), "127.0.0.1:0").await;
        let admin = Caller::anonymous(&node);
        let admin = admin.session("admin", ADMIN_PASSWORD).await;
        let server = Server { node, admin, dir };
        Self { server }
    }

    /// Kills the node, and searches `responses`, its listings, its log and its files for `secrets`.
    pub async fn assert_no_leak(mut self, secrets: &[&str], responses: &[Reply]) {
        let Server { node, admin, dir } = &mut self.server;
        let path = format!("/v1/users/{CONTROL}");
        admin.put(&path, json!({})).await.expect(201);
        // Read through the API as well, since stored batches may be compressed.
        let audit = records_through(admin, &format!("PUT {path}")).await;
        let mut texts = vec![("the audit records".to_owned(), json!(audit).to_string())];
        for path in [
            "/metrics",
            "/v1/users",
            "/v1/api-keys",
            "/v1/cluster",
            "/v1/node",
        ] {
            texts.push((path.to_owned(), admin.get(path).await.expect(200).body));
        }
        for reply in responses {
            texts.push((format!("{reply:?}"), format!("{reply:?}")));
        }
        // A graceful shutdown would remove SQLite's write-ahead log.
        node.kill();
        read_files(dir.path(), &mut texts);

        let found_in = |text: &str| -> Vec<&str> {
            let found = texts.iter().filter(|(_, content)| content.contains(text));
            found.map(|(place, _)| place.as_str()).collect()
        };
        assert!(
            found_in(CONTROL)
                .iter()
                .any(|place| place.contains("metadata.db"))
        );
        assert!(
            found_in("TRACE")
                .iter()
                .any(|place| place.ends_with("/log"))
        );
        let leaks = secrets.iter().map(|secret| (secret, found_in(secret)));
        let leaks: Vec<_> = leaks.filter(|(_, places)| !places.is_empty()).collect();
        assert!(leaks.is_empty(), "{leaks:#?}");
    }
}

/// Adds the path and the content of every file below `dir`.
fn read_files(dir: &Path, texts: &mut Vec<(String, String)>) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            read_files(&path, texts);
        } else {
            let bytes = match std::fs::read(&path) {
                // A running node deletes its journal's files.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
                bytes => bytes.unwrap(),
            };
            let content = String::from_utf8_lossy(&bytes).into_owned();
            texts.push((path.display().to_string(), content));
        }
    }
}

#[tokio::test]
async fn planted_secrets_are_in_no_log_error_metric_or_file() {
    let (first, second, wrong) = (
        "planted-first-8Hq2",
        "planted-second-Lm4z",
        "planted-wrong-7Tc1",
    );
    let number = 7_391_058_264_017_u64;
    let logged = LoggedServer::start(&[]).await;
    let (admin, anonymous) = (logged.server.admin.clone(), logged.server.anonymous());
    let user = json!({"password": first, "roles": ["producer"]});
    let mut responses = vec![admin.put("/v1/users/ada", user).await.expect(201)];
    admin.topic("orders", &[]).await;

    let session = admin.session("ada", first).await;
    let cookie = admin.with_header("cookie", &format!("pilgrimage_session={}", session.token()));
    let basic = admin.basic("ada", first);
    let (key_path, key) = admin.api_key("ada").await;
    for ada in [&session, &cookie, &basic, &key] {
        responses.push(ada.whoami().await.expect(200));
        responses.push(ada.publish("orders", "x").await.success());
        responses.push(ada.read("orders").await.expect(403));
    }
    let change = |current| json!({"current_password": current, "password": second});
    responses.push(
        session
            .post("/v1/password", change(wrong))
            .await
            .expect(403),
    );
    responses.push(
        session
            .post("/v1/password", change(first))
            .await
            .expect(204),
    );
    admin.delete(&key_path).await.expect(204);
    for revoked in [&session, &cookie, &basic, &key, &admin.bearer(wrong)] {
        responses.push(revoked.whoami().await.unauthorized());
    }
    responses.push(anonymous.login("bob", wrong).await.unauthorized());
    // A password in the wrong field, and a key in place of its id.
    responses.push(anonymous.login(wrong, "ada").await.unauthorized());
    responses.push(admin.delete(&format!("/v1/api-keys/{}", key.token())).await);
    // A token in the URL is not a credential.
    let in_url = format!("/v1/topics?access_token={}", admin.token());
    responses.push(anonymous.get(&in_url).await.unauthorized());

    // Parsers like to quote their input.
    let login = json!({"username": "ada", "password": wrong}).to_string();
    for body in [
        json!({"password": number}).to_string(),
        json!({"password": [wrong]}).to_string(),
        json!({"pasword": wrong}).to_string(),
        json!({"password": wrong.repeat(100)}).to_string(),
        json!(login).to_string(),
        login[..login.len() - 2].to_owned(),
        format!("username=ada&password={wrong}"),
    ] {
        for (method, path) in [
            (Method::POST, "/v1/login"),
            (Method::POST, "/v1/password"),
            (Method::PUT, "/v1/users/ada"),
        ] {
            let request = admin.request(method, path).body(body.clone());
            let reply = Reply::to(request.header("content-type", "application/json")).await;
            responses.push(reply.expect(400));
        }
    }

    // The start of a key is its public id, and only the signature of a session token is secret.
    let tokens =
        [&admin, &session, &key].map(|caller| &caller.token()[caller.token().len() - 24..]);
    let number = number.to_string();
    let mut secrets = vec![ADMIN_PASSWORD, first, second, wrong, &number, basic.token()];
    secrets.extend(tokens);
    logged.assert_no_leak(&secrets, &responses).await;
}

//! SCRAM, OAUTHBEARER and client certificates.

use serde_json::json;

use super::{ADMIN_PASSWORD, LISTENER, script};
use crate::security::auth::oidc::{AUDIENCE, Provider};
use crate::support::Node;
use crate::support::shell;

#[tokio::test]
async fn kafka_clients_log_in_with_scram_oidc_tokens_and_certificates() {
    let mut provider = Provider::start();
    provider.call("generate", json!({"kid": "one", "alg": "RS256"}));
    provider.call("publish", json!(["one"]));
    let claims = json!({"aud": AUDIENCE, "roles": ["producer", "consumer"]});
    // librdkafka looks once a second whether 80% of a token's life have passed.
    provider.call("grant", json!({"claims": claims, "seconds": 12}));

    let dir = tempfile::tempdir().unwrap();
    shell::run(dir.path(), &["tls", "init"]).ok();
    let mut start = shell::command(dir.path());
    start.arg("start").args(LISTENER);
    start.args(["--tls-cert", "tls/server.pem"]);
    start.args(["--tls-key", "tls/server-key.pem"]);
    start.args(["--tls-client-ca", "tls/ca.pem"]);
    start.args(["--oidc-issuer", &provider.issuer]);
    start.args(["--oidc-audience", AUDIENCE]);
    start.env("PILGRIMAGE_ADMIN_PASSWORD", ADMIN_PASSWORD);
    let node = Node::start_as(start, &dir.path().join("data"), "127.0.0.1:0").await;

    let mut script = script("logins", &node);
    script.env("CA_FILE", dir.path().join("tls/ca.pem"));
    script.env("ADMIN_PASSWORD", ADMIN_PASSWORD);
    script.env("OIDC_ISSUER", &provider.issuer);
    assert!(script.status().unwrap().success());
}

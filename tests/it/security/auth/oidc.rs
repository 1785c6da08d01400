//! Tokens of an OIDC provider: `oauth2-mock-server`, driven by `provider/provider.mjs`.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Instant;

use futures_util::future::join_all;
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::io::AsyncBufReadExt;

use super::browser_tokens::browser_token;
use super::secrets::LoggedServer;
use super::tokens::modified_tokens_are_refused;
use crate::support::caller::{Caller, acl_rule};
use crate::support::server::Server;
use crate::support::wait_until;

const RUN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/security/auth/provider/run");
pub const AUDIENCE: &str = "pilgrimage-tests";

/// The provider's process. Killed when dropped.
pub struct Provider {
    process: Child,
    output: BufReader<ChildStdout>,
    pub issuer: String,
}

impl Provider {
    pub fn start() -> Self {
        let mut run = Command::new(RUN);
        let mut process = run
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut provider = Self {
            output: BufReader::new(process.stdout.take().unwrap()),
            process,
            issuer: String::new(),
        };
        provider.issuer = provider.result().as_str().unwrap().to_owned();
        provider
    }

    fn result(&mut self) -> Value {
        let mut line = String::new();
        self.output.read_line(&mut line).unwrap();
        serde_json::from_str(&line).expect("the provider failed; see its error output")
    }

    pub fn call(&mut self, command: &str, argument: Value) -> Value {
        let input = self.process.stdin.as_mut().unwrap();
        writeln!(input, "{}", json!([command, argument])).unwrap();
        self.result()
    }

    /// A token for ada that is valid unless `changes` to its claims make it invalid.
    pub fn token(&mut self, kid: &str, changes: Value) -> String {
        let token = self.call("sign", json!({"kid": kid, "claims": claims(changes)}));
        token.as_str().unwrap().to_owned()
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn claims(changes: Value) -> Value {
    let mut claims = json!({"sub": "ada", "aud": AUDIENCE, "roles": ["producer"]});
    for (name, value) in changes.as_object().unwrap() {
        claims[name] = value.clone();
    }
    claims
}

#[tokio::test]
async fn the_node_accepts_exactly_the_valid_tokens_of_its_provider() {
    let mut provider = Provider::start();
    for (kid, alg) in [
        ("rsa", "RS256"),
        ("ec", "ES256"),
        ("ed", "EdDSA"),
        ("next", "ES256"),
        ("unpublished", "ES256"),
    ] {
        provider.call("generate", json!({"kid": kid, "alg": alg}));
    }
    provider.call("publish", json!(["rsa", "ec", "ed"]));
    let arguments = [
        "--oidc-issuer",
        &provider.issuer,
        "--oidc-audience",
        AUDIENCE,
    ];
    let logged = LoggedServer::start(&arguments).await;
    let admin = &logged.server.admin;
    admin.topic("orders", &[]).await;

    claims_give_the_name_and_the_roles(&mut provider, admin).await;
    invalid_tokens(&mut provider, admin).await;
    let reader = provider.token("rsa", json!({"roles": ["consumer"]}));
    let page = browser_token(&admin.bearer(&reader), json!({"topic": "orders"})).await;
    page.read("orders").await.expect(200);
    key_rotation(&mut provider, admin).await;
    // The provider has withdrawn the key of its issuer's token.
    page.read("orders").await.failed(401, "withdrawn");

    let valid = provider.token("next", json!({}));
    let invalid = provider.token("next", json!({"aud": "other"}));
    let responses = [
        admin.bearer(&valid).get("/v1/users").await.expect(403),
        admin.bearer(&invalid).whoami().await.unauthorized(),
    ];
    let signatures = [&valid, &invalid].map(|token| token.rsplit('.').next().unwrap());
    logged.assert_no_leak(&signatures, &responses).await;
}

#[tokio::test]
async fn a_request_to_the_provider_has_a_user_agent() {
    let firewall = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let issuer = format!("http://{}", firewall.local_addr().unwrap());
    let server = Server::start_with(&["--oidc-issuer", &issuer, "--oidc-audience", AUDIENCE]).await;
    // Its header is `{"alg":"ES256"}`, so the node fetches the keys.
    let caller = server.admin.bearer("eyJhbGciOiJFUzI1NiJ9.e30.AA");
    let agent = async {
        let mut lines = tokio::io::BufReader::new(firewall.accept().await.unwrap().0).lines();
        loop {
            let line = lines.next_line().await.unwrap().unwrap();
            if line.is_empty() || line.starts_with("user-agent:") {
                break line;
            }
        }
    };
    let (_, agent) = tokio::join!(caller.whoami(), agent);
    assert!(agent.starts_with("user-agent: pilgrimage/"), "{agent:?}");
}

/// A provider that publishes the key `one`, and a node that trusts it and has the topic `orders`.
async fn start(claim_flags: &[&str]) -> (Provider, Server) {
    let mut provider = Provider::start();
    provider.call("generate", json!({"kid": "one", "alg": "ES256"}));
    provider.call("publish", json!(["one"]));
    let flags = [
        "--oidc-issuer",
        &provider.issuer,
        "--oidc-audience",
        AUDIENCE,
    ];
    let server = Server::start_with(&[&flags[..], claim_flags].concat()).await;
    server.admin.topic("orders", &["first"]).await;
    (provider, server)
}

#[tokio::test]
async fn a_withdrawn_key_ends_cached_tokens_and_streams_whatever_its_id() {
    let (mut provider, server) = start(&[]).await;
    let caller = |provider: &mut Provider, kid: Value| {
        let claims = claims(json!({"roles": ["consumer"]}));
        let token = json!({"kid": "one", "claims": claims, "header": {"kid": kid}});
        server
            .admin
            .bearer(provider.call("sign", token).as_str().unwrap())
    };
    let mut old = Vec::new();
    for (group, kid) in [("named", json!("one")), ("unnamed", Value::Null)] {
        let caller = caller(&mut provider, kid);
        let mut events = caller
            .events(&format!("/v1/groups/{group}/events?topics=orders"))
            .await;
        events.receive("first").await;
        old.push((caller, events));
    }

    // The new key has the id of the old one.
    provider.call("generate", json!({"kid": "one", "alg": "ES256"}));
    let new = caller(&mut provider, json!("one"));
    wait_until("the new key", || async { new.whoami().await.is_success() }).await;
    for (caller, mut events) in old {
        caller.whoami().await.unauthorized();
        events.ends().await;
    }
}

#[tokio::test]
async fn a_verified_email_names_the_user_and_acls_name_the_providers_groups() {
    let flags = [
        "--oidc-user-claim",
        "email",
        "--oidc-roles-claim",
        "access.log.example.groups",
    ];
    let (mut provider, server) = start(&flags).await;
    let (admin, group) = (&server.admin, "/Eng/Data Team:EU");
    let mut caller = |is_verified: bool| {
        let claims = json!({"sub": null, "email": "ada@example.org", "email_verified": is_verified,
            "access": {"log.example": {"groups": [group]}}});
        admin.bearer(&provider.token("one", claims))
    };
    let (ada, impostor) = (caller(true), caller(false));
    assert_eq!(ada.whoami().await.field("name"), "oidc:ada@example.org");
    let refused = impostor.whoami().await.unauthorized();
    assert!(refused.body.contains("email_verified"), "{refused:?}");

    ada.read("orders").await.denied("read topic orders");
    let mut rule = acl_rule("- allow read topic orders");
    rule["principal"] = format!("role:{group}").into();
    admin.post("/v1/acls", rule).await.expect(201);
    assert_eq!(ada.read("orders").await.values(), ["first"]);
}

#[tokio::test]
async fn a_token_whose_roles_are_unknown_escapes_no_deny() {
    let (mut provider, server) = start(&["--oidc-roles-claim", "groups"]).await;
    let admin = &server.admin;
    admin.acl("oidc:ada allow all topic orders").await;
    admin.acl("oidc:ada allow all group ticks").await;
    let mut caller = |claims| admin.bearer(&provider.token("one", claims));
    let known = [json!({}), json!({"groups": ["staff"]})].map(&mut caller);
    let unknown = [
        json!({"_claim_names": {"groups": "source"}}),
        json!({"hasgroups": true}),
        json!({"groups": [{"name": "temps"}]}),
    ]
    .map(&mut caller);
    for ada in &unknown {
        ada.read("orders").await.success();
    }
    let schedule = json!({"topic": "orders", "record": {"value": 1}, "every": "1s"});
    let path = "/v1/schedules/ticks";
    unknown[0].put(path, schedule).await.success();

    admin.acl("role:temps deny all topic orders").await;
    for ada in &known {
        ada.read("orders").await.success();
    }
    for ada in &unknown {
        let cause = ada.read("orders").await.unauthorized().field("detail");
        assert!(cause.contains("the claim groups"), "{cause}");
    }
    wait_until("the schedule to stop", || async {
        admin.get(path).await.body.contains("the ACLs of roles")
    })
    .await;
}

async fn claims_give_the_name_and_the_roles(provider: &mut Provider, admin: &Caller) {
    for kid in ["rsa", "ec", "ed"] {
        let ada = admin.bearer(&provider.token(kid, json!({})));
        let identity = ada.whoami().await.expect(200).json();
        assert_eq!(identity["name"], "oidc:ada");
        assert_eq!(identity["method"], "oidc");
        assert_eq!(identity["roles"], json!(["producer"]));
        ada.publish("orders", kid).await.success();
        ada.read("orders")
            .await
            .denied("oidc:ada may not read topic orders");
    }
    let mut caller = |changes| admin.bearer(&provider.token("ec", changes));
    let audiences = caller(json!({"aud": ["other", AUDIENCE]}));
    audiences.whoami().await.expect(200);
    let administrator = caller(json!({"roles": ["admin"]}));
    administrator.get("/v1/users").await.expect(200);

    // A subject is not the local user of the same name.
    let namesake = caller(json!({"sub": "admin", "roles": null}));
    namesake.get("/v1/users").await.expect(403);
    admin.user("bob", &[]).await;
    admin.acl("bob allow read topic orders").await;
    let bob = caller(json!({"sub": "bob", "roles": []}));
    bob.read("orders").await.denied("read topic orders");
    admin.acl("oidc:bob allow read topic orders").await;
    assert_eq!(bob.read("orders").await.values(), ["rsa", "ec", "ed"]);

    admin.acl("role:analysts allow read topic orders").await;
    let analyst = caller(json!({"sub": "cyd", "roles": ["analysts"]}));
    analyst.read("orders").await.expect(200);
}

async fn invalid_tokens(provider: &mut Provider, admin: &Caller) {
    let now = Timestamp::now().as_second();
    for changes in [
        json!({"exp": now - 600}),
        json!({"exp": null}),
        json!({"exp": "never"}),
        json!({"nbf": now + 600}),
        json!({"aud": "other"}),
        json!({"aud": ["other"]}),
        json!({"aud": null}),
        json!({"aud": 7}),
        json!({"iss": format!("{}/other", provider.issuer)}),
        json!({"iss": null}),
        json!({"sub": null}),
        json!({"sub": ""}),
    ] {
        let token = provider.token("ec", changes.clone());
        let reply = admin.bearer(&token).whoami().await;
        assert!(reply.is_unauthorized(), "{changes}: {reply:?}");
    }
    for kid in ["rsa", "ec"] {
        modified_tokens_are_refused(&admin.bearer(&provider.token(kid, json!({})))).await;
    }
    let claims = claims(json!({}));
    for (command, token) in [
        ("signWithPublicKey", json!({"kid": "rsa", "claims": claims})),
        // Signed with one key, but naming another.
        (
            "sign",
            json!({"kid": "unpublished", "claims": claims, "header": {"kid": "ec"}}),
        ),
        (
            "sign",
            json!({"kid": "ec", "claims": claims, "header": {"kid": "rsa"}}),
        ),
    ] {
        let token = provider.call(command, token);
        admin
            .bearer(token.as_str().unwrap())
            .whoami()
            .await
            .unauthorized();
    }
}

async fn key_rotation(provider: &mut Provider, admin: &Caller) {
    let retired = admin.bearer(&provider.token("ec", json!({})));
    retired.whoami().await.expect(200);
    provider.call("publish", json!(["next"]));
    let next = admin.bearer(&provider.token("next", json!({})));
    wait_until("the new key", || async { next.whoami().await.is_success() }).await;
    retired.whoami().await.unauthorized();

    // Unknown key ids do not make the node flood the provider.
    let fetches = |provider: &mut Provider| provider.call("fetches", Value::Null).as_u64().unwrap();
    let (before, began) = (fetches(provider), Instant::now());
    let unknown_key = |kid: u32| {
        let header = json!({"kid": format!("unknown-{kid}")});
        let token = json!({"kid": "unpublished", "claims": claims(json!({})), "header": header});
        admin.bearer(provider.call("sign", token).as_str().unwrap())
    };
    let callers: Vec<Caller> = (0..20).map(unknown_key).collect();
    for reply in join_all(callers.iter().map(Caller::whoami)).await {
        reply.unauthorized();
    }
    assert!(fetches(provider) - before <= 1 + began.elapsed().as_secs());
}

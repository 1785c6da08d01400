//! Single sign-on in Chromium, against `oidc-provider`. It requires PKCE, and its token endpoint has no CORS.

use std::io::{BufRead, BufReader, Lines, Write};
use std::process::{Child, ChildStdout, Command, Stdio};

use axum::extract::Request;
use serde_json::json;

use crate::console::cluster::{says, shows};
use crate::console::data::forward;
use crate::support::caller::Caller;
use crate::support::server::{Server, start_node};
use crate::support::wait_until;
use crate::support::webdriver::{Browser, tools};

const SCRIPT: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/support/console_tools/provider.mjs"
);
const FAILURE: &str = ".login [role=alert] p";

/// The provider's process. Killed when dropped.
struct Provider {
    process: Child,
    output: Lines<BufReader<ChildStdout>>,
    issuer: String,
}

impl Provider {
    fn start() -> Self {
        let mut node = Command::new("node");
        node.arg(SCRIPT).arg(tools());
        let mut process = node
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut output = BufReader::new(process.stdout.take().unwrap()).lines();
        let issuer = output.next().expect("the provider starts").unwrap();
        Self {
            process,
            output,
            issuer,
        }
    }

    fn arguments<'a>(&'a self, client: &'a str) -> Vec<&'a str> {
        vec![
            "--oidc-issuer",
            &self.issuer,
            "--oidc-audience",
            "pilgrimage",
            "--oidc-client-id",
            client,
        ]
    }

    /// Registers the console's URL. The provider serves from then on.
    fn register(&mut self, console: &str) {
        writeln!(self.process.stdin.as_mut().unwrap(), "{}", json!([console])).unwrap();
        assert_eq!(self.output.next().unwrap().unwrap(), "ready");
    }

    /// Chooses one of the userinfo responses that `provider.mjs` lists.
    fn set_userinfo(&mut self, response: &str) {
        writeln!(self.process.stdin.as_mut().unwrap(), "{response}").unwrap();
        assert_eq!(self.output.next().unwrap().unwrap(), response);
    }

    /// Goes from the console's login page to the provider's.
    async fn open(&self, browser: &Browser) {
        browser
            .click(".login button", Some("Log in with single sign-on"))
            .await;
        arrives(browser, &format!("{}/interaction/", self.issuer)).await;
    }

    /// Chooses a user, or `cancel`, at the provider, and waits until the browser is back at `page`.
    async fn log_in(&self, browser: &Browser, choice: &str, page: &str) {
        self.open(browser).await;
        browser.click("a", Some(choice)).await;
        arrives(browser, page).await;
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

async fn arrives(browser: &Browser, prefix: &str) {
    wait_until(prefix, || async { browser.url().await.starts_with(prefix) }).await;
}

async fn session_token(browser: &Browser) -> String {
    let all = browser.devtools("Network.getCookies", json!({})).await;
    let mut cookies = all["cookies"].as_array().unwrap().iter();
    let cookie = cookies
        .find(|it| it["name"] == "pilgrimage_session")
        .unwrap();
    assert_eq!(cookie["httpOnly"], true);
    cookie["value"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_with_a_client_secret_behind_a_proxy_holds_on_every_node_until_the_logout() {
    let mut provider = Provider::start();
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(secret.path(), "s3cret: +/%\n").unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let console = format!("http://{}/ops/mq/", listener.local_addr().unwrap());
    provider.register(&console);
    let mut arguments = provider.arguments("confidential");
    arguments.extend(["--oidc-client-secret-file", secret.path().to_str().unwrap()]);
    let one = Server::start_with(&arguments).await;
    let key = one.node.storage().join("cluster.key");
    arguments.extend([
        "--join",
        one.node.peers(),
        "--cluster-secret-file",
        key.to_str().unwrap(),
    ]);
    let two = start_node(one.dir.path(), "two", &arguments).await;
    one.admin.topic("orders", &["first"]).await;

    // The node that finishes the login has not started it.
    let urls = [one.node.url(), two.url()];
    let proxy = axum::Router::new().fallback(move |request: Request| {
        let starts = request.uri().path().ends_with("/login/oidc");
        forward(urls[usize::from(starts)].clone(), request)
    });
    let visit = async {
        let browser = Browser::start().await;
        let page = format!("{console}#/topics?q=ord");
        browser.open(&page).await;
        provider.log_in(&browser, "ada", &page).await;
        browser.find("#account > button", Some("oidc:ada")).await;
        shows(&browser, "td a", &["orders"]).await;
        let kept = "return [location.href, document.cookie, sessionStorage.length]";
        assert_eq!(browser.run(kept).await, json!([page, "", 0]));

        // One role is in the ID token, and the other in the access token.
        let ada = Caller::anonymous(&two).bearer(&session_token(&browser).await);
        let identity = ada.whoami().await.success().json();
        assert_eq!(
            json!([identity["name"], identity["method"], identity["roles"]]),
            json!(["oidc:ada", "session", ["producer", "viewer"]])
        );

        browser.click("#account > button", None).await;
        shows(&browser, ".menu button", &["Log out"]).await;
        browser.click(".menu button", Some("Log out")).await;
        browser.find(".login p", Some("You have logged out.")).await;
        wait_until("the logout on the other node", || async {
            ada.whoami().await.status == 401
        })
        .await;
        // The provider still has its session, but asks again.
        provider.open(&browser).await;
    };
    tokio::select! {
        () = visit => {}
        ended = axum::serve(listener, proxy).into_future() => panic!("the proxy ended: {ended:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_way_in_which_a_login_fails_or_ends_has_its_message() {
    let mut provider = Provider::start();
    let mut arguments = provider.arguments("public");
    arguments.extend(["--session-ttl", "6s"]);
    let dir = tempfile::tempdir().unwrap();
    let node = start_node(dir.path(), "one", &arguments).await;
    let console = format!("{}/", node.url());
    provider.register(&console);
    let browser = Browser::start().await;
    // A fragment that looks like another site stays a fragment.
    let page = format!("{console}#//127.0.0.1:1/");
    browser.open(&page).await;

    provider.log_in(&browser, "cancel", &page).await;
    let refused = "The identity provider refused the login: access_denied: the user cancelled.";
    browser.find(FAILURE, Some(refused)).await;

    // An answer with another state, while a login is pending.
    provider.open(&browser).await;
    browser.open(&format!("{console}?code=x&state=other")).await;
    says(&browser, FAILURE, "This login was not started in this tab").await;

    let pending = "sessionStorage.setItem('pilgrimage.sign-on', JSON.stringify({ state: 's', code_verifier: 'v'.repeat(64) }))";
    browser.run(pending).await;
    browser.open(&format!("{console}?code=x&state=s")).await;
    says(
        &browser,
        FAILURE,
        "The OIDC provider refused the login with status 400: invalid_grant",
    )
    .await;

    browser.open(&page).await;
    provider.log_in(&browser, "nemo", &page).await;
    says(
        &browser,
        "#no-rights",
        "You are logged in as oidc:nemo, but have no role or ACL that gives access. The identity provider sent no “roles” claim.",
    )
    .await;
    let ended = "Your session has ended. Log in again to continue.";
    browser.find(".login p", Some(ended)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_with_300_groups_in_userinfo_logs_in_and_escapes_no_deny_acl() {
    let mut provider = Provider::start();
    let server = Server::start_with(&provider.arguments("userinfo")).await;
    let (admin, console) = (&server.admin, format!("{}/", server.node.url()));
    provider.register(&console);
    let team = "/company/engineering/department/team";
    admin.topic("orders", &["first"]).await;
    admin
        .acl(&format!("role:{team}-299 allow read topic orders"))
        .await;
    for resource in ["group", "topic"] {
        admin
            .acl(&format!("oidc:grace allow all {resource} ticks"))
            .await;
    }

    let browser = Browser::start().await;
    browser.open(&console).await;
    provider.log_in(&browser, "grace", &console).await;
    browser
        .find("#account > button", Some("Grace Hopper"))
        .await;
    let grace = admin.bearer(&session_token(&browser).await);
    let identity = grace.whoami().await.success().json();
    assert_eq!(
        json!([identity["name"], identity["roles"]]),
        json!(["oidc:grace", [format!("{team}-299"), "viewer"]])
    );
    grace.read("orders").await.success();
    grace
        .put(
            "/v1/schedules/ticks",
            json!({"topic": "ticks", "record": {"value": 1}, "every": "1s"}),
        )
        .await
        .success();

    admin
        .acl(&format!("role:{team}-7 deny read topic orders"))
        .await;
    grace.read("orders").await.unauthorized();
    wait_until("the schedule to stop", || async {
        admin
            .get("/v1/schedules/ticks")
            .await
            .body
            .contains("the ACLs of roles have changed")
    })
    .await;

    let browser = Browser::start().await;
    browser.open(&console).await;
    for response in ["down", "refused", "html", "stranger", "broken"] {
        provider.set_userinfo(response);
        provider.log_in(&browser, "grace", &console).await;
        // Ends the provider's session, so that it asks for the user again.
        browser
            .devtools("Network.clearBrowserCookies", json!({}))
            .await;
        let failure = "The OIDC provider's userinfo endpoint failed";
        says(&browser, FAILURE, failure).await;
    }
    provider.set_userinfo("jwt");
    provider.log_in(&browser, "grace", &console).await;
    browser
        .find("#account > button", Some("Grace Hopper"))
        .await;
    let grace = admin.bearer(&session_token(&browser).await);
    grace.read("orders").await.denied("read topic orders");
}

//! The console of a node with authentication: login, users, API keys, ACLs and limited users.

use reqwest::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::console::cluster::says;
use crate::console::cluster::shows;
use crate::support::webdriver::Browser;
use crate::support::{Node, command, wait_until};

const ADMIN_PASSWORD: &str = "admin's password";
const ADA_PASSWORD: &str = "ada's password";
/// The Enter key, for WebDriver.
const ENTER: char = '\u{e007}';

/// A node with authentication and the topics `orders` and `salaries`.
struct Secured {
    node: Node,
    http: reqwest::Client,
    _dir: TempDir,
}

impl Secured {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut start = command(dir.path());
        start.args(["start", "--auth"]);
        start.env("PILGRIMAGE_ADMIN_PASSWORD", ADMIN_PASSWORD);
        let node = Node::start_as(start, &dir.path().join("data"), "127.0.0.1:0").await;
        let secured = Self {
            node,
            http: crate::support::http(),
            _dir: dir,
        };
        for topic in ["orders", "salaries"] {
            let path = format!("/v1/topics/{topic}");
            secured.as_admin(Method::PUT, &path, json!({})).await;
        }
        secured
    }

    fn url(&self, path: &str) -> String {
        format!("{}{path}", self.node.url())
    }

    async fn as_admin(&self, method: Method, path: &str, body: Value) -> Value {
        let mut request = self.http.request(method, self.url(path));
        if !body.is_null() {
            request = request.json(&body);
        }
        let request = request.basic_auth("admin", Some(ADMIN_PASSWORD));
        let response = request.send().await.unwrap();
        let (status, text) = (response.status(), response.text().await.unwrap());
        assert!(status.is_success(), "{path}: {status} {text}");
        serde_json::from_str(&text).unwrap_or_default()
    }

    /// The status of a write to `orders` with this token.
    async fn publish(&self, token: &str, value: &'static str) -> u16 {
        let request = self.http.post(self.url("/v1/topics/orders/publish"));
        let response = request.bearer_auth(token).body(value).send().await.unwrap();
        response.status().as_u16()
    }
}

pub(crate) async fn log_in(browser: &Browser, name: &str, password: &str) {
    browser.type_into(".login [name=username]", name).await;
    let keys = format!("{password}{ENTER}");
    browser.type_into(".login [name=password]", &keys).await;
}

/// Types into the named fields of the open dialog and submits it with the keyboard.
async fn submit(browser: &Browser, fields: &[(&str, &str)]) {
    for (n, (name, text)) in fields.iter().enumerate() {
        let mut keys = (*text).to_owned();
        keys.extend((n + 1 == fields.len()).then_some(ENTER));
        let field = format!("dialog[open] [name={name}]");
        browser.type_into(&field, &keys).await;
    }
}

/// Fails on script errors and policy violations. The browser also logs each 401, 403 and 409,
/// and a stream that the node cuts off.
async fn assert_no_script_errors(browser: &Browser) {
    let mut troubles = browser.troubles().await;
    let expected = [
        "status of 401",
        "status of 403",
        "status of 409",
        "ERR_INCOMPLETE_CHUNKED",
    ];
    troubles.retain(|text| !expected.iter().any(|part| text.contains(part)));
    assert_eq!(troubles, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_admin_logs_in_and_manages_users_keys_and_acls() {
    let secured = Secured::start().await;
    let browser = Browser::start().await;

    browser.open(&secured.url("/#/users")).await;
    log_in(&browser, "admin", "not the password").await;
    let wrong = Some("The username or password is wrong.");
    browser.find(".login [role=alert] p", wrong).await;
    // The form keeps the name.
    log_in(&browser, "", ADMIN_PASSWORD).await;
    browser.find("h1", Some("Users")).await;
    browser.find("#account > button", Some("admin")).await;

    browser.click("main button", Some("Create user")).await;
    browser.click("dialog [value=consumer]", None).await;
    let ada = [
        ("user", "ada"),
        ("password", ADA_PASSWORD),
        ("repeated", ADA_PASSWORD),
        ("bytes_per_second", "2 MiB"),
    ];
    submit(&browser, &ada).await;
    browser.find("td", Some("ada")).await;
    let ada = secured
        .as_admin(Method::GET, "/v1/users/ada", Value::Null)
        .await;
    assert_eq!(
        json!([ada["roles"], ada["has_password"], ada["limits"]]),
        json!([["consumer"], true, { "bytes_per_second": 2 << 20 }])
    );

    browser.click(".tabs a", Some("API keys")).await;
    browser.click("main button", Some("Create API key")).await;
    browser.click("dialog option", Some("ada")).await;
    let markup = "<img src=x onerror=alert(1)>";
    submit(&browser, &[("name", markup), ("expires_in", "90 d")]).await;
    let key = browser
        .until("return document.querySelector('.secret pre')?.textContent")
        .await;
    let key = key.as_str().unwrap();
    browser.click("dialog button", Some("Done")).await;
    browser.find("td", Some(markup)).await;
    browser
        .until(&format!(
            "return !document.body.innerHTML.includes('{key}')"
        ))
        .await;
    assert_eq!(secured.publish(key, "denied").await, 403);

    browser.click(".tabs a", Some("ACLs")).await;
    browser.click("main button", Some("Add ACL")).await;
    browser.click("dialog [value=write]", None).await;
    submit(&browser, &[("principal", "ada"), ("name", "ord*")]).await;
    browser.find("td", Some("ord*")).await;
    browser.click("main button", Some("Add ACL")).await;
    browser.click("dialog[open] [value=write]", None).await;
    submit(&browser, &[("principal", "adaa"), ("name", "typo")]).await;
    let warned = "return document.getElementById('toasts').textContent.includes('no user adaa')";
    wait_until("the warning", || async {
        browser.run(warned).await == true
    })
    .await;

    browser.open(&secured.url("/#/topics")).await;
    shows(&browser, "td a", &["orders", "salaries"]).await;
    browser.click("input[name=internal]", None).await;
    browser.find("td a", Some("__audit")).await;

    browser.open(&secured.url("/#/topics/orders")).await;
    browser.click("button.segment", Some("Live tail")).await;
    browser.find(".tail-status", Some("Live")).await;
    assert_eq!(secured.publish(key, "allowed").await, 200);
    browser
        .find(".tail-scroll .record-value", Some("allowed"))
        .await;

    browser.click("main button", Some("Browser link")).await;
    submit(&browser, &[("key", "nobody")]).await;
    let link = "return document.querySelector('dialog[open] pre')?.textContent";
    let link = browser.until(link).await;
    let page = secured.http.get(link.as_str().unwrap()).send().await;
    let page: Value = page.unwrap().json().await.unwrap();
    assert_eq!(
        json!([page["records"], page["high_watermark"]]),
        json!([[], 1])
    );
    browser.click("dialog[open] button", Some("Done")).await;

    browser.click("nav a", Some("Security")).await;
    browser.click(".tabs a", Some("API keys")).await;
    browser.click("td button[title^=Rotate]", None).await;
    browser.click("dialog button", Some("Rotate key")).await;
    let rotated = "return document.querySelector('dialog[open] .secret pre')?.textContent";
    let rotated = browser.until(rotated).await;
    let rotated = rotated.as_str().unwrap();
    assert_ne!(rotated, key);
    assert_eq!(secured.publish(rotated, "rotated").await, 200);
    browser.click("dialog[open] button", Some("Done")).await;
    browser.click("td button[title^=Revoke]", None).await;
    browser.click("dialog button", Some("Revoke key")).await;
    browser.find(".notice-title", Some("No API keys yet")).await;
    assert_eq!(secured.publish(key, "revoked").await, 401);
    browser.click("main button", Some("Create API key")).await;
    browser.click("dialog option", Some("ada")).await;
    browser.click("dialog option[value=sqs]", None).await;
    submit(&browser, &[("name", "mailer")]).await;
    browser.until("return /^AWS_ACCESS_KEY_ID=.+\\nAWS_SECRET/.test(document.querySelector('.secret pre')?.textContent)").await;
    browser.click("dialog button", Some("Done")).await;
    browser.find("td", Some("mailer (SQS)")).await;

    // As after a lost response.
    browser.click("main button", Some("Create API key")).await;
    browser.click("dialog option", Some("ada")).await;
    submit(&browser, &[("name", "mailer")]).await;
    says(&browser, "dialog .notice p", "user ada has key ").await;
    browser.click("dialog button", Some("Cancel")).await;
    let namesake = json!({"user": "ada", "name": "mailer"});
    let second = secured.as_admin(Method::POST, "/v1/api-keys", namesake);
    assert!(second.await["key"].is_string());

    let stored = "return [document.cookie, localStorage.length, sessionStorage.length]";
    assert_eq!(browser.run(stored).await, json!(["", 0, 0]));
    browser.click("#account > button", None).await;
    browser.click(".menu button", Some("Log out")).await;
    browser.find(".login p", Some("You have logged out.")).await;
    assert_no_script_errors(&browser).await;

    // The API documentation offers a login, gets the user back, and sends the cookie.
    browser.open(&secured.url("/docs/")).await;
    browser.click(".session-note a", Some("Log in")).await;
    log_in(&browser, "ada", ADA_PASSWORD).await;
    // A script that waits in the page would be cut off by the navigation.
    wait_until("the return to the documentation", || async {
        browser.url().await == secured.url("/docs/")
    })
    .await;
    browser.find(".session-note strong", Some("ada")).await;
    browser.click("[data-path='/v1/whoami']", None).await;
    browser.click("button.execute", None).await;
    browser
        .until(
            "return document.querySelector('.live-responses-table')?.innerText.includes('\"ada\"')",
        )
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_with_one_acl_sees_what_it_allows_until_the_session_ends() {
    let secured = Secured::start().await;
    let browser = Browser::start().await;
    let password = json!({ "password": ADA_PASSWORD });
    secured
        .as_admin(Method::PUT, "/v1/users/ada", password)
        .await;
    let rule = json!({
        "principal": "ada", "effect": "allow", "operations": ["read"], "resource": "topic", "name": "orders",
    });
    secured.as_admin(Method::POST, "/v1/acls", rule).await;

    browser.open(&secured.url("/")).await;
    log_in(&browser, "ada", ADA_PASSWORD).await;
    let limited = Some("You may not see the state of the cluster");
    browser.find(".notice-title", limited).await;
    browser.find("#status-text", Some("Ready")).await;
    let linked = "return document.getElementById('nav-security').checkVisibility()";
    assert_eq!(browser.run(linked).await, false);

    // Readiness is polled every second, so four polls outlast the cluster page's interval of two.
    browser.click("nav a", Some("Cluster")).await;
    browser.find(".notice-title", Some("Not allowed")).await;
    browser.run("window.since = performance.now()").await;
    let denied = browser
        .until(
            "const requests = performance.getEntriesByType('resource');
             const polls = requests.filter((one) => one.name.endsWith('/readyz') && since < one.startTime);
             return 4 <= polls.length
                 && requests.filter((one) => one.responseStatus === 403).map((one) => new URL(one.name).pathname).sort()",
        )
        .await;
    assert_eq!(
        denied,
        json!([
            "/v1/cluster",
            "/v1/cluster/level",
            "/v1/cluster/memory",
            "/v1/cluster/time",
            "/v1/node",
            "/v1/object-store"
        ])
    );

    browser.click("nav a", Some("Topics")).await;
    let topics = "return document.querySelector('.table') && [...document.querySelectorAll('.table a')].map((a) => a.text)";
    assert_eq!(browser.until(topics).await, json!(["orders"]));
    browser.click(".table a", Some("orders")).await;
    browser.click(".tabs a", Some("Partitions")).await;
    browser.find("td", Some("online")).await;

    browser.click("#account > button", None).await;
    browser.click(".menu button", Some("Change password")).await;
    let changed = "ada's new password";
    let form = [
        ("current", ADA_PASSWORD),
        ("password", changed),
        ("repeated", changed),
    ];
    submit(&browser, &form).await;
    let again = Some("Your password has been changed. Log in with the new one.");
    browser.find(".login p", again).await;
    log_in(&browser, "ada", changed).await;
    browser.click(".tabs a", Some("Messages")).await;
    browser.click("button.segment", Some("Live tail")).await;
    browser.find(".tail-status", Some("Live")).await;

    secured
        .as_admin(Method::DELETE, "/v1/users/ada", Value::Null)
        .await;
    let ended = Some("Your session has ended. Log in again to continue.");
    browser.find(".login p", ended).await;
    assert_no_script_errors(&browser).await;
}

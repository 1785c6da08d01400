//! The console is right for everybody: it shows subscriptions, and gives each user the warnings and only the buttons
//! that the node would accept.

use serde_json::{Value, json};

use crate::cli::subscriptions::Endpoint;
use crate::console::auth::log_in;
use crate::console::cluster::{says, shows};
use crate::console::jobs::id_of;
use crate::support::server::{ADMIN_PASSWORD, Server};
use crate::support::wait_until;
use crate::support::webdriver::Browser;

const VERA_PASSWORD: &str = "vera's password";

/// Every page of a [`Site`], and what it shows once it has loaded. `JOB` stands for the id of its dead job.
pub(crate) const PAGES: [(&str, &str); 30] = [
    ("", ".titled td a"),
    ("topics", ".table a"),
    ("topics/orders/messages", ".record, .denied"),
    ("topics/orders/messages/0/0", ".record-open, .denied"),
    ("topics/orders/trace?key=k0", ".timeline td, .denied"),
    ("topics/orders/partitions", ".table td"),
    ("topics/orders/consumers", ".table a"),
    ("topics/orders/schema", ".topic-schema"),
    ("topics/orders/settings", ".settings"),
    ("topics/prices/compaction", ".compaction"),
    ("groups", ".table a"),
    ("groups/billing", ".table a"),
    ("queues", ".table a"),
    ("queues/mails", ".finding"),
    ("queues/mails/jobs/JOB", ".progress-values li, .denied"),
    ("subscriptions", ".table a"),
    ("subscriptions/crm", ".attempts td"),
    ("sources", ".table a"),
    ("sources/shop", ".tiles"),
    ("schedules", ".table a"),
    ("schedules/report", ".tiles"),
    ("schemas", ".table a"),
    ("schemas/orders-value", ".schema-version"),
    ("cluster", ".table a"),
    ("cluster/nodes/one", ".table a"),
    ("cluster/autoscaler", ".tiles"),
    ("users", "td, .denied"),
    ("api-keys", "td, .denied"),
    ("acls", "td, .denied"),
    ("nowhere", ".notice"),
];

/// A node with one of everything: a group that lags, a queue with a dead letter, a subscription whose endpoint
/// fails, and the viewer `vera`.
pub(crate) struct Site {
    pub(crate) server: Server,
    job: String,
    _endpoint: Endpoint,
}

impl Site {
    pub(crate) async fn start() -> Self {
        let server = Server::start_with(&["--push-allow", "127.0.0.1"]).await;
        let endpoint = Endpoint::start();
        endpoint.respond_with(500);
        let admin = &server.admin;
        for (path, body) in [
            ("/v1/topics/orders", json!({"partitions": 2})),
            ("/v1/topics/prices", json!({"cleanup": "compact"})),
            (
                "/v1/users/vera",
                json!({"roles": ["viewer"], "password": VERA_PASSWORD}),
            ),
        ] {
            admin.put(path, body).await.success();
        }
        let orders = (0..20).map(|n| json!({"key": format!("k{n}"), "value": {"order": n}, "headers": {"source": "web"}, "partition": n % 2}));
        let commit = json!([{"topic": "orders", "partition": 0, "offset": 5}]);
        for (path, body) in [
            ("/v1/topics/orders/records", Value::from_iter(orders)),
            (
                "/v1/topics/mails/records",
                json!([{"value": 1}, {"value": 2}]),
            ),
            ("/v1/groups/billing/commit", json!({"commit": commit})),
            (
                "/subjects/orders-value/versions",
                json!({"schemaType": "JSON", "schema": "{}"}),
            ),
        ] {
            admin.post(path, body).await.success();
        }
        let acquire = json!({"max": 1, "lock": "1h", "wait": "30s"});
        let taken = admin.post("/v1/queues/mails/acquire", acquire).await.json();
        let message = &taken["messages"][0];
        let progress = json!({"token": message["token"], "values": ["one", "two"]});
        let job = id_of(message);
        admin
            .post(&format!("/v1/queues/mails/jobs/{job}/progress"), progress)
            .await
            .success();
        let reject = json!({"reject": [{"token": message["token"], "reason": "no such mailbox", "stack": "at send (mail.js:7)"}]});
        admin
            .post("/v1/queues/mails/acknowledge", reject)
            .await
            .success();
        let crm = json!({"topics": ["orders"], "start": "earliest", "url": endpoint.url, "max_deliveries": 1});
        admin.put("/v1/subscriptions/crm", crm).await.success();
        let report = json!({"topic": "orders", "record": {"value": 1}, "cron": "0 0 29 2 *"});
        admin.put("/v1/schedules/report", report).await.success();
        let shop =
            json!({"topic": "orders", "verify": "github", "secrets": ["the secret of the shop"]});
        admin.put("/v1/sources/shop", shop).await.success();
        admin.api_key("admin").await;
        admin.acl("role:auditor allow read topic orders").await;
        wait_until("the dead letters and the failing endpoint", || async {
            let crm = admin.get("/v1/subscriptions/crm").await.json();
            let letters = admin.get("/v1/queues/mails/dead-letters").await.json();
            crm["state"] == "probing"
                && Some(0) < crm["counts"]["dead"].as_u64()
                && letters["records"][0].is_object()
        })
        .await;
        // An outage uses no attempts, so this record stays in the backlog.
        endpoint.respond_with(503);
        admin.publish("orders", "late").await.success();
        Self {
            server,
            job,
            _endpoint: endpoint,
        }
    }

    /// Opens a page, and waits until its main part has `ready`.
    pub(crate) async fn visit(&self, browser: &Browser, page: &str, ready: &str) {
        let page = page.replace("JOB", &self.job);
        // The page before may have the same elements.
        browser
            .run("document.querySelector('main').replaceChildren()")
            .await;
        browser
            .open(&format!("{}/#/{page}", self.server.node.url()))
            .await;
        browser.find(&format!("main :is({ready})"), None).await;
    }

    /// Logs in on a page that is none of `PAGES`.
    pub(crate) async fn log_in(&self, browser: &Browser, name: &str, password: &str) {
        browser
            .open(&format!("{}/#/start", self.server.node.url()))
            .await;
        log_in(browser, name, password).await;
        browser.find("#account > button", Some(name)).await;
    }
}

/// The names of the page's buttons, except those that sort or choose a view.
async fn buttons(browser: &Browser) -> Vec<String> {
    let script =
        "return [...document.querySelectorAll('main button:not(.sort, .segment, .record-line)')]
        .filter((one) => one.checkVisibility()).map((one) => one.ariaLabel ?? one.textContent)";
    serde_json::from_value(browser.run(script).await).unwrap()
}

async fn sees_the_warnings(site: &Site, browser: &Browser) {
    site.visit(browser, "", ".titled td a").await;
    says(
        browser,
        ".endpoints .finding p",
        "Warning: Subscription crm has a failing endpoint",
    )
    .await;
    browser
        .find(".endpoints .finding a", Some("Open subscription crm"))
        .await;
    for card in [".titled:first-child a", ".titled:last-child a"] {
        for consumer in ["crm", "mails"] {
            browser.find(card, Some(consumer)).await;
        }
    }
    let apart = "return !document.querySelector('[aria-label=Health]').textContent.includes('failing endpoint')";
    browser.until(apart).await;
    browser.click(".endpoints a", Some("Show all")).await;
    shows(browser, "td a", &["crm"]).await;
    browser.click("[name=state] [value=paused]", None).await;
    says(browser, ".notice-title", "No subscription in this state").await;
    site.visit(browser, "topics/orders/consumers", ".table a")
        .await;
    let types = ["Consumer group", "Subscription"];
    says(browser, "td[data-label=Health]", "Failing for ").await;
    shows(browser, "td[data-label=Type]", &types).await;
    site.visit(browser, "queues", ".table a").await;
    shows(browser, "td[data-label='Dead letters']", &["1"]).await;
    site.visit(browser, "queues/mails", ".finding").await;
    says(
        browser,
        ".finding p",
        "Warning: Queue mails has 1 dead letter",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_viewer_gets_the_warnings_of_an_admin_and_only_buttons_that_work() {
    let (site, browser) = (Site::start().await, Browser::start().await);
    let admin = &site.server.admin;
    site.log_in(&browser, "admin", ADMIN_PASSWORD).await;
    sees_the_warnings(&site, &browser).await;
    browser.find(".finding a", Some("Show the dead jobs")).await;
    browser.click("#account > button", None).await;
    browser.click(".menu button", Some("Log out")).await;
    browser.find(".login", None).await;

    site.log_in(&browser, "vera", VERA_PASSWORD).await;
    sees_the_warnings(&site, &browser).await;
    for (page, ready) in PAGES {
        site.visit(&browser, page, ready).await;
        let mut offered = buttons(&browser).await;
        offered.retain(|name| !name.starts_with("Copy") && !name.starts_with("Open attempt"));
        assert_eq!(offered, [""; 0], "on #/{page}");
    }
    site.visit(&browser, "subscriptions/crm", ".attempts td")
        .await;
    browser.click(".attempts td button", None).await;
    browser.find("dialog .facts", None).await;
    shows(&browser, "dialog .notice, dialog .card-head button", &[]).await;
    browser.click("dialog [type=submit]", None).await;

    // The warning ends for a viewer too when the letters are redriven.
    admin
        .post("/v1/queues/mails/redrive", json!({}))
        .await
        .success();
    site.visit(&browser, "queues", ".table a").await;
    shows(&browser, "td[data-label='Dead letters']", &["0"]).await;

    // ACLs count as well, and a deny wins.
    admin.acl("vera allow all topic ord*").await;
    admin.acl("vera deny delete topic orders").await;
    browser.reopen().await;
    browser.find(".table a", None).await;
    site.visit(&browser, "topics/orders/settings", ".settings")
        .await;
    assert_eq!(buttons(&browser).await, ["Browser link", "Change"]);
    site.visit(&browser, "topics/prices/settings", ".settings")
        .await;
    assert_eq!(buttons(&browser).await, [""; 0]);

    let mut troubles = browser.troubles().await;
    troubles.retain(|text| !text.contains("status of 40"));
    assert_eq!(troubles, [""; 0]);
}

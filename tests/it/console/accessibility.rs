//! Every page of the console, checked by axe on a desktop and on a phone.

use serde_json::{Value, json};

use crate::console::team::{PAGES, Site};
use crate::support::server::ADMIN_PASSWORD;
use crate::support::webdriver::{Browser, tools};

const VIOLATIONS: &str = "return axe.run({ resultTypes: ['violations'] }).then(({ violations }) =>
    violations.flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html} ${node.failureSummary}`)))";

/// The links of the navigation that are whole on the screen.
const NAVIGATION: &str = "return [...document.querySelectorAll('.nav a')].filter((link) => {
        const { left, right, width } = link.getBoundingClientRect();
        return 0 < width && 0 <= left && right <= innerWidth && link.scrollWidth <= link.clientWidth;
    }).map((link) => link.text)";

async fn check(browser: &Browser, width: u32, what: &str) {
    assert_eq!(browser.run(VIOLATIONS).await, json!([]), "{what}");
    let used = browser
        .run("return document.documentElement.scrollWidth")
        .await;
    assert!(
        used.as_u64().unwrap() <= width.into(),
        "{what} is {used} wide"
    );
}

async fn check_all_pages(width: u32, height: u32, theme: &str) {
    let (site, browser) = (Site::start().await, Browser::start().await);
    let axe = std::fs::read_to_string(tools().join("node_modules/axe-core/axe.min.js")).unwrap();
    browser
        .devtools(
            "Page.addScriptToEvaluateOnNewDocument",
            json!({"source": axe}),
        )
        .await;
    browser.resize(width, height).await;
    // Colours must not be measured during a transition.
    let features = json!([{"name": "prefers-color-scheme", "value": theme}, {"name": "prefers-reduced-motion", "value": "reduce"}]);
    browser
        .devtools("Emulation.setEmulatedMedia", json!({"features": features}))
        .await;

    let url = site.server.node.url();
    browser.open(&url).await;
    browser.find(".login", None).await;
    check(&browser, width, "the login page").await;
    site.log_in(&browser, "admin", ADMIN_PASSWORD).await;
    let all = "return [...document.querySelectorAll('.nav a')].map((link) => link.text)";
    let navigation: Value = browser.run(all).await;
    assert_eq!(browser.run(NAVIGATION).await, navigation);
    for (page, ready) in PAGES {
        site.visit(&browser, page, ready).await;
        check(&browser, width, page).await;
    }

    site.visit(&browser, "queues/mails?jobs=dead", ".job-list td .button")
        .await;
    check(&browser, width, "the list of jobs").await;

    site.visit(&browser, "topics/orders", ".record").await;
    browser.click(".record-line", None).await;
    browser.click(".toolbar button", Some("Publish")).await;
    check(&browser, width, "a record and the produce form").await;
    browser.click(".record-actions button", None).await;
    browser.find("dialog", None).await;
    check(&browser, width, "the dialog that republishes").await;

    browser.open(&format!("{url}/docs/problems")).await;
    check(&browser, width, "the problem codes").await;
    browser.open(&format!("{url}/docs/")).await;
    browser.find(".opblock", None).await;
    browser.find("#nav-security", None).await;
    assert_eq!(browser.run(NAVIGATION).await, navigation);
    check(&browser, width, "the API reference").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: the same pages in a further theme"]
async fn axe_finds_nothing_on_a_desktop_in_the_light_theme() {
    check_all_pages(1280, 900, "light").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn axe_finds_nothing_and_everything_fits_on_a_phone_in_the_dark_theme() {
    check_all_pages(320, 640, "dark").await;
}

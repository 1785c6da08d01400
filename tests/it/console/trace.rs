//! Support staff trace a key in the console, without the right to consume.

use serde_json::json;

use super::PAYLOADS;
use crate::console::auth::log_in;
use crate::console::cluster::{says, shows};
use crate::support::receiver::{Receiver, status};
use crate::support::server::Server;
use crate::support::wait_until;
use crate::support::webdriver::Browser;

const PASSWORD: &str = "support's password";

#[tokio::test(flavor = "multi_thread")]
async fn support_sees_the_timeline_of_a_hostile_key_and_cannot_consume() {
    let server = Server::start_with(&["--push-allow", "127.0.0.1"]).await;
    let (admin, receiver) = (&server.admin, Receiver::start(|_| status(422)));
    let (key, reason) = (
        "<img src=x onerror=alert(1)> &limit=0#/",
        PAYLOADS.join(" "),
    );
    admin.topic("orders", &[]).await;
    let records = json!([{"key": key, "value": PAYLOADS[2]}, {"key": key, "value": 1, "headers": {"deliver-after": "1h", "task": PAYLOADS[1]}}]);
    admin
        .post("/v1/topics/orders/records", records)
        .await
        .success();
    let taken = admin
        .post("/v1/queues/orders/acquire", json!({"wait": "30s"}))
        .await;
    let reject =
        json!({"reject": [{"token": taken.each("messages", "token")[0], "reason": reason}]});
    admin
        .post("/v1/queues/orders/acknowledge", reject)
        .await
        .success();
    let hook = json!({"topics": ["orders"], "start": "earliest", "url": receiver.url, "max_deliveries": 1});
    for name in ["crm", "secret"] {
        admin
            .put(&format!("/v1/subscriptions/{name}"), hook.clone())
            .await
            .expect(201);
    }
    admin
        .put("/v1/queues/secret-too", json!({"topics": ["orders"]}))
        .await
        .expect(201);
    let user = json!({"roles": ["viewer"], "password": PASSWORD});
    admin.put("/v1/users/support", user).await.expect(201);
    admin.acl("support allow read topic orders*").await;
    admin.acl("support deny all group secret*").await;
    let support = admin.api_key("support").await.1;
    let encoded = String::from_iter(key.bytes().map(|byte| format!("%{byte:02X}")));
    let path = format!("/v1/topics/orders/trace?key={encoded}");
    wait_until("both letters, and the attempt", || async {
        let dead = support.get(&path).await.ok()["records"][0]["consumers"].clone();
        [
            &dead[0]["letter"],
            &dead[1]["letter"],
            &dead[1]["attempts"][0],
        ]
        .iter()
        .all(|it| it.is_object())
    })
    .await;
    for consumer in ["queues/orders", "subscriptions/crm"] {
        let letters = support.get(&format!("/v1/{consumer}/dead-letters")).await;
        assert_eq!(letters.success().each("records", "key"), [key]);
        let delayed = support.get(&format!("/v1/{consumer}/delayed")).await.ok();
        assert_eq!(delayed["messages"][0]["record"]["key"], key);
    }
    support
        .post("/v1/queues/orders/acquire", json!({}))
        .await
        .denied("read group orders");

    let browser = Browser::start().await;
    browser
        .open(&format!("{}/#/topics/orders/trace", server.node.url()))
        .await;
    log_in(&browser, "support", PASSWORD).await;
    browser.type_into(".trace input", key).await;
    browser.click(".trace button[type=submit]", None).await;
    let states = ["Dead", "Dead", "Delayed", "Delayed"];
    shows(&browser, ".timeline td[data-label=State]", &states).await;
    shows(
        &browser,
        ".timeline td a",
        &["orders", "Open job", "crm", "orders", "Open job", "crm"],
    )
    .await;
    shows(&browser, ".timeline .record-key", &[key, key]).await;
    shows(&browser, ".timeline .task", &[PAYLOADS[1]]).await;
    says(&browser, ".timeline td[data-label=Details]", &reason).await;
    says(
        &browser,
        ".trace [role=status]",
        "Found 2 records. The search reached the oldest",
    )
    .await;
    browser
        .until(
            "return document.querySelector('.trace-attempts .failed').textContent.includes('422')",
        )
        .await;
    let made = "return document.querySelectorAll('main :is(script, img, iframe, style, link, base, meta, template)').length";
    assert_eq!(browser.run(made).await, 0);

    // The address has the key, and the page fits a phone.
    browser.resize(320, 640).await;
    browser.reopen().await;
    shows(&browser, ".timeline td[data-label=State]", &states).await;
    browser
        .until("return document.documentElement.scrollWidth <= 320")
        .await;

    // The warning names none of the hidden consumers.
    says(&browser, ".trace .notice p", "Some consumers are not shown").await;
    assert!(!support.get(&path).await.body.contains("secret"));

    browser.type_into("[name=trace-position]", "0:1").await;
    browser.click(".trace form + form button", None).await;
    shows(&browser, ".timeline td[data-label=State]", &states[2..]).await;

    // Without the right to read the dead-letter topic, the reason stays hidden.
    admin
        .acl("support deny read topic orders.dead-letters")
        .await;
    let dead = json!({"kind": "queue", "name": "orders", "state": "dead",
        "detail": "its letter is not shown, because you may not read the dead-letter topic"});
    assert_eq!(
        support.get(&path).await.ok()["records"][0]["consumers"][0],
        dead
    );
    let mut troubles = browser.troubles().await;
    troubles.retain(|text| !text.contains("status of 401"));
    assert_eq!(troubles, [""; 0]);
}

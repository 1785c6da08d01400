//! What viewers and the audit log learn about a subscription.

use serde_json::json;

use super::path;
use crate::security::auth::audit::records_through;
use crate::support::receiver::{Receiver, status};
use crate::support::server::Server;

#[tokio::test]
async fn only_those_who_may_change_a_subscription_see_its_path_and_filter() {
    let server = Server::start_with(&["--push-allow", "127.0.0.1"]).await;
    let (admin, receiver) = (&server.admin, Receiver::start(|_| status(200)));
    admin.topic("t", &[]).await;
    let owner = admin.user("ada", &["consumer"]).await;
    let (url, filter) = (
        format!("{}/planted", receiver.url),
        json!({"key": "planted"}),
    );
    let settings = json!({"url": url, "filter": filter});
    owner.subscribe("t", &receiver, settings).await.expect(201);

    let viewer = admin.user("vera", &["viewer"]).await;
    let reader = admin.user("eve", &["consumer"]).await;
    let whole = json!([url, filter, false]);
    let redacted = json!([format!("{}/", receiver.url), {}, true]);
    for (caller, expected) in [
        (&owner, &whole),
        (admin, &whole),
        (&viewer, &redacted),
        (&reader, &redacted),
    ] {
        let list = caller.get("/v1/subscriptions").await.json();
        for one in [
            &list["subscriptions"][0],
            &caller.get(&path("t")).await.json(),
        ] {
            assert_eq!(
                &json!([one["url"], one["filter"], one["redacted"]]),
                expected
            );
        }
    }
}

#[tokio::test]
async fn the_audit_log_names_the_host_and_all_topics_of_each_change() {
    let server = Server::start_with(&["--push-allow", "127.0.0.1"]).await;
    let (admin, receiver) = (&server.admin, Receiver::start(|_| status(200)));
    let topics = ["a", "b", "c", "d", "e", "f"].map(|letter| letter.repeat(200));
    let settings = json!({"topics": topics, "url": format!("{}/planted?planted", receiver.url)});
    admin.subscribe("s", &receiver, settings).await.expect(201);
    admin
        .put(&path("s"), json!({"topics": ["t"]}))
        .await
        .expect(200);
    admin.act_on("s", "pause").await.expect(200);
    admin.delete(&path("s")).await.expect(204);

    let events = records_through(admin, "DELETE /v1/subscriptions/s").await;
    let own = events
        .iter()
        .filter(|it| it["action"].as_str().unwrap().contains(&path("s")));
    let first = topics.join(", ");
    assert_eq!(
        Vec::from_iter(own.map(|it| it["detail"].as_str().unwrap())),
        [first.as_str(), "t", "t", "t"]
            .map(|topics| format!("topics {topics} to {}/", receiver.url))
    );
}

#[tokio::test]
async fn dead_letters_of_a_former_topic_are_listed_for_those_who_may_read_it() {
    let server = Server::start_with(&["--push-allow", "127.0.0.1"]).await;
    let (admin, receiver) = (&server.admin, Receiver::start(|_| status(422)));
    admin.topic("old", &["refused"]).await;
    let settings = json!({"topics": ["old"], "max_deliveries": 1});
    admin.subscribe("s", &receiver, settings).await.expect(201);
    admin.subscription_with("s", "/counts/dead", json!(1)).await;
    let changed = admin.put(&path("s"), json!({"topics": ["new"]})).await;
    changed.expect(200);

    let letters = format!("{}/dead-letters", path("s"));
    assert_eq!(admin.get(&letters).await.values(), ["refused"]);
    let eve = admin.user("eve", &["consumer"]).await;
    admin.acl("eve deny read topic old").await;
    assert_eq!(eve.get(&letters).await.values(), [""; 0]);

    let chosen = json!({"letters": [{"partition": 0, "offset": 0}]});
    let discarded = admin.post(&format!("{letters}/discard"), chosen).await;
    assert_eq!(discarded.json()["discarded"], 1);
    assert_eq!(admin.get(&letters).await.values(), [""; 0]);
}

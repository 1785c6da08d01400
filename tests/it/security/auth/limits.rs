//! Quotas, and the bounds on a burst of logins.

use std::cell::Cell;
use std::time::Instant;

use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::support::caller::{Caller, Reply};
use crate::support::server::{ADMIN_PASSWORD, NODE_ID, Server};
use crate::support::wait_until;

const MIB: u64 = 1024 * 1024;

async fn set_limits(admin: &Caller, user: &str, limits: Value) {
    let path = format!("/v1/users/{user}");
    let user = admin
        .put(&path, json!({"limits": limits}))
        .await
        .expect(200);
    assert_eq!(user.json()["limits"], limits);
}

#[tokio::test]
async fn a_user_beyond_a_quota_gets_429_and_others_do_not() {
    let server = Server::start().await;
    server.admin.topic("orders", &[]).await;
    requests_per_second(&server.admin).await;
    bytes_per_second(&server.admin).await;
}

async fn requests_per_second(admin: &Caller) {
    const RATE: usize = 4;
    let ada = admin.user("ada", &["producer"]).await;
    // The quota belongs to the user, not to the credential.
    let keys = [ada.clone(), admin.api_key("ada").await.1];
    set_limits(admin, "ada", json!({"requests_per_second": RATE})).await;

    let began = Instant::now();
    let burst = (0..10 * RATE).map(|n| keys[n % 2].publish("orders", "x"));
    let (accepted, refused): (Vec<_>, Vec<_>) = join_all(burst)
        .await
        .into_iter()
        .partition(Reply::is_success);
    // One second's worth at once, and the rate from then on.
    let allowed = RATE as f64 * (1.0 + began.elapsed().as_secs_f64()) + 1.0;
    assert!(
        (RATE..=allowed as usize).contains(&accepted.len()),
        "{} accepted",
        accepted.len()
    );
    assert!(
        !refused.is_empty() && refused.iter().all(Reply::is_throttled),
        "{refused:?}"
    );
    assert_eq!(admin.read("orders").await.values().len(), accepted.len());

    // Far more than the quota allows. With an API key a logout ends nothing.
    for _ in 0..4 * RATE {
        keys[1].logout().await.expect(204);
    }

    wait_until("the quota to refill", || async {
        ada.whoami().await.is_success()
    })
    .await;
    set_limits(admin, "ada", json!({})).await;
    for reply in join_all((0..10 * RATE).map(|_| ada.whoami())).await {
        reply.expect(200);
    }
}

async fn bytes_per_second(admin: &Caller) {
    let writer = admin.user("bob", &["producer"]).await;
    let reader = admin.user("cyd", &["consumer"]).await;
    for user in ["bob", "cyd"] {
        set_limits(admin, user, json!({"bytes_per_second": 1000})).await;
    }
    // A body may exceed the quota. The user then waits until it is paid off, here for about a minute.
    let large = "x".repeat(60_000);
    writer.publish("orders", &large).await.success();
    let refused = writer.publish("orders", "x").await.throttled();
    let seconds: u32 = refused.header("retry-after").parse().unwrap();
    assert!((30..=61).contains(&seconds), "{seconds}");
    let send = json!({"id": NODE_ID, "topic": "orders", "message": "x"});
    writer.post("/send", send).await.throttled();

    assert_eq!(reader.read("orders").await.values().last(), Some(&large));
    reader.read("orders").await.throttled();
    admin.publish("orders", &large).await.success();
}

#[tokio::test]
async fn a_burst_of_logins_gets_429_in_bounded_memory_while_a_producer_goes_on() {
    let server = Server::start().await;
    let (admin, anonymous) = (&server.admin, &server.anonymous());
    admin.topic("orders", &["first"]).await;
    let producer = admin.user("ada", &["producer"]).await;
    let before = server.node.memory("VmRSS:");

    let done = Cell::new(false);
    let burst = async {
        // All at once, these hashes would take 5.5 GiB.
        let logins = (0..300).map(async |n| match n % 3 {
            0 => {
                anonymous
                    .login("admin", &format!("wrong password {n}"))
                    .await
            }
            1 => anonymous.login(&format!("user{n}"), "wrong password").await,
            _ => {
                anonymous
                    .basic(&format!("user{n}"), "wrong password")
                    .whoami()
                    .await
            }
        });
        let replies = join_all(logins).await;
        done.set(true);
        replies
    };
    let produce = async {
        let mut acknowledged = 0;
        while !done.get() {
            producer.publish("orders", "x").await.success();
            acknowledged += 1;
        }
        acknowledged
    };
    let (replies, acknowledged) = tokio::join!(burst, produce);

    let throttled = replies.iter().filter(|reply| reply.is_throttled()).count();
    let refused = replies
        .iter()
        .filter(|reply| reply.is_unauthorized())
        .count();
    let added = server.node.memory("VmHWM:").saturating_sub(before);
    println!(
        "{throttled} throttled, {refused} refused, {acknowledged} records, {} MiB added",
        added / MIB
    );
    assert_eq!(throttled + refused, replies.len());
    assert!(refused < throttled);
    assert!(added <= 128 * MIB);
    assert!(1 < acknowledged, "the producer waited for the burst to end");

    // The failures slow the account and the address down, but do not lock them out.
    wait_until("a successful login", || async {
        anonymous.login("admin", ADMIN_PASSWORD).await.is_success()
    })
    .await;
}

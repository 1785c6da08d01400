//! The same rules at every entrance: HTTP, Kafka, SQS, schedules and push.

mod members;
mod sharing;
mod writes;

use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::kafka::wire::kafka_address;
use crate::kafka::wire::security::login;
use crate::sqs::AccessKey;
use crate::support::caller::Caller;
use crate::support::kafka::{Connection, batch, produce, text};
use crate::support::receiver::{Receiver, status};
use crate::support::server::Server;
use crate::support::wait_until;

#[derive(Debug, Clone, Copy)]
enum Entrance {
    Http,
    Kafka,
    Sqs,
    Schedule,
    Push,
}

/// What an admin does while the entrance is in use.
#[derive(Debug, Clone, Copy)]
enum Change {
    RevokeKey,
    DeleteUser,
    RemoveRight,
    LimitBytes,
}

/// A node that requires authentication, and its Kafka address.
async fn start() -> (Server, String) {
    let server = Server::start_with(&["--kafka-listen", "0", "--push-allow", "127.0.0.1"]).await;
    let address = kafka_address(&server.admin).await;
    (server, address)
}

async fn set_limits(admin: &Caller, user: &str, limits: Value) {
    admin
        .put(&format!("/v1/users/{user}"), json!({"limits": limits}))
        .await
        .success();
}

/// The seconds for which the user's quota is spent.
async fn debt(user: &Caller) -> u32 {
    user.whoami()
        .await
        .header("retry-after")
        .parse()
        .unwrap_or(0)
}

/// One user's work through one entrance. The user, its topic and its schedule or subscription have one name.
struct Flow<'a> {
    entrance: Entrance,
    name: String,
    admin: &'a Caller,
    user: Caller,
    kafka: Connection,
    access_key: AccessKey,
    receiver: &'a Receiver,
}

impl Flow<'_> {
    fn value() -> String {
        "x".repeat(10_000)
    }

    async fn open(&self) {
        let name = &self.name;
        let (path, settings) = match self.entrance {
            Entrance::Http | Entrance::Kafka => return,
            Entrance::Sqs => {
                return drop(
                    self.admin
                        .put(&format!("/v1/queues/{name}"), json!({}))
                        .await
                        .expect(201),
                );
            }
            Entrance::Schedule => (
                "schedules",
                json!({"topic": name, "record": {"value": Self::value()}, "every": "1s"}),
            ),
            Entrance::Push => (
                "subscriptions",
                json!({"topics": [name], "start": "earliest", "url": format!("{}/{name}", self.receiver.url)}),
            ),
        };
        self.user
            .put(&format!("/v1/{path}/{name}"), settings)
            .await
            .expect(201);
    }

    /// Offers one more record, and does not wait for it.
    async fn offer(&mut self) {
        let (name, value) = (&self.name, Self::value());
        match self.entrance {
            Entrance::Http => drop(self.user.publish(name, &value).await),
            Entrance::Kafka => {
                self.kafka
                    .send(&produce(name, -1, batch(None, &[text(&value)])))
                    .await
            }
            Entrance::Sqs => drop(
                self.access_key
                    .call(
                        &self.user,
                        "SendMessage",
                        json!({"QueueUrl": name, "MessageBody": value}),
                    )
                    .await,
            ),
            Entrance::Schedule => {}
            Entrance::Push => drop(self.admin.publish(name, &value).await.success()),
        }
    }

    /// The records that have passed.
    async fn passed(&self) -> u64 {
        match self.entrance {
            Entrance::Push => self.receiver.at(&format!("/{}", self.name)).len() as u64,
            _ => self.admin.read(&self.name).await.values().len() as u64,
        }
    }

    async fn passes(&self, records: u64) {
        wait_until(&self.name, || async { records <= self.passed().await }).await;
    }

    async fn stays_at(&self, records: u64) {
        let more = timeout(Duration::from_secs(3), self.passes(records + 1)).await;
        assert!(more.is_err(), "{} goes on", self.name);
    }

    async fn denial_is_audited(&self) {
        wait_until(&format!("the denial of {}", self.name), || async {
            let log = self.admin.read("__audit").await.json();
            let mut events = log["records"].as_array().into_iter().flatten();
            events.any(|it| {
                it["value"]["event"] == "denied"
                    && [&self.name, &self.access_key.id]
                        .iter()
                        .any(|name| it.to_string().contains(*name))
            })
        })
        .await;
    }
}

async fn check(
    admin: &Caller,
    address: &str,
    receiver: &Receiver,
    entrance: Entrance,
    change: Change,
) {
    let name = &format!("{entrance:?}-{change:?}").to_lowercase();
    admin.topic(name, &[]).await;
    admin.user(name, &[]).await;
    admin.acl(&format!("{name} allow read group {name}")).await;
    let right = admin
        .acl(&format!("{name} allow read,write topic {name}"))
        .await;
    let (key, user) = admin.api_key(name).await;
    let kafka = login(address, name, user.token()).await.unwrap();
    let mut flow = Flow {
        entrance,
        name: name.clone(),
        admin,
        user,
        kafka,
        access_key: AccessKey::create(admin, name).await,
        receiver,
    };
    flow.open().await;
    flow.offer().await;
    flow.passes(1).await;

    let removed = match change {
        Change::RevokeKey if matches!(entrance, Entrance::Sqs) => {
            format!("/v1/api-keys/{}", flow.access_key.id)
        }
        Change::RevokeKey => key,
        Change::DeleteUser => format!("/v1/users/{name}"),
        Change::RemoveRight => right,
        Change::LimitBytes => return check_quota(flow).await,
    };
    admin.delete(&removed).await.success();
    flow.offer().await;
    flow.denial_is_audited().await;
    match entrance {
        Entrance::Schedule => flow.stays_at(flow.passed().await).await,
        _ => flow.stays_at(1).await,
    }
}

async fn check_quota(mut flow: Flow<'_>) {
    // A schedule can use the quota up as soon as it is set.
    let unlimited = flow.passed().await;
    set_limits(flow.admin, &flow.name, json!({"bytes_per_second": 10})).await;
    let before = flow.passed().await;
    for _ in 0..4 {
        flow.offer().await;
    }
    // One record uses the quota up. A schedule may have been writing another.
    flow.passes(unlimited + 1).await;
    flow.stays_at(before + 2).await;
    assert!(500 < debt(&flow.user).await, "{}", flow.name);

    set_limits(flow.admin, &flow.name, json!({})).await;
    for _ in 0..3 {
        flow.offer().await;
    }
    flow.passes(before + 4).await;
}

#[tokio::test]
async fn a_change_of_keys_users_rights_or_quotas_reaches_every_entrance() {
    use {Change::*, Entrance::*};
    let ((server, address), receiver) = (start().await, Receiver::start(|_| status(200)));
    let rows = [Http, Kafka, Sqs, Schedule, Push].map(|entrance| {
        [RevokeKey, DeleteUser, RemoveRight, LimitBytes]
            .map(|change| check(&server.admin, &address, &receiver, entrance, change))
    });
    join_all(rows.into_iter().flatten()).await;
}

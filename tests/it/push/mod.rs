//! Push subscriptions, as real endpoints on loopback see them.

pub(crate) mod access;
mod changes;
mod cluster;
mod customers;
mod defaults;
mod delivery;
mod description;
mod failures;
mod filtered_reminders;
mod filters;
mod history;
mod outages;
mod pausing;
mod policy;
mod reconfiguring;
mod resending;
mod secrecy;
mod sharing;
mod transport;
mod uncopied_letters;
mod warnings;

use serde_json::{Value, json};

use crate::support::caller::{Caller, Reply};
use crate::support::receiver::{Receiver, Request};
use crate::support::wait_for;

fn path(name: &str) -> String {
    format!("/v1/subscriptions/{name}")
}

/// The route of a change that may drop conditions and topics.
fn forced(name: &str) -> String {
    format!("{}?force=true", path(name))
}

impl Caller {
    /// Requests a subscription to the receiver's path `/NAME`, of all of the topic `NAME` unless `settings` say otherwise.
    pub(crate) async fn subscribe(
        &self,
        name: &str,
        receiver: &Receiver,
        settings: Value,
    ) -> Reply {
        let mut body = json!({"topics": [name], "start": "earliest", "url": format!("{}/{name}", receiver.url)});
        let settings = settings.as_object().unwrap().clone();
        body.as_object_mut().unwrap().extend(settings);
        self.put(&forced(name), body).await
    }

    /// Posts to `/v1/subscriptions/NAME/ACTION`.
    async fn act_on(&self, name: &str, action: &str) -> Reply {
        self.post(&format!("{}/{action}", path(name)), json!({}))
            .await
    }

    async fn append(&self, topic: &str, records: impl IntoIterator<Item = Value>) {
        let body = json!({"records": Vec::from_iter(records)});
        self.post(&format!("/v1/topics/{topic}/records"), body)
            .await
            .success();
    }

    /// The description, once it has `value` at `pointer`.
    async fn subscription_with(&self, name: &str, pointer: &str, value: Value) -> Value {
        wait_for(&format!("{value} at {pointer} of {name}"), || async {
            let described = self.get(&path(name)).await.json();
            (described.pointer(pointer) == Some(&value)).then_some(described)
        })
        .await
    }

    /// The kept attempts that `query` selects, once there are `count`.
    async fn attempts(&self, name: &str, query: &str, count: usize) -> Vec<Value> {
        wait_for(&format!("{count} attempts with {query}"), || async {
            let page = self.get(&format!("{}/attempts?{query}", path(name))).await;
            let attempts = page.json()["attempts"].as_array()?.clone();
            (attempts.len() == count).then_some(attempts)
        })
        .await
    }

    /// The description, once it has no backlog.
    async fn drained(&self, name: &str) -> Value {
        self.subscription_with(name, "/backlog", json!(0)).await
    }
}

/// Records whose values are these numbers.
fn numbered(numbers: std::ops::Range<u32>) -> impl Iterator<Item = Value> {
    numbers.map(|number| json!({"value": number}))
}

fn bodies(requests: &[Request]) -> Vec<&str> {
    requests.iter().map(Request::text).collect()
}

//! The second user, who asks for little and must always get it.

use serde_json::json;

use crate::support::caller::Caller;
use crate::support::receiver::{Receiver, status};
use crate::support::server::Server;
use crate::support::{Node, wait_for};

pub(super) struct Neighbour {
    key: String,
    endpoint: Receiver,
}

impl Neighbour {
    pub(super) async fn set_up(server: &Server) -> Self {
        let caller = server.admin.user("neighbour", &["operator"]).await;
        let endpoint = Receiver::start(|_| status(200));
        caller.topic("orders", &[]).await;
        let queue = json!({"topics": ["orders"]});
        caller.put("/v1/queues/orders", queue).await.success();
        let url = format!("{}/hook", endpoint.url);
        let subscription = json!({"topics": ["orders"], "url": url, "start": "earliest"});
        let created = caller.put("/v1/subscriptions/orders", subscription).await;
        created.success();
        let key = caller.token().to_owned();
        Self { key, endpoint }
    }

    /// Writes an order over a new connection, and receives it from the queue and as a webhook. No request may fail.
    pub(super) async fn order(&self, node: &Node) {
        let caller = Caller::anonymous(node).bearer(&self.key);
        let order = uuid::Uuid::new_v4().to_string();
        caller.publish("orders", &order).await.success();
        let message = wait_for("the order in the queue", || async {
            let acquire = caller.post("/v1/queues/orders/acquire", json!({"wait": "1s"}));
            acquire.await.ok()["messages"].get(0).cloned()
        })
        .await;
        assert_eq!(message["value"], order);
        let accept = json!({"accept": [message["token"]]});
        let accepted = caller.post("/v1/queues/orders/acknowledge", accept).await;
        accepted.success();
        wait_for("the order at the endpoint", || async {
            let requests = self.endpoint.at("/hook");
            requests.into_iter().find(|it| it.text() == order)
        })
        .await;
        Caller::anonymous(node).get("/readyz").await.expect(200);
    }
}

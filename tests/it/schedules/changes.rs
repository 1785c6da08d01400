//! A schedule's unwritten times survive a new timing and a pause.

use serde_json::json;

use super::{assert_each_once, now, second};
use crate::support::caller::Caller;
use crate::support::{Node, wait_until};

#[tokio::test]
async fn times_that_could_not_be_written_outlast_a_pause_and_a_new_timing() {
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    let names = ["retimed", "paused"];
    let mut owed = Vec::new();
    for name in names {
        caller
            .schedule(name, json!({"missed": "all"}))
            .await
            .success();
        caller.delete(&format!("/v1/topics/{name}")).await.success();
        let described = caller.schedule_in(name, "failing").await;
        owed.push(second(&described["next_time"]));
    }
    wait_until("two more due times", || std::future::ready(owed[1] < now())).await;
    caller.steer("paused", "pause").await.success();
    for name in names {
        // This also creates the topic again.
        let settings = json!({"missed": "all", "every": "366d"});
        caller.schedule(name, settings).await.success();
    }
    caller.steer("paused", "resume").await.success();
    for (name, time) in names.into_iter().zip(owed) {
        let times = caller.due_times(name, time + 1 - now()).await;
        assert_each_once(&times);
        assert!(times.contains(&time), "{name}: {times:?}");
    }
}

//! Schedules on real nodes.

mod access;
mod changes;
mod interfaces;
mod outages;
mod tasks;

use serde_json::{Value, json};

use crate::support::caller::{Caller, Reply};
use crate::support::wait_for;

fn path(name: &str) -> String {
    format!("/v1/schedules/{name}")
}

fn now() -> i64 {
    jiff::Timestamp::now().as_second()
}

fn second(time: &Value) -> i64 {
    let time: jiff::Timestamp = time.as_str().unwrap().parse().unwrap();
    time.as_second()
}

/// Null if the record lacks the header.
fn header<'a>(record: &'a Value, name: &str) -> &'a Value {
    let mut headers = record["headers"].as_array().unwrap().iter();
    let found = headers.find(|pair| pair[0] == name);
    found.map_or(&Value::Null, |pair| &pair[1])
}

/// Asserts that the times are consecutive seconds: none is missing, repeated or out of order.
#[track_caller]
pub(crate) fn assert_each_once(times: &[i64]) {
    assert_eq!(times, Vec::from_iter((times[0]..).take(times.len())));
}

impl Caller {
    /// Requests a schedule that writes to the topic `NAME` every second, unless `settings` say otherwise.
    pub(crate) async fn schedule(&self, name: &str, settings: Value) -> Reply {
        let mut body = json!({"topic": name, "record": {"value": "tick"}, "every": "1s"});
        let settings = settings.as_object().unwrap().clone();
        body.as_object_mut().unwrap().extend(settings);
        self.put(&path(name), body).await
    }

    /// Posts to `/v1/schedules/NAME/ACTION`.
    async fn steer(&self, name: &str, action: &str) -> Reply {
        let path = format!("{}/{action}", path(name));
        self.post(&path, Value::Null).await
    }

    /// The description, once it has this state.
    async fn schedule_in(&self, name: &str, state: &str) -> Value {
        wait_for(&format!("schedule {name} to be {state}"), || async {
            let described = self.get(&path(name)).await.json();
            (described["state"] == state).then_some(described)
        })
        .await
    }

    /// The due times of a topic's records in seconds, once one is at least `seconds` from now.
    pub(crate) async fn due_times(&self, topic: &str, seconds: i64) -> Vec<i64> {
        let until = now() + seconds;
        wait_for(&format!("a scheduled record in {topic}"), || async {
            let page = self.read(topic).await.json();
            let records = page["records"].as_array()?.iter();
            let times = Vec::from_iter(records.map(|it| second(header(it, "schedule-time"))));
            (until <= *times.last()?).then_some(times)
        })
        .await
    }
}

//! Three nodes are killed and frozen while they upload, and are finally restored from the bucket.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join_all;
use reqwest::Method;
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::time::{Interval, MissedTickBehavior, timeout};

use super::api::{assert_records, number, records};
use super::site::{Member, Site};
use crate::support::api::{Api, list};
use crate::support::{eventually, keep_deadlines, require};

const TOPIC: &str = "orders";
const PARTITIONS: usize = 3;
/// Records in a request.
const BATCH: u64 = 2;
/// After this, a request goes to another node: its own may be frozen.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Bounds the records and objects that a round adds, on any machine.
fn pace() -> Interval {
    let mut pace = tokio::time::interval(Duration::from_millis(100));
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    pace
}

/// One writer for each partition, and a caller of `offload`.
struct Load {
    nodes: Vec<Api>,
    acknowledged: [Cell<u64>; PARTITIONS],
    offloads: Cell<u64>,
    is_stopped: Cell<bool>,
}

impl Load {
    /// Sends a request to the node of this `turn`, and on to the next until one succeeds.
    async fn post(&self, turn: &Cell<usize>, path: &str, body: &Value, key: &str) -> Value {
        eventually(&format!("any node to take {path}"), async || {
            let index = turn.replace(turn.get() + 1) % self.nodes.len();
            let attempt = self.nodes[index].attempt(Method::POST, path, body, key);
            let reply = timeout(REQUEST_TIMEOUT, attempt).await;
            let reply = reply.map_err(|elapsed| elapsed.to_string())??;
            require(reply.is_success(), &reply.body)?;
            turn.set(index);
            Ok(reply.json())
        })
        .await
    }

    async fn write(&self, partition: usize) {
        let path = format!("/v1/topics/{TOPIC}/records?partition={partition}");
        let (turn, mut pace) = (Cell::new(partition), pace());
        while !self.is_stopped.get() {
            pace.tick().await;
            let first = self.acknowledged[partition].get();
            let key = format!("{partition}-{first}");
            let appended = self
                .post(&turn, &path, &records(first..first + BATCH), &key)
                .await;
            assert_eq!(
                appended["records"][0]["offset"], first,
                "partition {partition}"
            );
            self.acknowledged[partition].set(first + BATCH);
        }
    }

    /// Keeps uploads running, so that the faults interrupt them.
    async fn offload(&self) {
        let (path, mut pace) = (format!("/v1/topics/{TOPIC}/offload"), pace());
        let mut timeouts_in_a_row = 0;
        for node in self
            .nodes
            .iter()
            .cycle()
            .take_while(|_| !self.is_stopped.get())
        {
            pace.tick().await;
            let attempt = node.attempt(Method::POST, &path, &Value::Null, "");
            // A frozen node must not stop the uploads for long, but a slow machine needs more time for each.
            let reply = timeout(4 * REQUEST_TIMEOUT * (1 + timeouts_in_a_row), attempt).await;
            timeouts_in_a_row = if reply.is_ok() {
                0
            } else {
                timeouts_in_a_row + 1
            };
            let is_done = matches!(reply, Ok(Ok(reply)) if reply.is_success());
            self.offloads.set(self.offloads.get() + u64::from(is_done));
        }
    }

    fn ends(&self) -> [u64; PARTITIONS] {
        self.acknowledged.each_ref().map(Cell::get)
    }

    /// Waits until every partition has taken more records.
    async fn progress(&self) {
        let before = self.ends();
        eventually("writes to every partition", async || {
            let now = self.ends();
            let has_grown = before
                .iter()
                .zip(now)
                .all(|(before, now)| before + 3 * BATCH <= now);
            require(has_grown, format!("{now:?} after {before:?}"))
        })
        .await;
    }
}

async fn fault(site: &Site, nodes: &mut [Member], load: &Load, round: usize) {
    let offloads = load.offloads.get();
    eventually("an offload to succeed", async || {
        let status = nodes[0].get("/v1/object-store").await;
        require(offloads < load.offloads.get(), status)
    })
    .await;
    let partitions = nodes[0]
        .get(&format!("/v1/topics/{TOPIC}/partitions"))
        .await;
    let cluster = nodes[0].get("/v1/cluster").await;
    let leader = &partitions["partitions"][round / 3 % PARTITIONS]["leader"];
    let index = |name: &Value| {
        nodes
            .iter()
            .position(|node| *name == node.name)
            .unwrap_or(0)
    };
    let (leader, controller) = (index(leader), index(&cluster["controller"]));
    // Every three rounds, the leader and the controller swap their faults.
    let (killed, frozen) = match round % 6 < 3 {
        true => (controller, leader),
        false => (leader, controller),
    };
    match round % 3 {
        0 => {
            println!("round {round}: killing {}", nodes[killed].name);
            nodes[killed].process.kill();
            load.progress().await;
            nodes[killed] = site.start(nodes[killed].name, "").await;
        }
        // It is deposed, and then goes on with the upload or the round that it had begun.
        1 => {
            println!("round {round}: freezing {}", nodes[frozen].name);
            nodes[frozen].process.signal(Signal::STOP);
            load.progress().await;
            nodes[frozen].process.signal(Signal::CONT);
        }
        _ => {
            println!("round {round}: killing all nodes");
            nodes.iter_mut().for_each(|node| node.process.kill());
            nodes
                .iter_mut()
                .for_each(|node| *node = site.spawn(node.name, ""));
        }
    }
    for node in nodes.iter_mut() {
        node.ready().await;
    }
    nodes[0].in_sync(TOPIC, 3).await;
}

async fn verify(reader: &str, node: &Api, ends: [u64; PARTITIONS]) {
    for (partition, end) in (0..).zip(ends) {
        let (read, _) = node.read_from(TOPIC, partition, "earliest").await;
        assert_records(&format!("{reader} in partition {partition}"), &read, 0..end);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_are_killed_while_they_upload_lose_nothing_and_leave_a_restorable_bucket() {
    keep_deadlines();
    let rounds = match std::env::var_os("PILGRIMAGE_SOAK") {
        Some(_) => 36,
        None => 3,
    };
    let site = Site::with_minio().await;
    let mut nodes = site.cluster(3, "").await;
    let settings =
        json!({"partitions": PARTITIONS, "local_retention_bytes": 0, "segment_bytes": 65536});
    nodes[0].create(TOPIC, settings).await;
    nodes[0].in_sync(TOPIC, 3).await;
    let load = Load {
        nodes: nodes.iter().map(|node| node.api.clone()).collect(),
        acknowledged: Default::default(),
        offloads: Cell::new(0),
        is_stopped: Cell::new(false),
    };
    let faults = async {
        for round in 0..rounds {
            fault(&site, &mut nodes, &load, round).await;
        }
        load.progress().await;
        load.is_stopped.set(true);
    };
    let writers = join_all((0..PARTITIONS).map(|partition| load.write(partition)));
    tokio::join!(faults, writers, load.offload());

    let ends = load.ends();
    let storage = nodes[1].offload(TOPIC).await;
    let partitions = list(&storage["partitions"]);
    let uploaded: Vec<u64> = partitions
        .iter()
        .map(|one| number(&one["uploaded_to"]))
        .collect();
    assert_eq!(uploaded, ends, "{storage}");
    verify("a reader before the restore", &nodes[2], ends).await;
    nodes.into_iter().for_each(Member::destroy);
    let node = site.start("new", "--restore").await;
    verify("a reader after the restore", &node, ends).await;
}

//! Consumers with a rack: leaders send them to followers, and followers send them back rather than mislead them.

use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::{
    ApiVersionsRequest, FetchRequest, FetchResponsePartition, FindCoordinatorRequest,
};
use reqwest::Method;
use serde_json::{Value, json};

use super::kafka_address;
use crate::support::cluster::{Cluster, NAMES};
use crate::support::kafka::{Connection, Message, batch, fetch, fetched, messages, text, values};
use crate::support::kafka_transactional::Transactional;
use crate::support::{keep_deadlines, wait_for, wait_until};

const JAVA: &str = "apache-kafka-java";

/// Three nodes with listeners, each in a rack of its own name.
pub(crate) async fn in_racks(flags: &[&str]) -> Cluster {
    Cluster::adjusted(|seat| {
        let own = ["--kafka-listen", "127.0.0.1:0", "--rack", &seat.name];
        seat.flags = own.iter().chain(flags).map(|it| it.to_string()).collect();
    })
    .await
}

/// The topic `t`, and a consumer in the rack of one of its followers.
struct Scene {
    cluster: Cluster,
    leader: usize,
    near: usize,
    epoch: i32,
    leader_id: i32,
    near_id: i32,
}

impl Scene {
    async fn new(flags: &[&str], settings: Value) -> Self {
        let (cluster, topic) = (in_racks(flags).await, "t".parse().unwrap());
        cluster.caller(0).create("t", settings).await;
        cluster.settled(&topic).await;
        let leader = cluster.leader(&topic, 0).await;
        let near = (leader + 1) % 3;
        let address = kafka_address(&cluster.caller(leader)).await;
        let metadata = wait_for("all brokers", || async {
            let metadata = Connection::open(&address).await.metadata("t", false).await;
            (metadata.brokers.len() == 3).then_some(metadata)
        })
        .await;
        let mut brokers = metadata.brokers.iter();
        let broker = brokers.find(|it| it.rack.as_deref() == Some(NAMES[near]));
        let partition = &metadata.topics[0].partitions[0];
        Self {
            cluster,
            leader,
            near,
            epoch: partition.leader_epoch,
            leader_id: partition.leader_id,
            near_id: broker.unwrap().node_id,
        }
    }

    async fn connect(&self, node: usize) -> Connection {
        self.connect_as(node, JAVA).await
    }

    async fn connect_as(&self, node: usize, name: &str) -> Connection {
        let mut kafka = Connection::open(&kafka_address(&self.cluster.caller(node)).await).await;
        let request = ApiVersionsRequest {
            client_software_name: name.into(),
            client_software_version: "4.3.1".into(),
        };
        kafka.call(&request).await;
        kafka
    }

    fn request(&self, offset: i64) -> FetchRequest {
        let mut request = fetch("t", offset, 50);
        (request.rack_id, request.isolation_level) = (NAMES[self.near].into(), 1);
        request.topics[0].partitions[0].current_leader_epoch = self.epoch;
        request
    }

    /// Fetches on a new connection.
    async fn fetch(&self, node: usize, offset: i64) -> FetchResponsePartition {
        fetched(self.connect(node).await.call(&self.request(offset)).await)
    }

    async fn write(&self, key: &str, value: &str) {
        let key = Some(key.into());
        let sent = batch(None, &[Message { key, ..text(value) }]);
        let produced = self.connect(self.leader).await.produce("t", sent).await;
        assert_eq!(produced.error_code, ErrorCode::NONE);
    }

    async fn follower_serves(&self, offset: i64, expected: &[&str]) {
        wait_until(&format!("{expected:?} from the follower"), || async {
            let fetched = self.fetch(self.near, offset).await;
            // A trailing marker has a value of zeros.
            let records = || {
                values(&fetched)
                    .into_iter()
                    .filter(|it| !it.starts_with('\0'))
            };
            outcome(&fetched) == SERVED && records().eq(expected.iter().copied())
        })
        .await;
    }
}

/// The error code, and the replica that the consumer is sent to.
fn outcome(fetched: &FetchResponsePartition) -> (i16, i32) {
    (fetched.error_code.0, fetched.preferred_read_replica)
}

const SERVED: (i16, i32) = (0, -1);

fn replicated() -> Value {
    json!({"partitions": 1, "replication_factor": 3, "min_insync_replicas": 2})
}

#[tokio::test]
async fn only_the_clients_that_the_setting_names_are_sent_to_a_follower() {
    let clients = [JAVA, "kgo", ""];
    for (setting, sent) in [("auto", &clients[..1]), ("all", &clients), ("off", &[])] {
        let scene = Scene::new(&["--kafka-follower-reads", setting], replicated()).await;
        scene.write("k", "a").await;
        for client in clients {
            let expected = if sent.contains(&client) {
                (0, scene.near_id)
            } else {
                SERVED
            };
            // A busy machine may leave the follower out of sync for a moment.
            wait_until(
                &format!("{expected:?} for {client:?} with {setting}"),
                || async {
                    let mut leader = scene.connect_as(scene.leader, client).await;
                    let fetched = fetched(leader.call(&scene.request(0)).await);
                    (outcome(&fetched), fetched.high_watermark) == (expected, 1)
                },
            )
            .await;
        }
        if sent.is_empty() {
            assert_ne!(outcome(&scene.fetch(scene.near, 0).await), SERVED);
        }
    }
}

#[tokio::test]
#[ignore = "soak: a real client covers the usual path"]
async fn a_follower_serves_what_is_committed_and_leaves_every_verdict_to_the_leader() {
    let scene = Scene::new(&["--kafka-read-uncommitted"], replicated()).await;
    let (http, back) = (scene.cluster.caller(scene.leader), (0, scene.leader_id));
    scene.write("k", "a").await;
    scene.write("k", "b").await;
    scene.follower_serves(0, &["a", "b"]).await;

    // A session reports each redirect, and a consumer that got nothing from the follower stays.
    let mut leader = scene.connect(scene.leader).await;
    let mut session_id = 0;
    for (session_epoch, offset) in [(0, 0), (1, 1)] {
        let request = FetchRequest {
            session_id,
            session_epoch,
            ..scene.request(offset)
        };
        let response = leader.call(&request).await;
        session_id = response.session_id;
        let sent = fetched(response);
        assert_eq!(
            (outcome(&sent), values(&sent).len()),
            ((0, scene.near_id), 0)
        );
    }
    assert_eq!(
        values(&fetched(leader.call(&scene.request(1)).await)),
        ["b"]
    );
    for (rack, refusal) in [
        ("", (6, -1)),
        ("elsewhere", back),
        (NAMES[scene.leader], back),
    ] {
        let request = FetchRequest {
            rack_id: rack.into(),
            ..scene.request(0)
        };
        let served = fetched(scene.connect(scene.leader).await.call(&request).await);
        let refused = fetched(scene.connect(scene.near).await.call(&request).await);
        assert_eq!((values(&served).len(), outcome(&refused)), (2, refusal));
    }

    let find = FindCoordinatorRequest {
        key: "p".into(),
        key_type: 1,
        ..Default::default()
    };
    let coordinator = wait_for("the coordinator", || async {
        let found = scene.connect(scene.leader).await.call_in(3, &find).await;
        (found.error_code == ErrorCode::NONE).then(|| format!("{}:{}", found.host, found.port))
    })
    .await;
    let coordinator = Connection::open(&coordinator).await;
    let mut producer = Transactional::init(coordinator, "p", 600_000)
        .await
        .unwrap();
    for (value, commits) in [("aborted", false), ("committed", true)] {
        assert_eq!(producer.add("t").await, 0);
        let coordinator = std::mem::replace(&mut producer.kafka, scene.connect(scene.leader).await);
        assert_eq!(producer.produce("t", "k", value).await, 0);
        producer.kafka = coordinator;
        scene.follower_serves(0, &["a", "b"]).await;
        let uncommitted = FetchRequest {
            isolation_level: 0,
            ..scene.request(2)
        };
        wait_until("the open record", || async {
            let fetched = fetched(scene.connect(scene.near).await.call(&uncommitted).await);
            outcome(&fetched) == SERVED && values(&fetched).iter().any(|it| it == value)
        })
        .await;
        if !commits {
            // The second fetch comes late enough for the follower to compare its end with the leader's.
            let waiting = FetchRequest {
                max_wait_ms: 2_100,
                ..scene.request(2)
            };
            wait_until(
                "a consumer that stays behind an open transaction",
                || async {
                    let mut follower = scene.connect(scene.near).await;
                    let first = outcome(&fetched(follower.call(&waiting).await));
                    (
                        first,
                        outcome(&fetched(follower.call(&scene.request(2)).await)),
                    ) == (SERVED, SERVED)
                },
            )
            .await;
        }
        assert_eq!(producer.end(commits).await, 0);
    }
    scene.follower_serves(0, &["a", "b", "committed"]).await;

    let trim = http.delete("/v1/topics/t/partitions/0/records?before=1");
    trim.await.success();
    for offset in [-1, 0, 1000] {
        assert_eq!(outcome(&scene.fetch(scene.near, offset).await), back);
        assert_eq!(outcome(&scene.fetch(scene.leader, offset).await), (1, -1));
    }
    for epoch in [-1, scene.epoch + 1] {
        let mut request = scene.request(0);
        request.topics[0].partitions[0].current_leader_epoch = epoch;
        let refused = fetched(scene.connect(scene.near).await.call(&request).await);
        assert_eq!(outcome(&refused), (6, -1));
    }
    scene.follower_serves(1, &["b", "committed"]).await;

    scene.write("other", "c").await;
    let compacted = Some(json!({"cleanup": "compact"}));
    let patch = http.request(Method::PATCH, "/v1/topics/t").json(&compacted);
    patch.send().await.unwrap().error_for_status().unwrap();
    scene.cluster.told(&["topic", "compact", "t"]);
    scene.follower_serves(1, &["committed", "c"]).await;
    let mut without_rack = scene.request(1);
    without_rack.rack_id.clear();
    let of_leader = fetched(scene.connect(scene.leader).await.call(&without_rack).await);
    assert_eq!(
        messages(&scene.fetch(scene.near, 1).await),
        messages(&of_leader)
    );
}

#[tokio::test]
#[ignore = "soak: waits for failures to be detected"]
async fn a_follower_that_lags_restarts_or_is_cut_off_keeps_no_consumer_waiting() {
    keep_deadlines();
    let mut scene = Scene::new(&[], replicated()).await;
    let (leader, near, third) = (scene.leader, scene.near, (scene.near + 1) % 3);
    scene.write("k", "a").await;
    scene.follower_serves(0, &["a"]).await;

    scene.cluster.pause(near);
    wait_until("the leader to keep its consumers", || async {
        outcome(&scene.fetch(leader, 0).await) == SERVED
    })
    .await;
    scene.write("k", "b").await;
    scene.cluster.kill(&[near]);
    scene.cluster.run(&[near]).await;
    // Whatever it has at first, it calls no offset out of range.
    wait_until("the follower's return", || async {
        let fetched = scene.fetch(near, 2).await;
        assert!([0, 6].contains(&fetched.error_code.0), "{fetched:?}");
        outcome(&fetched) == SERVED && fetched.high_watermark == 2
    })
    .await;
    scene.follower_serves(0, &["a", "b"]).await;

    let follower = tokio::sync::Mutex::new(scene.connect(near).await);
    scene.cluster.pause(leader);
    scene.cluster.pause(third);
    wait_until("the follower to give up its consumers", || async {
        let fetched = fetched(follower.lock().await.call(&scene.request(2)).await);
        outcome(&fetched) == (0, scene.leader_id)
    })
    .await;

    scene.cluster.kill(&[leader]);
    scene.cluster.resume(third);
    wait_until("the end of the consumer's epoch", || async {
        let fetched = fetched(follower.lock().await.call(&scene.request(2)).await);
        fetched.error_code == ErrorCode::FENCED_LEADER_EPOCH
    })
    .await;
    scene.epoch = -1;
    scene.follower_serves(0, &["a", "b"]).await;
}

#[tokio::test]
#[ignore = "soak: waits for uploads"]
async fn the_leader_serves_what_only_the_object_store_has() {
    let bucket = tempfile::tempdir().unwrap();
    let store = format!("file://{}", bucket.path().display());
    let mut settings = replicated();
    settings["segment_ms"] = json!(100);
    let scene = Scene::new(&["--object-store", &store], settings).await;
    let http = scene.cluster.caller(scene.leader);
    wait_until("the claim of the store", || async {
        let patch = http.request(Method::PATCH, "/v1/topics/t");
        let patch = patch.json(&json!({"tiered": true, "local_retention_ms": 1000}));
        patch.send().await.unwrap().status().is_success()
    })
    .await;
    scene.write("k", "cold").await;
    wait_until("the eviction", || async {
        scene.write("k", "later").await;
        0 < scene
            .connect(scene.leader)
            .await
            .offset("t", -4)
            .await
            .offset
    })
    .await;
    assert_eq!(values(&scene.fetch(scene.leader, 0).await)[0], "cold");
    wait_until("the follower's eviction", || async {
        outcome(&scene.fetch(scene.near, 0).await) == (0, scene.leader_id)
    })
    .await;
    let end = scene
        .connect(scene.leader)
        .await
        .offset("t", -1)
        .await
        .offset;
    assert_eq!(
        outcome(&scene.fetch(scene.leader, end).await),
        (0, scene.near_id)
    );
    scene.follower_serves(end, &[]).await;
    assert!(scene.fetch(scene.near, end).await.log_start_offset <= 0);
}

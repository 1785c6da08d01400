//! A disk that fills: writes are refused before it is full, everything else goes on, and the node
//! recovers by itself when space returns.

use std::io::Write;

use pilgrimage::client::{ProduceOptions, Publish, Read};
use pilgrimage::types::{Code, Offset, Outcome, Partition, TopicName};
use reqwest::Method;
use serde_json::json;
use uuid::Uuid;

use crate::support::caller::{Caller, Reply};
use crate::support::receiver::{Receiver, status};
use crate::support::{Node, wait_until};

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_refuses_records_keeps_reads_and_deletes_and_recovers_by_itself() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start_on_small_disk(dir.path(), "48m").await;
    let (client, options) = (node.client(), ProduceOptions::default());
    let (kept, filler): (TopicName, TopicName) =
        ("kept".parse().unwrap(), "filler".parse().unwrap());
    client
        .publish(&kept, &Publish::new("before"), &options)
        .await
        .unwrap();

    let value = vec![b'x'; 512 * 1024];
    let mut acknowledged = 0;
    let refused = loop {
        match client
            .publish(&filler, &Publish::new(value.clone()), &options)
            .await
        {
            Ok(_) => acknowledged += 1,
            Err(error) => break error,
        }
        assert!(acknowledged < 200, "100 MiB fit on a disk of 48 MiB");
    };
    assert_eq!(refused.code(), Some(Code::InsufficientStorage), "{refused}");
    assert_eq!(refused.outcome(), Outcome::Refused);

    // Nothing half-written, nothing lost: exactly what was acknowledged is there.
    let end = client.partitions(&filler).await.unwrap().partitions[0].high_watermark;
    assert_eq!(end, acknowledged);
    let last = Read {
        from: pilgrimage::client::Start::Offset(Offset(end - 1)),
        ..Read::default()
    };
    let page = client
        .read(&filler, Some(Partition(0)), &last)
        .await
        .unwrap();
    assert_eq!(page.records.len(), 1);
    wait_until("the node says in words that its disk is full", || async {
        client
            .node()
            .await
            .is_ok_and(|node| node.state.contains("disk"))
    })
    .await;

    // Something else takes what was left, to the last byte: what makes room goes on.
    let inside = format!("/proc/{}/root{}", node.pid(), node.storage().display());
    let mut hog = std::fs::File::create(std::path::Path::new(&inside).join("hog")).unwrap();
    while hog.write_all(&[1; 4096]).is_ok() {}
    client.delete_topic(&filler).await.unwrap();
    wait_until("records are taken again", || async {
        client
            .publish(&kept, &Publish::new("after"), &options)
            .await
            .is_ok()
    })
    .await;
    let page = client
        .read(&kept, Some(Partition(0)), &Read::default())
        .await
        .unwrap();
    let values = page
        .records
        .iter()
        .map(|record| record.value.as_ref().unwrap().get().to_owned());
    assert_eq!(values.collect::<Vec<_>>(), ["\"before\"", "\"after\""]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trim_and_a_lower_limit_each_free_a_full_disk_whose_records_are_in_one_segment() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start_on_small_disk(dir.path(), "48m").await;
    let (client, options) = (node.client(), ProduceOptions::default());
    let record = Publish::new(vec![b'x'; 512 * 1024]);
    let inside = format!("/proc/{}/root{}/hog", node.pid(), node.storage().display());
    for name in ["trimmed", "limited"] {
        let topic: TopicName = name.parse().unwrap();
        let mut end = 0;
        while client.publish(&topic, &record, &options).await.is_ok() {
            end += 1;
            assert!(end < 200, "100 MiB fit on a disk of 48 MiB");
        }
        let mut hog = std::fs::File::create(&inside).unwrap();
        while hog.write_all(&[1; 4096]).is_ok() {}
        let (api, path) = (Caller::anonymous(&node), format!("/v1/topics/{name}"));
        let reply = match name {
            "trimmed" => {
                let records = format!("{path}/partitions/0/records?before={}", end - 8);
                api.delete(&records).await
            }
            _ => {
                let headers = [("content-type", "application/json")];
                let limit = json!({"retention_bytes": "4MiB"}).to_string();
                api.send(Method::PATCH, &path, &headers, limit).await
            }
        };
        reply.success();
        wait_until("the space to be freed", || async {
            let partitions = client.partitions(&topic).await.unwrap().partitions;
            partitions[0].bytes < 5 << 20 && api.get("/readyz").await.status == 200
        })
        .await;
        for offset in end - 8..end {
            let record = format!("{path}/partitions/0/records/{offset}");
            api.get(&record).await.expect(200);
        }
        client.publish(&topic, &record, &options).await.unwrap();
        drop(hog);
        std::fs::remove_file(&inside).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_way_to_give_up_unfinished_work_frees_a_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start_on_small_disk(dir.path(), "64m").await;
    let (api, receiver) = (Caller::anonymous(&node), Receiver::start(|_| status(503)));
    let hog = format!("/proc/{}/root{}/hog", node.pid(), node.storage().display());
    for name in ["unsubscribed", "deleted", "careless"] {
        let settings = json!({"retention_ms": 1, "segment_bytes": 1 << 20});
        api.create(name, settings).await;
        let queue = format!("/v1/queues/{name}");
        match name {
            "unsubscribed" => api.subscribe(name, &receiver, json!({})).await.success(),
            _ => api.put(&queue, json!({})).await.success(),
        };
        for _ in 0..24 {
            api.publish(name, &"x".repeat(512 << 10)).await.success();
        }
        let mut file = std::fs::File::create(&hog).unwrap();
        while file.write_all(&[1; 4096]).is_ok() {}
        let reply = match name {
            "unsubscribed" => api.delete(&format!("/v1/subscriptions/{name}")).await,
            "deleted" => api.delete(&queue).await,
            _ => api.put(&queue, json!({"keep_unfinished": false})).await,
        };
        reply.success();
        wait_until(&format!("the space of {name}"), || async {
            api.publish("other", "small").await.is_success()
                && api
                    .get(&format!("/v1/topics/{name}/partitions"))
                    .await
                    .json()["partitions"][0]["log_start"]
                    == 24
        })
        .await;
        drop(file);
        std::fs::remove_file(&hog).unwrap();
        wait_until("the measurement of the free space", || async {
            Some(32 << 20) < api.get("/v1/node").await.json()["disk_free"].as_u64()
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn compaction_on_a_nearly_full_disk_frees_space_or_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start_on_small_disk(dir.path(), "64m").await;
    let caller = Caller::anonymous(&node);
    let write = async |topic: &str, key: u32| {
        let value: String = (0..8192)
            .map(|_| Uuid::new_v4().simple().to_string())
            .collect();
        let records = json!({"records": [{"key": key.to_string(), "value": value}]});
        caller
            .post(&format!("/v1/topics/{topic}/records"), records)
            .await
            .status
    };
    for number in 0..40 {
        assert_eq!(write("mostly-live", number % 39).await, 200);
        assert_eq!(write("overwritten", 0).await, 200);
    }
    let inside = format!("/proc/{}/root{}", node.pid(), node.storage().display());
    let disk = rustix::fs::statvfs(&inside).unwrap();
    let free = (disk.f_bavail * disk.f_frsize) as usize;
    std::fs::write(format!("{inside}/hog"), vec![1; free - (3 << 20)]).unwrap();
    // Until the node has measured its disk, a write would take the space that is left.
    wait_until("the node to notice", || async {
        caller.get("/readyz").await.status == 503
    })
    .await;
    assert_eq!(write("overwritten", 0).await, 507);

    let compact = async |topic: &str| {
        let path = format!("/v1/topics/{topic}");
        let patch = caller.request(Method::PATCH, &path);
        Reply::to(patch.json(&json!({"cleanup": "compact"})))
            .await
            .success();
        caller.post(&format!("{path}/compact"), json!({})).await
    };
    assert_eq!(
        compact("mostly-live").await.expect(507).field("code"),
        "insufficient_storage"
    );
    compact("overwritten").await.expect(200);
    wait_until("writes to be taken", || async {
        write("overwritten", 0).await == 200
    })
    .await;
}

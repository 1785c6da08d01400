//! What followers are good for besides their copy: they take the lead, and they are read.

use pilgrimage::api::v1::{BATCHES, NDJSON, PartitionInfo, TopicPatch};
use pilgrimage::client::{Client, ProduceOptions, Publish, Read, Start};
use pilgrimage::types::{Acks, Code, Offset, Partition, ReadReplica, TopicName};
use rustix::process::Signal;

use crate::cluster::any_node::curl;
use crate::support::cluster::Cluster;
use crate::support::{Node, keep_deadlines, wait_for, wait_until};

fn orders() -> TopicName {
    "orders".parse().unwrap()
}

async fn partition(client: &Client) -> PartitionInfo {
    let mut found = client.partitions(&orders()).await.unwrap();
    found.partitions.remove(0)
}

/// Three nodes with a topic of one partition, in its order of preference: the leader first. One that is
/// stopped for a moment is not missed.
async fn in_order() -> Cluster {
    keep_deadlines();
    let mut cluster = Cluster::start_with(&["--round-trip-ms", "800"]).await;
    cluster.topic("orders", 1).await;
    let order = partition(&cluster.nodes[0].client()).await.replicas;
    let place = |node: &Node| order.iter().position(|name| node.storage().ends_with(name));
    cluster.nodes.sort_by_key(place);
    cluster
}

async fn publish(node: &Node, value: &str, acks: Acks) {
    let options = ProduceOptions {
        acks,
        ..ProduceOptions::default()
    };
    let (client, value) = (node.client(), Publish::new(value.to_owned()));
    client.publish(&orders(), &value, &options).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn e1_the_follower_that_has_most_takes_the_lead_and_nothing_that_it_has_is_lost() {
    let mut cluster = in_order().await;
    let [leader, next, last] = &mut cluster.nodes[..] else {
        panic!("three nodes");
    };
    let names = partition(&leader.client()).await.replicas;
    // It has asked once, and finds one answer when it wakes.
    next.signal(Signal::STOP);
    for value in ["a", "b", "c"] {
        publish(leader, value, Acks::Leader).await;
    }
    let client = leader.client();
    wait_until("the last follower to have everything", || async {
        let mut copies = partition(&client).await.copies.into_iter();
        copies.any(|copy| copy.node == names[2] && copy.lag == Some(0))
    })
    .await;
    assert_eq!(partition(&client).await.isr.len(), 3, "both may lead");
    leader.kill();
    next.signal(Signal::CONT);

    let client = last.client();
    let values = wait_for("the records", || async {
        let page = client.read(&orders(), None, &Read::default()).await.ok()?;
        let is_settled = partition(&client).await.log_end == page.high_watermark;
        let values = page.records.into_iter().filter_map(|record| record.value);
        is_settled.then(|| {
            values
                .map(|value| value.get().replace('"', ""))
                .collect::<String>()
        })
    });
    assert_eq!(values.await, "abc");
}

const LOCAL: &str = "/v1/topics/orders/partitions/0/records?replica=local";

/// The values that a read finds, one behind the other, and where it would go on.
async fn page(node: &Node, read: &Read) -> Result<(String, String), Option<Code>> {
    let page = node.client().read(&orders(), None, read).await;
    let page = page.map_err(|error| error.code())?;
    let values = page.records.into_iter().filter_map(|record| record.value);
    Ok((
        values.map(|value| value.get().replace('"', "")).collect(),
        page.next,
    ))
}

fn local() -> Read {
    Read {
        replica: ReadReplica::Local,
        ..Read::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn r4_a_follower_shows_what_is_committed_without_its_leader_and_calls_no_offset_out_of_range()
{
    let cluster = in_order().await;
    let [leader, next, last] = &cluster.nodes[..] else {
        panic!("three nodes");
    };
    cluster.told(&["topic", "alter", "orders", "--min-insync-replicas", "3"]);
    publish(leader, "a", Acks::All).await;
    let mut follow = next.client().follow(&orders(), None, local());
    assert_eq!(follow.next().await.unwrap().offset, 0);
    publish(leader, "b", Acks::All).await;
    assert_eq!(follow.next().await.unwrap().offset, 1);
    let beyond = Read {
        from: Start::Offset(Offset(9)),
        ..local()
    };
    assert_eq!(
        page(next, &beyond).await,
        Err(Some(Code::OffsetOutOfRange)),
        "the leader's word"
    );

    let client = leader.client();
    let name = partition(&client).await.replicas.remove(1);
    // Nothing is committed any more, and no other leader chosen: the follower is on its own.
    last.signal(Signal::STOP);
    publish(leader, "c", Acks::Leader).await;
    wait_until("the follower to have it", || async {
        let mut copies = partition(&client).await.copies.into_iter();
        copies.any(|copy| copy.node == name && copy.lag == Some(0))
    })
    .await;
    leader.signal(Signal::STOP);
    assert_eq!(page(next, &local()).await.unwrap().0, "ab");
    for kind in [
        "application/json",
        NDJSON,
        BATCHES,
        "application/octet-stream",
    ] {
        let (url, accept) = (
            format!("{}{LOCAL}&from=9&limit=1", next.url()),
            format!("accept: {kind}"),
        );
        let told = "%{http_code} %header{retry-after} %header{pilgrimage-next}";
        assert_eq!(
            curl(&["--header", &accept, "--write-out", told, &url]),
            "204 1 9",
            "{kind}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn r5_with_min_offset_no_node_shows_less_than_another_has_shown() {
    let cluster = in_order().await;
    let [leader, next, _] = &cluster.nodes[..] else {
        panic!("three nodes");
    };
    let mut all = String::new();
    for value in ('a'..='z').map(String::from) {
        // It wakes without the record, and nobody has it committed yet.
        next.signal(Signal::STOP);
        publish(leader, &value, Acks::Leader).await;
        next.signal(Signal::CONT);
        all += &value;
        let own = Read {
            min_offset: Some(all.len().to_string().parse().unwrap()),
            ..local()
        };
        let (shown, seen) = page(next, &own).await.unwrap();
        assert_eq!(shown, all);
        for node in &cluster.nodes {
            let again = Read {
                min_offset: Some(seen.parse().unwrap()),
                ..local()
            };
            assert_eq!(page(node, &again).await, Ok((all.clone(), seen.clone())));
        }
    }
    let never = Read {
        min_offset: Some("99".parse().unwrap()),
        ..local()
    };
    assert_eq!(page(next, &never).await, Err(Some(Code::OffsetOutOfRange)));
    let refused = curl(&[&format!("{}{LOCAL}&min_offset=latest", next.url())]);
    assert!(refused.contains("\"invalid_request\""), "{refused}");
    let printed = cluster.told(&["consume", "--topic", "orders", "--replica", "local"]);
    assert_eq!(printed.lines().count(), all.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn r2_a_leader_that_nobody_confirms_does_not_say_that_a_record_is_not_there() {
    let cluster = in_order().await;
    let url = format!(
        "{}/v1/topics/orders/partitions/0/records/0",
        cluster.nodes[0].url()
    );
    assert!(curl(&[&url]).contains("\"record_not_found\""));
    // For all it knows they have gone on without it.
    cluster.nodes[1..]
        .iter()
        .for_each(|node| node.signal(Signal::STOP));
    let answer = curl(&[&url]);
    assert!(answer.contains("\"no_leader\""), "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn c4_a_trim_waits_for_the_follower_that_leads_next() {
    let mut cluster = in_order().await;
    let [leader, next, _] = &mut cluster.nodes[..] else {
        panic!("three nodes");
    };
    publish(leader, "deleted", Acks::All).await;
    next.signal(Signal::STOP);
    let (client, trimming) = (leader.client(), leader.client());
    let trim = tokio::spawn(async move { trimming.trim(&orders(), Partition(0), Offset(1)).await });
    wait_until("the leader's trim", || async {
        partition(&client).await.log_start == 1
    })
    .await;
    let has_responded = trim.is_finished();
    let is_in_sync = partition(&client).await.isr.len() == 3;
    assert!(!(has_responded && is_in_sync));
    next.signal(Signal::CONT);
    trim.await.unwrap().unwrap();
    let former = partition(&client).await.leader;
    leader.kill();

    let client = next.client();
    let led = wait_for("a new leader", || async {
        let found = client
            .partitions(&orders())
            .await
            .ok()?
            .partitions
            .remove(0);
        (found.leader.is_some() && found.leader != former && found.log_end == 1).then_some(found)
    })
    .await;
    assert_eq!(led.log_start, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn c4_a_replica_that_moves_keeps_a_trim_in_the_middle_of_a_batch() {
    let cluster = Cluster::start_with(&[]).await;
    let client = cluster.nodes[0].client();
    let two_copies = TopicPatch {
        partitions: Some(1),
        replication_factor: Some(2),
        ..TopicPatch::default()
    };
    client.create_topic(&orders(), &two_copies).await.unwrap();
    cluster.in_sync("orders", 2).await;
    let (topic, options) = (orders(), ProduceOptions::default());
    let batch = serde_json::json!({ "records": vec![serde_json::json!({ "value": 0 }); 10] });
    let written = client.produce_json(&topic, batch.to_string().into(), &options);
    written.await.unwrap();

    for start in 1..8 {
        let trimmed = client.trim(&topic, Partition(0), Offset(start));
        trimmed.await.unwrap();
        // The node without a replica replaces the leader.
        let before = partition(&client).await;
        let names = cluster.nodes.iter().map(|node| node.storage().file_name());
        let mut names: Vec<_> = names.map(|name| name.unwrap().to_str().unwrap()).collect();
        names.retain(|name| before.leader.as_deref() != Some(name));
        names.sort_by_key(|name| before.replicas.iter().any(|it| it == name));
        let target: Vec<_> = names.iter().map(|name| name.parse().unwrap()).collect();
        let moved = client.reassign(&topic, Partition(0), &target);
        moved.await.unwrap();
        let moved = wait_for("the move", || async {
            let found = partition(&client).await;
            let is_led = found.leader.is_some() && found.log_end == 10;
            (is_led && found.replicas == names).then_some(found)
        })
        .await;
        assert_eq!(moved.log_start, start);
    }
}

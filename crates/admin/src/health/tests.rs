//! The findings for various cluster states.

use Severity::{Critical, Notice, Warning};
use uuid::Uuid;

use super::*;
use crate::load::Load;
use crate::report::{MetadataReport, NodeReport};
use crate::{Copying, PartitionCounts, ReplicaMove};
use pilgrimage_core::types::{Incarnation, LeaderEpoch, Offset, Partition, Replica, Timestamp};
use pilgrimage_metadata::NodeEntry;
use pilgrimage_node::replica::{DamageState, DamagedRange};

/// The findings without their kinds.
fn findings(status: &ClusterStatus, ailing: &[Ailing]) -> Vec<Finding> {
    let all = super::findings(status, ailing);
    of_kind(FindingKind::Unknown, all).collect()
}

const NAMES: [&str; 4] = ["one", "two", "three", "four"];

/// Nodes 1 to `n`, all well, all voters; 1 is the controller and the one that was asked.
fn cluster(n: u32) -> ClusterStatus {
    ClusterStatus {
        cluster_id: Uuid::nil(),
        node: NodeId(1),
        controller: Some(NodeId(1)),
        term: 5,
        applied: 100,
        nodes: (1..=n).map(|id| node(id, n)).collect(),
        partitions: PartitionCounts::default(),
        moves: Vec::new(),
        findings: Vec::new(),
    }
}

fn node(id: u32, of: u32) -> NodeDescription {
    let name = NAMES[id as usize - 1];
    NodeDescription {
        entry: Arc::new(NodeEntry {
            id: NodeId(id),
            name: name.parse().unwrap(),
            disk: Uuid::nil(),
            process: Uuid::nil(),
            incarnation: Incarnation(u64::from(id)),
            status: NodeStatus::Active,
            draining: false,
            successor: None,
            written_off: false,
            http: format!("http://{name}:8080"),
            peer: format!("{name}:9080"),
            rack: None,
            registered_at: Timestamp(0),
            last_clean: true,
        }),
        name: name.into(),
        voter: true,
        heard: true,
        silent_ms: Some(100),
        leads: 3,
        replicas: 9,
        in_sync: 9,
        under_replicated: 0,
        report: Some(NodeReport {
            version: "1.0.0".into(),
            uptime_ms: 60_000,
            load: Load::default(),
            memory: 1,
            bytes: 1,
            disk_free: 1,
            disk_total: 1,
            can_write: true,
            problems: Vec::new(),
            hears: (1..=of).map(NodeId).collect(),
            metadata: MetadataReport::default(),
            damage: Vec::new(),
            silent: BTreeMap::new(),
        }),
    }
}

impl ClusterStatus {
    fn entry(&mut self, id: usize) -> &mut NodeEntry {
        Arc::make_mut(&mut self.nodes[id - 1].entry)
    }

    /// The node is taken for dead and answers nothing.
    fn lose(&mut self, id: usize) {
        self.entry(id).status = NodeStatus::Fenced;
        let node = &mut self.nodes[id - 1];
        node.report = None;
        node.heard = false;
        node.silent_ms = Some(12_400);
    }
}

/// A partition of `orders`: its replicas, its leader, who is in sync and who is eligible.
fn partition(
    number: u32,
    replicas: &[u32],
    leader: Option<u32>,
    isr: &[u32],
    elr: &[u32],
) -> Ailing {
    let set = |nodes: &[u32]| nodes.iter().copied().map(NodeId).collect();
    let replica = |node: &u32| Replica {
        node: NodeId(*node),
        generation: 1,
    };
    Ailing {
        is_lost: false,
        partition: TopicPartition {
            topic: "orders".parse().unwrap(),
            partition: Partition(number),
        },
        record: Arc::new(PartitionRecord {
            replicas: replicas.iter().map(replica).collect(),
            leader: leader.map(NodeId),
            leader_epoch: LeaderEpoch(1),
            isr: set(isr),
            elr: set(elr),
            ..PartitionRecord::default()
        }),
        min_insync: 2,
        replication_factor: 3,
        auto_replication: false,
    }
}

fn finding(severity: Severity, text: &str) -> Finding {
    super::finding(severity, text.into())
}

impl Finding {
    fn hint(self, hint: &str) -> Self {
        let hint = Some(hint.into());
        Self { hint, ..self }
    }

    fn of_node(self, node: &str) -> Self {
        let node = Some(node.into());
        Self { node, ..self }
    }

    fn of_orders(self) -> Self {
        let topic = Some("orders".parse().unwrap());
        Self { topic, ..self }
    }
}

#[test]
fn of_a_cluster_that_is_well_nothing_is_said() {
    assert_eq!(findings(&cluster(3), &[]), []);
    assert_eq!(findings(&cluster(1), &[]), []);
}

#[test]
fn metadata_that_has_lost_its_majority_cannot_change_whoever_still_thinks_to_lead_it() {
    let mut status = cluster(3);
    status.lose(2);
    status.lose(3);
    let lost = finding(
        Critical,
        "2 of the 3 voters on the metadata do not respond (two and three): topics, leaders and nodes \
         cannot change",
    )
    .hint(
        "a quorum needs 2 of them; start two or three again. If a majority is permanently lost: pilgrimage cluster \
         recover --help",
    );
    assert_eq!(findings(&status, &[]).first(), Some(&lost));
}

#[test]
fn a_node_that_decides_alone_for_others_is_named() {
    let mut status = cluster(2);
    status.nodes[1].voter = false;
    let alone = "node one is the only voter: without it, topics and leaders cannot change";
    let alone = finding(Notice, alone)
        .of_node("one")
        .hint("a cluster of three or more nodes tolerates the loss of one voter");
    assert_eq!(findings(&status, &[]), [alone]);
}

#[test]
fn a_node_that_is_gone_is_named_with_its_silence_and_what_is_missing() {
    let mut status = cluster(3);
    status.lose(2);
    let ailing: Vec<_> = (0..14)
        .map(|n| partition(n, &[1, 2, 3], Some(1), &[1, 3], &[]))
        .collect();
    let gone = finding(
        Warning,
        "node two has not responded for 12 s; 14 partitions are missing a replica",
    );
    let votes = finding(
        Warning,
        "1 of the 3 voters on the metadata does not respond (two): if one more fails, topics and \
         leaders cannot change",
    );
    assert_eq!(
        findings(&status, &ailing),
        [
            votes,
            gone.of_node("two")
                .hint("start it again; if it will not come back: pilgrimage node replace two"),
        ]
    );
}

#[test]
fn a_partition_without_a_leader_names_who_has_what_is_missing() {
    let mut status = cluster(3);
    status.nodes.iter_mut().for_each(|node| node.voter = false);
    status.lose(3);
    let ailing = [
        partition(3, &[1, 2, 3], None, &[], &[3]),
        partition(5, &[1, 3, 2], None, &[], &[3]),
        partition(6, &[2, 1], None, &[], &[]),
    ];
    let expected = [
        finding(
            Critical,
            "partition orders/6 has no leader, and no replica is known to have every record",
        )
        .of_orders()
        .hint(
            "to elect a replica and lose the records that it lacks: \
             pilgrimage cluster lead orders 6 two --unclean",
        ),
        finding(
            Critical,
            "partitions orders/3 and orders/5 have no leader: the only complete replica is on node three",
        )
        .of_orders()
        .of_node("three")
        .hint(
            "start three again; if its disk is lost, accept the loss of the records that only it has: \
             pilgrimage cluster lead orders 3 one --unclean",
        ),
    ];
    let found = findings(&status, &ailing);
    let critical: Vec<_> = found
        .into_iter()
        .filter(|finding| finding.severity == Critical)
        .collect();
    assert_eq!(critical, expected);
}

#[test]
fn with_too_few_in_sync_it_is_said_that_writes_are_refused() {
    let status = cluster(3);
    let ailing: Vec<_> = (0..7)
        .map(|n| partition(n, &[1, 2, 3], Some(1), &[1], &[]))
        .collect();
    let under = finding(
        Critical,
        "partitions orders/0, orders/1, orders/2, orders/3 and 3 more have fewer in-sync replicas than their \
         topics require: acks=all is refused",
    );
    let behind = |node: &str| {
        let text = format!("node {node} is active, and 7 of its replicas are not in sync yet");
        finding(Warning, &text).of_node(node)
    };
    assert_eq!(
        findings(&status, &ailing),
        [
            under
                .of_orders()
                .hint("start the nodes that are down, or lower min_insync_replicas of the topic"),
            behind("two"),
            behind("three"),
        ]
    );
}

#[test]
fn metadata_that_nobody_leads_comes_first() {
    let mut status = cluster(3);
    status.controller = None;
    for node in &mut status.nodes[1..] {
        node.report = None;
    }
    let silent = |node: &str| {
        let text = format!("node {node} did not respond to node one in time");
        finding(Warning, &text).of_node(node)
    };
    assert_eq!(
        findings(&status, &[]),
        [
            finding(
                Critical,
                "there is no controller: topics, leaders and nodes cannot change"
            )
            .hint(
                "a quorum needs 2 of the 3 voters (one, two and three); start those that are down. If a majority \
                 is permanently lost: pilgrimage cluster recover --help"
            ),
            silent("two"),
            silent("three"),
        ]
    );
}

#[test]
fn recovery_is_not_advised_while_a_quorum_responds() {
    let mut status = cluster(3);
    status.controller = None;
    let hint = findings(&status, &[]).remove(0).hint.unwrap();
    assert!(hint.starts_with("a quorum of the voters responds") && !hint.contains("recover"));
}

#[test]
fn gossip_that_does_not_arrive_is_said_of_who_is_not_heard() {
    let mut status = cluster(3);
    for node in &mut status.nodes[..2] {
        let report = node.report.as_mut().unwrap();
        report.hears.remove(&NodeId(3));
    }
    assert_eq!(
        findings(&status, &[]),
        [finding(
            Warning,
            "gossip of node three does not reach one and two: an address change may be noticed late"
        )
        .of_node("three")
        .hint("allow UDP traffic between them and three:9080")]
    );
}

#[test]
fn a_disk_that_fills_up_is_told_before_records_are_refused() {
    let mut status = cluster(1);
    let report = status.nodes[0].report.as_mut().unwrap();
    (report.disk_total, report.disk_free) = (1 << 40, 4 << 30);
    assert_eq!(findings(&status, &[]), []);
    let report = status.nodes[0].report.as_mut().unwrap();
    report.disk_free -= 1;
    let text =
        "the disk of node one is filling up: 4095 MiB are free, and records are refused below 2048";
    let hint = "give topics a shorter retention, or the node a larger disk";
    let expected = finding(Warning, text).of_node("one").hint(hint);
    assert_eq!(findings(&status, &[]), [expected]);
}

#[test]
fn what_nodes_say_of_themselves_is_passed_on() {
    let mut status = cluster(2);
    let report = status.nodes[1].report.as_mut().unwrap();
    report.problems = vec!["the disk is nearly full (5 bytes free): records are refused".into()];
    report.version = "1.1.0".into();
    assert_eq!(
        findings(&status, &[]),
        [
            finding(
                Warning,
                "node two: the disk is nearly full (5 bytes free): records are refused"
            )
            .of_node("two"),
            finding(
                Notice,
                "the nodes run different versions: 1.0.0 on one; 1.1.0 on two"
            ),
        ]
    );
}

#[test]
fn a_node_that_leaves_tells_how_much_is_left_and_what_comes_next() {
    let drained = |change: fn(&mut NodeDescription), ailing: &[Ailing]| {
        let mut status = cluster(4);
        status.entry(2).status = NodeStatus::Draining;
        status.entry(2).draining = true;
        change(&mut status.nodes[1]);
        findings(&status, ailing)
    };
    let two = |severity, text| [finding(severity, text).of_node("two")];
    assert_eq!(
        drained(|node| node.replicas = 1, &[]),
        two(Notice, "node two is draining: 1 replica left")
    );
    let held = [partition(1, &[1, 2, 3], Some(1), &[1, 2, 3], &[])];
    assert_eq!(
        drained(|_| {}, &held),
        two(Notice, "node two is draining: 9 replicas left")
    );
    assert_eq!(
        drained(|node| node.replicas = 0, &[]),
        two(Notice, "node two is drained")
            .map(|f| f.hint("stop it, then remove it: pilgrimage node remove two"))
    );
    let demanded = Ailing {
        min_insync: 4,
        replication_factor: 4,
        ..partition(1, &[1, 2, 3, 4], Some(1), &[1, 2, 3, 4], &[])
    };
    assert_eq!(
        drained(|_| {}, &[demanded]),
        two(
            Warning,
            "node two cannot move 1 replica: every other active node already has one"
        )
        .map(|f| f.hint(
            "add a node, lower the min_insync_replicas of their topics, or keep this one: \
             pilgrimage node undrain two"
        ))
    );
}

#[test]
fn a_dead_node_that_is_replaced_is_told_to_whom_its_copies_go() {
    let mut status = cluster(4);
    status.nodes.iter_mut().for_each(|node| node.voter = false);
    status.lose(2);
    status.entry(2).draining = true;
    status.entry(2).successor = Some(Successor::Node(NodeId(4)));
    let ailing = partition(0, &[1, 2, 3], Some(1), &[1, 3], &[]);
    assert_eq!(
        findings(&status, std::slice::from_ref(&ailing)),
        [finding(
            Warning,
            "node two has not responded for 12 s; one partition is missing a replica; \
             its replicas are being recreated on node four"
        )
        .of_node("two")]
    );
    // With nobody else left to take them, nothing else is promised.
    status.entry(2).successor = Some(Successor::Any);
    status.entry(4).draining = true;
    let found = findings(&status, std::slice::from_ref(&ailing));
    let nowhere = "node two has not responded for 12 s; one partition is missing a replica; 1 of its \
                   replicas is not recreated: every other active node already has one";
    assert_eq!(found[0].text, nowhere);
    status.entry(4).draining = false;
    status.nodes[1].replicas = 0;
    assert_eq!(
        findings(&status, &[]),
        [finding(Notice, "node two is offline, and is about to be removed").of_node("two")]
    );
    status.entry(2).draining = false;
    status.entry(2).successor = None;
    assert_eq!(
        findings(&status, &[]),
        [
            finding(Notice, "node two is offline, and holds no replicas")
                .of_node("two")
                .hint("start it again, or remove it: pilgrimage node remove two")
        ]
    );
}

#[test]
fn copies_that_are_being_made_are_not_missing() {
    let mut status = cluster(4);
    let mut moving = partition(0, &[4, 1, 2, 3], Some(1), &[1, 2, 3], &[]);
    let record = Arc::make_mut(&mut moving.record);
    record.adding = [NodeId(4)].into();
    record.removing = [NodeId(3)].into();
    status.moves.push(ReplicaMove {
        partition: moving.partition.clone(),
        record: moving.record.clone(),
        copies: vec![Copying {
            node: NodeId(4),
            in_sync: false,
            records: Some((1, 2)),
            bytes: 3,
        }],
    });
    assert_eq!(findings(&status, &[moving]), []);
}

#[test]
fn partitions_that_get_more_copies_than_they_had_are_a_notice() {
    let mut growing = partition(0, &[1, 2, 3], Some(1), &[1, 2], &[]);
    Arc::make_mut(&mut growing.record).adding = [NodeId(3)].into();
    let finding = |text| finding(Notice, text).of_orders();
    assert_eq!(
        findings(&cluster(3), std::slice::from_ref(&growing)),
        [finding("partition orders/0 gets another replica")]
    );
    // Once the copy is complete, nothing is left to say.
    Arc::make_mut(&mut growing.record).isr.insert(NodeId(3));
    assert_eq!(findings(&cluster(3), &[growing]), []);
}

#[test]
fn a_topic_that_wants_more_copies_than_there_are_nodes_is_a_notice() {
    let mut lone = partition(0, &[1], Some(1), &[1], &[]);
    lone.min_insync = 1;
    assert_eq!(
        findings(&cluster(1), &[lone]),
        [finding(
            Notice,
            "partition orders/0 has fewer replicas than its topic requests; one node is active"
        )
        .of_orders()]
    );
    // What goes on only as long as nothing happens is worth more than a notice.
    let edge = partition(0, &[1, 2], Some(1), &[1, 2], &[]);
    let text = "partition orders/0 has only as many replicas as must be in sync: without one of its nodes \
                acks=all is refused";
    let edge_is = finding(Warning, text)
        .of_orders()
        .hint("start another node, or lower min_insync_replicas of the topic");
    assert_eq!(findings(&cluster(3), &[edge]), [edge_is]);
    // Nobody has asked for copies of what the system keeps for itself.
    let mut own = partition(0, &[1], Some(1), &[1], &[]);
    own.min_insync = 1;
    own.partition.topic = "__groups".parse().unwrap();
    assert_eq!(findings(&cluster(1), &[own]), []);
}

#[test]
fn spans_are_told_in_the_unit_that_people_would_use() {
    let told: Vec<String> = [
        0,
        1_999,
        119_999,
        120_000,
        7_199_999,
        7_200_000,
        172_800_000,
    ]
    .map(span)
    .into();
    assert_eq!(
        told,
        ["0 s", "1 s", "119 s", "2 min", "119 min", "2 h", "2 d"]
    );
}

#[test]
fn damaged_records_are_named_with_what_can_be_done() {
    let range = |start, end, state| DamagedRange {
        unheard: Default::default(),
        partition: TopicPartition {
            topic: "orders".parse().unwrap(),
            partition: Partition(2),
        },
        offsets: Offset(start)..Offset(end),
        bytes: 100,
        found_at: Timestamp(0),
        state,
    };
    let mut status = cluster(2);
    let damage = [
        vec![
            range(10, 13, DamageState::Lost),
            range(20, 21, DamageState::Damaged),
            range(30, 32, DamageState::Differs(NodeId(2))),
        ],
        vec![
            range(10, 13, DamageState::Lost),
            range(40, 41, DamageState::Repaired),
            range(50, 50, DamageState::CutOff),
        ],
    ];
    for (node, damage) in status.nodes.iter_mut().zip(damage) {
        node.report.as_mut().unwrap().damage = damage;
    }
    let texts: Vec<_> = findings(&status, &[])
        .into_iter()
        .map(|finding| (finding.severity, finding.text, finding.node))
        .collect();
    let one = Some("one".to_owned());
    let expected = [
        (
            Severity::Critical,
            "a range of records is corrupt on every replica: orders/2 at offsets 10 to 12",
            None,
        ),
        (
            Severity::Critical,
            "node two has diverged from its leader one: orders/2 at offsets 30 to 31",
            one.clone(),
        ),
        (
            Severity::Warning,
            "node one cannot read orders/2 at offset 20, and waits for another replica",
            one,
        ),
        (
            Severity::Notice,
            "1 range of records on the disk of node two was corrupt, and was fetched again",
            Some("two".to_owned()),
        ),
    ];
    assert_eq!(
        texts,
        expected.map(|(how, text, node)| (how, text.to_owned(), node))
    );
}

/// Nodes in the racks of these letters, or in none for `-`.
fn in_racks(racks: &str, voters: &[usize]) -> ClusterStatus {
    let mut status = cluster(racks.len() as u32);
    for (id, rack) in (1..).zip(racks.chars()) {
        status.entry(id).rack = (rack != '-').then(|| rack.to_string());
        status.nodes[id - 1].voter = voters.contains(&id);
    }
    status
}

#[test]
fn a_rack_that_the_quorum_needs_is_named() {
    let found = |status: &ClusterStatus| racks::Racks::of(&status.nodes)?.quorum();
    let stops = |severity, racks: &str| {
        let rest = "would stop the cluster: no majority of the 3 voters would be left";
        finding(severity, &format!("the loss of rack {racks} {rest}"))
    };
    let moves = "votes move by themselves once three racks have active nodes";
    assert_eq!(
        found(&in_racks("aabc", &[1, 2, 3])),
        Some(stops(Warning, "a").hint(moves))
    );
    assert_eq!(
        found(&in_racks("abb", &[1, 2, 3])),
        Some(stops(Notice, "b").hint("start a node in a third rack"))
    );
    for racks in ["abca", "aaa", "---", "ab-"] {
        assert_eq!(found(&in_racks(racks, &[1, 2, 3])), None, "{racks}");
    }
    let mut status = in_racks("abc", &[1, 2, 3]);
    status.lose(3);
    assert_eq!(found(&status), Some(stops(Warning, "a or b").hint(moves)));
    status.lose(2);
    assert_eq!(found(&status), None);
}

#[test]
fn a_partition_depends_on_a_rack_until_its_new_replica_is_in_sync() {
    let status = in_racks("aabc", &[1, 3, 4]);
    let found = |it: &Ailing| {
        let all = [(it.partition.clone(), &*it.record, it.min_insync)];
        let racks = racks::Racks::of(&status.nodes)?;
        Some(racks.partitions(all.into_iter())?.text)
    };
    let mut moving = partition(0, &[1, 2, 3, 4], Some(1), &[1, 2, 3], &[]);
    Arc::make_mut(&mut moving.record).adding = [NodeId(4)].into();
    let text = format!(
        "the loss of rack a would stop writes to partition {}: too few replicas would be left",
        moving.partition
    );
    assert_eq!(found(&moving), Some(text));
    Arc::make_mut(&mut moving.record).isr = (1..=4).map(NodeId).collect();
    assert_eq!(found(&moving), None);
}

//! What commands do to replicas that move, nodes that go, and topics that are deleted.

use super::*;

#[test]
fn replicas_move_once_those_that_come_are_in_sync_g1() {
    let mut cluster = Cluster::of(3);
    cluster.topic(1, 2, 1);
    let record = cluster.record(1);
    let [from, stays] = [0, 1].map(|n| record.replicas[n].node.0);
    let to = (1..=3).find(|n| ![from, stays].contains(n)).unwrap();
    assert_eq!(
        cluster.reassign(1, &[]),
        Err(Rejected::Reassign(ReassignRefused::InvalidTarget))
    );
    assert_eq!(
        cluster.reassign(1, &[9]),
        Err(Rejected::NodeNotFound { id: NodeId(9) })
    );
    let many: Vec<u32> = (0..8).collect();
    assert_eq!(
        cluster.reassign(1, &many),
        Err(Rejected::TooManyReplicas { max: 7 })
    );
    cluster.reassign(1, &[to, stays]).unwrap();
    let generation = cluster.state.view.applied;
    let moving = cluster.record(1);
    assert_eq!(
        (&moving.adding, &moving.removing),
        (&set(&[to]), &set(&[from]))
    );
    assert_eq!(moving.leader, record.leader, "who goes leads until the end");
    let cancel = Command::CancelReassign {
        topic: id(1),
        partition: Partition(0),
        partition_epoch: moving.partition_epoch,
    };
    cluster.done(cancel);
    let nodes = |record: &PartitionRecord| {
        record
            .replicas
            .iter()
            .map(|r| r.node)
            .collect::<BTreeSet<_>>()
    };
    assert_eq!(nodes(&cluster.record(1)), set(&[from, stays]));

    cluster.reassign(1, &[to, stays]).unwrap();
    let expand = cluster.wish(1, &[1, 2, 3]);
    cluster.alter(1, expand);
    let moved = cluster.record(1);
    assert_eq!(
        (nodes(&moved), &moved.isr),
        (set(&[to, stays]), &set(&[to, stays]))
    );
    assert!(moved.adding.is_empty() && moved.removing.is_empty());
    assert_eq!(moved.leader, Some(NodeId(to)), "the first is preferred");
    assert!(
        generation < moved.replica(NodeId(to)).unwrap().generation,
        "another copy"
    );
}

#[test]
fn a_node_is_removed_once_it_is_stopped_and_holds_nothing() {
    let mut cluster = Cluster::of(2);
    cluster.topic(1, 2, 1);
    let remove = |n: u32| Command::RemoveNode { id: NodeId(n) };
    let holds = Rejected::NodeHoldsReplicas {
        id: NodeId(2),
        replicas: 1,
    };
    assert_eq!(cluster.apply(&remove(2)), Err(holds));
    cluster.topic(2, 2, 1);
    cluster.done(delete("t2", 2));
    cluster.reassign(1, &[1]).unwrap();
    assert_eq!(
        cluster.apply(&remove(2)),
        Err(Rejected::NodeAtWork { id: NodeId(2) })
    );
    cluster.fence(2);
    cluster.done(remove(2));
    assert_eq!(
        cluster.apply(&remove(2)),
        Err(Rejected::NodeNotFound { id: NodeId(2) })
    );
    let holders = |cluster: &Cluster| {
        let deleted = cluster.state.view.deleted();
        deleted
            .map(|deleted| deleted.holders.clone())
            .collect::<Vec<_>>()
    };
    assert_eq!(holders(&cluster), [set(&[1])], "nobody waits for it");
    cluster.done(finish_delete(2));
    assert_eq!(holders(&cluster), []);
}

#[test]
fn a_replaced_node_drains_for_its_successor_until_that_is_taken_back() {
    let mut cluster = Cluster::of(3);
    let replace = |id: u32, by: Option<u32>| Command::ReplaceNode {
        id: NodeId(id),
        by: by.map(NodeId),
    };
    assert_eq!(
        cluster.apply(&replace(2, Some(2))),
        Err(Rejected::ReplacesItself { id: NodeId(2) })
    );
    assert_eq!(
        cluster.apply(&replace(2, Some(9))),
        Err(Rejected::NodeNotFound { id: NodeId(9) })
    );
    cluster.fence(3);
    assert_eq!(
        cluster.apply(&replace(2, Some(3))),
        Err(Rejected::NodeNotActive {
            id: NodeId(3),
            status: NodeStatus::Fenced
        })
    );
    let leaving = |cluster: &Cluster, n: u32| {
        let node = cluster.state.view.node(NodeId(n)).unwrap();
        (node.status, node.draining, node.successor)
    };
    cluster.done(replace(3, Some(1)));
    let to_one = Some(Successor::Node(NodeId(1)));
    assert_eq!(leaving(&cluster, 3), (NodeStatus::Fenced, true, to_one));
    // What it shall do outlasts its restarts, and further words that it shall leave.
    cluster.start(3, 30);
    cluster.done(Command::DrainNode { id: NodeId(3) });
    assert_eq!(leaving(&cluster, 3), (NodeStatus::Draining, true, to_one));
    cluster.done(Command::UndrainNode { id: NodeId(3) });
    assert_eq!(leaving(&cluster, 3), (NodeStatus::Active, false, None));
    cluster.done(replace(2, None));
    let anyone = Some(Successor::Any);
    assert_eq!(leaving(&cluster, 2), (NodeStatus::Draining, true, anyone));
}

#[test]
fn a_deleted_topic_is_forgotten_when_every_holder_has_reported() {
    let mut cluster = Cluster::of(3);
    cluster.topic(1, 2, 1);
    let holders: Vec<NodeId> = cluster.record(1).isr.iter().copied().collect();
    cluster.done(delete("t1", 1));
    let finish = |node| Command::FinishDelete { id: id(1), node };
    cluster.done(finish(holders[0]));
    cluster.done(finish(holders[0]));
    assert_eq!(cluster.state.view.deleted().len(), 1);
    cluster.done(finish(holders[1]));
    assert_eq!(cluster.state.view.deleted().len(), 0);
    assert_eq!(
        cluster.apply(&finish(holders[1])),
        Err(Rejected::TopicNotFound)
    );
}

#[test]
fn an_unclean_leader_is_chosen_by_word_alone_and_remembered_e3() {
    let mut cluster = Cluster::of(2);
    cluster.topic(1, 2, 2);
    let elect = |cluster: &Cluster, n| Command::ElectUnclean {
        topic: id(1),
        partition: Partition(0),
        leader: NodeId(n),
        end: (LeaderEpoch(1), Offset(5)),
        partition_epoch: cluster.record(1).partition_epoch,
    };
    for (group, offset) in [("behind", 4), ("ahead", 9)] {
        cluster.done(Command::SetPosition {
            broker: "b".parse().unwrap(),
            group: group.into(),
            topic_id: id(1),
            partition: Partition(0),
            offset: Offset(offset),
            before: None,
            at: Timestamp(1),
        });
    }
    let leader = cluster.record(1).leader.unwrap();
    let command = elect(&cluster, 1);
    assert_eq!(cluster.apply(&command), Err(Rejected::HasLeader { leader }));
    cluster.fence(1);
    cluster.fence(2);
    let mut lossy = registration(1, 9);
    lossy.loss = Loss::All;
    cluster.start_as(lossy);
    assert_eq!(cluster.record(1).leader, None);
    let command = elect(&cluster, 2);
    let status = NodeStatus::Fenced;
    assert_eq!(
        cluster.apply(&command),
        Err(Rejected::NodeNotActive {
            id: NodeId(2),
            status
        })
    );
    cluster.start(3, 3);
    let command = elect(&cluster, 3);
    assert_eq!(
        cluster.apply(&command),
        Err(Rejected::NoReplica { id: NodeId(3) })
    );
    let command = elect(&cluster, 1);
    cluster.done(command);
    let record = cluster.record(1);
    assert_eq!(
        gist(&record),
        (Some(1), record.leader_epoch.0, set(&[1]), set(&[]))
    );
    assert_eq!(record.unclean_epochs, [record.leader_epoch]);
    // Nobody passes over what comes in the place of the records that are lost.
    let broker = "b".parse().unwrap();
    let at = |group| cluster.state.positions(&broker, group, id(1));
    assert_eq!(at("behind"), [(Partition(0), Offset(4))]);
    assert_eq!(at("ahead"), [(Partition(0), Offset(5))]);
}

#[test]
fn answers_travel_to_the_node_that_asked() {
    let mut cluster = Cluster::of(3);
    cluster.topic(1, 3, 2);
    let wish = cluster.wish(1, &[1, 2, 3]);
    for command in history().into_iter().chain([
        register(4, 9),
        Command::AlterPartition {
            topic: id(1),
            partition: Partition(0),
            alter: wish,
        },
        Command::DrainNode { id: NodeId(9) },
    ]) {
        let answer = cluster.apply(&command);
        let text = serde_json::to_string(&answer).unwrap();
        let read: Result<Applied, Rejected> = serde_json::from_str(&text).unwrap();
        assert_eq!(read, answer);
    }
}

#[test]
fn the_named_heir_leads_if_it_is_in_sync_also_when_the_leader_is_back_before_it_was_missed_e1() {
    for (is_back, is_in_sync) in [(false, true), (true, true), (false, false), (true, false)] {
        let mut cluster = Cluster::of(3);
        cluster.topic(1, 3, 1);
        let [leader, next, last] = [0, 1, 2].map(|n| cluster.record(1).replicas[n].node.0);
        if !is_in_sync {
            cluster.alter(1, cluster.wish(1, &[leader, next]));
        }
        let heirs = vec![(id(1), Partition(0), NodeId(last))];
        if is_back {
            let again = registration(leader, 77);
            cluster.start_as(Registration { heirs, ..again });
        } else {
            cluster.fence_for(leader, heirs);
        }
        let expected = match is_in_sync {
            true => (Some(last), 2, set(&[next, last]), set(&[])),
            false => (Some(next), 2, set(&[next]), set(&[])),
        };
        assert_eq!(gist(&cluster.record(1)), expected);
    }
}

#[test]
fn a_copy_is_lost_only_if_its_node_was_away_when_it_was_replaced_and_has_not_been_back_s6() {
    let mut cluster = Cluster::of(2);
    cluster.topic(1, 1, 1);
    let node = cluster.record(1).leader.unwrap();
    let replace = Command::ReplaceNode { id: node, by: None };
    let is_lost = |cluster: &Cluster| cluster.state.view.has_lost(id(1), &cluster.record(1));
    cluster.done(replace.clone());
    cluster.fence(node.0);
    assert!(
        !is_lost(&cluster),
        "it restarts while it gives everything away"
    );
    cluster.done(replace);
    assert!(is_lost(&cluster));
    cluster.unfence(node.0);
    cluster.fence(node.0);
    assert!(!is_lost(&cluster), "it has been back");
}

#[test]
fn a_partition_is_not_lost_while_its_policy_is_going_to_choose_a_leader_s6_e3() {
    use pilgrimage_core::types::UncleanElection::{Aggressive, Balanced, Manual};
    for (unclean_election, expected) in [(Manual, true), (Balanced, true), (Aggressive, false)] {
        let mut cluster = Cluster::of(2);
        let settings = TopicSettings {
            replication_factor: 2,
            min_insync_replicas: 1,
            unclean_election,
            ..TopicSettings::default()
        };
        cluster.topic_with(1, settings);
        let leader = cluster.record(1).leader.unwrap();
        cluster.alter(1, cluster.wish(1, &[leader.0]));
        cluster.fence(leader.0);
        cluster.done(Command::ReplaceNode {
            id: leader,
            by: None,
        });
        let is_lost = cluster.state.view.has_lost(id(1), &cluster.record(1));
        assert_eq!(is_lost, expected, "{unclean_election:?}");
    }
}

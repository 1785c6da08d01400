//! The choice of voters: examples, every small cluster in three racks, and seeded histories.

use NodeStatus::{Active, Draining, Fenced};
use uuid::Uuid;

use super::*;
use pilgrimage_core::types::{Incarnation, Timestamp};

/// A node in the rack of this letter, or in none for `-`.
fn node(number: u32, rack: char, status: NodeStatus) -> NodeEntry {
    NodeEntry {
        id: NodeId(number),
        name: format!("n{number}").parse().unwrap(),
        disk: Uuid::nil(),
        process: Uuid::nil(),
        incarnation: Incarnation(1),
        status,
        draining: status == Draining,
        successor: None,
        written_off: false,
        http: "http://there".into(),
        peer: "there".into(),
        rack: (rack != '-').then(|| rack.to_string()),
        registered_at: Timestamp(0),
        last_clean: true,
    }
}

struct Cluster {
    nodes: Vec<NodeEntry>,
    voters: BTreeSet<NodeId>,
    leader: NodeId,
    /// Nodes whose metadata is far behind.
    behind: BTreeSet<NodeId>,
}

impl Cluster {
    /// Active nodes 1, 2, ... in these racks. The first voter leads.
    fn new(racks: &str, voters: &[u32]) -> Self {
        let nodes = (1..).zip(racks.chars());
        Self {
            nodes: nodes.map(|(id, rack)| node(id, rack, Active)).collect(),
            voters: voters.iter().copied().map(NodeId).collect(),
            leader: NodeId(voters[0]),
            behind: BTreeSet::new(),
        }
    }

    fn set(&mut self, number: usize, status: NodeStatus) -> &mut Self {
        let node = &mut self.nodes[number - 1];
        (node.status, node.draining) = (status, status == Draining);
        self
    }

    fn entry(&self, id: NodeId) -> &NodeEntry {
        self.nodes.iter().find(|node| node.id == id).unwrap()
    }

    /// Whether a majority of the voters is live, and not in the rack `lost`.
    fn has_quorum(&self, lost: Option<&str>) -> bool {
        let voters = self.voters.iter().map(|id| self.entry(*id));
        let left = voters.filter(|node| node.status.is_live() && Some(node.place()) != lost);
        self.voters.len() / 2 < left.count()
    }

    fn survives_any_rack(&self) -> bool {
        let mut racks = self.nodes.iter().map(NodeEntry::place);
        racks.all(|rack| self.has_quorum(Some(rack)))
    }

    /// Carries out changes until there is none, checks each, and returns the voters after each.
    fn settle(&mut self) -> Vec<Vec<u32>> {
        let view = View::with_nodes(self.nodes.iter().cloned());
        let all: BTreeSet<NodeId> = self.nodes.iter().map(|node| node.id).collect();
        let lag = |id: &NodeId| (*id, Some(1_000 * u64::from(self.behind.contains(id))));
        let mut raft = RaftStatus {
            lag: all.iter().map(lag).collect(),
            ..RaftStatus::default()
        };
        let mut steps = Vec::new();
        for _ in 0..5 {
            (raft.node, raft.voters) = (self.leader, self.voters.clone());
            raft.learners = &all - &self.voters;
            match change(&view, &raft) {
                None => return steps,
                Some(Change::HandOver(successor)) => self.leader = successor,
                Some(Change::Voters(next)) => {
                    for id in &next - &self.voters {
                        assert!(self.entry(id).status == Active && !self.behind.contains(&id));
                    }
                    steps.push(next.iter().map(|id| id.0).collect());
                    self.voters = next;
                    assert!(self.has_quorum(None), "{steps:?}");
                }
                Some(other) => panic!("{other:?}"),
            }
            assert!(self.voters.contains(&self.leader));
        }
        panic!("the voters do not settle: {steps:?}");
    }
}

const NONE: [[u32; 0]; 0] = [];

/// The changes in a cluster without racks.
fn steps(statuses: &[NodeStatus], voters: &[u32]) -> Vec<Vec<u32>> {
    let mut cluster = Cluster::new(&"-".repeat(statuses.len()), voters);
    for (number, status) in (1..).zip(statuses) {
        cluster.set(number, *status);
    }
    cluster.settle()
}

#[test]
fn a_draining_controller_takes_no_vote_with_it() {
    assert_eq!(steps(&[Draining, Active, Active], &[1, 2, 3]), [[2]]);
    assert_eq!(steps(&[Draining, Active], &[1]), [vec![1, 2], vec![2]]);
    assert_eq!(
        steps(&[Draining, Active, Active, Active], &[1, 2, 3]),
        [[2, 3, 4]]
    );
    assert_eq!(steps(&[Draining], &[1]), NONE);
}

#[test]
fn a_voter_that_leaves_is_demoted_before_one_that_is_only_fenced() {
    assert_eq!(
        steps(&[Active, Fenced, Draining, Active], &[1, 2, 3, 4]),
        [[1, 2, 4]]
    );
}

#[test]
fn the_number_of_voters_is_odd_and_grows_only_by_active_nodes() {
    assert_eq!(steps(&[Active, Active], &[1]), NONE);
    assert_eq!(steps(&[Active; 3], &[1]), [[1, 2, 3]]);
    assert_eq!(steps(&[Active, Active, Fenced], &[1]), NONE);
    assert_eq!(steps(&[Active, Active, Fenced], &[1, 2, 3]), NONE);
    assert_eq!(steps(&[Active, Active, Draining], &[1, 2, 3]), [[1]]);
    assert_eq!(steps(&[Active, Fenced], &[1, 2]), [[1]]);
    assert_eq!(
        steps(&[Active, Active, Fenced, Active], &[1, 2, 3]),
        [[1, 2, 4]]
    );
    assert_eq!(steps(&[Active; 5], &[1, 2, 3]), [[1, 2, 3, 4, 5]]);
    let one_offline = [Active, Active, Active, Active, Fenced];
    assert_eq!(steps(&one_offline, &[1, 2, 3]), NONE);
}

#[test]
fn a_third_rack_gets_a_vote_once_its_node_has_caught_up_and_again_after_an_outage() {
    let mut cluster = Cluster::new("aabc", &[2, 1, 3]);
    cluster.behind.insert(NodeId(4));
    assert_eq!(cluster.settle(), NONE);
    cluster.behind.clear();
    assert_eq!(cluster.settle(), [[2, 3, 4]]);
    assert_eq!(cluster.set(4, Fenced).settle(), [[1, 2, 3]]);
    assert_eq!(cluster.set(4, Active).settle(), [[2, 3, 4]]);
}

#[test]
fn five_nodes_have_three_voters_only_if_that_lets_them_lose_any_rack() {
    let five = [1, 2, 3, 4, 5];
    assert_eq!(Cluster::new("aaabc", &five).settle(), [[1, 4, 5]]);
    for racks in ["aabbc", "aaabb", "aaaaa", "aaa--"] {
        assert_eq!(Cluster::new(racks, &five).settle(), NONE, "{racks}");
    }
    // The outage of a rack does not change the number.
    let mut cluster = Cluster::new("aaabc", &[1, 4, 5]);
    assert_eq!(cluster.set(5, Fenced).settle(), [[1, 2, 4]]);
    let mut cluster = Cluster::new("aabbca", &five);
    assert_eq!(cluster.set(5, Fenced).settle(), [[1, 2, 3, 4, 6]]);
}

#[test]
fn any_voters_of_up_to_seven_nodes_in_three_racks_survive_each_rack_after_one_change() {
    let sizes = (1..=5).flat_map(|a| (1..=5).flat_map(move |b| (1..=5).map(move |c| [a, b, c])));
    for [a, b, c] in sizes.filter(|sizes| sizes.iter().sum::<usize>() <= 7) {
        let racks = "a".repeat(a) + &"b".repeat(b) + &"c".repeat(c);
        let count = racks.len() as u32;
        let large_racks = [a, b, c].iter().filter(|size| 1 < **size).count();
        for set in 1..1u32 << count {
            let voters: Vec<u32> = (1..=count).filter(|n| (set >> (n - 1)) & 1 == 1).collect();
            let mut cluster = Cluster::new(&racks, &voters);
            let steps = cluster.settle();
            let case = format!("{racks}: {voters:?}, then {steps:?}");
            assert!(steps.len() <= 1 && cluster.survives_any_rack(), "{case}");
            let wanted = if 1 < large_racks { 5 } else { 3 };
            assert_eq!(cluster.voters.len(), wanted, "{case}");
            // An election moves no vote.
            for leader in cluster.voters.clone() {
                cluster.leader = leader;
                assert_eq!(cluster.settle(), NONE, "{case}");
            }
        }
    }
}

#[test]
fn the_voters_follow_nodes_that_join_fail_drain_leave_and_change_their_rack() {
    let mut checked = 0;
    for seed in 0..300u64 {
        let mut state = seed;
        let mut below = |bound: usize| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (state >> 33) as usize % bound
        };
        let mut cluster = Cluster::new("a", &[1]);
        for id in 2..60 {
            let (at, rack) = (
                below(cluster.nodes.len()),
                ['a', 'a', 'b', 'c', 'd'][below(5)],
            );
            let chosen = cluster.nodes[at].id;
            match below(8) {
                0 | 1 if cluster.nodes.len() < 9 => cluster.nodes.push(node(id, rack, Active)),
                2 => cluster.nodes[at].status = Fenced,
                3 => _ = cluster.set(at + 1, Draining),
                4 => cluster.nodes[at].rack = Some(rack.to_string()),
                5 if !cluster.voters.contains(&chosen) => _ = cluster.nodes.remove(at),
                _ => _ = cluster.set(at + 1, Active),
            }
            if !cluster.has_quorum(None) {
                continue;
            }
            if cluster.entry(cluster.leader).status == Fenced {
                let mut voters = cluster.voters.iter().copied();
                cluster.leader = voters
                    .find(|id| cluster.entry(*id).status.is_live())
                    .unwrap();
            }
            let steps = cluster.settle();
            let active = cluster.nodes.iter().filter(|node| node.status == Active);
            let racks: BTreeSet<_> = active.map(NodeEntry::place).collect();
            let mut voters = cluster.voters.iter().map(|id| cluster.entry(*id));
            if 3 <= racks.len() && voters.all(|node| node.status.is_live()) {
                assert!(
                    cluster.survives_any_rack(),
                    "seed {seed}, event {id}: {steps:?}"
                );
                checked += 1;
            }
        }
    }
    assert!(1_000 < checked, "{checked}");
}

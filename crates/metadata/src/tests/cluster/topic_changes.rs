//! Changes of a topic that take effect whole or not at all.

use super::*;

fn factor(count: u32) -> TopicPatch {
    TopicPatch {
        replication_factor: Some(count),
        ..TopicPatch::default()
    }
}

fn to(nodes: &[u32]) -> ReplicaChange {
    ReplicaChange::To(nodes.iter().copied().map(NodeId).collect())
}

fn change(patch: Option<TopicPatch>, wanted: ReplicaChange) -> TopicChange {
    let settings = patch.map(|patch| (alter("t1", patch), Default::default(), Default::default()));
    TopicChange {
        topic: id(1),
        settings,
        moves: vec![(Partition(0), wanted)],
        edit: None,
    }
}

impl Cluster {
    fn change(&mut self, change: &TopicChange) -> Result<bool, Rejected> {
        let (before, mut rows) = (self.state.clone(), Vec::new());
        let result = self.state.change_topic(change, &mut rows);
        if result != Ok(true) {
            assert_eq!((&self.state, &rows[..]), (&before, &[][..]));
        }
        result
    }

    fn kept(&self) -> Option<u32> {
        self.state.view.catalog.kept_replicas(id(1), Partition(0))
    }
}

/// Four nodes, and a topic whose only replica is on node 1.
fn cluster() -> Cluster {
    let mut cluster = Cluster::of(1);
    cluster.topic(1, 1, 1);
    for node in 2..=4 {
        cluster.start(node, node.into());
    }
    cluster
}

#[test]
fn a_refused_part_leaves_the_whole_topic_as_it_was_g2() {
    let mut cluster = cluster();
    assert_eq!(
        cluster.change(&change(Some(factor(2)), to(&[1, 9]))),
        Err(Rejected::NodeNotFound { id: NodeId(9) })
    );
    let mut grow = change(Some(factor(3)), to(&[2, 3, 4]));
    grow.edit = Some(CatalogEdit {
        expected: (Catalog::topic_key(id(1), "x"), Some("stale".into())),
        writes: Vec::new(),
    });
    assert_eq!(cluster.change(&grow), Ok(false));
    grow.edit = None;
    assert_eq!(cluster.change(&grow), Ok(true));

    cluster.alter(1, cluster.wish(1, &[1, 2, 3]));
    cluster.fence(1);
    let cancel = change(Some(factor(1)), ReplicaChange::Cancel);
    let refusal = Err(Rejected::Reassign(ReassignRefused::TooFewInSync));
    assert_eq!(cluster.change(&cancel), refusal);
    let rehearsal = cancel.rehearse(&cluster.state.view).unwrap();
    assert_eq!(rehearsal.whole().map(|_| true), refusal);
}

#[test]
fn a_cancelled_partition_keeps_its_replicas_until_it_or_the_factor_is_set_again_g2() {
    for again in [
        change(None, to(&[1, 2, 3])),
        change(Some(factor(1)), to(&[1])),
    ] {
        let mut cluster = cluster();
        let grow = change(Some(factor(3)), to(&[1, 2, 3]));
        assert_eq!(cluster.change(&grow), Ok(true));
        cluster.alter(1, cluster.wish(1, &[1, 2]));
        assert_eq!(cluster.record(1).min_insync(2), 2);

        let cancel = change(None, ReplicaChange::Cancel);
        assert_eq!(cluster.change(&cancel), Ok(true));
        let record = cluster.record(1);
        assert_eq!(
            (cluster.kept(), record.min_insync(2), record.isr),
            (Some(1), 1, set(&[1]))
        );
        assert_eq!(cluster.change(&again), Ok(true));
        assert_eq!(cluster.kept(), None);
    }
}

#[test]
fn a_change_keeps_its_stored_form() {
    let mut change = change(None, to(&[1, 2]));
    change.moves.push((Partition(1), ReplicaChange::Cancel));
    assert_eq!(
        serde_json::to_string(&change).unwrap(),
        r#"{"topic":"00000000-0000-0000-0000-000000000001","settings":null,"moves":[[0,{"to":[1,2]}],[1,"cancel"]],"edit":null}"#
    );
}

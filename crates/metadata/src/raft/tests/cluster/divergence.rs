//! M3, M4: members whose disks lost something.

use std::path::Path;

use tokio::sync::oneshot;

use super::*;
use crate::HandleError;
use crate::owner::Message;
use crate::state::State;

/// A cluster of three with 15 topics, led by the first member.
async fn cluster(checksum_every: u64) -> Cluster {
    let mut cluster = Cluster::new(0).await;
    cluster.checksum_every = checksum_every;
    for _ in 0..3 {
        cluster.join().await;
    }
    cluster.store(0).bootstrap().await.unwrap();
    for at in 1..3 {
        cluster.add_voter(at).await;
    }
    prepare(cluster.store(0)).await;
    for n in 0..15 {
        cluster.store(0).apply(create(n)).await.unwrap();
    }
    assert_eq!(cluster.assert_all_alike().await.topic_count(), 15);
    cluster
}

/// Makes a member forget a topic, which nobody has told it to.
async fn forget_a_topic(victim: &Store) {
    let owner = &victim.inner.owner;
    let (reply, state) = oneshot::channel();
    owner.send(Message::Snapshot(reply)).await.unwrap();
    let (progress, state) = state.await.unwrap();
    let mut state = State::from_snapshot(state).unwrap();
    let Command::CreateTopic { name, id, at, .. } = create(3) else {
        unreachable!()
    };
    state
        .apply(&Command::DeleteTopic { name, id, at }, &mut Vec::new())
        .unwrap();
    let (reply, installed) = oneshot::channel();
    let install = Message::Install(Box::new((state, progress)), reply);
    owner.send(install).await.unwrap();
    installed.await.unwrap().unwrap();
    assert_eq!(victim.view().borrow().topic_count(), 14);
}

/// A member that has forgotten a topic has it again, and the others never lose it.
async fn is_put_right(victim: usize) {
    let mut cluster = cluster(10).await;
    assert_eq!(cluster.leader().await, 0);
    forget_a_topic(cluster.store(victim)).await;
    let mut sound = cluster.store(victim).inner.sound.clone();
    sound.mark_unchanged();
    for n in 15..40 {
        cluster.store(2).apply(create(n)).await.unwrap();
    }
    timeout(PATIENCE, sound.changed()).await.unwrap().unwrap();
    assert_eq!(cluster.assert_all_alike().await.topic_count(), 40);
    assert!((0..3).all(|at| cluster.store(at).is_sound()));
    cluster.kill(victim).await;
    cluster.restart(victim).await;
    cluster.leader().await;
    cluster.store(2).apply(create(40)).await.unwrap();
    assert_eq!(cluster.assert_all_alike().await.topic_count(), 41);
}

#[tokio::test(flavor = "multi_thread")]
async fn m4_a_follower_whose_state_differs_gets_that_of_another() {
    is_put_right(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn m4_a_leader_whose_state_differs_gets_that_of_another_and_imposes_its_own_on_nobody() {
    is_put_right(0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn m4_what_a_disk_lost_is_found_when_its_node_starts() {
    let cluster = cluster(1_000_000).await;
    forget_a_topic(cluster.store(1)).await;
    let mut sound = cluster.store(1).inner.sound.clone();
    sound.mark_unchanged();
    prepare(cluster.store(0)).await;
    timeout(PATIENCE, sound.changed()).await.unwrap().unwrap();
    assert_eq!(cluster.assert_all_alike().await.topic_count(), 15);
}

/// Stops a member, and waits until its database is closed.
async fn stop(cluster: &mut Cluster, at: usize) {
    cluster.kill(at).await;
    let log = cluster.members[at].place.path().join("metadata.db-wal");
    until("a closed database", async || (!log.exists()).then_some(())).await;
}

/// Puts what is in one directory in place of what is in the other.
fn copy(from: &Path, to: &Path) {
    std::fs::remove_dir_all(to).unwrap();
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let (path, to) = (
            entry.as_ref().unwrap().path(),
            to.join(entry.unwrap().file_name()),
        );
        match path.is_dir() {
            true => {
                std::fs::create_dir(&to).unwrap();
                copy(&path, &to);
            }
            false => drop(std::fs::copy(path, to).unwrap()),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn m3_a_storage_that_is_put_back_to_an_older_copy_is_found_out_and_votes_no_more() {
    let mut cluster = cluster(1_000_000).await;
    let older = tempfile::tempdir().unwrap();
    stop(&mut cluster, 1).await;
    copy(cluster.members[1].place.path(), older.path());
    cluster.restart(1).await;
    for n in 15..20 {
        cluster.store(0).apply(create(n)).await.unwrap();
    }
    assert_eq!(cluster.assert_all_alike().await.topic_count(), 20);
    assert!(!cluster.store(1).has_reverted());

    stop(&mut cluster, 1).await;
    copy(older.path(), cluster.members[1].place.path());
    cluster.restart(1).await;
    let found = async || cluster.store(1).has_reverted().then_some(());
    until("a word of it", found).await;
    let vote = cluster.store(1).handle(RaftRpc::Vote, Bytes::new()).await;
    assert_eq!(vote, Err(HandleError::Reverted));
    assert!(
        (0..3)
            .filter(|at| *at != 1)
            .all(|at| !cluster.store(at).has_reverted())
    );
}

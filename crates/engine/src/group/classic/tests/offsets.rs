//! Commits, their metadata, and their expiry.

use pilgrimage_core::types::{Offset, Partition, Timestamp, limits};

use super::*;
use crate::group::{self, Offsets, RETENTION_MS};

const FIRST: Partition = Partition(0);

fn outsider() -> Sender {
    Sender {
        member: String::new(),
        instance: None,
        generation: -1,
    }
}

fn committed(offset: u64, metadata: &str) -> Committed {
    let (offset, metadata) = (offset.cast_signed(), metadata.to_owned());
    Committed {
        offset,
        leader_epoch: -1,
        metadata,
    }
}

impl Coordinator {
    fn commit(&mut self, sender: &Sender, offset: u64, metadata: &str) -> Result<(), Refusal> {
        let commits = [((ORDERS, FIRST), committed(offset, metadata))].into();
        self.run(|group| group.commit(sender, &commits))
    }

    fn committed(&self) -> Option<Committed> {
        let offset = self.group.offset(ORDERS, FIRST)?;
        Some(committed(
            offset.0,
            offset_metadata(&self.group, ORDERS, FIRST),
        ))
    }

    /// Runs the group's hourly upkeep for this long.
    fn age(&mut self, wall: &mut i64, ms: i64) {
        for _ in 0..ms / 3_600_000 {
            (self.now, *wall) = (self.now + 3_600_000, *wall + 3_600_000);
            let changes = self
                .group
                .tick(self.now, Some(Timestamp(*wall)), |_| Some(0));
            changes.iter().for_each(|it| self.log.apply(it, 0));
        }
    }
}

#[test]
fn a_commit_needs_the_current_generation_and_may_move_backwards() {
    let mut it = Coordinator::stable(&[(A, dynamic())]);
    assert_eq!(it.commit(&sender(A, 1), 9, ""), Ok(()));
    assert_eq!(
        it.commit(&sender(A, 0), 1, ""),
        Err(Refusal::IllegalGeneration)
    );
    assert_eq!(it.commit(&sender(B, 1), 2, ""), Err(Refusal::UnknownMember));
    it.join(B, &dynamic());
    assert_eq!(it.commit(&sender(A, 1), 5, ""), Ok(()));
    it.join(C, &again(A, dynamic()));
    assert_eq!(
        it.commit(&sender(A, 1), 3, ""),
        Err(Refusal::IllegalGeneration)
    );
    assert_eq!(
        it.commit(&sender(A, 2), 4, ""),
        Err(Refusal::RebalanceInProgress)
    );
    assert_eq!(it.committed(), Some(committed(5, "")));
}

#[test]
fn a_generation_that_a_former_coordinator_never_stored_does_not_let_a_static_member_commit() {
    let mut it = Coordinator::stable(&[(A, named("a"))]);
    let lost = it.join(C, &again(A, named("a")));
    assert_eq!(it.joined(lost), (2, A, vec![A]));
    it.fail_over();
    let b = it.join(B, &dynamic());
    it.pass_with(REBALANCE, &[(A, 1)]);
    assert_eq!(it.joined(b), (2, B, vec![A, B]));
    it.sync(B, 2, &[(B, "0")]);
    assert_eq!(
        it.commit(&sender(A, 2), 1, ""),
        Err(Refusal::IllegalGeneration)
    );
}

#[test]
fn a_commit_without_a_generation_needs_an_empty_group() {
    let mut it = Coordinator::stable(&[(A, dynamic())]);
    assert_eq!(it.commit(&outsider(), 1, ""), Err(Refusal::UnknownMember));
    let refusal = it.group.commit_alone(&Offsets::new(), 0);
    assert_eq!(refusal, Err(group::Refusal::NotEmpty(1)));
    it.run(|group| group.leave(&[leaving(A)]));
    assert_eq!(it.commit(&sender(A, 1), 2, ""), Err(Refusal::UnknownMember));
    assert_eq!(it.commit(&outsider(), 3, ""), Ok(()));
    assert_eq!(it.committed(), Some(committed(3, "")));
}

#[test]
fn metadata_stays_with_its_offset_and_only_a_change_of_it_is_stored() {
    let mut it = Coordinator::stable(&[(A, dynamic())]);
    for (offset, metadata, extra_writes) in [
        (1, "", 1),
        (2, "x", 2),
        (3, "x", 2),
        (3, "", 3),
        (4, "y", 4),
    ] {
        it.commit(&sender(A, 1), offset, metadata).unwrap();
        it.fail_over();
        assert_eq!(
            (it.committed(), it.extra_writes),
            (Some(committed(offset, metadata)), extra_writes)
        );
    }
    it.run(|group| group.leave(&[leaving(A)]));
    it.commit(&outsider(), 5, "y").unwrap();
    assert_eq!(it.committed(), Some(committed(5, "y")));
    it.group
        .reset(&[(ORDERS, [(FIRST, Offset(0))].into())].into(), 0);
    assert_eq!(it.committed(), Some(committed(0, "")));
}

#[test]
fn metadata_is_bounded_for_one_offset_and_for_the_group() {
    let longest = "x".repeat(limits::OFFSET_METADATA_BYTES);
    assert_eq!(committed(0, &longest).validate(), Ok(()));
    let too_long = committed(0, &format!("{longest}x"));
    assert_eq!(too_long.validate(), Err(Refusal::OffsetMetadataTooLarge));
    let fit = (limits::GROUP_OFFSET_METADATA_BYTES / longest.len()) as u32;
    let full = (1..=fit).map(|it| ((ORDERS, Partition(it)), committed(0, &longest)));
    let (mut it, full) = (Coordinator::default(), full.collect());
    for _ in 0..2 {
        assert_eq!(it.run(|group| group.commit(&outsider(), &full)), Ok(()));
    }
    assert_eq!(it.commit(&outsider(), 1, "x"), Err(Refusal::CommitTooLarge));
    assert_eq!(it.committed(), None);
}

#[test]
fn offsets_expire_only_a_full_retention_after_their_readers_have_left() {
    let (mut it, mut wall) = (Coordinator::default(), 0);
    it.commit(&outsider(), 7, "").unwrap();
    it.age(&mut wall, RETENTION_MS / 2);
    it.join(A, &dynamic());
    it.pass(INITIAL_DELAY_MS);
    it.sync(A, 1, &[(A, "0")]);
    it.age(&mut wall, 2 * RETENTION_MS);
    assert_eq!(it.group.forget(ORDERS, 0), Err(group::Refusal::NotEmpty(1)));
    it.run(|group| group.leave(&[leaving(A)]));
    it.age(&mut wall, RETENTION_MS);
    assert_eq!(it.committed(), Some(committed(7, "")));
    it.age(&mut wall, 3_600_000);
    assert!(it.group.is_unused());
}

#[test]
fn epochs_and_negative_offsets_are_stored_and_an_unchanged_epoch_costs_nothing() {
    let mut it = Coordinator::stable(&[(A, dynamic())]);
    let read = |it: &Coordinator| {
        let offsets = it
            .log
            .describe()
            .offsets
            .remove(&ORDERS)
            .unwrap_or_default();
        crate::group::classic::commits_in(&it.log, ORDERS, &offsets).remove(&(ORDERS, FIRST))
    };
    for (offset, leader_epoch, extra_writes) in [
        (4, 7, 1),
        (5, 7, 0),
        (-2, -1, 1),
        (3, -1, 0),
        (-1, -1, 1),
        (6, 8, 1),
    ] {
        let commit = Committed {
            offset,
            leader_epoch,
            metadata: String::new(),
        };
        let (commits, before) = ([((ORDERS, FIRST), commit.clone())].into(), it.extra_writes);
        assert_eq!(
            it.run(|group| group.commit(&sender(A, 1), &commits)),
            Ok(())
        );
        assert_eq!(
            (read(&it), it.extra_writes - before),
            ((offset != -1).then_some(commit), extra_writes)
        );
    }
    it.log
        .reset(&[(ORDERS, [(FIRST, Offset(9))].into())].into(), 0);
    assert_eq!(read(&it), Some(committed(9, "")));
}

//! Refuses the writes for which a disk or the memory is too full (PROTOCOL D3), and those to a topic of which unfinished
//! work keeps too much (Q7).

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::BytesMut;
use tokio::time::{Instant, timeout};

use super::{AppendFailed, Writer};
use crate::ProduceError;
use crate::objects::nearly_reached;
use pilgrimage_core::record::{Header, Mark, TransactionTag};
use pilgrimage_core::tuning;
use pilgrimage_core::types::memory::Pressure;
use pilgrimage_core::types::{Acks, Capability, Partition, TopicId};
use pilgrimage_node::node::{Claim, Topic, TopicError, name_of};
use pilgrimage_node::partition::{AppendError, AppendRequest, PartitionHandle};

/// How long it counts that a leader had space.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// How long a node that knows of no shortage waits to hear of one. A leader that stalls must not hold up results.
const PROBE_TIMEOUT: Duration = Duration::from_millis(150);

/// A partition, and whether the write is new work.
type Probe = (TopicId, Partition, bool);

/// The partitions without a replica here whose leaders have had space, and since when they are collected.
#[derive(Default)]
pub(super) struct Probed(Mutex<Option<(Instant, BTreeSet<Probe>)>>);

impl Probed {
    fn with_recent(&self, visit: impl FnOnce(&mut BTreeSet<Probe>) -> bool) -> bool {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.take_if(|(since, _)| PROBE_INTERVAL < since.elapsed());
        let (_, recent) = known.get_or_insert_with(|| (Instant::now(), BTreeSet::new()));
        visit(recent)
    }
}

impl Writer {
    /// Refuses a request for a partition that this node leads.
    pub(super) fn check_room(
        &self,
        handle: &PartitionHandle,
        request: &AppendRequest,
        claim: Claim,
    ) -> Result<(), AppendError> {
        // Readers of the other partitions wait for the rest of a transaction, and it was accepted when
        // there was room.
        let is_part = |batch: &BytesMut| {
            let mark = Header::parse(batch).and_then(|header| Mark::of(&header, batch));
            matches!(mark, Ok(Some(mark)) if mark.part_of.is_some())
                || TransactionTag::of(batch).is_some_and(|tag| tag.marker.is_some())
        };
        // A request without batches asks whether one with batches would be refused.
        let is_exempt = || !request.batches.is_empty() && request.batches.iter().all(is_part);
        if !self.node.space().admits(claim) && !is_exempt() {
            let partition = handle.name().clone();
            return Err(AppendError::NoSpace { partition });
        }
        if let Some(why) = self.held_refusal(handle.reader().topic_id(), claim)
            && !is_exempt()
        {
            let partition = handle.name().clone();
            return Err(AppendError::Held { partition, why });
        }
        // What an admin does about a shortage of memory is still audited.
        let is_refused =
            self.node.pressure() == Pressure::High && !handle.name().topic.is_internal();
        if is_refused && !is_exempt() {
            let partition = handle.name().clone();
            return Err(AppendError::MemoryPressure { partition });
        }
        Ok(())
    }

    /// Refuses what no node could take. Where there are others, those say it that lead.
    pub(crate) fn check_space_anywhere(&self, claim: Claim) -> Result<(), ProduceError> {
        match self.check_disk(claim).and_then(|()| self.check_memory()) {
            Err(_) if 1 < self.node.view().nodes().len() => Ok(()),
            checked => checked,
        }
    }

    /// For records that their leader will not refuse, because a coordinator decides on them first. The leader is asked
    /// only while this node itself would refuse them, as the others then often do. Without a replica to go by, it is
    /// also asked every few seconds.
    pub(crate) async fn check_space_at_leader(
        &self,
        topic: &Arc<Topic>,
        partition: Partition,
        claim: Claim,
    ) -> Result<(), ProduceError> {
        let key = (topic.entry.id, partition, claim == Claim::NewWork);
        let is_hosted = topic.place(partition).is_ok_and(|it| it.hosted.is_some());
        let has_room =
            self.node.space().admits(claim) && self.held_refusal(topic.entry.id, claim).is_none();
        if has_room && (is_hosted || self.probed.with_recent(|it| it.contains(&key))) {
            return Ok(());
        }
        let (batches, expected) = (Vec::new(), None);
        let probe = AppendRequest { batches, expected };
        let probing = self.append_routed(topic, partition, probe, Acks::Leader, claim);
        let limit = if has_room {
            tuning::deadline(PROBE_TIMEOUT)
        } else {
            Duration::MAX
        };
        match timeout(limit, probing).await {
            Ok(Err(
                refusal @ AppendFailed::Append(
                    AppendError::NoSpace { .. } | AppendError::Held { .. },
                ),
            )) => Err(refusal.into()),
            // A leader that does not say has only this node's disk to go by.
            Ok(Err(_)) => self.check_disk(claim),
            Ok(Ok(_)) | Err(_) => {
                self.probed.with_recent(|it| it.insert(key));
                Ok(())
            }
        }
    }

    /// The claim as another node may be told it.
    pub(super) fn forwarded(&self, claim: Claim) -> Claim {
        match self.node.allows(Capability::ReserveWrites) {
            true => claim,
            false => Claim::NewWork,
        }
    }

    /// Fails if this node's disk or memory is too full for new records.
    pub fn check_space(&self) -> Result<(), ProduceError> {
        self.check_disk(Claim::NewWork)?;
        self.check_memory()
    }

    fn held_refusal(&self, topic: TopicId, claim: Claim) -> Option<String> {
        self.node.space().held.load().refusal(topic, claim)
    }

    fn check_disk(&self, claim: Claim) -> Result<(), ProduceError> {
        let space = self.node.space();
        if !space.admits(claim) {
            let free = space.free.load(Ordering::Relaxed);
            return Err(ProduceError::DiskFull { free });
        }
        Ok(())
    }

    pub(crate) fn check_memory(&self) -> Result<(), ProduceError> {
        if self.node.pressure() == Pressure::High {
            let name = name_of(&self.node.view(), self.node.id());
            return Err(TopicError::MemoryPressure(nearly_reached(&name)).into());
        }
        Ok(())
    }
}

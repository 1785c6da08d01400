//! How a broker is.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use super::Broker;
use crate::metadata::NodeStatus;
use crate::partition::State;
use crate::storage::Disk;
use crate::types::{BrokerId, Partition, Timestamp};

/// How a broker is, in numbers and in words.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// When it was opened.
    pub started_at: Timestamp,
    /// Number of topics.
    pub topics: u64,
    /// Number of partitions.
    pub partitions: u64,
    /// Bytes of all logs on disk.
    pub bytes: u64,
    /// Bytes that the same batches had when they were appended.
    pub unpacked_bytes: u64,
    /// Free bytes of the disk.
    pub disk_free: u64,
    /// Size of the disk.
    pub disk_total: u64,
    /// What is wrong, in words; empty when all is well.
    pub problems: Vec<String>,
}

/// Room on the disk, as last looked at.
#[derive(Debug, Default)]
pub(super) struct Space {
    pub(super) free: AtomicU64,
    pub(super) total: AtomicU64,
}

/// Bytes of a disk that stay free: 8 % but at most 2 GiB (PROTOCOL D3), so that deletes, metadata and
/// retention still work when producers have filled the rest.
pub(super) fn kept_free(total: u64) -> u64 {
    (total / 100 * 8).min(2 << 30)
}

impl Space {
    /// Whether only what is kept free is left.
    pub(super) fn is_short(&self) -> bool {
        let (free, total) = (
            self.free.load(Ordering::Relaxed),
            self.total.load(Ordering::Relaxed),
        );
        free < kept_free(total)
    }

    /// Whether what is kept free is being used up: copies come in after producers here are refused.
    pub(super) fn is_used_up(&self) -> bool {
        let total = self.total.load(Ordering::Relaxed);
        self.free.load(Ordering::Relaxed) < kept_free(total) / 8 * 3
    }

    /// Takes `bytes` off what is free until the next look, so that a burst between two looks does
    /// not take the room that deletes need.
    pub(super) fn spend(&self, bytes: usize) {
        let spent = |free: u64| Some(free.saturating_sub(bytes as u64));
        let _ = self
            .free
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, spent);
    }

    pub(super) fn look(&self, disk: &dyn Disk, storage: &Path) {
        // A disk that cannot be asked is not called full: the append itself will tell.
        if let Ok((free, total)) = disk.space(storage) {
            self.free.store(free, Ordering::Relaxed);
            self.total.store(total, Ordering::Relaxed);
        }
    }
}

impl Status {
    /// The problems without what names files: that is for the log.
    pub fn problems_for_all(&self) -> Vec<String> {
        let problems = self.problems.iter().map(|problem| {
            let marks = [" is offline: ", " cannot be opened here: "];
            let what = marks.iter().find_map(|mark| problem.split_once(mark));
            match what {
                Some((what, _)) => format!("{what} is offline: its storage failed"),
                None => problem.clone(),
            }
        });
        problems.collect()
    }
}

impl Broker {
    /// Whether the cluster can change its topics, leaders and nodes, as far as this node hears.
    pub fn has_majority(&self) -> bool {
        self.inner.has_majority()
    }

    /// How it is.
    pub fn status(&self) -> Status {
        let topics = self.inner.topics.load();
        let space = &self.inner.space;
        let mut status = Status {
            started_at: self.inner.started_at,
            topics: topics.len() as u64,
            partitions: 0,
            bytes: 0,
            unpacked_bytes: 0,
            disk_free: space.free.load(Ordering::Relaxed),
            disk_total: space.total.load(Ordering::Relaxed),
            problems: Vec::new(),
        };
        if self.inner.tasks.stopping().is_cancelled() {
            status.problems.push("the broker is closing".into());
        }
        if space.is_short() {
            let free = status.disk_free;
            status.problems.push(format!(
                "the disk is nearly full ({free} bytes free): records are refused"
            ));
        }
        for topic in topics.values() {
            for (index, place) in topic.partitions.iter().enumerate() {
                if let Some(reason) = &place.failed {
                    let name = topic.name_of(Partition(index as u32));
                    status
                        .problems
                        .push(format!("{name} cannot be opened here: {reason}"));
                }
            }
        }
        for handle in topics.values().flat_map(|topic| topic.hosted()) {
            let stats = handle.reader().stats();
            status.partitions += 1;
            status.bytes += stats.bytes;
            status.unpacked_bytes += stats.unpacked_bytes;
            if let State::Offline(reason) = handle.state() {
                status
                    .problems
                    .push(format!("{} is offline: {reason}", handle.name()));
            }
        }
        status
    }

    /// Whether a node of that name is at work in the cluster.
    pub fn has_node(&self, id: &BrokerId) -> bool {
        let view = self.inner.store.view().borrow().clone();
        let mut nodes = view.nodes();
        nodes.any(|node| node.name == *id && node.status == NodeStatus::Active)
    }

    /// Whether the broker of that id, which may be another node of the cluster, is there and takes records.
    pub async fn takes_records(&self, id: &BrokerId) -> bool {
        let view = self.inner.store.view().borrow().clone();
        match view
            .node_by_name(id)
            .filter(|node| node.id != self.inner.node)
        {
            None => self.can_write(),
            Some(node) => {
                let reports = self.reports(vec![node.id]).await;
                reports.get(&node.id).is_some_and(|report| report.can_write)
            }
        }
    }

    /// Whether it takes records.
    pub fn can_write(&self) -> bool {
        !self.inner.tasks.stopping().is_cancelled() && !self.inner.space.is_short()
    }

    /// Refuses what no node could take. Where there are others, those say it that lead.
    pub(super) fn check_space_anywhere(&self) -> Result<(), super::ProduceError> {
        match self.inner.store.view().borrow().nodes().len() {
            0 | 1 => self.check_space(),
            _ => Ok(()),
        }
    }

    pub(super) fn check_space(&self) -> Result<(), super::ProduceError> {
        if self.inner.space.is_short() {
            let free = self.inner.space.free.load(Ordering::Relaxed);
            return Err(super::ProduceError::DiskFull { free });
        }
        Ok(())
    }
}

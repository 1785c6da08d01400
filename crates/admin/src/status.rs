//! The status of this node.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Admin;
use pilgrimage_core::types::memory::Pressure;
use pilgrimage_core::types::{BrokerId, Partition, Timestamp, TopicId, TopicName};
use pilgrimage_metadata::NodeStatus;
use pilgrimage_node::partition::State;
use pilgrimage_node::replica::DamagedRange;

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

impl Admin {
    /// Whether the cluster can change its topics, leaders and nodes, as far as this node hears.
    pub fn has_majority(&self) -> bool {
        self.node.has_majority()
    }

    /// How it is.
    pub fn status(&self) -> Status {
        let topics = self.node.topics();
        let space = self.node.space();
        let mut status = Status {
            started_at: self.node.started_at(),
            topics: topics.len() as u64,
            partitions: 0,
            bytes: 0,
            unpacked_bytes: 0,
            disk_free: space.free.load(Ordering::Relaxed),
            disk_total: space.total.load(Ordering::Relaxed),
            problems: Vec::new(),
        };
        if self.node.is_closing() {
            status.problems.push("the broker is shutting down".into());
        }
        if space.is_short() {
            let free = status.disk_free;
            let cause = match self.time().holds_records() {
                true => "; deletion by age is held until `pilgrimage cluster resume-retention`",
                false => "",
            };
            status.problems.push(format!(
                "the disk is nearly full ({free} bytes free): records are refused{cause}"
            ));
        }
        // The node stays ready, because acknowledgements and deletions must still reach it.
        if self.node.pressure() == Pressure::High {
            let problem = "memory_limit is nearly reached: records and new objects are refused until memory is freed; \
                           if this lasts, delete topics or queues, or raise the limit";
            status.problems.push(problem.into());
        }
        status.problems.extend(self.why_unready());
        status.problems.extend(self.membership.strangers());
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

    /// Whether a node of that name is running in the cluster.
    pub fn has_node(&self, id: &BrokerId) -> bool {
        let view = self.node.view();
        let mut nodes = view.nodes();
        nodes.any(|node| node.name == *id && node.status == NodeStatus::Active)
    }

    /// Whether the broker of that id, which may be another node of the cluster, is there and takes records.
    pub async fn takes_records(&self, id: &BrokerId) -> bool {
        let view = self.node.view();
        match view
            .node_by_name(id)
            .filter(|node| node.id != self.node.id())
        {
            None => self.can_write(),
            Some(node) => {
                let reports = self.reports(vec![node.id]).await;
                reports.get(&node.id).is_some_and(|report| report.can_write)
            }
        }
    }

    /// The id of a topic, from this node's metadata.
    pub fn topic_id(&self, name: &TopicName) -> Option<TopicId> {
        Some(self.node.view().topic(name)?.id)
    }

    /// The same for all topics.
    pub fn topic_ids(&self) -> Vec<(TopicName, TopicId)> {
        let view = self.node.view();
        view.topics().map(|it| (it.name.clone(), it.id)).collect()
    }

    /// Whether it takes records.
    pub fn can_write(&self) -> bool {
        !self.node.is_closing() && !self.node.space().is_short()
    }

    /// Whether it takes records, has caught up since it started or was fenced, and is in contact with its cluster.
    pub fn is_ready(&self) -> bool {
        self.can_write() && self.why_unready().is_none()
    }

    fn why_unready(&self) -> Option<String> {
        let why = self.contact_problem().map(str::to_owned);
        why.or_else(|| self.controller.syncing())
    }

    /// Why it is out of contact with its cluster. Names no node and no topic.
    pub fn contact_problem(&self) -> Option<&'static str> {
        self.node.contact().problem()
    }

    /// Whether it has returned with a new disk, and cannot stand in for its former self yet.
    pub fn is_refilling(&self) -> bool {
        self.controller.catching_up().is_some()
    }

    /// Records of this node's replicas that are, or were, corrupt.
    pub fn damaged(&self) -> Arc<Vec<DamagedRange>> {
        self.replicas.damaged()
    }
}

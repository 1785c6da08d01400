//! Findings about partitions that have too few replicas, or are gaining some.

use super::*;

impl Judge<'_> {
    pub(super) fn few_copies(&self, findings: &mut Vec<Finding>) {
        let nodes = self.status.nodes.iter();
        let nodes = nodes.filter(|node| node.entry.status.is_live()).count();
        let few = self.ailing.iter().filter(|ailing| {
            let record = &ailing.record;
            let moving = !record.adding.is_empty() || !record.removing.is_empty();
            let copies = record.replicas.len();
            // Nobody has asked for the copies of what the system keeps for itself, nor where it sees to them.
            let is_auto = ailing.partition.topic.is_internal() || ailing.auto_replication;
            let is_meant = is_auto && nodes <= copies;
            !moving && !is_meant && copies < ailing.replication_factor as usize
        });
        let is_at_the_edge = |ailing: &&Ailing| {
            1 < ailing.min_insync && ailing.record.replicas.len() <= ailing.min_insync as usize
        };
        let (edge, few): (Vec<_>, Vec<_>) = few.partition(is_at_the_edge);
        if !edge.is_empty() {
            let names = edge.iter().map(|ailing| &ailing.partition);
            findings.push(Finding {
                hint: Some("start another node, or lower min_insync_replicas of the topic".into()),
                topic: one_topic(names.clone().map(|partition| &partition.topic)),
                ..warning(format!(
                    "{} {} only as many replicas as must be in sync: without one of {} nodes acks=all is refused",
                    partitions(names),
                    verb(edge.len(), "has", "have"),
                    verb(edge.len(), "its", "their"),
                ))
            });
        }
        let few: Vec<_> = few.iter().map(|ailing| &ailing.partition).collect();
        if few.is_empty() {
            return;
        }
        findings.push(Finding {
            topic: one_topic(few.iter().map(|partition| &partition.topic)),
            ..notice(format!(
                "{} {} fewer replicas than {} request{}; {} active",
                partitions(few.iter().copied()),
                verb(few.len(), "has", "have"),
                verb(few.len(), "its topic", "their topics"),
                verb(few.len(), "s", ""),
                match nodes {
                    1 => "one node is".into(),
                    _ => format!("{nodes} nodes are"),
                }
            ))
        });
    }

    /// Partitions for which copies are being made that replace no other.
    pub(super) fn growing(&self, findings: &mut Vec<Finding>) {
        let growing = self.ailing.iter().filter(|ailing| {
            let record = &ailing.record;
            let mut adding = record.adding.iter();
            record.leader.is_some()
                && record.removing.is_empty()
                && adding.any(|node| !record.isr.contains(node) && self.is_live(*node))
        });
        let growing: Vec<_> = growing.map(|ailing| &ailing.partition).collect();
        if !growing.is_empty() {
            findings.push(Finding {
                topic: one_topic(growing.iter().map(|partition| &partition.topic)),
                ..notice(format!(
                    "{} {} another replica",
                    partitions(growing.iter().copied()),
                    verb(growing.len(), "gets", "get"),
                ))
            });
        }
    }
}

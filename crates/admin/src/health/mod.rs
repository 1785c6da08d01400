//! Turns the cluster's state into findings for operators. Pure.

pub(super) mod consumers;
mod damage;
pub(super) mod incomplete_restore;
pub(super) mod mirrors;
pub(super) mod misplaced_keys;
pub(super) mod object_store;
pub(super) mod racks;
mod replicas;
pub(super) mod slow_nodes;
#[cfg(test)]
mod tests;
mod text;
pub(super) mod time;
pub(super) mod transactions;

use std::collections::BTreeMap;
use std::sync::Arc;

use self::text::{alternatives, list, one_topic, partitions, plural, some, span, verb};
use super::report::NodeReport;
use super::{ClusterStatus, NodeDescription};
use pilgrimage_api::v1::FindingKind;
use pilgrimage_core::health::ConsumerKind;
use pilgrimage_core::types::{NodeId, PartitionRecord, TopicName, TopicPartition};
use pilgrimage_metadata::{NodeStatus, Successor};

/// How bad it is. The worst comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Something cannot be read, written or changed now.
    Critical,
    /// One more failure may make it so.
    Warning,
    /// Good to know; nothing is in danger.
    Notice,
}

impl Severity {
    /// Its name in the HTTP API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Notice => "notice",
        }
    }
}

/// One thing that is wrong.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// How bad it is.
    pub severity: Severity,
    /// What is wrong, as a sentence without its full stop.
    pub text: String,
    /// What can be done about it, likewise.
    pub hint: Option<String>,
    /// The node that it is about, as it is addressed, if it is about one.
    pub node: Option<String>,
    /// The topic that it is about, if it is about one.
    pub topic: Option<TopicName>,
    /// What it is about.
    pub kind: FindingKind,
    /// The group, queue, subscription, schedule or source that it is about, if it is about one.
    pub consumer: Option<(ConsumerKind, String)>,
}

/// Gives the findings of one check their kind.
pub(super) fn of_kind(kind: FindingKind, found: Vec<Finding>) -> impl Iterator<Item = Finding> {
    found.into_iter().map(move |it| Finding { kind, ..it })
}

/// A partition that is not as it should be, or has a copy on a node that gives everything away.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Ailing {
    pub(super) partition: TopicPartition,
    pub(super) record: Arc<PartitionRecord>,
    /// In-sync copies that its topic demands.
    pub(super) min_insync: u32,
    /// Copies that its topic wants.
    pub(super) replication_factor: u32,
    /// The cluster sees to that number.
    pub(super) auto_replication: bool,
    /// No complete copy is left (S6).
    pub(super) is_lost: bool,
}

/// What is wrong, the worst first. `ailing` are the partitions that are not as they should be, that
/// are being moved, or that shall be.
pub(super) fn findings(status: &ClusterStatus, ailing: &[Ailing]) -> Vec<Finding> {
    let judge = Judge {
        status,
        ailing,
        nodes: status
            .nodes
            .iter()
            .map(|node| (node.entry.id, node))
            .collect(),
    };
    let mut all = Vec::new();
    let mut add = |kind, find: &dyn Fn(&mut Vec<Finding>)| {
        let mut found = Vec::new();
        find(&mut found);
        all.extend(of_kind(kind, found));
    };
    add(FindingKind::Metadata, &|found| judge.metadata(found));
    add(FindingKind::Leaderless, &|found| judge.leaderless(found));
    add(FindingKind::UnderMinInSync, &|found| {
        judge.under_minimum(found)
    });
    add(FindingKind::Corruption, &|found| judge.damage(found));
    for node in &status.nodes {
        add(FindingKind::Node, &|found| judge.node(node, found));
    }
    add(FindingKind::Gossip, &|found| judge.gossip(found));
    add(FindingKind::Replicas, &|found| judge.few_copies(found));
    add(FindingKind::Replicas, &|found| judge.growing(found));
    add(FindingKind::Versions, &|found| judge.versions(found));
    all.sort_by_key(|it| it.severity);
    all
}

struct Judge<'a> {
    status: &'a ClusterStatus,
    ailing: &'a [Ailing],
    nodes: BTreeMap<NodeId, &'a NodeDescription>,
}

impl Judge<'_> {
    fn name(&self, id: NodeId) -> String {
        match self.nodes.get(&id) {
            Some(node) => node.name.clone(),
            None => id.to_string(),
        }
    }

    fn names(&self, ids: impl IntoIterator<Item = NodeId>) -> Vec<String> {
        ids.into_iter().map(|id| self.name(id)).collect()
    }

    fn is_live(&self, id: NodeId) -> bool {
        self.nodes
            .get(&id)
            .is_some_and(|node| node.entry.status.is_live())
    }

    /// Whether the metadata can be changed, and by how much.
    fn metadata(&self, findings: &mut Vec<Finding>) {
        let voters: Vec<_> = self.status.nodes.iter().filter(|n| n.voter).collect();
        let names = |of: &[&NodeDescription]| list(of.iter().map(|node| &node.name));
        let majority = voters.len() / 2 + 1;
        let silent: Vec<_> = voters
            .iter()
            .copied()
            .filter(|node| node.report.is_none())
            .collect();
        if self.status.controller.is_none() {
            let hint = match voters.len() {
                0 => None,
                _ if majority <= voters.len() - silent.len() => Some(
                    "a quorum of the voters responds, so wait for their election. If it takes long, check their \
                     disks, the links between them and round_trip_ms"
                        .into(),
                ),
                _ => Some(format!(
                    "a quorum needs {majority} of the {} ({}); start those that are down. If a majority \
                     is permanently lost: pilgrimage cluster recover --help",
                    plural(voters.len(), "voter"),
                    names(&voters)
                )),
            };
            findings.push(Finding {
                hint,
                ..critical("there is no controller: topics, leaders and nodes cannot change".into())
            });
        } else if !silent.is_empty() && voters.len() - silent.len() < majority {
            findings.push(Finding {
                hint: Some(format!(
                    "a quorum needs {majority} of them; start {} again. If a majority is permanently \
                     lost: pilgrimage cluster recover --help",
                    alternatives(silent.iter().map(|node| &node.name))
                )),
                ..critical(format!(
                    "{} of the {} on the metadata {} not respond ({}): topics, leaders and nodes cannot \
                     change",
                    silent.len(),
                    plural(voters.len(), "voter"),
                    verb(silent.len(), "does", "do"),
                    names(&silent)
                ))
            });
        } else if let [only] = voters[..]
            && 1 < self
                .status
                .nodes
                .iter()
                .filter(|n| self.is_live(n.entry.id))
                .count()
        {
            findings.push(Finding {
                hint: Some(
                    "a cluster of three or more nodes tolerates the loss of one voter".into(),
                ),
                node: Some(only.name.clone()),
                ..notice(format!(
                    "node {} is the only voter: without it, topics and leaders cannot change",
                    only.name
                ))
            });
        } else if !silent.is_empty() && voters.len() - silent.len() <= majority {
            findings.push(warning(format!(
                "{} of the {} on the metadata {} not respond ({}): if one more fails, topics and leaders \
                 cannot change",
                silent.len(),
                plural(voters.len(), "voter"),
                verb(silent.len(), "does", "do"),
                names(&silent)
            )));
        }
    }

    /// Partitions without a leader, together where the same nodes have what is missing.
    fn leaderless(&self, findings: &mut Vec<Finding>) {
        let mut waiting: BTreeMap<Vec<NodeId>, Vec<&Ailing>> = BTreeMap::new();
        for ailing in self.ailing {
            let record = &ailing.record;
            if record.leader.is_none() {
                let complete = record.isr.union(&record.elr).copied().collect();
                waiting.entry(complete).or_default().push(ailing);
            }
        }
        for (complete, ailing) in waiting {
            let names = partitions(ailing.iter().map(|ailing| &ailing.partition));
            let have = verb(ailing.len(), "has", "have");
            let topic = one_topic(ailing.iter().map(|ailing| &ailing.partition.topic));
            let Some(first) = ailing.first() else {
                continue;
            };
            let holders = first.record.replicas.iter().map(|replica| replica.node);
            // One that is still being made has next to nothing.
            let is_whole = |node: &NodeId| !first.record.adding.contains(node);
            let willing = holders.clone().filter(is_whole);
            let willing = willing
                .chain(holders.clone())
                .find(|node| self.is_live(*node));
            let give_up = willing.map(|node| {
                format!(
                    "pilgrimage cluster lead {} {} {} --unclean",
                    first.partition.topic,
                    first.partition.partition,
                    self.name(node)
                )
            });
            let (text, hint) = if complete.iter().any(|node| self.is_live(*node)) {
                // It would lead, if anybody could say so.
                let text = format!("{names} {have} no leader until the metadata quorum is back");
                (text, None)
            } else if complete.is_empty() {
                let text = format!(
                    "{names} {have} no leader, and no replica is known to have every record"
                );
                let hint = give_up.map(|command| {
                    format!("to elect a replica and lose the records that it lacks: {command}")
                });
                (text, hint)
            } else if first.is_lost {
                let nodes = self.names(complete.iter().copied());
                let text = format!(
                    "{names} {have} no leader: every complete replica was lost with the {} of {} {}",
                    verb(nodes.len(), "disk", "disks"),
                    verb(nodes.len(), "node", "nodes"),
                    list(&nodes)
                );
                let hint = format!(
                    "to continue without the lost records: pilgrimage topic recover {} --accept-data-loss",
                    first.partition.topic
                );
                (text, Some(hint))
            } else {
                let nodes = self.names(complete.iter().copied());
                let only = match nodes.len() {
                    1 => format!("the only complete replica is on node {}", list(&nodes)),
                    _ => format!("the only complete replicas are on nodes {}", list(&nodes)),
                };
                let start = format!("start {} again", alternatives(&nodes));
                let hint = match give_up {
                    None if holders.count() == 1 => format!(
                        "{start}; if its disk is lost, so are its records; then run: pilgrimage node \
                         replace {}",
                        nodes.first().map_or("", |name| name.as_str())
                    ),
                    None => start,
                    Some(command) => {
                        format!(
                            "{start}; if its disk is lost, accept the loss of the records that only it has: {command}"
                        )
                    }
                };
                (format!("{names} {have} no leader: {only}"), Some(hint))
            };
            findings.push(Finding {
                hint,
                topic,
                node: match complete.as_slice() {
                    [node] => Some(self.name(*node)),
                    _ => None,
                },
                ..critical(text)
            });
        }
    }

    fn under_minimum(&self, findings: &mut Vec<Finding>) {
        let under = self.ailing.iter().filter(|ailing| {
            let record = &ailing.record;
            record.leader.is_some() && record.isr.len() < ailing.min_insync as usize
        });
        let under: Vec<_> = under.map(|ailing| &ailing.partition).collect();
        if under.is_empty() {
            return;
        }
        findings.push(Finding {
            hint: Some(
                "start the nodes that are down, or lower min_insync_replicas of the topic".into(),
            ),
            topic: one_topic(under.iter().map(|partition| &partition.topic)),
            ..critical(format!(
                "{} {} fewer in-sync replicas than {} require{}: acks=all is refused",
                partitions(under.iter().copied()),
                verb(under.len(), "has", "have"),
                verb(under.len(), "its topic", "their topics"),
                verb(under.len(), "s", ""),
            ))
        });
    }

    fn node(&self, node: &NodeDescription, findings: &mut Vec<Finding>) {
        let name = &node.name;
        let of = |finding: Finding| Finding {
            node: Some(name.clone()),
            ..finding
        };
        let missing = self.ailing.iter().filter(|ailing| {
            let record = &ailing.record;
            let id = node.entry.id;
            record.replica(id).is_some()
                && !record.isr.contains(&id)
                && !record.adding.contains(&id)
        });
        let missing = missing.count();
        match node.entry.status {
            NodeStatus::Fenced => findings.push(of(self.gone(node, missing))),
            NodeStatus::Registered if node.report.is_none() => findings.push(of(Finding {
                hint: Some("if it has exited, its log shows why; start it again".into()),
                ..warning(format!("node {name} stopped responding during startup"))
            })),
            NodeStatus::Registered => findings.push(of(notice(format!("node {name} is starting")))),
            NodeStatus::Active | NodeStatus::Draining => {
                if node.report.is_none() {
                    let asked = self.name(self.status.node);
                    let text = format!("node {name} did not respond to node {asked} in time");
                    findings.push(of(warning(text)));
                }
                if 0 < missing {
                    let text = format!(
                        "node {name} is active, and {} of its replicas {} not in sync yet",
                        missing,
                        verb(missing, "is", "are")
                    );
                    findings.push(of(warning(text)));
                }
                if node.entry.draining {
                    findings.push(of(self.draining(node)));
                }
            }
        }
        if let Some((free, kept)) = node.report.as_ref().and_then(NodeReport::runs_out) {
            let hint = "give topics a shorter retention, or the node a larger disk".into();
            findings.push(of(Finding {
                hint: Some(hint),
                ..warning(format!(
                    "the disk of node {name} is filling up: {} MiB are free, and records are refused below {}",
                    free >> 20,
                    kept >> 20
                ))
            }));
        }
        let report = node.report.iter();
        for problem in report.flat_map(|report| &report.problems) {
            findings.push(of(warning(format!("node {name}: {problem}"))));
        }
    }

    fn gone(&self, node: &NodeDescription, missing: usize) -> Finding {
        let name = &node.name;
        if node.replicas == 0 {
            return match node.entry.successor {
                Some(_) => notice(format!(
                    "node {name} is offline, and is about to be removed"
                )),
                None => Finding {
                    hint: Some(format!(
                        "start it again, or remove it: pilgrimage node remove {name}"
                    )),
                    ..notice(format!("node {name} is offline, and holds no replicas"))
                },
            };
        }
        let since = node.silent_ms.map(span);
        let silence = match since {
            Some(since) => format!("node {name} has not responded for {since}"),
            None => format!("node {name} does not respond"),
        };
        let lack = match missing {
            0 => String::new(),
            1 => "; one partition is missing a replica".into(),
            _ => format!("; {missing} partitions are missing a replica"),
        };
        if node.entry.draining {
            let to = match node.entry.successor {
                Some(Successor::Node(heir)) => format!("on node {}", self.name(heir)),
                Some(Successor::Any) | None => "elsewhere".into(),
            };
            let is_any = !matches!(node.entry.successor, Some(Successor::Node(_)));
            let homeless = self
                .given_up_by(node)
                .filter(|ailing| self.is_everywhere(ailing));
            return match (self.stuck(node), homeless.filter(|_| is_any).count()) {
                (0, 0) => warning(format!(
                    "{silence}{lack}; its replicas are being recreated {to}"
                )),
                (0, homeless) => Finding {
                    hint: Some("start another node to restore the replication factor".into()),
                    ..warning(format!(
                        "{silence}{lack}; {} of its replicas {} not recreated: every other active node \
                         already has one",
                        homeless,
                        verb(homeless, "is", "are")
                    ))
                },
                (stuck, _) => self.cannot_give(node, stuck),
            };
        }
        Finding {
            hint: Some(format!(
                "start it again; if it will not come back: pilgrimage node replace {name}"
            )),
            ..warning(format!("{silence}{lack}"))
        }
    }

    fn draining(&self, node: &NodeDescription) -> Finding {
        let name = &node.name;
        if node.replicas == 0 {
            let then = match node.entry.successor {
                Some(_) => "stop it, and it is removed automatically".into(),
                None => format!("stop it, then remove it: pilgrimage node remove {name}"),
            };
            return Finding {
                hint: Some(then),
                ..notice(format!("node {name} is drained"))
            };
        }
        if let Some(awaited) = self.awaited(node) {
            return Finding {
                hint: Some(format!(
                    "start it; if it will not come back: pilgrimage node replace {awaited}"
                )),
                ..warning(format!(
                    "node {name} keeps replicas that can only move to node {awaited}, which is offline; it has {} left",
                    plural(node.replicas as usize, "replica")
                ))
            };
        }
        match self.stuck(node) {
            0 => notice(format!(
                "node {name} is draining: {} left",
                plural(node.replicas as usize, "replica")
            )),
            stuck => self.cannot_give(node, stuck),
        }
    }

    fn cannot_give(&self, node: &NodeDescription, stuck: usize) -> Finding {
        let name = &node.name;
        Finding {
            hint: Some(format!(
                "add a node, lower the min_insync_replicas of their topics, or keep this one: \
                 pilgrimage node undrain {name}"
            )),
            ..warning(format!(
                "node {name} cannot move {}: every other active node already has one",
                plural(stuck, "replica")
            ))
        }
    }

    /// Copies that the node cannot give away: no other node can take them, and without them too
    /// few would be left.
    fn stuck(&self, node: &NodeDescription) -> usize {
        let stuck = self.given_up_by(node).filter(|ailing| {
            ailing.record.replicas.len() <= ailing.min_insync as usize && self.is_everywhere(ailing)
        });
        stuck.count()
    }

    /// A node that is away, and the only one that could take what this one gives.
    fn awaited(&self, node: &NodeDescription) -> Option<&str> {
        let away =
            |other: &&NodeDescription| !other.entry.status.is_live() && !other.entry.draining;
        let mut given = self
            .given_up_by(node)
            .filter(|ailing| self.is_everywhere(ailing));
        given.find_map(|ailing| {
            let mut away = self.status.nodes.iter().filter(away);
            away.find(|other| ailing.record.replica(other.entry.id).is_none())
                .map(|other| other.name.as_str())
        })
    }

    /// Partitions of which the node has a copy that nobody moves yet.
    fn given_up_by(&self, node: &NodeDescription) -> impl Iterator<Item = &Ailing> {
        let id = node.entry.id;
        self.ailing.iter().filter(move |ailing| {
            let record = &ailing.record;
            let settled = record.adding.is_empty() && record.removing.is_empty();
            settled && record.replica(id).is_some()
        })
    }

    /// Whether every node that takes copies has one of this partition.
    fn is_everywhere(&self, ailing: &Ailing) -> bool {
        let mut open = self
            .status
            .nodes
            .iter()
            .filter(|other| other.entry.status == NodeStatus::Active && !other.entry.draining);
        open.all(|other| ailing.record.replica(other.entry.id).is_some())
    }

    /// Who hears no gossip of whom. A node that says nothing is found elsewhere, and one that has just come has
    /// to be heard of first.
    fn gossip(&self, findings: &mut Vec<Finding>) {
        const HEARD_OF_MS: u64 = 10_000;
        let settled = |report: &NodeReport| HEARD_OF_MS <= report.uptime_ms;
        let answering: Vec<_> = self
            .status
            .nodes
            .iter()
            .filter(|node| node.entry.status.is_live())
            .filter(|node| node.report.as_ref().is_some_and(settled))
            .collect();
        for node in &answering {
            let deaf: Vec<_> = answering
                .iter()
                .filter(|other| {
                    let mut hears = other.report.iter().map(|report| &report.hears);
                    other.entry.id != node.entry.id
                        && !hears.any(|hears| hears.contains(&node.entry.id))
                })
                .map(|other| other.name.as_str())
                .collect();
            if deaf.is_empty() {
                continue;
            }
            findings.push(Finding {
                hint: Some(format!(
                    "allow UDP traffic between them and {}",
                    node.entry.peer
                )),
                node: Some(node.name.clone()),
                ..warning(format!(
                    "gossip of node {} does not reach {}: an address change may be noticed late",
                    node.name,
                    some(&deaf)
                ))
            });
        }
    }

    fn versions(&self, findings: &mut Vec<Finding>) {
        let mut versions: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for node in &self.status.nodes {
            if let Some(report) = &node.report {
                versions
                    .entry(&report.version)
                    .or_default()
                    .push(&node.name);
            }
        }
        if versions.len() < 2 {
            return;
        }
        let versions: Vec<String> = versions
            .iter()
            .map(|(version, nodes)| format!("{version} on {}", some(nodes)))
            .collect();
        findings.push(notice(format!(
            "the nodes run different versions: {}",
            versions.join("; ")
        )));
    }
}

/// Its kind is unknown until [`of_kind`] sets it.
pub(super) fn finding(severity: Severity, text: String) -> Finding {
    Finding {
        severity,
        text,
        hint: None,
        node: None,
        topic: None,
        kind: FindingKind::Unknown,
        consumer: None,
    }
}

fn critical(text: String) -> Finding {
    finding(Severity::Critical, text)
}

fn warning(text: String) -> Finding {
    finding(Severity::Warning, text)
}

fn notice(text: String) -> Finding {
    finding(Severity::Notice, text)
}

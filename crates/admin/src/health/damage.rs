//! Findings about corrupt records.

use std::collections::BTreeSet;

use super::text::{some, verb};
use super::{Finding, Judge, critical, notice, warning};
use pilgrimage_core::types::{NodeId, TopicName};
use pilgrimage_node::replica::{DamageState, DamagedRange};

/// Records that something is said of: where they are, and of which topic.
type Named = BTreeSet<(TopicName, String)>;

impl Judge<'_> {
    pub(super) fn damage(&self, findings: &mut Vec<Finding>) {
        // Every copy tells of what none of them has.
        let lost = self.damaged(|_, range| range.state == DamageState::Lost);
        if let Some((topic, _)) = lost.first() {
            findings.push(Finding {
                hint: Some(
                    "readers skip them, and the corrupt bytes are kept; if a node with another replica is \
                     offline, start it"
                        .into(),
                ),
                topic: lost.iter().all(|(of, _)| of == topic).then(|| topic.clone()),
                ..critical(format!(
                    "{} corrupt on every replica: {}",
                    verb(lost.len(), "a range of records is", "ranges of records are"),
                    names(&lost)
                ))
            });
        }
        for node in &self.status.nodes {
            let id = node.entry.id;
            let of = |finding: Finding| Finding {
                node: Some(node.name.clone()),
                ..finding
            };
            let open = self.damaged(|at, range| at == id && range.state == DamageState::Damaged);
            if !open.is_empty() {
                findings.push(of(Finding {
                    hint: Some(
                        "start the nodes that are down: the records are fetched from them".into(),
                    ),
                    ..warning(format!(
                        "node {} cannot read {}, and waits for another replica",
                        node.name,
                        names(&open)
                    ))
                }));
            }
            for other in &self.status.nodes {
                let state = DamageState::Differs(other.entry.id);
                let differs = self.damaged(|at, range| at == id && range.state == state);
                if !differs.is_empty() {
                    findings.push(of(Finding {
                        hint: Some(format!(
                            "compare the replicas with pilgrimage log dump, then recreate the replica on \
                             {}: pilgrimage cluster reassign",
                            other.name
                        )),
                        ..critical(format!(
                            "node {} has diverged from its leader {}: {}",
                            other.name,
                            node.name,
                            names(&differs)
                        ))
                    }));
                }
            }
            let repaired =
                self.damaged(|at, range| at == id && range.state == DamageState::Repaired);
            if !repaired.is_empty() {
                findings.push(of(Finding {
                    hint: Some("check its disk before more records are corrupted".into()),
                    ..notice(format!(
                        "{} on the disk of node {} {} corrupt, and {} fetched again",
                        match repaired.len() {
                            1 => "1 range of records".to_owned(),
                            more => format!("{more} ranges of records"),
                        },
                        node.name,
                        verb(repaired.len(), "was", "were"),
                        verb(repaired.len(), "was", "were"),
                    ))
                }));
            }
        }
    }

    fn damaged(&self, which: impl Fn(NodeId, &DamagedRange) -> bool) -> Named {
        let nodes = self.status.nodes.iter();
        let reports = nodes.filter_map(|node| Some((node.entry.id, node.report.as_ref()?)));
        let ranges = reports.flat_map(|(id, report)| report.damage.iter().map(move |r| (id, r)));
        ranges
            .filter(|(id, range)| which(*id, range))
            .map(|(_, range)| (range.partition.topic.clone(), range.to_string()))
            .collect()
    }
}

fn names(named: &Named) -> String {
    let names: Vec<&String> = named.iter().map(|(_, name)| name).collect();
    some(&names)
}

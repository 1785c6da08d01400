//! The cluster as Kafka clients see it: a small id for each node, and the addresses of those that have a listener.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Admin, Finding, NodeDescription, Severity, health};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::NodeId;
use pilgrimage_metadata::{Catalog, NodeEntry, NodeStatus, View};
use pilgrimage_node::node::CatalogError;

/// The catalog entry that holds the [`Roster`].
const KEY: &str = "kafka/brokers";

/// Where clients reach a node's Kafka listener.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KafkaAddress {
    /// A name or an IP address, without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl fmt::Display for KafkaAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
struct Roster {
    /// Ids are never reused, because clients cache connections by id.
    last_id: i32,
    nodes: BTreeMap<NodeId, Member>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Member {
    id: i32,
    /// The process that listens, and where. It lapses with the node's next start, which may have no listener.
    listener: Option<(Uuid, KafkaAddress)>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    named: BTreeMap<String, (Uuid, KafkaAddress)>,
}

impl Roster {
    fn read(catalog: &Catalog) -> Self {
        let stored = catalog.get(KEY).map(|json| serde_json::from_str(json));
        stored.and_then(Result::ok).unwrap_or_default()
    }

    /// With an id for each of `nodes` and for no other, and with the listener of `own`.
    fn updated(
        &self,
        nodes: &[&NodeEntry],
        own: NodeId,
        name: Option<&str>,
        address: &KafkaAddress,
    ) -> Self {
        let (mut last_id, mut nodes) = (self.last_id, nodes.to_vec());
        nodes.sort_by_key(|node| &node.name);
        let members = nodes.iter().map(|node| {
            let mut member = self.nodes.get(&node.id).cloned().unwrap_or_else(|| {
                last_id += 1;
                Member {
                    id: last_id,
                    listener: None,
                    named: BTreeMap::new(),
                }
            });
            if node.id == own {
                let listener = (node.process, address.clone());
                member
                    .named
                    .retain(|_, (process, _)| *process == node.process);
                match name {
                    None => member.listener = Some(listener),
                    Some(name) => drop(member.named.insert(name.to_owned(), listener)),
                }
            }
            (node.id, member)
        });
        let nodes = members.collect();
        Self { last_id, nodes }
    }

    fn address(&self, node: &NodeEntry, name: Option<&str>) -> Option<&KafkaAddress> {
        let member = self.nodes.get(&node.id)?;
        let (process, address) =
            name.map_or(member.listener.as_ref(), |name| member.named.get(name))?;
        (*process == node.process).then_some(address)
    }
}

/// The brokers at one moment.
#[derive(Debug)]
pub struct KafkaBrokers {
    /// The cluster's identity.
    pub cluster_id: Uuid,
    roster: Roster,
    view: Arc<View>,
    /// The listener whose addresses it gives; none for the one without a name.
    listener: Option<String>,
}

impl KafkaBrokers {
    /// As `broker` knows them now.
    pub fn of(admin: &Admin) -> Self {
        let node = &admin.node;
        Self {
            cluster_id: node.store().identity().cluster_id,
            roster: Roster::read(&node.store().catalog()),
            view: node.view(),
            listener: None,
        }
    }

    /// As the clients of a listener see them.
    pub fn through(self, listener: Option<String>) -> Self {
        Self { listener, ..self }
    }

    /// Records the address of `broker`, and gives new nodes their ids. It asks no other node if nothing is to be done.
    #[boxed]
    pub async fn announce(
        admin: &Admin,
        name: Option<&str>,
        address: &KafkaAddress,
    ) -> Result<(), CatalogError> {
        let node = &admin.node;
        let writes = |catalog: &Catalog| {
            let (known, view) = (Roster::read(catalog), node.view());
            let nodes: Vec<_> = view.nodes().map(Arc::as_ref).collect();
            let wanted = Some(known.updated(&nodes, node.id(), name, address));
            let changed = wanted.filter(|wanted| *wanted != known);
            let json = changed.and_then(|roster| serde_json::to_string(&roster).ok());
            Vec::from_iter(json.map(|json| (KEY.to_owned(), Some(json.into()))))
        };
        if writes(&node.store().catalog()).is_empty() {
            return Ok(());
        }
        let decide = |catalog: Arc<Catalog>| std::future::ready(Ok((writes(&catalog), ())));
        node.edit_catalog(KEY, decide).await
    }

    /// The number of nodes, including those that are offline or have no listener.
    pub fn node_count(&self) -> usize {
        self.view.nodes().len()
    }

    /// A node's id; none for a moment after it has joined.
    pub fn id(&self, node: NodeId) -> Option<i32> {
        Some(self.roster.nodes.get(&node)?.id)
    }

    /// The node that has this id.
    pub fn node(&self, id: i32) -> Option<NodeId> {
        let found = self.view.nodes().find(|it| self.id(it.id) == Some(id));
        found.map(|it| it.id)
    }

    /// Whether a node may get new replicas and leaderships.
    pub fn is_active(&self, node: NodeId) -> bool {
        let node = self.view.node(node);
        node.is_some_and(|it| it.status == NodeStatus::Active)
    }

    /// The address that a node's latest process has announced, even if it is offline now.
    pub fn address(&self, node: NodeId) -> Option<&KafkaAddress> {
        self.address_of(node, self.listener.as_deref())
    }

    fn address_of(&self, node: NodeId, name: Option<&str>) -> Option<&KafkaAddress> {
        self.roster.address(self.view.node(node)?, name)
    }

    /// The names and addresses of a node's named listeners.
    pub fn named(&self, node: NodeId) -> impl Iterator<Item = (&str, &KafkaAddress)> {
        let names = self
            .roster
            .nodes
            .get(&node)
            .into_iter()
            .flat_map(|it| it.named.keys());
        names.filter_map(move |name| Some((name.as_str(), self.address_of(node, Some(name))?)))
    }

    /// Whether a node may lead and be in sync.
    pub fn is_live(&self, node: NodeId) -> bool {
        self.view.node(node).is_some_and(|it| it.status.is_live())
    }

    /// The id and address of a node that is live and has a listener.
    pub fn reachable(&self, node: NodeId) -> Option<(i32, &KafkaAddress)> {
        let address = self.address(node).filter(|_| self.is_live(node))?;
        Some((self.id(node)?, address))
    }

    /// The same for all such nodes, with their racks.
    pub fn all_reachable(&self) -> impl Iterator<Item = (i32, &KafkaAddress, Option<&str>)> {
        self.view.nodes().filter_map(|node| {
            let (id, address) = self.reachable(node.id)?;
            Some((id, address, node.rack.as_deref()))
        })
    }

    /// Names the leaders that lack a listener which other nodes have.
    pub(super) fn findings(&self, nodes: &[NodeDescription]) -> Vec<Finding> {
        let live = self.view.nodes().filter(|node| node.status.is_live());
        let mut in_use: BTreeSet<_> = live
            .flat_map(|node| self.named(node.id))
            .map(|(name, _)| Some(name))
            .collect();
        in_use.extend(self.all_reachable().next().map(|_| None));
        in_use
            .into_iter()
            .flat_map(|listener| self.lacking(nodes, listener))
            .collect()
    }

    fn lacking(&self, nodes: &[NodeDescription], listener: Option<&str>) -> Vec<Finding> {
        let unreachable = nodes
            .iter()
            .filter(|node| node.leads != 0 && self.address_of(node.entry.id, listener).is_none());
        let which = listener.map_or_else(String::new, |name| format!(" named {name}"));
        let finding = |NodeDescription { name, .. }: &NodeDescription| Finding {
            hint: Some(format!(
                "start it with --kafka-listen, or drain it: pilgrimage node drain {name}"
            )),
            node: Some(name.clone()),
            ..health::finding(
                Severity::Warning,
                format!(
                    "node {name} has no Kafka listener{which}: Kafka clients cannot use the partitions and groups that it leads"
                ),
            )
        };
        unreachable.map(finding).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::types::{Incarnation, Timestamp};

    fn node(id: u32, name: &str, process: u128) -> NodeEntry {
        NodeEntry {
            id: NodeId(id),
            name: name.parse().unwrap(),
            disk: Uuid::nil(),
            process: Uuid::from_u128(process),
            incarnation: Incarnation(1),
            status: NodeStatus::Active,
            draining: false,
            successor: None,
            written_off: false,
            http: String::new(),
            peer: String::new(),
            rack: None,
            registered_at: Timestamp(0),
            last_clean: true,
        }
    }

    #[test]
    fn ids_are_never_reused_and_an_address_lapses_with_its_process() {
        let address = KafkaAddress {
            host: "::1".into(),
            port: 9092,
        };
        let (a, b, c) = (node(u32::MAX, "a", 1), node(7, "b", 1), node(5, "c", 1));
        let first = Roster::default().updated(&[&b, &a], a.id, None, &address);
        let second = first.updated(&[&a, &c], a.id, None, &address);
        assert_eq!(
            serde_json::to_string(&second).unwrap(),
            r#"{"last_id":3,"nodes":{"5":{"id":3,"listener":null},"4294967295":{"id":1,"listener":["00000000-0000-0000-0000-000000000001",{"host":"::1","port":9092}]}}}"#
        );
        let stored = serde_json::to_string(&second).unwrap();
        assert_eq!(serde_json::from_str::<Roster>(&stored).unwrap(), second);
        assert_eq!(second.address(&a, None).unwrap().to_string(), "[::1]:9092");
        assert_eq!(second.address(&node(u32::MAX, "a", 2), None), None);

        let third = second.updated(&[&a, &c], c.id, Some("inside"), &address);
        assert_eq!(
            [Some("inside"), None].map(|name| third.address(&c, name)),
            [Some(&address), None]
        );
        let restarted = third.updated(&[&a, &node(5, "c", 2)], c.id, None, &address);
        assert!(restarted.nodes[&c.id].named.is_empty());
    }
}

//! The features of one broker, and how they are wired. Each holds the lower ones that it uses, and none the whole.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::admin::Admin;
use crate::admin::autoscaler::Autoscaling;
use crate::auth::Access;
use crate::budget::Budgets;
use crate::compaction::Compaction;
use crate::consumers::Consumers;
use crate::coordinators::Coordinators;
use crate::encryption::EncryptionKeys;
use crate::enforcement::Enforcement;
use crate::groups::Groups;
use crate::kafka_transactions::KafkaTransactions;
use crate::local::LocalTopics;
use crate::queues::Queues;
use crate::read::Reader;
use crate::read::positions::Desks;
use crate::read::remote_watch::Watches;
use crate::schedules::Schedules;
use crate::schemas::Schemas;
use crate::shutdown::Shutdown;
use crate::subscriptions::Subscriptions;
use crate::topics::Topics;
use crate::transactions::Transactions;
use crate::write::Writer;
use crate::{Authenticated, KafkaGroups, ObjectStorage};
use pilgrimage_api::v1::ApiKey;
use pilgrimage_core::telemetry::Stats;
use pilgrimage_core::types::BrokerId;
use pilgrimage_node::controller::Controller;
use pilgrimage_node::membership::Membership;
use pilgrimage_node::node::{ExtraOptions, Node, Options};
use pilgrimage_node::replica::Replicas;
use pilgrimage_node::tier::Tiering;

/// All features. A protocol gets them only from [`Admission`](crate::Admission).
#[expect(missing_docs, reason = "their types describe them")]
pub struct Features {
    pub schemas: Arc<Schemas>,
    pub topics: Arc<Topics>,
    pub reader: Arc<Reader>,
    pub enforcement: Arc<Enforcement>,
    pub writer: Arc<Writer>,
    pub local: Arc<LocalTopics>,
    pub groups: Arc<Groups>,
    pub queues: Arc<Queues>,
    pub transactions: Arc<Transactions>,
    pub kafka_transactions: Arc<KafkaTransactions>,
    pub consumers: Arc<Consumers>,
    pub access: Arc<Access>,
    pub subscriptions: Arc<Subscriptions>,
    pub schedules: Arc<Schedules>,
    pub autoscaling: Arc<Autoscaling>,
    pub admin: Arc<Admin>,
    pub compaction: Arc<Compaction>,
    pub encryption: Arc<EncryptionKeys>,
    pub object_storage: ObjectStorage,
    pub budgets: Budgets,
    pub(crate) coordinators: Arc<Coordinators>,
    pub(crate) node: Arc<Node>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) tiering: Arc<Tiering>,
    pub(crate) controller: Arc<Controller>,
    pub(crate) membership: Arc<Membership>,
    pub(crate) shutdown: Arc<Shutdown>,
}

impl Features {
    pub(crate) fn new(
        node: Arc<Node>,
        replicas: Arc<Replicas>,
        tiering: Arc<Tiering>,
        controller: Arc<Controller>,
        membership: Arc<Membership>,
        (watches, positions): (Watches, Desks),
        extra: &ExtraOptions,
    ) -> Self {
        let budgets = Budgets::new(node.memory());
        let shutdown = Arc::new(Shutdown::new(extra.shutdown_timeout));
        let coordinators = Arc::new(Coordinators::start(&node));
        let schemas = Schemas::new(&node);
        let topics = Topics::new(&node, &tiering, &coordinators);
        replicas.spare_letters(topics.first_uncopied());
        let reader = Reader::new(
            &node,
            &replicas,
            &coordinators,
            watches,
            positions,
            &budgets.reads,
        );
        let enforcement = Enforcement::new(&node, &schemas, &reader);
        let writer = Writer::new(&node, &replicas, &topics, &enforcement, &budgets.reads);
        let local = LocalTopics::new(&node, &replicas, &topics, &reader, &enforcement, &writer);
        let groups = Groups::new(&node, &coordinators, &reader);
        let queues = Queues::new(
            &node,
            &replicas,
            &coordinators,
            &topics,
            &reader,
            &enforcement,
            &writer,
            &groups,
        );
        let transactions = Transactions::new(
            &node,
            &coordinators,
            &topics,
            &enforcement,
            &writer,
            &groups,
        );
        let kafka_transactions = KafkaTransactions::new(&node, &replicas, &coordinators, &writer);
        let consumers = Consumers::new(&node, &coordinators, &reader, &groups, &queues);
        let access = Access::new(&node, &coordinators, &topics, &writer, &groups, &queues);
        let subscriptions = Subscriptions::new(
            &node,
            &coordinators,
            &topics,
            &groups,
            &queues,
            &consumers,
            &access,
            extra,
        );
        let schedules = Schedules::new(
            &node,
            &coordinators,
            &topics,
            &enforcement,
            &writer,
            &transactions,
            &access,
        );

        let object_storage = ObjectStorage::new(&node, &tiering, &shutdown);
        let admin = Admin::new(
            &node,
            &replicas,
            &controller,
            &membership,
            &consumers,
            &schedules,
            &subscriptions,
            &object_storage,
            &kafka_transactions,
        );
        let autoscaling = Autoscaling::new(&node, &admin);
        let compaction = Compaction::new(&node, &replicas, &tiering);
        let encryption = EncryptionKeys::new(&node, &tiering);
        Self {
            schemas,
            topics,
            reader,
            enforcement,
            writer,
            local,
            groups,
            queues,
            transactions,
            kafka_transactions,
            consumers,
            access,
            subscriptions,
            schedules,
            autoscaling,
            admin,
            compaction,
            encryption,
            object_storage,
            budgets,
            coordinators,
            node,
            replicas,
            tiering,
            controller,
            membership,
            shutdown,
        }
    }

    /// The Kafka groups on this node, with the rights of `user`.
    pub fn kafka_groups<'a>(&'a self, user: Option<&'a Authenticated>) -> KafkaGroups<'a> {
        KafkaGroups::new(&self.node, &self.coordinators, user)
    }

    /// All API keys by id, each with the subscriptions and schedules that run with it.
    pub async fn api_keys(&self) -> Vec<ApiKey> {
        let keys = self.access.api_keys().await.into_iter();
        let mut keys = BTreeMap::from_iter(keys.map(|key| (key.id.clone(), key)));
        for (id, name) in self.subscriptions.api_key_uses() {
            keys.entry(id)
                .and_modify(|key| key.subscriptions.push(name.to_string()));
        }
        for (id, name) in self.schedules.api_key_uses() {
            keys.entry(id)
                .and_modify(|key| key.schedules.push(name.to_string()));
        }
        keys.into_values().collect()
    }

    /// The broker's id.
    pub fn id(&self) -> &BrokerId {
        &self.options().id
    }

    /// How it was opened.
    pub fn options(&self) -> &Options {
        self.node.options()
    }

    /// What it has done since it started.
    pub fn stats(&self) -> &Stats {
        self.node.stats()
    }
}

/// Dropping the last [`Broker`](crate::Broker) stops every task, and with them the logs close.
impl Drop for Features {
    fn drop(&mut self) {
        self.node.tasks().stop();
    }
}

/// The handles that hold these features derive `Debug`.
macro_rules! debug_by_name {
    ($($feature:ident),*) => {$(
        impl std::fmt::Debug for $feature {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(stringify!($feature))
            }
        }
    )*};
}
debug_by_name!(Reader, Queues, ObjectStorage);

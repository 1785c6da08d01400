//! What an admitted request of each protocol may use. None of these types leads to a [`Broker`](crate::Broker), to the
//! node or to a partition's task.
#![allow(missing_docs, reason = "the types of the fields describe them")]

use std::ops::Deref;
use std::sync::Arc;

use crate::{BrokerError, Brokers, Features, KafkaBrokers, KafkaCluster, StartOptions};
use pilgrimage_core::types::BrokerId;
use pilgrimage_messaging::budget::Budgets;
use pilgrimage_messaging::consumers::Consumers;
use pilgrimage_messaging::dead_letters::DeadLetters;
use pilgrimage_messaging::queues::{Deliveries, Queues};
use pilgrimage_messaging::topics::Topics;
use pilgrimage_messaging::write::Writer;
use pilgrimage_messaging::{Access, Authenticated, KafkaGroups, KafkaTransactions, LocalTopics};

/// The REST API covers every feature, and starts and stops the brokers of its process.
pub struct HttpFeatures(pub(crate) Brokers);

impl HttpFeatures {
    /// The ids of the brokers in this process, the node's own first.
    pub fn broker_ids(&self) -> Vec<BrokerId> {
        self.0.ids()
    }

    /// The features of the broker `id`, if it runs in this process.
    pub fn features_here(&self, id: &BrokerId) -> Option<Arc<Features>> {
        Some(self.0.get(id)?.features)
    }

    /// The features that serve the broker `id`: its own if it runs here, or this node's if it is another of the cluster.
    pub fn features_for(&self, id: &BrokerId) -> Option<Arc<Features>> {
        let own = || self.0.own().features.clone();
        let elsewhere = || self.admin.has_node(id).then(own);
        self.features_here(id).or_else(elsewhere)
    }

    /// See [`Brokers::start`].
    pub async fn start_broker(&self, options: StartOptions) -> Result<(), BrokerError> {
        self.0.start(options).await
    }

    /// See [`Brokers::stop`].
    pub async fn stop_broker(&self, id: &BrokerId) -> Result<(), BrokerError> {
        self.0.stop(id).await
    }
}

impl Deref for HttpFeatures {
    type Target = Features;

    fn deref(&self) -> &Features {
        &self.0.own().features
    }
}

/// What Kafka's requests use.
pub struct KafkaFeatures {
    pub topics: Arc<Topics>,
    pub local: Arc<LocalTopics>,
    pub writer: Arc<Writer>,
    pub kafka_transactions: Arc<KafkaTransactions>,
    pub access: Arc<Access>,
    pub budgets: Budgets,
    pub auto_create_topics: bool,
    all: Arc<Features>,
}

impl KafkaFeatures {
    pub(crate) fn of(all: &Arc<Features>) -> Self {
        Self {
            topics: all.topics.clone(),
            local: all.local.clone(),
            writer: all.writer.clone(),
            kafka_transactions: all.kafka_transactions.clone(),
            access: all.access.clone(),
            budgets: all.budgets.clone(),
            auto_create_topics: all.options().auto_create_topics,
            all: all.clone(),
        }
    }

    /// The ids and addresses of the cluster's nodes.
    pub fn brokers(&self) -> KafkaBrokers {
        KafkaBrokers::of(&self.all.admin)
    }

    /// The placement of replicas and leaders, and the metadata quorum.
    pub fn cluster(&self) -> KafkaCluster<'_> {
        KafkaCluster::of(&self.all.admin)
    }

    /// The groups on this node, with the rights of `user`.
    pub fn groups<'a>(&'a self, user: Option<&'a Authenticated>) -> KafkaGroups<'a> {
        self.all.kafka_groups(user)
    }
}

/// What SQS's calls use.
pub struct SqsFeatures {
    pub topics: Arc<Topics>,
    pub writer: Arc<Writer>,
    pub queues: Arc<Queues>,
    pub deliveries: Arc<Deliveries>,
    pub dead_letters: Arc<DeadLetters>,
    pub consumers: Arc<Consumers>,
    pub move_tasks: Arc<crate::MoveTasks>,
    pub budgets: Budgets,
}

impl SqsFeatures {
    pub(crate) fn of(all: &Features) -> Self {
        Self {
            topics: all.topics.clone(),
            writer: all.writer.clone(),
            queues: all.queues.clone(),
            deliveries: all.deliveries.clone(),
            dead_letters: all.dead_letters.clone(),
            consumers: all.consumers.clone(),
            move_tasks: all.move_tasks.clone(),
            budgets: all.budgets.clone(),
        }
    }
}

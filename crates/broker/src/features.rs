//! The features of one broker, and how they are wired. Each holds the lower ones that it uses, and none the whole.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use pilgrimage_admin::autoscaler::Autoscaling;
use pilgrimage_admin::{Admin, Compaction, EncryptionKeys, ObjectStorage};
use pilgrimage_api::v1::ApiKey;
use pilgrimage_core::telemetry::Stats;
use pilgrimage_core::types::BrokerId;
use pilgrimage_messaging::coordinators::Coordinators;
use pilgrimage_messaging::{Authenticated, Background, KafkaGroups, Messaging};
use pilgrimage_node::controller::Controller;
use pilgrimage_node::membership::Membership;
use pilgrimage_node::node::{ExtraOptions, Node, Options};
use pilgrimage_node::replica::Replicas;
use pilgrimage_node::shutdown::Shutdown;
use pilgrimage_node::tier::Tiering;
use pilgrimage_push::Subscriptions;
use pilgrimage_schedules::Schedules;
use pilgrimage_sources::Sources;

/// All features: those of [`Messaging`], and those above it. A protocol gets them only from [`Admission`](crate::Admission).
#[expect(missing_docs, reason = "their types describe them")]
pub struct Features {
    messaging: Arc<Messaging>,
    pub subscriptions: Arc<Subscriptions>,
    pub schedules: Arc<Schedules>,
    pub sources: Arc<Sources>,
    pub autoscaling: Arc<Autoscaling>,
    pub admin: Arc<Admin>,
    pub compaction: Arc<Compaction>,
    pub encryption: Arc<EncryptionKeys>,
    pub object_storage: ObjectStorage,
    pub(crate) coordinators: Arc<Coordinators>,
    pub(crate) node: Arc<Node>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) tiering: Arc<Tiering>,
    pub(crate) controller: Arc<Controller>,
    pub(crate) membership: Arc<Membership>,
    pub(crate) shutdown: Arc<Shutdown>,
    pub(crate) process_memory_limit: Option<u64>,
}

impl Features {
    pub(crate) fn new(
        node: Arc<Node>,
        replicas: Arc<Replicas>,
        tiering: Arc<Tiering>,
        controller: Arc<Controller>,
        membership: Arc<Membership>,
        extra: &ExtraOptions,
    ) -> (Self, Background) {
        let shutdown = Arc::new(Shutdown::new(extra.shutdown_timeout));
        let coordinators = Arc::new(Coordinators::start(&node));
        let (messaging, background) =
            Messaging::new(&node, &replicas, &tiering, &coordinators, &shutdown);
        let subscriptions = Subscriptions::new(&node, &coordinators, &messaging, extra);
        let schedules = Schedules::new(&node, &coordinators, &messaging);
        let sources = Sources::new(&node, &messaging);
        let object_storage = ObjectStorage::new(&node, &tiering, &shutdown);
        let admin = Admin::new(
            &node,
            &replicas,
            &controller,
            &membership,
            &messaging,
            &schedules,
            &sources,
            &subscriptions,
            &object_storage,
        );
        let features = Self {
            autoscaling: Autoscaling::new(&node, &admin),
            compaction: Compaction::new(&node, &replicas, &tiering),
            encryption: EncryptionKeys::new(&node, &tiering),
            messaging,
            subscriptions,
            schedules,
            sources,
            admin,
            object_storage,
            coordinators,
            node,
            replicas,
            tiering,
            controller,
            membership,
            shutdown,
            process_memory_limit: extra.process_memory_limit,
        };
        (features, background)
    }

    /// The Kafka groups on this node, with the rights of `user`.
    pub(crate) fn kafka_groups<'a>(&'a self, user: Option<&'a Authenticated>) -> KafkaGroups<'a> {
        KafkaGroups::new(&self.node, &self.coordinators, user)
    }

    /// All API keys by id, each with the subscriptions, schedules and sources that run with it.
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
        for (id, name) in self.sources.api_key_uses() {
            keys.entry(id)
                .and_modify(|key| key.sources.push(name.to_string()));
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

impl Deref for Features {
    type Target = Messaging;

    fn deref(&self) -> &Messaging {
        &self.messaging
    }
}

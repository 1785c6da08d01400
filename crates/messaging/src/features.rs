//! The features of this crate, and how they are wired. Each holds the lower ones that it uses, and none the whole.

use std::sync::Arc;

use crate::auth::Access;
use crate::budget::Budgets;
use crate::consumers::{self, Consumers};
use crate::coordinator_host;
use crate::coordinators::{Coordinators, stable_offset};
use crate::dead_letters::by_origin::OriginIndex;
use crate::dead_letters::{DeadLetters, sources};
use crate::enforcement::Enforcement;
use crate::groups::Groups;
use crate::jobs::{Jobs, Waits, Watchers};
use crate::kafka_transactions::{KafkaTransactions, orphans};
use crate::local::LocalTopics;
use crate::mirrors::Mirrors;
use crate::move_tasks::MoveTasks;
use crate::queues::{Deliveries, Queues, background_scans};
use crate::read::Reader;
use crate::read::remote_watch::{self, Watches};
use crate::retention_floor::{self, RetentionFloor};
use crate::schemas::Schemas;
use crate::topics::Topics;
use crate::transactions::Transactions;
use crate::write::Writer;
use pilgrimage_node::node::Node;
use pilgrimage_node::replica::Replicas;
use pilgrimage_node::shutdown::Shutdown;
use pilgrimage_node::tier::Tiering;

/// The features of one broker that store and consume records.
#[expect(missing_docs, reason = "their types describe them")]
pub struct Messaging {
    pub schemas: Arc<Schemas>,
    pub topics: Arc<Topics>,
    pub reader: Arc<Reader>,
    pub enforcement: Arc<Enforcement>,
    pub writer: Arc<Writer>,
    pub local: Arc<LocalTopics>,
    pub groups: Arc<Groups>,
    pub queues: Arc<Queues>,
    pub deliveries: Arc<Deliveries>,
    pub dead_letters: Arc<DeadLetters>,
    pub transactions: Arc<Transactions>,
    pub kafka_transactions: Arc<KafkaTransactions>,
    pub consumers: Arc<Consumers>,
    pub jobs: Arc<Jobs>,
    pub access: Arc<Access>,
    pub move_tasks: Arc<MoveTasks>,
    pub mirrors: Mirrors,
    pub budgets: Budgets,
    retention_floor: Arc<RetentionFloor>,
    pub(crate) coordinators: Arc<Coordinators>,
    pub(crate) node: Arc<Node>,
    pub(crate) shutdown: Arc<Shutdown>,
}

/// Starts the tasks of [`Messaging`]. It is called once the node has joined its cluster.
pub type Background = Box<dyn FnOnce() + Send>;

impl Messaging {
    /// Wires the features.
    pub fn new(
        node: &Arc<Node>,
        replicas: &Arc<Replicas>,
        tiering: &Arc<Tiering>,
        coordinators: &Arc<Coordinators>,
        shutdown: &Arc<Shutdown>,
    ) -> (Arc<Self>, Background) {
        let budgets = Budgets::new(coordinators.account.clone());
        replicas.add_parts(&budgets.account);
        let own = [Schemas::COST, crate::SqsEntry::TAGS_COST];
        own.into_iter()
            .chain(Access::costs())
            .for_each(|cost| coordinators.objects.register(cost));
        let (watches, wanted) = Watches::new();
        let schemas = Schemas::new(node);
        let topics = Topics::new(node, tiering, coordinators);
        let reader = Reader::new(node, replicas, coordinators, watches, &budgets);
        let enforcement = Enforcement::new(node, &schemas, &reader);
        let writer = Writer::new(node, replicas, &topics, &enforcement, &budgets.reads);
        let local = LocalTopics::new(node, replicas, &topics, &reader, &enforcement, &writer);
        let groups = Groups::new(node, coordinators, &reader);
        let queues = Queues::new(node, coordinators, &topics, &reader);
        let deliveries = Deliveries::new(node, coordinators, &reader, &queues);
        let dead_letters = Arc::new(DeadLetters {
            node: node.clone(),
            coordinators: coordinators.clone(),
            topics: topics.clone(),
            reader: reader.clone(),
            enforcement: enforcement.clone(),
            writer: writer.clone(),
            groups: groups.clone(),
            queues: queues.clone(),
            origins: OriginIndex::new(budgets.plan),
        });
        let retention_floor = Arc::new(RetentionFloor {
            node: node.clone(),
            replicas: replicas.clone(),
            queues: queues.clone(),
            letters: dead_letters.clone(),
        });
        replicas.spare_needed(retention_floor.first_needed());
        topics.expire_backlogs_with(queues.backlog_expiry());
        let transactions =
            Transactions::new(node, coordinators, &topics, &enforcement, &writer, &groups);
        let kafka_transactions = KafkaTransactions::new(node, replicas, coordinators, &writer);
        let consumers =
            Consumers::new(node, coordinators, &reader, &groups, &queues, &dead_letters);
        let jobs = Arc::new(Jobs {
            node: node.clone(),
            coordinators: coordinators.clone(),
            reader: reader.clone(),
            writer: writer.clone(),
            queues: queues.clone(),
            deliveries: deliveries.clone(),
            dead_letters: dead_letters.clone(),
            transactions: transactions.clone(),
            topics: topics.clone(),
            enforcement: enforcement.clone(),
            waits: Waits::new(&budgets),
            watchers: Watchers::new(node, coordinators, &reader),
        });
        let access = Access::new(
            node,
            coordinators,
            &topics,
            &enforcement,
            &writer,
            &groups,
            &queues,
        );
        let move_tasks = Arc::new(MoveTasks {
            node: node.clone(),
            topics: topics.clone(),
            queues: queues.clone(),
            deliveries: deliveries.clone(),
            dead_letters: dead_letters.clone(),
            transactions: transactions.clone(),
            access: access.clone(),
            budgets: budgets.clone(),
        });
        let mirrors = Mirrors {
            node: node.clone(),
            coordinators: coordinators.clone(),
            topics: topics.clone(),
            reader: reader.clone(),
            writer: writer.clone(),
        };
        let messaging = Arc::new(Self {
            schemas,
            topics,
            reader,
            enforcement,
            writer,
            local,
            groups,
            queues,
            deliveries,
            dead_letters,
            transactions,
            kafka_transactions,
            consumers,
            jobs,
            access,
            move_tasks,
            mirrors,
            budgets,
            retention_floor,
            coordinators: coordinators.clone(),
            node: node.clone(),
            shutdown: shutdown.clone(),
        });
        let started = messaging.clone();
        let background = move || {
            let node = &started.node;
            node.tasks()
                .spawn("watches", remote_watch::run(node.clone(), wanted));
            started.start_maintenance();
        };
        (messaging, Box::new(background))
    }

    fn start_maintenance(self: &Arc<Self>) {
        let (tasks, interval) = (self.node.tasks(), self.node.options().maintenance);
        tasks.spawn("groups", coordinator_host::run(Arc::downgrade(self)));
        let parts = stable_offset::run(Arc::downgrade(&self.coordinators));
        tasks.spawn("parts", parts);
        let orphans = orphans::run(Arc::downgrade(&self.kafka_transactions));
        tasks.spawn("orphans", orphans);
        let history = consumers::history::record(Arc::downgrade(&self.consumers));
        tasks.spawn("consumer-history", history);
        let needs = retention_floor::run(Arc::downgrade(&self.retention_floor), interval);
        tasks.spawn("queue-needs", needs);
        let scans = background_scans::run(Arc::downgrade(&self.queues));
        tasks.spawn("queue-scans", scans);
        let sources = sources::note_earlier(Arc::downgrade(&self.dead_letters));
        tasks.spawn("letter-sources", sources);
        let sweeps = self.reader.split_batches.clone().keep_swept();
        tasks.spawn("split-batches", sweeps);
        tasks.spawn("read-cache", self.reader.cache.clone().keep_swept());
        tasks.spawn("key-indexes", self.reader.key_indexes.clone().keep_swept());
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
debug_by_name!(Reader, Consumers);

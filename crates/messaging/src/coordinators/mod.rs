//! Finds the coordinator of a group or queue, on this node or another, and sends it requests.
#![allow(missing_docs, reason = "exported only to our other crates")]

pub(super) mod announcements;
mod erased;
pub mod error;
mod runner;
pub(super) mod stable_offset;
pub(super) mod wakeups;

pub use erased::Received;
pub use error::GroupError;
pub use runner::runner_of;

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use uuid::Uuid;

use self::erased::{AnyRequest, AnyResponse, Outcome};
use self::error::Denial;
use crate::budget::Holder;
pub(super) use crate::objects::Hosted;
use crate::objects::{Growth, NoRoom, Objects, creator};
use pilgrimage_account::{Account, Exhausted, Part};
use pilgrimage_cluster::{Body, Lane, WireError};
use pilgrimage_core::record::partition_for_key;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{
    COPIES, GroupName, Partition, TopicId, TopicName, TopicPatch, TopicSettings, limits,
};
use pilgrimage_engine::queue::ParkingBudget;
use pilgrimage_metadata::{ApplyError, Command, NodeEntry, NodeStatus, Rejected};
use pilgrimage_node::coordinator::{self, Context, Coordinator, Lost, PendingCommit};
use pilgrimage_node::node::rpc::NotLeader;
use pilgrimage_node::node::{Node, Round, Route, Site, Topic, TopicError};
use pilgrimage_node::partition::{PartitionHandle, Role};

const ACTIVE_INDEXES: Part = Part::memory("active_indexes", Exhausted::Requests);
const SEALED_INDEXES: Part = Part::memory("sealed_indexes", Exhausted::Requests);
const KEY_RATES: Part = Part::memory("key_rates", Exhausted::Requests);
const WAITING_MESSAGES: Part = Part::memory("waiting_messages", Exhausted::Requests);

/// The coordinators on this node, and the way to those on others.
pub struct Coordinators {
    node: Arc<Node>,
    hosted: Arc<ArcSwap<Hosted>>,
    table: coordinator::Table,
    /// The node's account. The coordinators open its first parts.
    pub(crate) account: Account,
    pub(crate) parking: ParkingBudget,
    pub(crate) objects: Arc<Objects>,
}

impl Coordinators {
    pub fn start(node: &Arc<Node>) -> Self {
        let (storage, masters) = (&node.options().storage, node.keyring().shared());
        let (hosted, account) = (Arc::default(), Account::new(node.memory()));
        let objects = Objects::new(node, &hosted, &account);
        let parking = ParkingBudget::of(node.memory());
        account.add(KEY_RATES, Arc::new(parking.rates_gauge()));
        account.add(WAITING_MESSAGES, Arc::new(parking.gauge()));
        if let Some(indexes) = node.files().active_indexes() {
            account.add(ACTIVE_INDEXES, Arc::new(indexes));
            account.add(SEALED_INDEXES, node.files().clone());
        }
        Self {
            node: node.clone(),
            objects,
            hosted,
            table: coordinator::Table::start_with(
                storage,
                masters,
                Some(node.deduplication_memory().clone()),
                node.tasks(),
            ),
            account,
            parking,
        }
    }

    pub fn hosted(&self) -> Arc<Hosted> {
        self.hosted.load_full()
    }

    pub(super) fn replace(&self, hosted: Hosted) {
        self.hosted.store(Arc::new(hosted));
        self.objects.touch();
    }

    /// Their materialised state in SQLite.
    pub(super) fn table(&self) -> &coordinator::Table {
        &self.table
    }
}

/// A request that a coordinator applies to its state.
pub trait CoordinatorRequest:
    Carried + Clone + Serialize + DeserializeOwned + Send + Sync + 'static
{
    /// Its path in the protocol between nodes.
    const PATH: &'static str;
    /// Whether the response counts only if this node still leads afterwards. A leader that was cut off or paused may
    /// have missed commits. The commit of a change confirms that by itself.
    const CONFIRMED: bool;
    type Response: Serialize + DeserializeOwned + Send + 'static;
    fn apply(self, context: &mut Context<'_>) -> Result<Self::Response, Denial>;
}

/// Defines the path, the response and the effect of a request.
#[macro_export]
macro_rules! coordinator_request {
    ($request:ty, $path:literal, $response:ty, |$asked:ident, $context:ident| $body:expr) => {
        $crate::coordinator_request!($request, $path, $response, |$asked, $context| $body, false);
    };
    ($request:ty, $path:literal, $response:ty, |$asked:ident, $context:ident| $body:expr, confirmed) => {
        $crate::coordinator_request!($request, $path, $response, |$asked, $context| $body, true);
    };
    ($request:ty, $path:literal, $response:ty, |$asked:ident, $context:ident| $body:expr, $confirmed:literal) => {
        impl $crate::coordinators::CoordinatorRequest for $request {
            const PATH: &'static str = $path;
            const CONFIRMED: bool = $confirmed;
            type Response = $response;
            fn apply(
                self,
                $context: &mut pilgrimage_node::coordinator::Context<'_>,
            ) -> Result<$response, $crate::coordinators::error::Denial> {
                let $asked = self;
                $body
            }
        }
    };
}
pub(super) use coordinator_request;

/// A request that nodes serve for each other. Only the list in `peer_server` implements this.
pub trait Carried {
    /// For a request that can create a group or a queue, or enlarge one: what it would add.
    const GROWTH: Option<GrowthOf<Self>> = None;
}

/// Says what a request would add to a coordinator.
pub type GrowthOf<Q> = fn(&Q, &mut Context<'_>) -> Option<Growth>;

/// The conditions of an early response: its changes are committed, and this node still leads.
pub(super) struct Unconfirmed {
    commit: PendingCommit,
    /// Where and when this node must still have led.
    confirms: Option<(Round, PartitionHandle, Role, Coordinator)>,
}

/// How long the metadata is waited for before the coordinator's own log has to say who leads.
const CONFIRM: Duration = Duration::from_secs(1);

impl Coordinators {
    /// Sends a request to the coordinator of `group`, on whichever node it is.
    pub async fn request<Q: CoordinatorRequest>(
        &self,
        group: &GroupName,
        request: Q,
    ) -> Result<Q::Response, GroupError> {
        let (response, _) = self.send(group, &request, false).await?;
        response.downcast().map_err(GroupError::Denied)
    }

    /// As [`request`](Self::request). If `early` and the coordinator is on this node, it returns before the
    /// response is confirmed.
    pub(super) async fn request_early<Q: CoordinatorRequest>(
        &self,
        group: &GroupName,
        request: Q,
        early: bool,
    ) -> Result<(Q::Response, Option<Unconfirmed>), GroupError> {
        let (response, unconfirmed) = self.send(group, &request, early).await?;
        Ok((
            response.downcast().map_err(GroupError::Denied)?,
            unconfirmed,
        ))
    }

    #[boxed]
    async fn send(
        &self,
        group: &GroupName,
        request: &dyn AnyRequest,
        early: bool,
    ) -> Result<(AnyResponse, Option<Unconfirmed>), GroupError> {
        let (topic, partition) = self.coordinator_of(group).await?;
        let here = early
            .then(|| self.hosted().get(&partition).cloned())
            .flatten();
        if let Some((handle, coordinator)) = here.filter(|(handle, _)| handle.role().leads) {
            let lost = match self.begin(&handle, &coordinator, request).await {
                Ok((Ok(response), unconfirmed)) => return Ok((response, Some(unconfirmed))),
                // A refusal, too, may be for something that is never kept.
                Ok((Err(denial), unconfirmed)) => match self.confirm(Some(unconfirmed)).await {
                    Ok(()) => return Err(self.explain(denial)),
                    Err(lost) => lost,
                },
                Err(lost) => lost,
            };
            if !matches!(lost, Lost::NotHere) {
                return Err(GroupError::Denied(lost.into()));
            }
        }
        Ok((self.send_to(&topic, partition, request).await?, None))
    }

    /// Sends a request to a coordinator of this node. The response counts once [`confirm`](Self::confirm) says so.
    async fn begin(
        &self,
        handle: &PartitionHandle,
        coordinator: &Coordinator,
        request: &dyn AnyRequest,
    ) -> Result<(Result<AnyResponse, Denial>, Unconfirmed), Lost> {
        let attempt = || self.begin_charged(handle, coordinator, request.duplicate());
        let (mut response, mut unconfirmed) = attempt().await?;
        if response.is_err() {
            // Something may have been deleted since the last count.
            Box::pin(self.objects.count()).await;
            (response, unconfirmed) = attempt().await?;
        }
        let refuse = |no_room| Err(Denial::no_room(&no_room, handle.name()));
        Ok((response.unwrap_or_else(refuse), unconfirmed))
    }

    /// Runs the request, unless the memory budget is too small for what it adds.
    async fn begin_charged(
        &self,
        handle: &PartitionHandle,
        coordinator: &Coordinator,
        request: Box<dyn AnyRequest>,
    ) -> Result<(Result<Result<AnyResponse, Denial>, NoRoom>, Unconfirmed), Lost> {
        let is_charged = request.may_grow() && self.objects.is_limited();
        let account = is_charged.then(|| (self.objects.clone(), creator()));
        let (partition, parking) = (handle.name().partition, self.parking.clone());
        let confirmed = request.is_confirmed();
        let work = move |context: &mut Context<'_>| {
            if let Some((objects, creator)) = account {
                objects.charge(partition, creator.as_ref(), || request.growth_at(context))?;
            }
            context.parking = Some(parking);
            Ok(request.run(context))
        };
        self.begin_work(handle, coordinator, confirmed, work).await
    }

    /// As [`begin`](Self::begin), for a request that no other node sends. See [`CoordinatorRequest::CONFIRMED`].
    pub(super) async fn begin_work<T: Send + 'static>(
        &self,
        handle: &PartitionHandle,
        coordinator: &Coordinator,
        confirmed: bool,
        work: impl FnOnce(&mut Context<'_>) -> T + Send + 'static,
    ) -> Result<(T, Unconfirmed), Lost> {
        let role = handle.role();
        let (response, commit) = coordinator.begin(work).await?;
        if commit.changes() {
            self.objects.touch();
        }
        let confirms = match confirmed && !commit.changes() {
            true => {
                let round = self.node.next_round().await;
                Some((round, handle.clone(), role, coordinator.clone()))
            }
            false => None,
        };
        Ok((response, Unconfirmed { commit, confirms }))
    }

    /// Returns once an early response counts, if there is one.
    ///
    /// # Errors
    /// See [`Lost`]: it does not.
    pub(super) async fn confirm(&self, unconfirmed: Option<Unconfirmed>) -> Result<(), Lost> {
        let Some(Unconfirmed { commit, confirms }) = unconfirmed else {
            return Ok(());
        };
        commit.committed().await?;
        let Some((round, handle, role, coordinator)) = confirms else {
            return Ok(());
        };
        let confirmed = self.node.confirm_by(round, &handle, role);
        match tokio::time::timeout(CONFIRM, confirmed).await {
            Ok(Ok(Ok(()))) => return Ok(()),
            Ok(Err(_)) => return Err(Lost::NotHere),
            // Nobody leads the metadata, or whoever does is slow.
            Ok(Ok(Err(_))) | Err(_) => coordinator.prove().await?,
        }
        match handle.role() {
            now if now.leads && now.epoch == role.epoch => Ok(()),
            _ => Err(Lost::NotHere),
        }
    }

    /// The partition whose leader coordinates `group`.
    pub async fn coordinator_of(
        &self,
        group: &GroupName,
    ) -> Result<(Arc<Topic>, Partition), GroupError> {
        let topic = self.groups_topic().await?;
        let partitions = topic.entry.settings.partitions;
        let partition = Partition(partition_for_key(group.as_str().as_bytes(), partitions));
        Ok((topic, partition))
    }

    pub async fn request_at<Q: CoordinatorRequest>(
        &self,
        topic: &Arc<Topic>,
        partition: Partition,
        request: Q,
    ) -> Result<Q::Response, GroupError> {
        let response = self.send_to(topic, partition, &request).await?;
        response.downcast().map_err(GroupError::Denied)
    }

    #[boxed]
    async fn send_to(
        &self,
        topic: &Arc<Topic>,
        partition: Partition,
        request: &dyn AnyRequest,
    ) -> Result<AnyResponse, GroupError> {
        let mut route = Route::new(&self.node, topic, partition, false);
        loop {
            let outcome = match route.site().await? {
                Site::Here(_) => Some(self.run_here(partition, request).await),
                Site::There(node) => {
                    let (peering, body) = (self.node.peering(), request.encode(route.key()));
                    let sent = peering.send(node, Lane::Waits, request.path(), body);
                    let outcome = async { request.decode_outcome(sent.await?) };
                    route.send(node, outcome).await?
                }
            };
            match outcome {
                Some(Ok(response)) => return response.map_err(|denial| self.explain(denial)),
                Some(Err(NotLeader { .. })) | None => route.back_off().await?,
            }
        }
    }

    /// Serves a request from another node, and encodes its outcome.
    #[boxed]
    pub async fn serve(&self, received: Received) -> Result<Body, WireError> {
        let Received {
            key,
            creator,
            request,
        } = received;
        let holder = creator.map_or_else(Holder::default, Holder::user);
        let outcome = holder.scope(self.run_here(key.partition, &*request)).await;
        request.encode_outcome(outcome)
    }

    /// Runs a request on the node that leads the group's partition.
    async fn run_here(&self, partition: Partition, request: &dyn AnyRequest) -> Outcome {
        let here = self.hosted();
        let Some((handle, coordinator)) = here.get(&partition) else {
            return Err(NotLeader::default());
        };
        let answered = match self.begin(handle, coordinator, request).await {
            Ok((response, unconfirmed)) => self.confirm(Some(unconfirmed)).await.map(|()| response),
            Err(lost) => Err(lost),
        };
        match answered {
            Ok(response) => Ok(response),
            Err(Lost::NotHere) => Err(NotLeader {
                leader: None,
                epoch: handle.role().epoch,
            }),
            Err(lost) => Ok(Err(lost.into())),
        }
    }

    /// The group's coordinator, if this node leads it.
    fn led<'a>(&self, hosted: &'a Hosted, group: &GroupName) -> Option<&'a Coordinator> {
        let partitions = self.find_groups_topic()?.entry.settings.partitions;
        let partition = Partition(partition_for_key(group.as_str().as_bytes(), partitions));
        let (handle, coordinator) = hosted.get(&partition)?;
        handle.role().leads.then_some(coordinator)
    }

    pub(super) fn is_here(&self, group: &GroupName) -> bool {
        self.led(&self.hosted.load(), group).is_some()
    }

    /// Word of what others do to the group, if its coordinator is on this node.
    pub fn notifications(&self, group: &GroupName) -> Option<watch::Receiver<u64>> {
        let mut notifications = self.led(&self.hosted.load(), group)?.notifications();
        notifications.mark_unchanged();
        Some(notifications)
    }

    fn find_groups_topic(&self) -> Option<Arc<Topic>> {
        static NAME: LazyLock<Option<TopicName>> =
            LazyLock::new(|| coordinator::TOPIC.parse().ok());
        self.node.find_topic(NAME.as_ref()?)
    }

    /// Whether anybody has ever made a group or a queue.
    pub(super) fn has_groups(&self) -> bool {
        self.find_groups_topic().is_some()
    }

    /// The topic that holds the state of groups, made when it is first needed.
    pub async fn groups_topic(&self) -> Result<Arc<Topic>, GroupError> {
        if let Some(topic) = self.find_groups_topic() {
            return Ok(topic);
        }
        let name = TopicName::try_from(coordinator::TOPIC).map_err(TopicError::from)?;
        let patch = TopicPatch {
            partitions: Some(limits::GROUPS_PARTITIONS),
            replication_factor: Some(COPIES),
            min_insync_replicas: Some(self.majority().unwrap_or(1)),
            retention_ms: Some(None),
            retention_bytes: Some(None),
            segment_bytes: Some(SEGMENT_BYTES),
            max_record_bytes: Some(limits::RECORD_BYTES_MAX),
            ..TopicPatch::default()
        };
        let create = Command::CreateTopic {
            name: name.clone(),
            id: TopicId(Uuid::now_v7()),
            settings: TopicSettings::default()
                .with(&patch)
                .map_err(TopicError::from)?,
            at: self.node.now(),
        };
        match self.node.change(create).await {
            // Somebody else was faster.
            Ok(_) | Err(ApplyError::Rejected(Rejected::TopicExists { .. })) => {}
            Err(error) => return Err(TopicError::from_apply(&name, &error).into()),
        }
        Ok(self.node.existing_topic(&name).await?)
    }

    /// How many copies must have a change of a group before it counts: two as soon as there are
    /// three nodes to hold them, one once fewer are to stay. None while some of three are away.
    fn majority(&self) -> Option<u32> {
        let view = self.node.view();
        // Brokers inside a server's process come and go with `/start` and `/stop`. Only in an embedded cluster
        // has no node an HTTP address.
        let has_servers = view.nodes().any(|node| !node.http.is_empty());
        let counts = |node: &&Arc<NodeEntry>| !(has_servers && node.http.is_empty());
        let stay = || view.nodes().filter(counts).filter(|node| !node.draining);
        let active = stay().filter(|node| node.status == NodeStatus::Active);
        match COPIES as usize {
            copies if copies <= active.count() => Some(2),
            copies if stay().count() < copies => Some(1),
            _ => None,
        }
    }

    /// Asks for as many copies as the cluster has grown or shrunk to.
    pub(super) async fn keep_majority(&self, topic: &Topic) {
        let leads_first = matches!(topic.leading(Partition(0)), Ok(Some(_)));
        let asked = topic.entry.settings.min_insync_replicas;
        // More than that is an operator's wish.
        let own = (1..=2).contains(&asked);
        let Some(least) = self.majority().filter(|least| *least != asked && own) else {
            return;
        };
        if !leads_first {
            return;
        }
        let patch = TopicPatch {
            min_insync_replicas: Some(least),
            ..TopicPatch::default()
        };
        let alter = Command::AlterTopic {
            name: topic.entry.name.clone(),
            patch,
            at: self.node.now(),
        };
        if let Err(error) = self.node.store().apply(alter).await {
            tracing::warn!(%error, "cannot update the replication factor of the groups' topic");
        }
    }

    /// Asks every coordinator, and puts what they have in the order of names.
    pub(super) async fn request_all<T, Q>(&self, request: Q) -> Listed<(GroupName, T)>
    where
        Q: CoordinatorRequest<Response = Vec<(GroupName, T)>>,
    {
        self.request_each(request, false).await
    }

    pub(super) async fn request_each<T, Q>(
        &self,
        request: Q,
        only_here: bool,
    ) -> Listed<(GroupName, T)>
    where
        Q: CoordinatorRequest<Response = Vec<(GroupName, T)>>,
    {
        let mut listed = Listed {
            all: Vec::new(),
            missing: None,
            more: false,
        };
        let Some(topic) = self.find_groups_topic() else {
            return listed;
        };
        let partitions = (0..topic.entry.settings.partitions).map(Partition);
        let is_here = |at: &Partition| matches!(topic.leading(*at), Ok(Some(_)));
        let partitions = partitions.filter(|at| !only_here || is_here(at));
        let asked = partitions.map(|partition| self.request_at(&topic, partition, request.clone()));
        for response in join_all(asked).await {
            match response {
                Ok(of_one) => listed.all.extend(of_one),
                Err(error) => listed.missing = Some(error),
            }
        }
        listed.all.sort_by(|(a, _), (b, _)| a.cmp(b));
        listed
    }
}

/// Small, so that what was trimmed soon leaves the disk.
const SEGMENT_BYTES: u64 = 16 * 1024 * 1024;

/// What the coordinators have, as far as they can be asked.
#[derive(Debug)]
pub struct Listed<T> {
    /// What there is, by name.
    pub all: Vec<T>,
    /// Why some are not among them; none if these are all.
    pub missing: Option<GroupError>,
    /// Whether others come after the last one.
    pub more: bool,
}

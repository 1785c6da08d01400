//! Single-request transactions: records for any partitions, together with a group's offsets and a
//! queue's acknowledgements, all or nothing (PROTOCOL 2.14 X1).
//!
//! The decision is one record in the log of the group's or queue's coordinator, written in one batch
//! with the offsets or acknowledgements. It contains the batches themselves. Before it is committed
//! nothing has happened; afterwards the requesting node appends the batches, or the coordinator does if
//! that node dies. Each batch carries the transaction's key, so its partition appends it once. There is
//! nothing to undo and nothing for readers to skip. They see the records when all partitions have them:
//! see `coordinators::stable_offset`.
//!
//! If a transaction involves both a group and a queue, the group's coordinator decides and the queue's
//! is prepared first: see [`two_phase`].

mod checks;
pub(crate) mod completion;
mod decision;
mod draft;
mod escapes;
mod fingerprint;
mod places;
pub mod requests;
mod single;
pub mod two_phase;

use std::sync::Arc;

use self::checks::{CheckedRecords, by_topic};
pub(crate) use self::decision::Name;
use self::draft::Draft;
use self::places::places;
use super::{FinishedOffsets, GroupError, Once, Placed};
use crate::coordinators::Coordinators;
use crate::enforcement::Enforcement;
use crate::groups::Groups;
use crate::topics::Topics;
use crate::write::Writer;
use pilgrimage_core::record::{Record, TraceContext};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, Partition, TopicName};
use pilgrimage_engine::queue::{Action, Token};
use pilgrimage_node::node::{Claim, Node};

/// Messages of a queue that a transaction finishes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FinishedMessages {
    /// The queue.
    pub queue: GroupName,
    /// What becomes of them. If one of them is lost, nothing of the transaction happens.
    pub actions: Vec<(Token, Action)>,
}

/// What happens together or not at all.
#[derive(Debug, Clone, Default)]
pub struct TransactionRequest {
    /// The transaction's name, among those that finish something of the same group and queue: what is
    /// sent again under it happens once. None = a new one.
    pub key: Option<String>,
    /// Records by topic; partitions as given, or by key.
    pub records: Vec<(TopicName, Option<Partition>, Record)>,
    /// What of a consumer group is finished by them.
    pub offsets: Option<FinishedOffsets>,
    /// What of a queue is.
    pub messages: Option<FinishedMessages>,
}

/// What a transaction has done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transacted {
    /// Where each record stands, in the order given.
    pub places: Vec<(TopicName, Placed)>,
    /// All of it had been appended before.
    pub replayed: bool,
}

/// How a transaction's records are stored.
#[derive(Clone, Copy, Default)]
struct Storing<'a> {
    trace: Option<&'a TraceContext>,
    compress: bool,
    /// They are copies of stored records, so no limit on size or headers applies, and no topic is created for them.
    are_copies: bool,
}

/// Single-request transactions.
pub struct Transactions {
    node: Arc<Node>,
    coordinators: Arc<Coordinators>,
    topics: Arc<Topics>,
    enforcement: Arc<Enforcement>,
    writer: Arc<Writer>,
    groups: Arc<Groups>,
}

impl Transactions {
    pub(crate) fn new(
        node: &Arc<Node>,
        coordinators: &Arc<Coordinators>,
        topics: &Arc<Topics>,
        enforcement: &Arc<Enforcement>,
        writer: &Arc<Writer>,
        groups: &Arc<Groups>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            coordinators: coordinators.clone(),
            topics: topics.clone(),
            enforcement: enforcement.clone(),
            writer: writer.clone(),
            groups: groups.clone(),
        })
    }

    /// As `Broker::transact`, and stores the records with their request's trace context. With
    /// `compress` they are stored compressed, even in topics that do not ask for it.
    #[boxed]
    pub async fn transact_with(
        &self,
        request: &TransactionRequest,
        encode: bool,
        trace: Option<&TraceContext>,
        compress: bool,
    ) -> Result<Transacted, GroupError> {
        let storing = Storing {
            trace,
            compress,
            are_copies: false,
        };
        self.transact_as(request, encode, storing).await
    }

    /// A transaction whose records are copies of stored ones, for topics that exist.
    pub(crate) async fn transact_copies(
        &self,
        request: &TransactionRequest,
    ) -> Result<Transacted, GroupError> {
        let storing = Storing {
            are_copies: true,
            ..Storing::default()
        };
        self.transact_as(request, false, storing).await
    }

    async fn transact_as(
        &self,
        request: &TransactionRequest,
        encode: bool,
        storing: Storing<'_>,
    ) -> Result<Transacted, GroupError> {
        let claim = match &request.messages {
            Some(messages) if !messages.actions.is_empty() => Claim::Finishing,
            Some(_) | None => Claim::NewWork,
        };
        if !request.records.is_empty() {
            self.writer.check_space_anywhere(claim)?;
            self.writer.check_memory()?;
        }
        let (name, now) = (Name::of(request)?, self.node.now());
        let topics = by_topic(request)?;
        self.check_destinations(&topics, storing).await?;
        let CheckedRecords {
            topics,
            sum,
            refusal,
        } = self.check_records(topics, encode).await?;
        let judge = self.judge_of(request, &name, sum).await?;
        let (once, decider) = (Once::Key(name.key.clone()), judge.transaction.decider);
        let draft = Draft {
            topics: &topics,
            once: &once,
            storing,
            now,
            decider,
            claim,
        };
        let decided = self
            .reach_decision(&name.coordinator, judge, draft, refusal)
            .await?;
        let appended = self.complete(&name, decider, &decided).await?;
        let stored = self.stored_batches(&topics, &name, &decided.spread, &appended);
        Ok(Transacted {
            places: places(request, stored, now),
            replayed: !appended.is_empty() && appended.iter().all(|at| at.replayed.is_some()),
        })
    }
}

//! Schedules (PROTOCOL 2.23). A definition is in the catalog. Its progress is a hidden group, which advances in the
//! same commit as the transaction that writes the record.
//!
//! This crate is internal to `pilgrimage`.
#![allow(missing_docs, reason = "exported only to our other crates")]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod check;
mod declarations;
mod earlier;
mod needs;
mod operations;
pub mod peer_server;
mod progress;
mod step;
mod store;
mod timers;
mod timetable;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use arc_swap::ArcSwap;

use self::declarations::Declarations;
pub use self::operations::UserSchedules;
use self::store::Definition;
pub use self::timers::run;
use pilgrimage_core::auth::AuthError;
use pilgrimage_core::health::{ConsumerKind, HealthState, Sample};
use pilgrimage_core::telemetry::SCHEDULES_FAILING;
use pilgrimage_core::types::{Code, GroupName, InvalidName};
use pilgrimage_messaging::auth::{Access, Authenticated};
use pilgrimage_messaging::coordinators::Coordinators;
use pilgrimage_messaging::coordinators::runner_of;
use pilgrimage_messaging::definitions::{Definitions, Owned, Refused};
use pilgrimage_messaging::enforcement::Enforcement;
use pilgrimage_messaging::topics::Topics;
use pilgrimage_messaging::transactions::Transactions;
use pilgrimage_messaging::write::Writer;
use pilgrimage_messaging::{GroupError, Messaging, ProduceError};
use pilgrimage_node::node::{CatalogError, Node, TopicError};

/// Records that the cluster writes on a timetable.
pub struct Schedules {
    node: Arc<Node>,
    coordinators: Arc<Coordinators>,
    topics: Arc<Topics>,
    enforcement: Arc<Enforcement>,
    writer: Arc<Writer>,
    transactions: Arc<Transactions>,
    access: Arc<Access>,
    definitions: Definitions<Definition>,
    /// The schedules on this node that cannot write.
    failing: ArcSwap<Vec<GroupName>>,
    /// Those whose next write would fail.
    blocked: ArcSwap<Vec<GroupName>>,
    /// Those of the apps whose queues are coordinated here.
    declarations: Mutex<Declarations>,
    started_at: Instant,
}

impl Schedules {
    pub fn new(
        node: &Arc<Node>,
        coordinators: &Arc<Coordinators>,
        messaging: &Messaging,
    ) -> Arc<Self> {
        messaging.register_cost(crate::store::COST);
        Arc::new(Self {
            node: node.clone(),
            coordinators: coordinators.clone(),
            topics: messaging.topics.clone(),
            enforcement: messaging.enforcement.clone(),
            writer: messaging.writer.clone(),
            transactions: messaging.transactions.clone(),
            access: messaging.access.clone(),
            definitions: Definitions::new(node),
            failing: ArcSwap::default(),
            blocked: ArcSwap::default(),
            declarations: Mutex::default(),
            started_at: Instant::now(),
        })
    }

    /// The operations on them with the rights of `user`, which is none on a node without authentication.
    pub fn as_user<'a>(&'a self, user: Option<&'a Authenticated>) -> UserSchedules<'a> {
        UserSchedules {
            schedules: self,
            user,
        }
    }

    fn all_failing(&self) -> BTreeSet<GroupName> {
        self.failing
            .load()
            .iter()
            .chain(self.blocked.load().iter())
            .cloned()
            .collect()
    }

    fn count_failing(&self) {
        metrics::gauge!(SCHEDULES_FAILING).set(self.all_failing().len() as f64);
    }

    /// Health samples of the schedules that run here.
    pub fn samples(&self) -> Vec<(ConsumerKind, GroupName, Sample)> {
        let (view, failing) = (self.node.view(), self.all_failing());
        let own = Definition::entries(&view.catalog).filter_map(|(name, _)| {
            let name: GroupName = name.parse().ok()?;
            runner_of(&view, &name.schedule_group().ok()?).filter(|it| *it == self.node.id())?;
            let states = match Definition::existing(&view.catalog, &name) {
                Ok(of) if of.since.is_none() => vec![HealthState::Paused],
                Ok(_) if !failing.contains(&name) => Vec::new(),
                _ => vec![HealthState::Failing],
            };
            Some((
                ConsumerKind::Schedule,
                name,
                Sample {
                    states,
                    ..Sample::default()
                },
            ))
        });
        own.collect()
    }
}

/// Why an operation on a schedule failed.
#[derive(Debug, thiserror::Error)]
pub enum ScheduleError {
    #[error(transparent)]
    Auth(#[from] AuthError),
    #[error(transparent)]
    Field(#[from] Refused),
    #[error("{1}")]
    Failed(Code, String),
}

type Result<T> = std::result::Result<T, ScheduleError>;

impl ScheduleError {
    fn invalid_record(detail: String) -> Self {
        Refused::new("record", Code::InvalidRequest, detail).into()
    }

    fn code(&self) -> Code {
        match self {
            Self::Auth(error) => error.code(),
            Self::Field(refused) => refused.code,
            Self::Failed(code, _) => *code,
        }
    }
}

macro_rules! from_coded {
    ($($error:ty),*) => {$(
        impl From<$error> for ScheduleError {
            fn from(error: $error) -> Self {
                Self::Failed(error.code(), error.to_string())
            }
        }
    )*};
}

from_coded!(CatalogError, GroupError, ProduceError, TopicError);

impl From<InvalidName> for ScheduleError {
    fn from(error: InvalidName) -> Self {
        Self::Failed(Code::InvalidName, error.to_string())
    }
}

//! One request's context: who sent it, what they may do, and how it is answered.

use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::admit::Entry;
use crate::error::{Failure, group_code};
use crate::frames::Closed;
use crate::response::{Response, encode};
use crate::server::Shared;
use pilgrimage_broker::budget::Share;
use pilgrimage_broker::gate::{Ending, Gate, Metering, Need};
use pilgrimage_broker::{
    Admitted, AuthError, Authenticated, KafkaBrokers, KafkaFeatures, KafkaGroupError, KafkaGroups,
    KafkaTransactions, LedPartition, LocalTopic, LocalTopics, TopicError, kafka_group_name,
};
use pilgrimage_core::auth::{KafkaOperation, Operation, Resource};
use pilgrimage_core::types::{Partition, TopicName};
use pilgrimage_kafka_wire::messages::OPERATIONS_OMITTED;
use pilgrimage_kafka_wire::{ApiKey, ErrorCode, Frame, RequestHeader};

/// What the requests of one connection share.
pub(crate) struct Session<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) peer: SocketAddr,
    /// None if the node has no authentication.
    pub(crate) user: Option<Authenticated>,
    /// Ends waits and the reading of requests.
    pub(crate) closing: CancellationToken,
}

impl Session<'_> {
    /// Ends the connection of a request that was not admitted.
    pub(crate) fn refuse(&self, api: Option<ApiKey>, error: &AuthError) -> Closed {
        if let Some((user, api)) = self.user.as_ref().zip(api)
            && !error.code().retryable()
        {
            Gate::new(user, || format!("Kafka {api}"))
                .finish(Ending::Denied, || Some(error.to_string()));
        }
        Closed::refused(error)
    }
}

/// An encoded response, with its share of the response budget.
pub(crate) struct Reply {
    pub(crate) frame: Frame,
    pub(crate) share: Share,
}

impl From<Frame> for Reply {
    fn from(frame: Frame) -> Self {
        let share = Share::default();
        Self { frame, share }
    }
}

pub(crate) struct Call<'a> {
    pub(super) session: &'a Session<'a>,
    pub(super) features: Admitted<KafkaFeatures>,
    pub(super) header: RequestHeader,
    /// For how long the user's quota pauses the client.
    pub(super) throttle: Duration,
    pub(super) is_over_quota: bool,
}

impl<'a> Call<'a> {
    /// Fails if the connection's credentials have expired or were revoked. The client then connects again, and is told.
    pub(crate) fn new(
        session: &'a Session<'a>,
        header: RequestHeader,
        entry: Result<Entry, AuthError>,
    ) -> Result<Self, Closed> {
        let entry = entry.map_err(|error| session.refuse(Some(header.api), &error))?;
        Ok(Self {
            session,
            header,
            features: entry.features,
            throttle: entry.throttle,
            is_over_quota: entry.is_over_quota,
        })
    }

    /// The brokers, with the addresses of the listener that the client came through.
    pub(super) fn brokers(&self) -> KafkaBrokers {
        self.features
            .brokers()
            .through(self.session.shared.options.name.clone())
    }

    pub(super) fn user(&self) -> Option<&'a Authenticated> {
        self.session.user.as_ref()
    }

    pub(super) fn topics(&self) -> &Arc<LocalTopics> {
        &self.features.local
    }

    /// The right by which the caller deletes records or offsets: `alter` as over HTTP, or `delete` as in Kafka. A deny of
    /// either wins.
    pub(super) fn right_to_trim(&self, resource: &Resource) -> Operation {
        let is_denied = |operation| {
            self.user()
                .is_some_and(|user| user.is_denied(operation, resource))
        };
        match is_denied(Operation::Delete)
            || (self.may(Operation::Delete, resource) && !is_denied(Operation::Alter))
        {
            true => Operation::Delete,
            false => Operation::Alter,
        }
    }

    pub(super) fn groups(&self) -> KafkaGroups<'_> {
        self.features.groups(self.user())
    }

    /// Checks the caller's right to a transactional id.
    pub(super) async fn transactions(
        &self,
        operation: Operation,
        id: &str,
    ) -> Result<&Arc<KafkaTransactions>, Failure> {
        if let Some(user) = self.user()
            && let Err(error) = user.authorize_transactional_id(operation, id).await
        {
            self.audit_denial(&error);
            let code = match (error.code().retryable(), self.header.api) {
                (false, _) => ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
                (true, ApiKey::Produce) => ErrorCode::REQUEST_TIMED_OUT,
                (true, _) => ErrorCode::COORDINATOR_NOT_AVAILABLE,
            };
            return Err(Failure::new(code, error));
        }
        Ok(&self.features.kafka_transactions)
    }

    pub(super) fn respond(&self, response: impl Response) -> Result<Reply, Closed> {
        encode(self.session.shared, &self.header, response, self.throttle).map(Reply::from)
    }

    /// Logs the reason for an error whose response has no room for one.
    pub(super) fn warn(&self, why: impl Display) {
        let Session { shared, peer, .. } = self.session;
        let api = self.header.api;
        (shared.telemetry).warn(*peer, format_args!("Kafka {api} request refused: {why}"));
    }

    /// For filtering lists: a refusal is not audited.
    pub(super) fn may(&self, operation: Operation, resource: &Resource) -> bool {
        self.user().is_none_or(|user| user.may(operation, resource))
    }

    /// The caller's rights to a resource, as the bits of Kafka's ACL operations.
    pub(super) fn authorized_operations(&self, resource: &Resource) -> i32 {
        use Operation::{Alter, Create, Delete, Describe, Read, Write};
        let bits: &[_] = match resource {
            Resource::Topic(_) => &[
                (Read, 3),
                (Write, 4),
                (Create, 5),
                (Delete, 6),
                (Alter, 7),
                (Describe, 8),
                (Describe, 10),
                (Alter, 11),
            ],
            Resource::Group(_) => &[(Read, 3), (Delete, 6), (Describe, 8)],
            _ => &[(Describe, 8), (Describe, 10)],
        };
        let allowed = bits
            .iter()
            .filter(|(operation, _)| self.may(*operation, resource));
        allowed.map(|(_, bit)| 1 << bit).sum()
    }

    /// The same for a group, if the request asks for them.
    pub(super) fn group_operations(&self, id: &str, is_wanted: bool) -> i32 {
        let name = kafka_group_name(id).ok().filter(|_| is_wanted);
        name.map_or(OPERATIONS_OMITTED, |name| {
            self.authorized_operations(&Resource::Group(name))
        })
    }

    pub(super) async fn authorize(
        &self,
        operation: Operation,
        resource: &Resource,
    ) -> Result<(), Failure> {
        let Some(user) = self.user() else {
            return Ok(());
        };
        let Err(error) = user.authorize(operation, resource).await else {
            return Ok(());
        };
        let part = match self.header.api {
            ApiKey::DescribeConfigs => Some(KafkaOperation::DescribeConfigs),
            ApiKey::AlterConfigs | ApiKey::IncrementalAlterConfigs => {
                Some(KafkaOperation::AlterConfigs)
            }
            ApiKey::CreatePartitions => Some(KafkaOperation::Alter),
            _ => None,
        };
        if part.is_some_and(|part| user.may_in_part((operation, part), resource)) {
            return Ok(());
        }
        self.audit_denial(&error);
        Err(Failure::denied(resource, &error))
    }

    /// Checks the role that placing replicas, users and ACLs need, as over HTTP.
    pub(super) async fn authorize_admin(&self) -> Result<(), Failure> {
        self.authorize(Operation::Admin, &Resource::Cluster).await
    }

    fn audit_denial(&self, error: &AuthError) {
        if !error.code().retryable() {
            self.audit_refusal(error);
        }
    }

    fn audit_refusal(&self, why: &impl ToString) {
        if let Some(user) = self.user() {
            let gate = Gate::new(user, || format!("Kafka {}", self.header.api));
            gate.finish(Ending::Denied, || Some(why.to_string()));
        }
    }

    /// The code of a group's error. A denial is audited, and a mistake in the client's settings is logged.
    pub(super) fn group_error(&self, error: &KafkaGroupError) -> ErrorCode {
        let code = group_code(error);
        match code {
            ErrorCode::GROUP_AUTHORIZATION_FAILED | ErrorCode::TOPIC_AUTHORIZATION_FAILED => {
                self.audit_refusal(error);
            }
            ErrorCode::INVALID_GROUP_ID
            | ErrorCode::INVALID_REQUEST
            | ErrorCode::INVALID_SESSION_TIMEOUT
            | ErrorCode::INCONSISTENT_GROUP_PROTOCOL
            | ErrorCode::INVALID_REGULAR_EXPRESSION
            | ErrorCode::UNSUPPORTED_ASSIGNOR
            | ErrorCode::POLICY_VIOLATION
            | ErrorCode::MESSAGE_TOO_LARGE => self.warn(error),
            _ => {}
        }
        code
    }

    /// A group's error with its message.
    pub(super) fn group_failure(&self, error: &KafkaGroupError) -> Failure {
        Failure::new(self.group_error(error), error)
    }

    /// Authorises, runs and audits a change to a topic.
    pub(super) async fn change<T>(
        &self,
        operation: Operation,
        topic: &TopicName,
        change: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let resource = Resource::Topic(topic.clone());
        self.audited(operation, resource, topic.as_str(), change)
            .await
    }

    /// The same for a group.
    pub(super) async fn change_group<T>(
        &self,
        operation: Operation,
        group: &str,
        change: impl Future<Output = Result<T, KafkaGroupError>>,
    ) -> Result<T, Failure> {
        let name = kafka_group_name(group);
        let name = name.map_err(|error| Failure::new(ErrorCode::INVALID_GROUP_ID, error))?;
        let change = async { change.await.map_err(|error| self.group_failure(&error)) };
        let resource = Resource::Group(name.clone());
        self.audited(operation, resource, name.as_str(), change)
            .await
    }

    pub(super) async fn audited<T>(
        &self,
        operation: Operation,
        resource: Resource,
        name: &str,
        change: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let Some(user) = self.user() else {
            return change.await;
        };
        self.authorize(operation, &resource).await?;
        let mut gate = Gate::new(user, || format!("Kafka {} {name}", self.header.api));
        let need = Need {
            operation,
            resource: None,
            is_read_only: false,
            metering: Metering::Exempt,
        };
        let admitted = self.session.shared.admission.admit(&mut gate, need).await;
        admitted.map_err(|error| Failure::denied(&resource, &error))?;
        let changed = change.await;
        let ending = match changed.as_ref().map_err(|failure| failure.code) {
            Ok(_) => Ending::Success,
            Err(ErrorCode::REQUEST_TIMED_OUT) => Ending::Unknown,
            Err(_) => Ending::Failure,
        };
        gate.finish(ending, || {
            changed.as_ref().err().map(|it| it.message.clone())
        });
        changed
    }

    /// Checks the caller's right to a topic, and then looks it up.
    pub(super) async fn topic(
        &self,
        operation: Operation,
        name: &str,
    ) -> Result<LocalTopic, Failure> {
        let name = topic_name(name)?;
        self.authorize(operation, &Resource::Topic(name.clone()))
            .await?;
        Ok(self.topics().by_name(&name).await?)
    }

    /// A partition of a topic that was looked up, if this node leads it.
    pub(super) async fn led(
        &self,
        topic: &Result<LocalTopic, Failure>,
        index: i32,
    ) -> Result<LedPartition, Failure> {
        let topic = topic.as_ref().map_err(Failure::clone)?;
        // No topic has the partition that a negative index becomes.
        Ok(self
            .topics()
            .led(topic, Partition(index.cast_unsigned()))
            .await?)
    }
}

/// Internal topics do not exist for Kafka clients.
pub(super) fn topic_name(name: &str) -> Result<TopicName, Failure> {
    let name = TopicName::try_from(name).map_err(TopicError::from)?;
    match name.is_internal() {
        true => Err(TopicError::Reserved(name).into()),
        false => Ok(name),
    }
}

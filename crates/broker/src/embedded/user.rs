//! The embedded API with the rights of one caller.

use crate::{
    AccessError, Acquire, Broker, ConsumeError, FetchError, Fetched, LookupError, Message, Once,
    Place, Placed, Poll, Polled, Produce, Produced, TopicDescription,
};
use crate::{GroupError, ProduceError, TopicError};
use pilgrimage_api::v1::{Identity, IssuedToken, NewToken, PasswordChange};
use pilgrimage_core::auth::{AuthError, Operation, Resource, Scope};
use pilgrimage_core::record::{Record, StoredRecord};
use pilgrimage_core::types::{FetchPosition, GroupName, Partition, TopicName};
use pilgrimage_engine::group::MemberId;
use pilgrimage_engine::queue::{Action, LockLost, Token};
use pilgrimage_messaging::auth::Authenticated;

/// A broker that is limited to the rights of one caller; see [`Broker::authenticate`].
///
/// Every call is checked against the current users and ACLs, so revoking a credential or a permission affects
/// handles that exist already. Quotas do not apply to these calls.
pub struct UserBroker {
    pub(super) broker: Broker,
    pub(super) user: Authenticated,
}

impl std::fmt::Debug for UserBroker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "UserBroker({})", self.name())
    }
}

impl UserBroker {
    /// The caller's name.
    pub fn name(&self) -> &str {
        self.user.name()
    }

    /// Who the caller was when it was authenticated.
    pub fn identity(&self) -> Identity {
        self.user.identity()
    }

    /// Issues a token with which a web page reads one key of a topic, or the whole topic, over HTTP.
    ///
    /// # Errors
    /// As [`authorize`](Self::authorize) for `read`; [`AuthError::Failed`] if the topic does not exist or a field is not valid.
    pub async fn create_token(&self, new: &NewToken) -> Result<IssuedToken, AuthError> {
        self.user.create_token(new).await
    }

    /// Checks that the caller may do `operation` on `resource` now.
    ///
    /// # Errors
    /// [`AuthError::Forbidden`]; [`AuthError::Unauthenticated`] if the credentials have expired or were revoked.
    pub async fn authorize(
        &self,
        operation: Operation,
        resource: &Resource,
    ) -> Result<(), AuthError> {
        self.user.authorize(operation, resource).await
    }

    /// As [`authorize`](Self::authorize), for a subject of the schema registry.
    ///
    /// # Errors
    /// As there, and [`AuthError::Failed`] for a name that no subject can have.
    pub async fn authorize_subject(
        &self,
        operation: Operation,
        subject: &str,
    ) -> Result<(), AuthError> {
        self.user.authorize_subject(operation, subject).await
    }

    /// Whether the caller may do this. For filtering lists: a refusal is not audited.
    pub fn may(&self, operation: Operation, resource: &Resource) -> bool {
        self.user.may(operation, resource)
    }

    /// As [`Broker::create_topic`]; needs `create` on the topic.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn create_topic(
        &self,
        topic: &str,
        partitions: impl Into<Option<u32>>,
    ) -> Result<TopicDescription, AccessError<TopicError>> {
        self.authorize(Operation::Create, &Resource::Topic(name(topic)?))
            .await?;
        let created = self.broker.create_topic(topic, partitions).await;
        self.user
            .audit_change(format!("create topic {topic}"), created)
    }

    /// As [`Broker::delete_topic`]; needs `delete` on the topic.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn delete_topic(&self, topic: &TopicName) -> Result<(), AccessError<TopicError>> {
        self.authorize(Operation::Delete, &Resource::Topic(topic.clone()))
            .await?;
        let deleted = self.broker.delete_topic(topic).await;
        self.user
            .audit_change(format!("delete topic {topic}"), deleted)
    }

    /// As [`Broker::publish_with_ack`]; needs `write` on the topic, and `create` if it does not exist.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn send_message(
        &self,
        topic: &str,
        message: impl Into<Record>,
    ) -> Result<Placed, AccessError<ProduceError>> {
        self.user
            .authorize_creating(Operation::Write, &name(topic)?)
            .await?;
        self.broker
            .publish_with_ack(topic, message)
            .await
            .map_err(AccessError::Broker)
    }

    /// As [`Broker::produce_once`], with the rights of [`send_message`](Self::send_message). Idempotency keys and
    /// producer ids are the caller's own.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn produce_once(
        &self,
        topic: &TopicName,
        records: Vec<(Option<Partition>, Record)>,
        how: &Produce,
    ) -> Result<Produced, AccessError<ProduceError>> {
        self.user
            .authorize_creating(Operation::Write, topic)
            .await?;
        let how = Produce {
            once: Once::within(how.once.clone(), Scope(self.name().as_bytes())),
            ..*how
        };
        self.broker
            .produce_once(topic, records, &how)
            .await
            .map_err(AccessError::Broker)
    }

    /// As [`Broker::receive_message`]; needs `read` on the topic.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn receive_message(
        &self,
        topic: &str,
    ) -> Result<Option<StoredRecord>, AccessError<ConsumeError>> {
        self.authorize(Operation::Read, &Resource::Topic(name(topic)?))
            .await?;
        self.broker
            .receive_message(topic)
            .await
            .map_err(AccessError::Broker)
    }

    /// As [`Broker::fetch`]; needs `read` on the topic.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn fetch(
        &self,
        topic: &TopicName,
        partition: Partition,
        from: impl Into<FetchPosition>,
        max_bytes: usize,
    ) -> Result<Fetched, AccessError<FetchError>> {
        self.authorize(Operation::Read, &Resource::Topic(topic.clone()))
            .await?;
        self.broker
            .fetch(topic, partition, from, max_bytes)
            .await
            .map_err(AccessError::Broker)
    }

    /// As [`Broker::latest_value`]; needs `read` on the topic.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn latest_value(
        &self,
        topic: &TopicName,
        key: &[u8],
        partition: Option<Partition>,
    ) -> Result<Option<(Partition, StoredRecord)>, AccessError<LookupError>> {
        self.authorize(Operation::Read, &Resource::Topic(topic.clone()))
            .await?;
        self.broker
            .latest_value(topic, key, partition)
            .await
            .map_err(AccessError::Broker)
    }

    /// Ends the session that this handle was authenticated with. Other credentials stay valid.
    ///
    /// # Errors
    /// If the metadata cannot be written.
    pub async fn logout(&self) -> Result<(), AuthError> {
        self.user.logout().await
    }

    /// Changes the caller's own password, which ends all of the caller's sessions.
    ///
    /// # Errors
    /// [`AuthError::Forbidden`] if the current password is wrong.
    pub async fn change_password(&self, change: &PasswordChange) -> Result<(), AuthError> {
        self.user.change_password(change).await
    }

    /// As [`Broker::poll`]; needs `read` on the group and on its topics. A pattern matches
    /// only topics that the caller may read.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn poll(
        &self,
        group: &GroupName,
        poll: &Poll,
    ) -> Result<Polled, AccessError<GroupError>> {
        let mut poll = poll.clone();
        self.user.authorize_group(group).await?;
        self.user.authorize_poll(group, &mut poll).await?;
        let polled = self
            .broker
            .poll(group, &poll)
            .await
            .map_err(AccessError::Broker)?;
        // The poll may name another member, or no topics at all.
        self.user
            .authorize_reads(polled.assignment.keys().cloned().collect())
            .await?;
        Ok(polled)
    }

    /// As [`Broker::commit`]; needs `read` on the group and on the topics.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn commit(
        &self,
        group: &GroupName,
        member: Option<(MemberId, u64)>,
        places: &[Place],
    ) -> Result<(), AccessError<GroupError>> {
        self.user.authorize_group(group).await?;
        self.user.authorize_commit(group, member, places).await?;
        self.broker
            .commit(group, member, places)
            .await
            .map_err(AccessError::Broker)
    }

    /// As [`Broker::acquire`]; needs `read` on the queue and on its topics.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn acquire(
        &self,
        queue: &GroupName,
        acquire: &Acquire,
    ) -> Result<Vec<Message>, AccessError<GroupError>> {
        self.user.authorize_group(queue).await?;
        self.user.authorize_acquire(queue, acquire).await?;
        let messages = self
            .broker
            .acquire(queue, acquire)
            .await
            .map_err(AccessError::Broker)?;
        self.user.authorize_group(queue).await?;
        self.user.authorize_messages(&messages).await?;
        Ok(messages)
    }

    /// As [`Broker::acknowledge`]; needs `read` on the queue and on its topics.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn acknowledge(
        &self,
        queue: &GroupName,
        actions: Vec<(Token, Action)>,
    ) -> Result<Vec<Result<(), LockLost>>, AccessError<GroupError>> {
        self.user.authorize_acknowledge(queue).await?;
        self.broker
            .acknowledge(queue, actions)
            .await
            .map_err(AccessError::Broker)
    }
}

fn name(topic: &str) -> Result<TopicName, AuthError> {
    Ok(TopicName::try_from(topic).map_err(TopicError::from)?)
}

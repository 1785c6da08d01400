//! Who sent a request, for the rights that depend on its body or its response.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName};

use super::gate::OverQuota;
use crate::App;
use crate::conn::middleware::Peer;
use crate::conn::tcp_acks::Ends;
use crate::error::ApiError;
use crate::router::known_peer;
use pilgrimage_broker::{Authenticated, Features, Place, Poll};
use pilgrimage_core::auth::{self, AuthError, Operation, Resource, Scope};
use pilgrimage_core::types::{Code, GroupName, Outcome, TopicName};
use pilgrimage_engine::group::MemberId;

/// The authenticated caller's name on a write. Only the gate sets it; it travels with a forwarded request.
pub(crate) const PRINCIPAL: HeaderName = HeaderName::from_static("pilgrimage-principal");

/// The name space of the request's idempotency key or producer id; none without authentication.
pub(crate) fn scope(headers: &HeaderMap) -> Option<Scope<'_>> {
    headers.get(PRINCIPAL).map(|name| Scope(name.as_bytes()))
}

/// Checks a caller of a node without authentication.
pub(crate) fn check_anonymous(
    peer: &Peer,
    operation: Operation,
    resource: &Resource,
) -> Result<(), ApiError> {
    auth::decide(&peer.principal, operation, resource, &peer.policy)
        .into_result()
        .map_err(|denied| ApiError::new(denied.code(), denied.to_string()))
}

/// The sender of a request. It is a user wherever the node requires authentication.
#[derive(Clone)]
pub(crate) struct Caller {
    peer: Arc<Peer>,
    user: Option<Arc<Authenticated>>,
    over_quota: Option<OverQuota>,
}

impl FromRequestParts<Arc<App>> for Caller {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, app: &Arc<App>) -> Result<Self, ApiError> {
        let user = parts.extensions.get().cloned();
        if user.is_none() && app.admission.requires_auth() {
            return Err(ApiError::new(Code::Internal, "the sender is unknown"));
        }
        let peer = known_peer(&parts.extensions)?.clone();
        let over_quota = parts.extensions.remove();
        Ok(Self {
            peer,
            user,
            over_quota,
        })
    }
}

impl Caller {
    /// The caller of a route whose gate enforces quotas.
    pub(crate) fn within_quota(peer: Arc<Peer>, user: Option<Arc<Authenticated>>) -> Self {
        Self {
            peer,
            user,
            over_quota: None,
        }
    }

    pub(crate) fn peer(&self) -> &Peer {
        &self.peer
    }

    /// The authenticated caller; none on a node without authentication.
    pub(crate) fn user(&self) -> Option<&Authenticated> {
        self.user.as_deref()
    }

    /// The same, for what outlives the request's handler.
    pub(crate) fn shared_user(&self) -> Option<Arc<Authenticated>> {
        self.user.clone()
    }

    /// The caller's connection.
    pub(crate) fn ends(&self) -> Ends {
        self.peer.ends
    }

    pub(crate) async fn require(
        &self,
        operation: Operation,
        resource: Resource,
    ) -> Result<(), ApiError> {
        match &self.user {
            Some(user) => Ok(user.authorize(operation, &resource).await?),
            None => check_anonymous(&self.peer, operation, &resource),
        }
    }

    /// Requires `write`, and `create` if producing through `features` would create the topic.
    pub(crate) async fn require_write(
        &self,
        features: &Features,
        topic: &TopicName,
    ) -> Result<(), ApiError> {
        self.require(Operation::Write, Resource::Topic(topic.clone()))
            .await?;
        match &self.user {
            Some(user) => Ok(user.authorize_creation(&features.topics, topic).await?),
            None => Ok(()),
        }
    }

    pub(crate) async fn require_reads(&self, topics: Vec<TopicName>) -> Result<(), ApiError> {
        match &self.user {
            Some(user) => Ok(user.authorize_reads(topics).await?),
            None => Ok(()),
        }
    }

    /// Requires `read` on the topics of some jobs, and on `results` as far as those jobs are concerned.
    pub(crate) async fn require_jobs(
        &self,
        topics: Vec<TopicName>,
        results: TopicName,
    ) -> Result<(), ApiError> {
        // In this order, because a job's id may name the topic of results itself.
        self.require_reads(topics).await?;
        if let Some(user) = &self.user {
            user.reads_single_jobs(&results);
        }
        self.require_reads(vec![results]).await
    }

    /// Requires `read` on the topics whose offsets are committed, or for a heartbeat on those of its member.
    pub(crate) async fn require_commit(
        &self,
        group: &GroupName,
        member: Option<(MemberId, u64)>,
        places: &[Place],
    ) -> Result<(), ApiError> {
        match &self.user {
            Some(user) => Ok(user.authorize_commit(group, member, places).await?),
            None => Ok(()),
        }
    }

    /// Requires `read` on a poll's topics, and limits its patterns to what the caller may read.
    pub(crate) async fn require_poll(
        &self,
        group: &GroupName,
        poll: &mut Poll,
    ) -> Result<(), ApiError> {
        match &self.user {
            Some(user) => Ok(user.authorize_poll(group, poll).await?),
            None => Ok(()),
        }
    }

    /// Refuses a poll beyond the caller's quota. It still commits, or counts as a heartbeat, and the member is told to be back within
    /// its session.
    pub(crate) async fn throttle_poll(
        &self,
        features: &Features,
        group: &GroupName,
        poll: &Poll,
    ) -> Result<(), ApiError> {
        let Some(OverQuota(AuthError::Throttled(detail, mut wait))) = self.over_quota.clone()
        else {
            return Ok(());
        };
        if poll.generation != 0 {
            let member = Some((poll.member, poll.generation));
            self.require_commit(group, member, &poll.commit).await?;
            // The next poll that is admitted reports an error.
            let _ = features.groups.commit(group, member, &poll.commit).await;
            wait = wait.min(poll.session / 3);
        }
        let error = ApiError::from(AuthError::Throttled(detail, wait));
        Err(match poll.commit.is_empty() {
            true => error,
            false => error.with_outcome(Outcome::Unknown),
        })
    }

    /// Whether a list may show `resource`.
    pub(crate) fn sees(&self, resource: Resource) -> bool {
        self.user()
            .is_none_or(|user| user.may(Operation::Describe, &resource))
    }
}

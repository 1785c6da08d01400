//! Issuing and verifying the tokens with which web pages read.

use std::net::SocketAddr;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

use super::{Access, Authenticated};
use crate::TopicError;
use pilgrimage_api::v1::{IssuedToken, JobId, NewToken, RESULTS_SUFFIX};
use pilgrimage_core::auth::browser_token::{expired, expiry, misplaced};
use pilgrimage_core::auth::{AuthError, BrowserToken, Directory, Operation, Resource};
use pilgrimage_core::record::seal::random;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Code, TopicName};

fn is_for_job(topic: &TopicName, key: Option<&[u8]>) -> bool {
    let key = key.and_then(|it| str::from_utf8(it).ok());
    topic.as_str().ends_with(RESULTS_SUFFIX) && key.is_some_and(|it| it.parse::<JobId>().is_ok())
}

fn key_of(new: &NewToken) -> Result<Option<Bytes>, AuthError> {
    match (&new.key, &new.key_base64) {
        (Some(_), Some(_)) => Err(AuthError::invalid("give either key or key_base64")),
        (None, Some(encoded)) => match STANDARD.decode(encoded) {
            Ok(key) => Ok(Some(key.into())),
            Err(_) => Err(AuthError::invalid("key_base64 is not base64")),
        },
        (text, None) => Ok(text.clone().map(Bytes::from)),
    }
}

impl Authenticated {
    /// Issues a token that has a part of the caller's right to read a topic.
    #[boxed]
    pub async fn create_token(&self, new: &NewToken) -> Result<IssuedToken, AuthError> {
        let node = &self.access.node;
        if self.browser_token().is_some() {
            return Err(misplaced());
        }
        // The job's route checks its topic, and every other route the whole topic of results.
        let reads_job = key_of(new).is_ok_and(|key| is_for_job(&new.topic, key.as_deref()))
            && (self.current()).is_ok_and(|it| {
                let rights = &it.directory.rights;
                rights.reads_but_for_sources(&it.subject, &new.topic)
            });
        if !reads_job {
            self.authorize(Operation::Read, &Resource::Topic(new.topic.clone()))
                .await?;
        }
        if new.allow.as_ref().is_some_and(|allow| *allow != ["read"]) {
            return Err(AuthError::invalid(
                "allow must be [\"read\"]: a browser token cannot write or do anything else",
            ));
        }
        let (key, topics) = (key_of(new)?, &self.access.topics);
        // A page may follow a queue's first job before that has any progress.
        if is_for_job(&new.topic, key.as_deref()) && topics.would_create(&new.topic).await? {
            self.authorize_creation(topics, &new.topic).await?;
            let created = topics.ensure_topic(&new.topic).await;
            created.map_err(|error| AuthError::Failed(error.code(), error.to_string()))?;
        }
        let token = BrowserToken {
            issuer: self.proof().clone(),
            key,
            topic: new.topic.clone(),
            topic_id: node.existing_topic(&new.topic).await?.entry.id,
            expires_at: expiry(self.expires_at(), new.expires_in.as_deref(), node.now())?,
        };
        let directory = self.access.directory();
        let signing_key = directory.signing_key.as_ref().ok_or_else(|| {
            AuthError::Failed(Code::NotReady, "this node cannot sign tokens yet".into())
        })?;
        Ok(IssuedToken {
            token: token.seal(signing_key, random())?,
            expires_at: token.expires_at.rfc3339(),
        })
    }
}

impl Access {
    /// Verifies a browser token. The caller is its issuer, limited to what the token allows.
    pub(super) async fn authenticate_browser_token(
        self: &Arc<Self>,
        token: &str,
        from: SocketAddr,
    ) -> Result<Authenticated, AuthError> {
        self.refuse_if_behind()?;
        let open =
            |directory: &Directory| BrowserToken::open(directory.signing_key.as_ref(), token);
        let token = self.with_directory(open).await?;
        match self.check_browser_token(&token) {
            Ok(()) => {}
            Err(error) if error == expired() => return Err(error),
            // Another node may have created the topic a moment ago.
            Err(_) => {
                self.node.latest_catalog().await;
                self.node.settle().await;
                self.node.existing_topic(&token.topic).await?;
                self.check_browser_token(&token)?;
            }
        }
        self.look_for_oidc_key(&token.issuer).await?;
        let issuer = |directory: &Directory| {
            Authenticated::new(self, directory, token.issuer.clone(), Some(from))
        };
        Ok(self.with_directory(issuer).await?.limited_to(token))
    }

    /// Checks that a token has not expired, and that its topic is still the one that it was issued for.
    pub(super) fn check_browser_token(&self, token: &BrowserToken) -> Result<(), AuthError> {
        if token.expires_at <= self.node.now() {
            return Err(expired());
        }
        match self.node.find_topic(&token.topic) {
            Some(topic) if topic.entry.id == token.topic_id => Ok(()),
            Some(_) => Err(AuthError::unauthenticated(
                "the browser token is for an earlier topic of this name, which was deleted",
            )),
            None if self.node.is_closing() => Err(TopicError::Closing.into()),
            None => Err(TopicError::NotFound(token.topic.clone()).into()),
        }
    }
}

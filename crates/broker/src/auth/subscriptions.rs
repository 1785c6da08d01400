//! The owner of a push subscription, whose permissions are checked for as long as it runs.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::UserBroker;
use crate::Broker;
use pilgrimage_core::auth::{AuthError, Directory, Operation, Proof, Quota, Resource, Subject};
use pilgrimage_core::types::{GroupName, Timestamp, TopicName};

/// A caller in a form that outlives sessions, passwords and OIDC tokens.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Owner {
    pub name: String,
    /// Tells a user from a later one of the same name. None for an OIDC identity.
    user_created_at: Option<Timestamp>,
    /// The id of the API key that it used, which has to stay valid.
    api_key: Option<String>,
    /// The roles in the token of an OIDC identity.
    roles: Vec<String>,
}

impl Owner {
    fn subject(&self, directory: &Directory, now: Timestamp) -> Result<Subject, String> {
        let name = &self.name;
        let roles = match (self.user_created_at, directory.user(name)) {
            (None, _) => &self.roles,
            (Some(at), Ok(user)) if user.created_at == at => &user.roles,
            _ => return Err(format!("its owner {name} was deleted")),
        };
        if let Some(id) = &self.api_key {
            let key = directory.keys.get(id);
            if key.is_none_or(|key| key.expires_at.is_some_and(|at| at <= now)) {
                return Err(format!(
                    "the API key of its owner {name} was revoked or has expired"
                ));
            }
        }
        Ok(Subject {
            name: name.clone(),
            roles: roles.clone(),
            limits: Quota::default(),
        })
    }
}

fn check_topics(
    directory: &Directory,
    subject: &Subject,
    topics: &BTreeSet<TopicName>,
) -> Result<(), AuthError> {
    topics.iter().try_for_each(|topic| {
        let topic = Resource::Topic(topic.clone());
        directory.rights.check(subject, Operation::Read, &topic)
    })
}

impl UserBroker {
    /// The caller as the owner of a subscription. That needs `read` on the name, and no ACL against the dead-letter
    /// topic.
    pub(crate) fn to_owner(
        &self,
        name: &GroupName,
        dead_letter: Option<&TopicName>,
    ) -> Result<Owner, AuthError> {
        let directory = self.broker().directory();
        let (subject, rights) = (self.subject_in(&directory)?, &directory.rights);
        rights.check(subject, Operation::Read, &Resource::Group(name.clone()))?;
        if let Some(topic) = dead_letter.filter(|it| rights.denies_new_topic(subject, it.as_str()))
        {
            return Err(AuthError::Forbidden(format!(
                "user {} may not create or write the dead-letter topic {topic}",
                subject.name
            )));
        }
        let user_created_at = self.created_at(&directory);
        Ok(Owner {
            name: subject.name.clone(),
            user_created_at,
            api_key: match &**self.proof() {
                Proof::ApiKey { id, .. } => Some(id.clone()),
                _ => None,
            },
            roles: match user_created_at {
                Some(_) => Vec::new(),
                None => subject.roles.clone(),
            },
        })
    }

    /// None for an OIDC identity, whose name no user can have.
    fn created_at(&self, directory: &Directory) -> Option<Timestamp> {
        directory.user(self.name()).ok().map(|user| user.created_at)
    }

    /// Checks that the caller is `owner` and may still read the name, or else has `operation` on it.
    pub(crate) fn check_managing(
        &self,
        operation: Operation,
        name: &GroupName,
        owner: Option<&Owner>,
    ) -> Result<(), AuthError> {
        let directory = self.broker().directory();
        let (subject, resource) = (self.subject_in(&directory)?, Resource::Group(name.clone()));
        let is_owner = owner.is_some_and(|owner| {
            owner.name == subject.name && owner.user_created_at == self.created_at(&directory)
        });
        match is_owner && directory.rights.allows(subject, Operation::Read, &resource) {
            true => Ok(()),
            false => directory.rights.check(subject, operation, &resource),
        }
    }

    /// Checks `read` on these topics, by the users and ACLs that this node has applied.
    pub(crate) fn check_reads(&self, topics: &BTreeSet<TopicName>) -> Result<(), AuthError> {
        let directory = self.broker().directory();
        check_topics(&directory, self.subject_in(&directory)?, topics)
    }
}

impl Broker {
    /// Says why a subscription of this owner may not deliver these topics now.
    pub(crate) fn check_owner(
        &self,
        owner: Option<&Owner>,
        name: &GroupName,
        topics: &BTreeSet<TopicName>,
    ) -> Result<(), String> {
        if !self.requires_auth() {
            return Ok(());
        }
        let owner = owner.ok_or("it was created without authentication, and has no owner")?;
        let directory = self.directory();
        let subject = owner.subject(&directory, self.node().now())?;
        let name = Resource::Group(name.clone());
        let checked = directory.rights.check(&subject, Operation::Read, &name);
        let checked = checked.and_then(|()| check_topics(&directory, &subject, topics));
        checked.map_err(|error| format!("its owner lacks a permission: {error}"))
    }
}

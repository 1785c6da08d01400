//! What callers do with sources.

use crate::activity::Activity;
use crate::former::{self, Reading};
use crate::settings::{Invalid, Settings};
use crate::signature::Keys;
use crate::store::{self, Definition};
use crate::{HOOKS, Result, SourceError, Sources};
use pilgrimage_api::v1::{DryRunResult, Source, SourceList, SourceSettings};
use pilgrimage_core::auth::{AuthError, Operation, Resource};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Code, GroupName, Timestamp, TopicName};
use pilgrimage_messaging::Page;
use pilgrimage_messaging::auth::Authenticated;
use pilgrimage_messaging::definitions::{Owned, Protected, authorize};
use pilgrimage_metadata::Catalog;

/// The sources of a cluster, with the rights of one caller. ACLs treat a source's name as that of a group.
#[derive(Clone, Copy)]
pub struct UserSources<'a> {
    pub(crate) sources: &'a Sources,
    /// None on a node without authentication.
    pub(crate) user: Option<&'a Authenticated>,
}

impl UserSources<'_> {
    /// Creates or changes a source, and says whether it is new. The caller becomes its owner.
    #[boxed]
    pub async fn put(&self, name: &GroupName, given: &SourceSettings) -> Result<(Source, bool)> {
        let (topic, id) = (self.check_put(name, given).await?, store::random_id());
        self.sources.topics.ensure_topic(&topic).await?;
        let stored = self.sources.definitions.put(|catalog| {
            let new = self.changed(catalog, name, given, id)?;
            if new.topic != topic {
                let detail = format!("another request has just changed the topic of source {name}");
                return Err(SourceError::Failed(Code::Conflict, detail));
            }
            new.audit(self.user);
            Ok(new)
        });
        let stored = stored.await?;
        let is_new = stored.id == id;
        Ok((self.describe_one(stored, false).await, is_new))
    }

    /// Refuses what `put` would refuse now, apart from the creation of the topic, which it returns.
    #[boxed]
    pub async fn check_put(&self, name: &GroupName, given: &SourceSettings) -> Result<TopicName> {
        authorize(self.user, Operation::Read, Resource::Group(name.clone())).await?;
        let catalog = self.sources.definitions.catalog_for(name.as_str()).await?;
        let topic = self.changed(&catalog, name, given, 0)?.topic;
        authorize(self.user, Operation::Write, Resource::Topic(topic.clone())).await?;
        if let Some(user) = self.user {
            user.authorize_creation(&self.sources.topics, &topic)
                .await?;
        }
        self.sources.topics.check_target(&topic).await?;
        Ok(topic)
    }

    /// A caller who is denied the topic could otherwise divert its events by taking the source over or replacing it.
    fn check_managing(&self, of: &Definition, operation: Operation) -> Result<()> {
        of.check_managing(self.user, operation)?;
        let topic = Resource::Topic(of.topic.clone());
        if let Some(user) = self.user.filter(|it| !is_owner(it, of))
            && (user.is_denied(Operation::Read, &topic) || user.is_denied(Operation::Write, &topic))
        {
            let (user, name, topic) = (user.name(), &of.name, &of.topic);
            return Err(AuthError::Forbidden(format!(
                "user {user} is denied topic {topic}, which gets the events of source {name}"
            ))
            .into());
        }
        Ok(())
    }

    /// A new topic takes the events from the old one, and shows them to its own readers.
    fn check_move(&self, old: &Definition, given: &SourceSettings) -> Result<()> {
        let Some(user) = self.user else { return Ok(()) };
        let topic = Resource::Topic(old.topic.clone());
        // The owner could get the same by deleting the source and creating it again.
        let replaces_own = is_owner(user, old) && given.secrets.is_some();
        if replaces_own || (user.may(Operation::Read, &topic) && user.may(Operation::Write, &topic))
        {
            return Ok(());
        }
        let (name, topic) = (&old.name, &old.topic);
        let detail = format!(
            "moving source {name} needs read and write on its present topic {topic}, unless its owner gives the secrets again"
        );
        Err(AuthError::Forbidden(detail).into())
    }

    /// What to store for a request. A new source gets `id`.
    fn changed(
        &self,
        catalog: &Catalog,
        name: &GroupName,
        given: &SourceSettings,
        id: u64,
    ) -> Result<Definition> {
        let (node, old) = (
            &self.sources.node,
            Definition::find(catalog, name.as_str())?,
        );
        let old = old.as_ref();
        match old {
            Some(old) => self.check_managing(old, Operation::Alter)?,
            None => check_new(catalog, name)?,
        }
        let topic: TopicName = match &given.topic {
            Some(topic) => topic.parse()?,
            None => old.ok_or(Invalid::missing("topic"))?.topic.clone(),
        };
        let settings = Settings::changed(old.map(|it| &it.settings), given)?;
        if let Some(old) = old.filter(|it| it.topic != topic) {
            self.check_move(old, given)?;
        }
        let secrets = match &given.secrets {
            Some(secrets) => secrets.clone(),
            None => old
                .ok_or(Invalid::missing("secrets"))?
                .open_secrets(node, catalog)?,
        };
        Keys::new(settings.verify, &secrets)?;
        let (owner, now) = (self.user.map(|user| user.to_owner(name, None)), node.now());
        let former = old.map(|old| {
            let (before, after) = (
                Reading::new(&old.topic, &old.settings),
                Reading::new(&topic, &settings),
            );
            former::after_change(&old.former, before, &after, now)
        });
        Ok(Definition {
            name: name.clone(),
            id: old.map_or(id, |it| it.id),
            topic,
            settings,
            former: former.unwrap_or_default(),
            owner: owner.transpose()?,
            created_at: old.map_or(now, |it| it.created_at),
            saved_at: now,
            secret_count: secrets.len(),
            secrets: Protected::new(secrets),
        })
    }

    #[boxed]
    pub async fn describe(&self, name: &GroupName) -> Result<Source> {
        let of = self.definition(name).await?;
        Ok(self.describe_one(of, true).await)
    }

    /// A page of the sources that the caller may describe.
    #[boxed]
    pub async fn list(&self, page: &Page) -> Result<SourceList> {
        let catalog = self.sources.node.latest_catalog().await;
        let (all, next_page_token) = Definition::page(&catalog, self.user, page, |_| true)?;
        let (activities, missing) = self.sources.activity(&all, false).await;
        let each = all.into_iter().zip(activities);
        let each = each.map(|(of, activity)| self.description(of, activity, missing.clone()));
        Ok(SourceList {
            sources: each.collect(),
            next_page_token,
        })
    }

    #[boxed]
    pub async fn delete(&self, name: &GroupName) -> Result<()> {
        self.check_delete(name).await?;
        self.sources
            .definitions
            .delete(self.user, name)
            .await
            .map(drop)
    }

    #[boxed]
    pub async fn check_delete(&self, name: &GroupName) -> Result<()> {
        self.check_managing(&self.definition(name).await?, Operation::Delete)
    }

    /// Compares the given secrets with the stored ones, for a caller who may replace them.
    #[boxed]
    pub async fn compare(&self, name: &GroupName, given: &SourceSettings) -> Result<DryRunResult> {
        let (sources, of) = (self.sources, self.definition(name).await?);
        of.check_managing(self.user, Operation::Alter)?;
        authorize(self.user, Operation::Read, Resource::Group(name.clone())).await?;
        authorize(
            self.user,
            Operation::Write,
            Resource::Topic(of.topic.clone()),
        )
        .await?;
        let stored = of.open_secrets(&sources.node, &sources.node.store().catalog())?;
        let keys = Keys::new(of.settings.verify, &stored)?;
        let mut result = DryRunResult::default();
        if given.secrets.as_deref().is_some_and(|it| !keys.are(it)) {
            result.differs.push("secrets".into());
        }
        result.stopped = sources.denial(&of).map(|it| it.to_string());
        Ok(result)
    }

    /// The definition, for a caller who may describe it.
    async fn definition(&self, name: &GroupName) -> Result<Definition> {
        self.sources
            .definitions
            .get(self.user, Operation::Describe, name)
            .await
    }

    async fn describe_one(&self, of: Definition, with_refusals: bool) -> Source {
        let (mut activities, missing) = self
            .sources
            .activity(std::slice::from_ref(&of), with_refusals)
            .await;
        let mut activity = activities.pop().unwrap_or_default();
        self.sources
            .keep_unstored(&of, &mut activity.refused_events)
            .await;
        self.description(of, activity, missing)
    }

    fn description(&self, of: Definition, mut activity: Activity, missing: Vec<String>) -> Source {
        let may_change = self.check_managing(&of, Operation::Alter).is_ok();
        let may_delete = self.check_managing(&of, Operation::Delete).is_ok();
        let shown = |code: Code, detail: &str| match may_change {
            true => detail.to_owned(),
            false => code.meaning().to_owned(),
        };
        let warning = match self.sources.obstacle(&of) {
            Some(error) => Some(format!(
                "it refuses all events: {}",
                shown(error.code(), &error.to_string())
            )),
            None => activity
                .recent_loss(of.saved_at, self.sources.node.now())
                .map(|it| {
                    let (time, why) = (
                        Timestamp(it.timestamp).rfc3339(),
                        shown(it.code, &it.detail),
                    );
                    format!(
                        "it refused an event at {time}, which the provider must send again: {why}"
                    )
                }),
        };
        let notice = activity.is_doubtful(self.sources.node.now()).then(|| {
            let count = activity.unverified;
            format!("it could verify none of its last {count} requests, so its secret may be wrong")
        });
        let mut refused_events =
            Vec::from_iter(activity.refused_events.into_iter().map(|it| it.refusal));
        for refusal in activity.refusals.iter_mut().chain(&mut refused_events) {
            refusal.event_id.take_if(|_| !may_change);
            refusal.detail = shown(refusal.code, &refusal.detail);
        }
        Source {
            name: of.name.to_string(),
            topic: of.topic.to_string(),
            verify: of.settings.verify,
            key_from: of.settings.key_from,
            id_from: of.settings.id_from,
            event_type_from: of.settings.event_type_from,
            header: of.settings.header,
            prefix: of.settings.prefix,
            encoding: of.settings.encoding,
            path: format!("{HOOKS}{}", of.name),
            secret_count: of.secret_count,
            owner: of.owner.map(|owner| owner.name),
            created_at: of.created_at.0,
            may_change,
            may_delete,
            accepted: activity.accepted,
            duplicates: activity.duplicates,
            refused: activity.refused,
            last_accepted_at: activity.last_accepted_at,
            warning,
            notice,
            recent_refusals: activity.refusals,
            refused_events,
            missing,
        }
    }
}

fn check_new(catalog: &Catalog, name: &GroupName) -> Result<()> {
    Definition::check_name(name)?;
    Definition::check_count(catalog)
}

fn is_owner(user: &Authenticated, of: &Definition) -> bool {
    of.owner().is_some_and(|it| it.name == user.name())
}

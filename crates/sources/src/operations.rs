//! What callers do with sources.

use crate::activity::Activity;
use crate::settings::{Invalid, Settings};
use crate::signature::Keys;
use crate::store::{self, Definition, StoredSecrets};
use crate::{HOOKS, Result, SourceError, Sources};
use pilgrimage_api::v1::{
    DryRunResult, Source, SourceFields, SourceList, SourceListFields, SourceSettings,
};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Capability, Code, GroupName, Timestamp, TopicName};
use pilgrimage_messaging::Page;
use pilgrimage_messaging::auth::Authenticated;
use pilgrimage_metadata::Catalog;

/// Most sources of a cluster.
const SOURCES: usize = 10_000;
const NAME_BYTES: usize = 128;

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
        let stored = store::write(self.sources, name.as_str(), |catalog| {
            let new = self.changed(catalog, name, given, id)?;
            if new.topic != topic {
                let detail = format!("another request has just changed the topic of source {name}");
                return Err(SourceError::Failed(Code::Conflict, detail));
            }
            self.audit(&new);
            Ok(Some(new))
        });
        let stored = stored
            .await?
            .ok_or_else(|| store::unreadable(name.as_str()))?;
        let is_new = stored.id == id;
        Ok((self.describe_one(stored, false).await, is_new))
    }

    /// Refuses what `put` would refuse now, apart from the creation of the topic, which it returns.
    #[boxed]
    pub async fn check_put(&self, name: &GroupName, given: &SourceSettings) -> Result<TopicName> {
        self.authorize(Operation::Read, Resource::Group(name.clone()))
            .await?;
        let catalog = store::catalog_for(&self.sources.node, name.as_str()).await?;
        let topic = self.changed(&catalog, name, given, 0)?.topic;
        self.authorize(Operation::Write, Resource::Topic(topic.clone()))
            .await?;
        if let Some(user) = self.user {
            user.authorize_creation(&self.sources.topics, &topic)
                .await?;
        }
        Ok(topic)
    }

    /// What to store for a request. A new source gets `id`.
    fn changed(
        &self,
        catalog: &Catalog,
        name: &GroupName,
        given: &SourceSettings,
        id: u64,
    ) -> Result<Definition> {
        let (node, old) = (&self.sources.node, store::find(catalog, name.as_str())?);
        let old = old.as_ref();
        match old {
            Some(old) => self.check_managing(Operation::Alter, old)?,
            None => check_new(catalog, name)?,
        }
        let topic: TopicName = match &given.topic {
            Some(topic) => topic.parse()?,
            None => old.ok_or(Invalid::missing("topic"))?.topic.clone(),
        };
        let settings = Settings::changed(old.map(|it| &it.settings), given)?;
        let secrets = match &given.secrets {
            Some(secrets) => secrets.clone(),
            None => old
                .ok_or(Invalid::missing("secrets"))?
                .open_secrets(node, catalog)?,
        };
        Keys::new(settings.verify, &secrets)?;
        let (owner, now) = (self.user.map(|user| user.to_owner(name, None)), node.now());
        Ok(Definition {
            name: name.clone(),
            id: old.map_or(id, |it| it.id),
            topic,
            settings,
            owner: owner.transpose()?,
            created_at: old.map_or(now, |it| it.created_at),
            saved_at: now,
            secret_count: secrets.len(),
            secrets: StoredSecrets::Plain(secrets),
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
        let (all, next_page_token) = self.page(&catalog, page)?;
        let (activities, missing) = self.sources.activity(&all, false).await;
        let each = all.into_iter().zip(activities);
        let each = each.map(|(of, activity)| self.description(of, activity, missing.clone()));
        Ok(SourceList::from(SourceListFields {
            sources: each.collect(),
            next_page_token,
        }))
    }

    fn page(&self, catalog: &Catalog, page: &Page) -> Result<(Vec<Definition>, Option<String>)> {
        let mut all = Vec::<Definition>::new();
        let after = page.after.as_ref().map_or("", GroupName::as_str);
        for name in store::names(catalog).filter(|name| after < *name) {
            let resource = Resource::Group(name.parse()?);
            if self
                .user
                .is_some_and(|user| !user.may(Operation::Describe, &resource))
            {
                continue;
            }
            if page.limit == Some(all.len()) {
                let token = all.last().map(|it| it.name.to_string());
                return Ok((all, token));
            }
            all.push(store::existing(catalog, name)?);
        }
        Ok((all, None))
    }

    #[boxed]
    pub async fn delete(&self, name: &GroupName) -> Result<()> {
        self.authorize(Operation::Describe, Resource::Group(name.clone()))
            .await?;
        let deleted = store::write(self.sources, name.as_str(), |catalog| {
            let of = store::existing(catalog, name.as_str())?;
            self.check_managing(Operation::Delete, &of)?;
            self.audit(&of);
            Ok(None)
        });
        deleted.await.map(drop)
    }

    #[boxed]
    pub async fn check_delete(&self, name: &GroupName) -> Result<()> {
        self.check_managing(Operation::Delete, &self.definition(name).await?)
    }

    /// Compares the given secrets with the stored ones, for a caller who may replace them.
    #[boxed]
    pub async fn compare(&self, name: &GroupName, given: &SourceSettings) -> Result<DryRunResult> {
        let (sources, of) = (self.sources, self.definition(name).await?);
        self.check_managing(Operation::Alter, &of)?;
        self.authorize(Operation::Read, Resource::Group(name.clone()))
            .await?;
        self.authorize(Operation::Write, Resource::Topic(of.topic.clone()))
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
        self.authorize(Operation::Describe, Resource::Group(name.clone()))
            .await?;
        let catalog = store::catalog_for(&self.sources.node, name.as_str()).await?;
        store::existing(&catalog, name.as_str())
    }

    async fn describe_one(&self, of: Definition, with_refusals: bool) -> Source {
        let (mut activities, missing) = self
            .sources
            .activity(std::slice::from_ref(&of), with_refusals)
            .await;
        self.description(of, activities.pop().unwrap_or_default(), missing)
    }

    fn description(&self, of: Definition, mut activity: Activity, missing: Vec<String>) -> Source {
        let may_change = self.check_managing(Operation::Alter, &of).is_ok();
        let may_delete = self.check_managing(Operation::Delete, &of).is_ok();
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
        for refusal in &mut activity.refusals {
            refusal.detail = shown(refusal.code, &refusal.detail);
        }
        Source::from(SourceFields {
            name: of.name.to_string(),
            topic: of.topic.to_string(),
            verify: of.settings.verify,
            key_from: of.settings.key_from,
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
            recent_refusals: activity.refusals,
            missing,
        })
    }

    async fn authorize(&self, operation: Operation, resource: Resource) -> Result<()> {
        if let Some(user) = self.user {
            user.authorize(operation, &resource).await?;
        }
        Ok(())
    }

    /// Checks that the caller owns the source, or has `operation` on its name.
    fn check_managing(&self, operation: Operation, of: &Definition) -> Result<()> {
        if let Some(user) = self.user {
            user.check_managing(operation, &of.name, of.owner.as_ref())?;
        }
        Ok(())
    }

    /// Names the topic in the audit event of the caller's request.
    fn audit(&self, of: &Definition) {
        if let Some(user) = self.user {
            user.set_audit_detail(|| format!("topic {}", of.topic));
        }
    }
}

fn check_new(catalog: &Catalog, name: &GroupName) -> Result<()> {
    if NAME_BYTES < name.as_str().len() || name.as_str().starts_with("__") {
        let detail = format!(
            "a source's name has at most {NAME_BYTES} characters, and does not start with \"__\""
        );
        return Err(SourceError::Failed(Code::InvalidName, detail));
    }
    if !catalog.allows(Capability::Sources) {
        let detail = format!(
            "sources need cluster level {}: upgrade every node, then run `pilgrimage cluster finalize`",
            Capability::Sources.level()
        );
        return Err(SourceError::Failed(Code::Conflict, detail));
    }
    if SOURCES <= store::names(catalog).count() {
        let detail = format!("a cluster holds at most {SOURCES} sources");
        return Err(SourceError::Failed(Code::LimitReached, detail));
    }
    Ok(())
}

//! What callers do with subscriptions. `user` is none on a node without authentication.
#![allow(missing_docs, reason = "exported only to our other crates")]

mod dry_run;
mod losses;
mod start;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use reqwest::Url;
use uuid::Uuid;

use self::dry_run::is_same;
use super::store::Definition;
use super::{Endpoint, SubscriptionError, SubscriptionStatus, Subscriptions};
use crate::filter_changes::FilterChange;
use crate::pending::Delivery;
use crate::warnings;
use crate::webhook::conditions::Conditions;
use crate::webhook::secrets::Secrets;
use crate::webhook::sender::{parse_url, shown};
use crate::webhook::settings::{Settings, extra_headers, millis};
use crate::webhook::signature;
use pilgrimage_api::v1::{DeliveryAttempt, RotateSecretRequest, SubscriptionPatch};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::record::seal::random;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Code, GroupName, Offset, Partition, Secret, Timestamp, TopicName};
use pilgrimage_engine::group::REDRIVE;
use pilgrimage_messaging::auth::Authenticated;
use pilgrimage_messaging::dead_letters::{Portion, RedrivenPortion};
use pilgrimage_messaging::definitions::{Owned, Protected, Refused, authorize};
use pilgrimage_messaging::gate::Metering;
use pilgrimage_messaging::{DEAD_LETTER_HEADERS, From as Start, GroupError, Page, QueueMessages};
use pilgrimage_metadata::Catalog;
use pilgrimage_node::node::TopicError;

const OVERLAP_DEFAULT: &str = "24h";
const OVERLAP_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
/// How long a change waits for its queue to follow. After that the runner sees to it.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

type Result<T> = std::result::Result<T, SubscriptionError>;

/// A request to create or change a subscription.
pub struct PutSubscription {
    pub name: GroupName,
    pub patch: SubscriptionPatch,
    /// The parsed `start` of the patch.
    pub start: Option<Start>,
    /// Whether an existing subscription is an error.
    pub only_create: bool,
    /// Whether it may drop conditions of the filter, and topics with undelivered records.
    pub force: bool,
}

pub(crate) fn invalid(detail: impl Into<String>) -> SubscriptionError {
    SubscriptionError::Failed(Code::InvalidRequest, detail.into())
}

pub(crate) fn conflict(detail: impl Into<String>) -> SubscriptionError {
    SubscriptionError::Failed(Code::Conflict, detail.into())
}

/// A subscription without settings, and its secrets.
fn blank(name: &GroupName, now: Timestamp) -> Result<(Definition, Secrets)> {
    Definition::check_name(name)?;
    let secrets = Secrets::new(signature::secret(random()));
    let definition = Definition {
        name: name.clone(),
        queue: name.backing_queue(u64::from_le_bytes(random()))?,
        revision: Uuid::nil(),
        settings: Settings {
            stable_ids: true,
            ..Settings::default()
        },
        shown_url: String::new(),
        header_count: 0,
        owner: None,
        paused: None,
        is_down: false,
        down_ms: None,
        held_until: None,
        probes: 0,
        retries: 0,
        filter_changed_at: None,
        created_at: now,
        previous_secret_expires_at: None,
        start: (Start::Earliest, now),
        secrets: Protected::new(secrets.clone()),
    };
    Ok((definition, secrets))
}

impl Subscriptions {
    /// The present definition and the one that a valid request leads to. It changes nothing.
    async fn validated(
        &self,
        user: Option<&Authenticated>,
        request: &PutSubscription,
    ) -> Result<(Option<Definition>, Definition, FilterChange)> {
        authorize(
            user,
            Operation::Describe,
            Resource::Group(request.name.clone()),
        )
        .await?;
        // Validated once before anything is looked up or created for it, and again when it is stored.
        let catalog = self.node.latest_catalog().await;
        let (draft, _) = self.patched(user, request, &catalog, &FilterChange::default())?;
        if let Some(url) = &request.patch.url {
            let url = parse_url(url)?;
            self.sender.check(&url).await?;
        }
        let change = self.prepare_filter_change(request, &draft).await?;
        // The limit on earlier filters can be checked only now.
        self.patched(user, request, &self.node.store().catalog(), &change)?;
        let before = Definition::find(&catalog, &request.name)?;
        self.require_start(request, before.as_ref(), &draft).await?;
        let (queue, topics) = (&draft.queue, &draft.settings.topics);
        if before
            .as_ref()
            .is_some_and(|it| it.settings.topics != *topics)
        {
            self.queues
                .check_topic_change(queue, topics, draft.start.0)
                .await?;
            if !request.force {
                self.queues.check_removal(queue, topics).await?;
            }
        }
        Ok((before, draft, change))
    }

    /// Creates or changes a subscription. The signing secret is returned if it is new.
    #[boxed]
    pub async fn put_subscription(
        &self,
        user: Option<&Authenticated>,
        request: &PutSubscription,
    ) -> Result<(SubscriptionStatus, Option<Secret>)> {
        let (before, draft, change) = self.validated(user, request).await?;
        let mut missing = Vec::new();
        if request.patch.topics.is_some() {
            let names = Vec::from_iter(&draft.settings.topics);
            for topic in &names {
                if let Some(user) = user {
                    user.authorize_creation(&self.topics, topic).await?;
                }
            }
            let planned = self.topics.plan_missing(&names).await;
            missing.extend(planned.map_err(GroupError::from)?.into_keys());
        }
        if draft.settings.latest_per_key {
            let known = before.as_ref().map(|it| it.settings.topics.clone());
            for topic in &draft.settings.topics - &known.unwrap_or_default() {
                let start = draft.start_at(self.node.now());
                if !missing.contains(&topic) {
                    self.queues
                        .reminder_topics
                        .check_start(&topic, start)
                        .await?;
                }
            }
        }
        for topic in &missing {
            let created = self.topics.ensure_topic(topic).await;
            created.map_err(GroupError::from)?;
        }
        self.coordinators.groups_topic().await?;
        let change_warning = warnings::change_warning(request, before.as_ref(), &draft);
        let is_new = AtomicBool::new(false);
        let stored = self.definitions.put(|catalog| {
            let (mut definition, creates) = self.patched(user, request, catalog, &change)?;
            is_new.store(creates, Ordering::Relaxed);
            definition.revision = Uuid::new_v4();
            Ok(definition)
        });
        let definition = stored.await?;
        let secret = match is_new.into_inner() {
            true => Some(
                self.load_secrets(&self.node.store().catalog(), &definition)?
                    .signing,
            ),
            false => None,
        };
        let mut status = self.after_change(user, definition).await?;
        status.change_warning = change_warning;
        Ok((status, secret))
    }

    /// The definition that `request` leads to, if the caller may make it, and whether it is new.
    fn patched(
        &self,
        user: Option<&Authenticated>,
        request: &PutSubscription,
        catalog: &Catalog,
        change: &FilterChange,
    ) -> Result<(Definition, bool)> {
        let (name, patch, now) = (&request.name, &request.patch, self.node.now());
        let existing = Definition::find(catalog, name)?;
        let is_new = existing.is_none();
        let (mut definition, mut secrets) = match existing {
            Some(_) if request.only_create => {
                return Err(conflict(format!("subscription {name} exists already")));
            }
            Some(definition) => {
                definition.check_managing(user, Operation::Alter)?;
                let secrets = self.load_secrets(catalog, &definition)?;
                (definition, secrets)
            }
            None => blank(name, now)?,
        };
        if is_new || patch.url.is_some() {
            let dead_letter = definition.dead_letter_topic();
            let owner = user.map(|user| user.to_owner(name, dead_letter.as_ref()));
            definition.owner = owner.transpose()?;
        }
        if is_new && (patch.url.is_none() || patch.topics.is_none()) {
            return Err(invalid("a new subscription needs topics and a url"));
        }
        if is_new {
            Definition::check_count(catalog)?;
            if let Some(letters) = definition
                .dead_letter_topic()
                .and_then(|it| self.node.find_topic(&it))
            {
                letters
                    .check_writable()
                    .map_err(|error| conflict(format!("dead letters: {error}")))?;
            }
        }
        let settings = definition.settings.with(patch)?;
        if let Some(user) = user {
            user.check_reads(&settings.topics)?;
        }
        for (field, differs) in [
            (
                "key_ordered",
                settings.key_ordered != definition.settings.key_ordered,
            ),
            (
                "latest_per_key",
                settings.latest_per_key != definition.settings.latest_per_key,
            ),
        ] {
            if differs && !is_new {
                let detail = format!("{field} cannot be changed after the subscription is created");
                return Err(Refused::new(field, Code::Conflict, detail).into());
            }
        }
        if definition
            .dead_letter_topic()
            .is_some_and(|own| settings.topics.contains(&own))
        {
            let detail = "a subscription cannot deliver its own dead letters";
            return Err(Refused::new("topics", Code::InvalidRequest, detail).into());
        }
        // A queue that has yet to follow an earlier request must not start at the time of this one.
        if !settings.topics.is_subset(&definition.settings.topics) {
            definition.start.1 = now;
        }
        definition.start.0 = request.start.unwrap_or(definition.start.0);
        definition.settings = settings;
        let previous = secrets.clone();
        patch_secrets(&mut secrets, patch)?;
        if !request.force {
            losses::check_conditions(&previous.filter, &secrets.filter)?;
        }
        if !is_new && !is_same(secrets.signing.expose(), previous.signing.expose()) {
            let detail = "secret is not the subscription's current one: change it with rotate-secret, which keeps the old one \
                 valid for a while";
            return Err(Refused::new("secret", Code::Conflict, detail).into());
        }
        if !is_new {
            definition.note_changes(&previous, &secrets, now)?;
        }
        self.keep_replaced_filter(&definition, &mut secrets, previous.conditions(), change)?;
        definition.set_secrets(secrets)?;
        definition.audit(user);
        Ok((definition, is_new))
    }

    /// Stores what `change` makes of an existing subscription.
    pub(super) async fn change_subscription(
        &self,
        name: &GroupName,
        change: impl Fn(&Catalog, &mut Definition) -> Result<()>,
    ) -> Result<Definition> {
        let stored = self.definitions.put(|catalog| {
            let mut definition = Definition::existing(catalog, name)?;
            change(catalog, &mut definition)?;
            definition.revision = Uuid::new_v4();
            Ok(definition)
        });
        stored.await
    }

    /// Lets the queue follow a stored change, and describes the result. A failure of the queue must not fail the
    /// request, whose response may have the only copy of a secret.
    async fn after_change(
        &self,
        user: Option<&Authenticated>,
        definition: Definition,
    ) -> Result<SubscriptionStatus> {
        let follow = async {
            let mut applied = definition.clone();
            // A concurrent change may have reached the queue before this one.
            while self.configure_backing_queue(&applied).await.is_ok() {
                match Definition::find(&*self.node.latest_catalog().await, &applied.name) {
                    Ok(Some(latest)) if latest.revision != applied.revision => applied = latest,
                    _ => break,
                }
            }
        };
        let _ = tokio::time::timeout(QUEUE_TIMEOUT, follow).await;
        self.status_of(user, definition).await
    }

    pub(crate) async fn status_of(
        &self,
        user: Option<&Authenticated>,
        definition: Definition,
    ) -> Result<SubscriptionStatus> {
        let name = definition.name.clone();
        let status = self
            .subscription_statuses(vec![definition], true)
            .await
            .pop();
        let mut status = status.ok_or_else(|| Definition::unreadable(name.as_str()))?;
        self.reveal(user, &mut status);
        Ok(status)
    }

    /// Adds the URL's path, the filter and the event types, for a caller who may change them.
    fn reveal(&self, user: Option<&Authenticated>, status: &mut SubscriptionStatus) {
        if status
            .definition
            .check_managing(user, Operation::Alter)
            .is_ok()
            && let Ok(secrets) = self.load_secrets(&self.node.store().catalog(), &status.definition)
            && let Ok(url) = parse_url(&secrets.url)
        {
            (status.url, status.filter) = (shown(&url), Some(secrets.filter));
            status.event_types = secrets.event_types;
        }
    }

    /// The definition, for a caller with `operation` on its name.
    pub(crate) async fn definition(
        &self,
        user: Option<&Authenticated>,
        operation: Operation,
        name: &GroupName,
    ) -> Result<Definition> {
        self.definitions.get(user, operation, name).await
    }

    /// Says why the subscription may not deliver: the operator excludes its host, or its owner lacks permission.
    pub(super) fn check_permitted(&self, of: &Definition) -> std::result::Result<(), String> {
        self.check_host_of(of)?;
        let Some(mut gate) = self.gate(of) else {
            return Ok(());
        };
        let checked = gate.check(Operation::Read, &of.settings.topics, Metering::Exempt);
        checked.map(drop).map_err(|error| error.to_string())
    }

    fn check_host_of(&self, of: &Definition) -> std::result::Result<(), String> {
        let url = Url::parse(&of.shown_url).map_err(|error| error.to_string())?;
        self.sender.check_host(&url)
    }

    pub async fn describe_subscription(
        &self,
        user: Option<&Authenticated>,
        name: &GroupName,
    ) -> Result<SubscriptionStatus> {
        let definition = self.definition(user, Operation::Describe, name).await?;
        self.status_of(user, definition).await
    }

    /// A page of the subscriptions that the caller may describe, and whether there are more.
    /// With `is_paused`, it has only the paused ones, or only the others.
    #[boxed]
    pub async fn list_subscriptions(
        &self,
        user: Option<&Authenticated>,
        page: &Page,
        is_paused: Option<bool>,
    ) -> Result<(Vec<SubscriptionStatus>, bool)> {
        let catalog = self.node.latest_catalog().await;
        let filter = |of: &Definition| is_paused.is_none_or(|it| it == of.paused.is_some());
        let (shown, next) = Definition::page(&catalog, user, page, filter)?;
        let mut statuses = self.subscription_statuses(shown, false).await;
        for status in &mut statuses {
            self.reveal(user, status);
        }
        Ok((statuses, next.is_some()))
    }

    /// Pauses a subscription, or resumes it if its host is allowed and its owner may read its topics.
    #[boxed]
    pub async fn set_subscription_paused(
        &self,
        user: Option<&Authenticated>,
        name: &GroupName,
        is_paused: bool,
    ) -> Result<SubscriptionStatus> {
        authorize(user, Operation::Describe, Resource::Group(name.clone())).await?;
        let changed = self.change_subscription(name, |_, definition| {
            definition.check_managing(user, Operation::Alter)?;
            definition.audit(user);
            if is_paused {
                let by = user.map_or("request", Authenticated::name);
                definition
                    .paused
                    .get_or_insert_with(|| format!("paused by {by}"));
                return Ok(());
            }
            definition.paused = None;
            definition.probe_at_once();
            self.check_host_of(definition).map_err(conflict)?;
            self.check_permitted(definition).map_err(|why| {
                conflict(format!(
                    "{why}; to take the subscription over, PUT it with its url"
                ))
            })
        });
        self.after_change(user, changed.await?).await
    }

    /// Replaces the signing secret. The current one signs too for `overlap`; an overlap of 0 ends all overlaps.
    #[boxed]
    pub async fn rotate_subscription_secret(
        &self,
        user: Option<&Authenticated>,
        name: &GroupName,
        request: &RotateSecretRequest,
    ) -> Result<(SubscriptionStatus, Secret)> {
        authorize(user, Operation::Describe, Resource::Group(name.clone())).await?;
        let overlap = request.overlap.as_deref().unwrap_or(OVERLAP_DEFAULT);
        let overlap = millis("overlap", overlap, OVERLAP_MAX)?;
        let secret = match &request.secret {
            Some(given) => signature::given(given)?,
            None => signature::secret(random()),
        };
        let changed = self.change_subscription(name, |catalog, definition| {
            definition.check_managing(user, Operation::Alter)?;
            definition.audit(user);
            let mut secrets = self.load_secrets(catalog, definition)?;
            let (now, expiry) = (self.node.now(), definition.previous_secret_expires_at);
            match overlap {
                0 => secrets.revoke(secret.clone()),
                // A retry must not use up the overlaps.
                _ if is_same(secret.expose(), secrets.signing.expose()) => return Ok(()),
                _ => secrets.rotate(secret.clone(), expiry, now)?,
            }
            let expires_at = Timestamp(now.0 + i64::from(overlap));
            definition.previous_secret_expires_at = (overlap != 0).then_some(expires_at);
            definition.set_secrets(secrets)
        });
        let definition = changed.await?;
        Ok((self.status_of(user, definition).await?, secret))
    }

    /// Sends a signed request without a record, from this node.
    #[boxed]
    pub async fn test_subscription(
        self: &Arc<Self>,
        user: Option<&Authenticated>,
        name: &GroupName,
    ) -> Result<DeliveryAttempt> {
        let definition = self.definition(user, Operation::Describe, name).await?;
        definition.check_managing(user, Operation::Alter)?;
        definition.audit(user);
        let endpoint = Endpoint::new(self, &Arc::new(definition.clone()))?;
        let mut nothing = Delivery::new(Vec::new(), |_| None);
        let attempt = endpoint.send_on_demand(&mut nothing).await;
        if attempt.error.is_none() {
            self.end_outage(&definition.queue).await;
        }
        Ok(attempt)
    }

    /// Deletes a subscription with its queue. Its topics and its dead letters are kept.
    #[boxed]
    pub async fn delete_subscription(
        &self,
        user: Option<&Authenticated>,
        name: &GroupName,
    ) -> Result<()> {
        let deleted = [self.definitions.delete(user, name).await?];
        // This request makes the runner's node catch up.
        self.activities(&deleted, false).await;
        self.delete_backing_queue(&deleted[0].queue).await;
        Ok(())
    }

    /// The dead-letter topic, and the newest dead letters that are not redriven yet, from topics that the caller may read.
    #[boxed]
    pub async fn subscription_dead_letters(
        &self,
        user: Option<&Authenticated>,
        name: &GroupName,
        key: Option<&[u8]>,
        limit: usize,
    ) -> Result<(Option<TopicName>, Vec<(Partition, StoredRecord)>)> {
        let definition = self.definition(user, Operation::Describe, name).await?;
        if let Some(user) = user {
            user.check_reads(&definition.settings.topics)?;
        }
        // Health also counts the letters of former topics, and discarding them takes their positions.
        let may_read =
            |topic| user.is_none_or(|it| it.may(Operation::Read, &Resource::Topic(topic)));
        let letters = self.dead_letters.list(&definition.queue, key, limit);
        let mut letters = letters.await?.unwrap_or_default();
        let redriven = self.redriven_up_to(&definition.queue).await?;
        letters.retain(|(partition, letter)| {
            if redriven
                .get(partition)
                .is_some_and(|end| letter.offset < *end)
            {
                return false;
            }
            let mut headers = letter.record.headers.iter();
            let source = headers.find(|(name, _)| name == DEAD_LETTER_HEADERS[1]);
            source.is_some_and(|(_, topic)| {
                String::from_utf8_lossy(topic).parse().is_ok_and(may_read)
            })
        });
        Ok((definition.dead_letter_topic(), letters))
    }

    /// The queue that holds a subscription's progress, for a caller who may describe it.
    pub async fn subscription_queue(
        &self,
        user: Option<&Authenticated>,
        name: &GroupName,
    ) -> Result<GroupName> {
        Ok(self
            .definition(user, Operation::Describe, name)
            .await?
            .queue)
    }

    /// The single messages of a subscription, and its topics. The caller must be able to read those, and with
    /// `Operation::Alter` to change the subscription.
    #[boxed]
    pub async fn subscription_messages(
        &self,
        user: Option<&Authenticated>,
        name: &GroupName,
        operation: Operation,
    ) -> Result<(QueueMessages, BTreeSet<TopicName>)> {
        let is_change = operation == Operation::Alter;
        let first = if is_change {
            Operation::Describe
        } else {
            operation
        };
        let definition = self.definition(user, first, name).await?;
        if is_change {
            definition.check_managing(user, operation)?;
        }
        if let Some(user) = user {
            user.check_reads(&definition.settings.topics)?;
        }
        let mut messages = self.consumers.queue_messages(definition.queue.clone());
        if !is_change {
            messages = messages.filtered(self.filter_of(&definition)?);
        }
        Ok((messages, definition.settings.topics))
    }

    /// For each partition of the dead-letter topic, the offset below which all letters are redriven.
    async fn redriven_up_to(&self, queue: &GroupName) -> Result<BTreeMap<Partition, Offset>> {
        let group: GroupName = format!("{queue}{REDRIVE}").parse()?;
        let partitions = match self.groups.describe_group(&group).await {
            Err(error) if error.code() == Code::GroupNotFound => Vec::new(),
            described => described?.partitions,
        };
        let offsets = partitions
            .iter()
            .filter_map(|at| Some((at.partition, at.offset?)));
        Ok(offsets.collect())
    }

    /// The definition, for a caller who may redrive its dead letters.
    async fn redrivable(
        &self,
        user: Option<&Authenticated>,
        name: &GroupName,
    ) -> Result<Definition> {
        let definition = self.definition(user, Operation::Describe, name).await?;
        definition.check_managing(user, Operation::Alter)?;
        definition.audit(user);
        if let Some(user) = user {
            for topic in &definition.settings.topics {
                user.authorize(Operation::Write, &Resource::Topic(topic.clone()))
                    .await?;
            }
        }
        Ok(definition)
    }

    /// Appends up to `max` dead letters to their source topics again, marked for this subscription.
    #[boxed]
    pub async fn redrive_subscription(
        self: &Arc<Self>,
        user: Option<&Authenticated>,
        name: &GroupName,
        max: usize,
        portion: Portion,
    ) -> Result<RedrivenPortion> {
        let definition = self.redrivable(user, name).await?;
        let topics = &definition.settings.topics;
        if !matches!(portion, Portion::Next(_)) {
            self.settle_before_redrive(&Arc::new(definition.clone()), max)
                .await;
        }
        let is_own = |topic: &TopicName| topics.contains(topic);
        let permit = Authenticated::redrive_permit(user, is_own);
        match self
            .dead_letters
            .redrive(&definition.queue, max, portion, &permit)
            .await
        {
            Err(GroupError::Topic(TopicError::NotFound(topic))) if !is_own(&topic) => {
                Err(conflict(format!(
                    "the remaining dead letters name topic {topic}, which subscription {name} does not read"
                )))
            }
            redriven => Ok(redriven?),
        }
    }
}

/// Applies the fields that are stored as secrets.
fn patch_secrets(secrets: &mut Secrets, patch: &SubscriptionPatch) -> Result<()> {
    if Conditions::are_in(patch) {
        let conditions = secrets.conditions().with(patch);
        // One that is stored already stays valid.
        if conditions.filter.text.as_deref() == Some("")
            && secrets.filter.text.as_deref() != Some("")
        {
            let why = "the filter's text is empty; give it a value, or leave it out to send records regardless of it";
            return Err(Refused::new("filter", Code::InvalidSettings, why).into());
        }
        conditions.compile()?;
        (secrets.filter, secrets.event_types) = (conditions.filter, conditions.event_types);
    }
    if let Some(secret) = &patch.secret {
        secrets.signing = signature::given(secret)?;
    }
    if let Some(url) = patch.url.as_ref().map(parse_url).transpose()? {
        let is_moved = url.as_str() != secrets.url.expose();
        // The caller may not know the stored headers, and must not learn them at an endpoint of its own.
        if is_moved && !secrets.headers.is_empty() && patch.headers.is_none() {
            let detail = "stored headers are not sent to a new url: give headers again, or {} to remove them";
            return Err(Refused::new("url", Code::InvalidRequest, detail)
                .by_cluster()
                .into());
        }
        secrets.url = url.as_str().into();
    }
    if let Some(headers) = &patch.headers {
        extra_headers(headers)?;
        secrets.headers = headers.clone();
    }
    Ok(())
}

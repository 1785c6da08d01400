//! Checks changes of subscriptions without storing them, and compares secrets without returning them.

use std::collections::{BTreeMap, BTreeSet};

use ring::digest::{SHA256, digest};

use super::{PutSubscription, Result};
use crate::webhook::sender::parse_url;
use crate::webhook::signature;
use crate::{Settings, Subscriptions};
use pilgrimage_api::v1::{DryRunResult, Loss, SubscriptionPatch};
use pilgrimage_core::auth::Operation;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, Secret};
use pilgrimage_messaging::auth::Authenticated;
use pilgrimage_messaging::definitions::Owned;

/// Compares digests, so that the time taken says nothing about a common prefix.
pub(super) fn is_same(given: &str, stored: &str) -> bool {
    digest(&SHA256, given.as_bytes()).as_ref() == digest(&SHA256, stored.as_bytes()).as_ref()
}

/// A text that is equal for headers that are sent alike.
fn as_sent(headers: &BTreeMap<String, Secret>) -> String {
    let all = headers.iter();
    let all = all.map(|(name, value)| (name.trim().to_ascii_lowercase(), value.expose().trim()));
    format!("{:?}", BTreeSet::from_iter(all))
}

impl Subscriptions {
    /// What a redrive of up to `max` dead letters repeats.
    #[boxed]
    pub async fn loss_of_redrive(
        &self,
        user: Option<&Authenticated>,
        name: &GroupName,
        max: usize,
    ) -> Result<Loss> {
        let queue = self.redrivable(user, name).await?.queue;
        Ok(self.dead_letters.loss_of_redrive(&queue, max).await?)
    }

    /// Refuses what `put_subscription` would refuse now, apart from missing topics. Returns the present settings, and
    /// what the change gives up.
    #[boxed]
    pub async fn check_put(
        &self,
        user: Option<&Authenticated>,
        request: &PutSubscription,
    ) -> Result<(Option<Settings>, Vec<Loss>)> {
        let (before, draft, _) = self.validated(user, request).await?;
        let losses = match &before {
            Some(before) => self.losses(before, &draft).await?,
            None => Vec::new(),
        };
        let before = before.map(|it| it.settings);
        for topic in &draft.settings.topics {
            let is_known = before.as_ref().is_some_and(|it| it.topics.contains(topic));
            if draft.settings.latest_per_key && !is_known && self.node.find_topic(topic).is_some() {
                let start = draft.start_at(self.node.now());
                self.queues
                    .reminder_topics
                    .check_start(topic, start)
                    .await?;
            }
        }
        Ok((before, losses))
    }

    pub async fn check_delete(&self, user: Option<&Authenticated>, name: &GroupName) -> Result<()> {
        let definition = self.definition(user, Operation::Describe, name).await?;
        definition.check_managing(user, Operation::Delete)
    }

    /// Compares the `url`, `headers` and `secret` of `patch` with the stored ones, only for a caller who may replace them.
    #[boxed]
    pub async fn compare_secrets(
        &self,
        user: Option<&Authenticated>,
        name: &GroupName,
        patch: &SubscriptionPatch,
    ) -> Result<DryRunResult> {
        let of = self.definition(user, Operation::Describe, name).await?;
        of.check_managing(user, Operation::Alter)?;
        if let Some(user) = user {
            user.check_reads(&of.settings.topics)?;
            if patch.url.is_some() {
                user.to_owner(name, of.dead_letter_topic().as_ref())?;
            }
        }
        let stored = self.load_secrets(&self.node.store().catalog(), &of)?;
        let mut result = DryRunResult::default();
        if let Some(url) = &patch.url
            && !parse_url(url).is_ok_and(|it| is_same(it.as_str(), stored.url.expose()))
        {
            result.differs.push("url".into());
        }
        if let Some(headers) = &patch.headers
            && !is_same(&as_sent(headers), &as_sent(&stored.headers))
        {
            result.differs.push("headers".into());
        }
        if let Some(secret) = &patch.secret
            && !signature::given(secret)
                .is_ok_and(|it| is_same(it.expose(), stored.signing.expose()))
        {
            result.differs.push("secret".into());
        }
        // Another owner would not help against an excluded host.
        if self.check_host_of(&of).is_ok() {
            result.stopped = self.check_permitted(&of).err();
        }
        Ok(result)
    }
}

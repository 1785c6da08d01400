//! Keeps a replaced filter for the records that were written under it, until they are finished (PROTOCOL Q21).
//! Here, a filter includes the event types.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use crate::operations::conflict;
use crate::webhook::conditions::Conditions;
use crate::webhook::secrets::Secrets;
use crate::{Definition, Definitions, PutSubscription, SubscriptionError, Subscriptions};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::Code;
use pilgrimage_messaging::definitions::Owned;
use pilgrimage_messaging::queues::routing::{LogEnds, Span};

/// The most replaced filters of a subscription, and the most log ends of all of them together.
const EARLIER_FILTERS: usize = 100;
const EARLIER_ENDS: usize = 20_000;
/// How long a change waits to learn which replaced filters it can forget.
const PRUNE_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a replay asks again within that time.
const PRUNE_INTERVAL: Duration = Duration::from_millis(100);

type Result<T> = std::result::Result<T, SubscriptionError>;

/// What is read before a change of the filter is stored. The default keeps no filter.
#[derive(Default)]
pub(crate) struct FilterChange {
    /// The new filter applies from these on.
    ends: LogEnds,
    finished: BTreeSet<Span>,
}

impl Subscriptions {
    /// Reads what the request needs if it replaces a filter.
    #[boxed]
    pub(crate) async fn prepare_filter_change(
        &self,
        request: &PutSubscription,
        draft: &Definition,
    ) -> Result<FilterChange> {
        if !Conditions::are_in(&request.patch) {
            return Ok(FilterChange::default());
        }
        let (catalog, is_confirmed) = self.node.confirmed_catalog().await;
        if !is_confirmed {
            let detail = "cannot set the filter: there is no controller".to_owned();
            return Err(SubscriptionError::Failed(Code::NotReady, detail));
        }
        let Some(before) = Definition::find(&catalog, &request.name)? else {
            return Ok(FilterChange::default());
        };
        let mut secrets = self.load_secrets(&catalog, &before)?;
        let old = secrets.conditions();
        let new = old.clone().with(&request.patch);
        if old == new {
            return Ok(FilterChange::default());
        }
        // In a topic that is new to the subscription, the new filter applies to all records.
        let topics = match request.patch.topics {
            Some(_) => &before.settings.topics & &draft.settings.topics,
            None => before.settings.topics.clone(),
        };
        let ends = self.queues.log_ends(&topics).await.map_err(|error| {
            let detail =
                format!("cannot tell from which records on the new filter applies: {error}");
            SubscriptionError::Failed(error.code(), detail)
        })?;
        secrets.earlier_filters.push(old, ends.clone());
        let finished = self
            .queues
            .finished_spans(&before.queue, &secrets.earlier_filters);
        let finished = timeout(PRUNE_TIMEOUT, finished).await.ok();
        let finished = finished.and_then(|it| it.ok()).unwrap_or_default();
        Ok(FilterChange { ends, finished })
    }

    /// Brings the earlier filters in line with a changed definition, whose filter was `previous`.
    pub(crate) fn keep_replaced_filter(
        &self,
        of: &Definition,
        secrets: &mut Secrets,
        previous: Conditions,
        change: &FilterChange,
    ) -> Result<()> {
        if previous != secrets.conditions() {
            secrets.earlier_filters.push(previous, change.ends.clone());
        }
        self.prune(of, secrets, &change.finished);
        let earlier = &secrets.earlier_filters;
        if EARLIER_FILTERS < earlier.filters().len() || EARLIER_ENDS < earlier.ends() {
            let detail = format!(
                "the filter cannot change until older records are sent or cancelled: a subscription keeps at most \
                 {EARLIER_FILTERS} earlier filters for pending records, in {EARLIER_ENDS} partitions together"
            );
            return Err(SubscriptionError::Failed(Code::LimitReached, detail));
        }
        Ok(())
    }

    fn prune(&self, of: &Definition, secrets: &mut Secrets, finished: &BTreeSet<Span>) {
        let (view, names) = (self.node.view(), of.settings.topics.iter());
        let topics = names
            .filter_map(|name| Some(view.topic(name)?.id))
            .collect();
        secrets.earlier_filters.prune(&topics, finished, &view);
    }

    /// Forgets all earlier filters, so that replayed records meet the present one. Refuses if one is still needed.
    #[boxed]
    pub(crate) async fn forget_earlier_filters(&self, of: &Definition) -> Result<()> {
        let mut secrets = self.load_secrets(&self.node.store().catalog(), of)?;
        // Just after a change, the runner has yet to store its progress past excluded records.
        let deadline = Instant::now() + PRUNE_TIMEOUT;
        while !secrets.earlier_filters.is_empty() {
            if deadline < Instant::now() {
                return Err(conflict(
                    "records from before the last change of the filter are still pending, and a replay could drop \
                     them: wait until they are sent, cancel them, or choose a time after that change",
                ));
            }
            let finished = self
                .queues
                .finished_spans(&of.queue, &secrets.earlier_filters);
            let finished = finished.await?;
            self.prune(of, &mut secrets, &finished);
            if !secrets.earlier_filters.is_empty() {
                sleep(PRUNE_INTERVAL).await;
            }
        }
        // The runner keeps even pruned filters until it gets a new revision.
        let changed = self.change_subscription(&of.name, |_, stored| {
            if stored.revision != of.revision {
                return Err(conflict(
                    "the subscription was changed meanwhile: try again",
                ));
            }
            stored.set_secrets(secrets.clone())
        });
        let changed = [changed.await?];
        // This request makes the runner's node catch up.
        self.activities(&changed, false).await;
        Ok(())
    }

    /// Forgets the earlier filters that this node's subscriptions no longer need.
    pub(crate) async fn prune_earlier_filters(&self, known: &mut Definitions) {
        for assignment in self.assignments(known).into_values() {
            if let Err(error) = self.prune_stored(&assignment.definition).await {
                let subscription = assignment.definition.name.as_str();
                tracing::debug!(subscription, %error, "cannot prune earlier filters");
            }
        }
    }

    async fn prune_stored(&self, of: &Definition) -> Result<()> {
        let mut secrets = self.load_secrets(&self.node.store().catalog(), of)?;
        let count = secrets.earlier_filters.filters().len();
        if count == 0 {
            return Ok(());
        }
        let finished = self
            .queues
            .finished_spans(&of.queue, &secrets.earlier_filters);
        let finished = finished.await?;
        self.prune(of, &mut secrets, &finished);
        if secrets.earlier_filters.filters().len() == count {
            return Ok(());
        }
        // The revision stays, so that the runner goes on.
        let stored = self.definitions.put(|catalog| {
            let mut stored = Definition::existing(catalog, &of.name)?;
            if stored.revision == of.revision {
                stored.set_secrets(secrets.clone())?;
            }
            Ok(stored)
        });
        stored.await.map(drop)
    }
}

//! Which node runs a subscription, and what that node does before and after delivering.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::sync::watch;

use super::store::{Definition, Outage};
use super::{Endpoint, SubscriptionError, SubscriptionStatus, Subscriptions};
use pilgrimage_core::types::{Code, GroupName};
use pilgrimage_engine::group::REDRIVE;
use pilgrimage_messaging::GroupError;
use pilgrimage_messaging::auth::Owner;
use pilgrimage_messaging::coordinators::runner_of;
use pilgrimage_messaging::definitions::Owned;
use pilgrimage_messaging::gate::{Ending, Gate};
use pilgrimage_messaging::queues::QueueConfig;
use pilgrimage_metadata::{Catalog, View};

/// A subscription that this node is to run.
pub struct Assignment {
    pub definition: Arc<Definition>,
    /// Whether [`Subscriptions::prepare_subscription`] has to change the definition.
    pub needs_upkeep: bool,
}

/// Parsed definitions by name, each with its stored text.
#[derive(Default)]
pub struct Definitions {
    revision: Option<Arc<str>>,
    parsed: BTreeMap<String, (String, Arc<Definition>)>,
}

impl Definitions {
    fn refresh(&mut self, catalog: &Catalog) {
        let revision = catalog.get(Catalog::SUBSCRIPTIONS).cloned();
        if std::mem::replace(&mut self.revision, revision) == self.revision {
            return;
        }
        let mut before = std::mem::take(&mut self.parsed);
        for (name, text) in Definition::entries(catalog) {
            let (name, entry) = match before.remove_entry(name) {
                Some((name, entry)) if entry.0 == text => (name, entry),
                _ => match Definition::parse(name, text) {
                    Ok(definition) => (name.to_owned(), (text.to_owned(), Arc::new(definition))),
                    Err(error) => {
                        tracing::error!(%error, "a subscription does not run");
                        continue;
                    }
                },
            };
            self.parsed.insert(name, entry);
        }
    }
}

impl Subscriptions {
    /// Changes with leaders, subscriptions, users and ACLs.
    pub fn assignment_changes(&self) -> watch::Receiver<Arc<View>> {
        self.node.store().view()
    }

    /// The subscriptions that this node is to run now, by their queues.
    pub fn assignments(&self, known: &mut Definitions) -> BTreeMap<GroupName, Assignment> {
        let view = self.node.view();
        known.refresh(&view.catalog);
        let all = known.parsed.values().map(|(_, definition)| definition);
        let own = all.filter(|it| runner_of(&view, &it.queue) == Some(self.node.id()));
        let own = own.map(|definition| {
            let assignment = Assignment {
                needs_upkeep: self.lost_permission(definition).is_some()
                    || self.is_outdated(&view.catalog, definition),
                definition: definition.clone(),
            };
            (definition.queue.clone(), assignment)
        });
        own.collect()
    }

    /// The subscriptions that this node runs, for its metrics.
    pub async fn subscriptions_here(&self) -> Vec<SubscriptionStatus> {
        let own = self.assignments(&mut Definitions::default()).into_values();
        let own: Vec<_> = own.map(|it| Arc::unwrap_or_clone(it.definition)).collect();
        self.subscription_statuses(own, false).await
    }

    /// The gate that the subscription passes as its owner.
    pub(super) fn gate<'a>(&'a self, of: &'a Definition) -> Option<Gate<'a, impl Fn() -> String>> {
        let action = move || format!("deliver subscription {}", of.name);
        Gate::for_owner(&self.access, of.owner.as_ref(), &of.name, action)
    }

    fn lost_permission(&self, definition: &Definition) -> Option<String> {
        if definition.paused.is_some() {
            return None;
        }
        self.check_permitted(definition).err().or_else(|| {
            let (gate, topic) = (self.gate(definition)?, definition.dead_letter_topic()?);
            Some(gate.check_letter_topic(&topic).err()?.to_string())
        })
    }

    /// The owner with its OIDC provider, if it was stored without.
    fn tied_owner(&self, definition: &Definition) -> Option<Owner> {
        definition
            .owner
            .as_ref()?
            .tied_to(self.access.oidc_options())
    }

    /// Whether the definition was stored before encryption was switched on, or by an earlier release.
    fn is_outdated(&self, catalog: &Catalog, definition: &Definition) -> bool {
        definition.exposes_secrets(catalog) || self.tied_owner(definition).is_some()
    }

    /// Brings the queue in line with the definition, and returns the endpoint. None if the subscription is paused,
    /// or had to be changed first, which assigns it again.
    pub async fn prepare_subscription(
        self: &Arc<Self>,
        definition: &Arc<Definition>,
    ) -> Result<Option<Endpoint>, SubscriptionError> {
        if let Some(reason) = self.lost_permission(definition) {
            if let Some(gate) = self.gate(definition) {
                gate.finish(Ending::Denied, || Some(reason.clone()));
            }
            self.suspend_subscription(definition, &reason).await?;
            return Ok(None);
        }
        if self.is_outdated(&self.node.store().catalog(), definition) {
            let update = |catalog: &Catalog, stored: &mut Definition| {
                if let Some(owner) = self.tied_owner(stored) {
                    stored.owner = Some(owner);
                }
                let secrets = self.load_secrets(catalog, stored)?;
                stored.set_secrets(secrets)
            };
            self.change_subscription(&definition.name, update).await?;
            return Ok(None);
        }
        self.configure_backing_queue(definition).await?;
        match definition.paused {
            Some(_) => Ok(None),
            None => Endpoint::new(self, definition).map(Some),
        }
    }

    /// Pauses a subscription for a reason of the runner's, unless it was changed meanwhile.
    pub async fn suspend_subscription(
        &self,
        definition: &Definition,
        reason: &str,
    ) -> Result<(), SubscriptionError> {
        let pause = |_: &Catalog, stored: &mut Definition| {
            if stored.revision != definition.revision {
                let detail = "the subscription has changed".to_owned();
                return Err(SubscriptionError::Failed(Code::Conflict, detail));
            }
            stored.paused = Some(reason.to_owned());
            // The write stops the runner that makes it.
            tracing::warn!(subscription = %stored.name, reason, "pausing a subscription");
            Ok(())
        };
        self.change_subscription(&definition.name, pause)
            .await
            .map(drop)
    }

    /// Stores the state of the endpoint, for the next runner. This one goes on, because the revision stays.
    pub(super) async fn store_outage(
        &self,
        of: &Definition,
        outage: Outage,
    ) -> Result<(), SubscriptionError> {
        let stored = self.definitions.put(|catalog| {
            let mut stored = Definition::existing(catalog, &of.name)?;
            if stored.queue == of.queue {
                stored.is_down = outage.is_down;
                (stored.down_ms, stored.held_until) = (outage.down_ms, outage.held_until);
            }
            Ok(stored)
        });
        stored.await.map(drop)
    }

    pub(super) async fn configure_backing_queue(
        &self,
        definition: &Definition,
    ) -> Result<(), GroupError> {
        let start = definition.start_at(self.node.now());
        let config = QueueConfig {
            urgent: Default::default(),
            settings: definition.queue_settings(),
            latest_per_key: definition.settings.latest_per_key,
            fairness: definition.settings.fairness,
        };
        self.queues
            .ensure_queue(&definition.queue, config, start)
            .await
    }

    /// Deletes the queue of a subscription, and the group that tracks its redrives.
    pub(super) async fn delete_backing_queue(&self, queue: &GroupName) {
        // Either may not exist. What remains after a failure is found by `delete_orphaned_queues`.
        let _ = self.queues.delete_queue(queue).await;
        if let Ok(group) = format!("{queue}{REDRIVE}").parse::<GroupName>() {
            let _ = self.groups.delete_group(&group, None).await;
        }
    }

    /// Deletes what the coordinators on this node still hold of deleted subscriptions.
    pub async fn delete_orphaned_queues(&self) {
        let store = self.node.store();
        if store.catalog().get(Catalog::SUBSCRIPTIONS).is_none() {
            return;
        }
        let (hosted, mut held) = (self.coordinators.hosted(), Vec::<GroupName>::new());
        for (_, coordinator) in hosted.values() {
            let names = coordinator.ask(|context| {
                let names = context.groups().map(|(name, _)| name);
                let names = names.filter(|name| name.subscription().is_some());
                names.cloned().collect::<Vec<_>>()
            });
            held.extend(names.await.unwrap_or_default());
        }
        // A definition is stored before its queue, so the catalog after this barrier has those of all live queues.
        if held.is_empty() || store.read_barrier().await.is_err() {
            return;
        }
        let (catalog, mut live) = (store.catalog(), BTreeSet::<String>::new());
        for (name, text) in Definition::entries(&catalog) {
            let Ok(Definition { queue, .. }) = Definition::parse(name, text) else {
                return;
            };
            live.extend([format!("{queue}{REDRIVE}"), queue.to_string()]);
        }
        held.retain(|name| !live.contains(name.as_str()));
        for name in held {
            if self.queues.delete_queue(&name).await.is_err() {
                let _ = self.groups.delete_group(&name, None).await;
            }
        }
    }
}

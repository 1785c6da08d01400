//! Tries changes of topics without making them, so that a request of several steps is refused before its first.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Topics;
use super::changes::refusal;
use crate::objects::Purpose;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Partition, TopicName, TopicPatch};
use pilgrimage_metadata::{ApplyError, Rejected, ReplicaChange, TopicChange, View};
use pilgrimage_node::node::{Topic, TopicError};

impl Topics {
    /// A copy of the latest metadata, for a dry run to change. It is never stored.
    pub async fn draft(&self) -> View {
        self.node.latest_catalog().await;
        View::clone(&self.node.view())
    }

    /// Creates or alters a topic in `draft`, as with force.
    #[boxed]
    pub async fn try_put(
        &self,
        draft: &mut View,
        name: &TopicName,
        patch: &TopicPatch,
    ) -> Result<(), TopicError> {
        let after = if draft.topic(name).is_some() {
            let rehearsal = self.forced_alteration(name, patch).await?.rehearse(draft);
            rehearsal.map_err(|it| refusal(name, it.into()))?.view
        } else {
            self.view_with(draft, name, patch).await?
        };
        self.check_memory(name, (&*draft, &after)).await?;
        *draft = after;
        Ok(())
    }

    /// Creates a missing topic in `draft` as a write would, and returns whether it was missing.
    pub async fn try_ensure(&self, draft: &mut View, name: &TopicName) -> Result<bool, TopicError> {
        if name.is_internal() {
            return Err(TopicError::Reserved(name.clone()));
        }
        if draft.topic(name).is_some() {
            return Ok(false);
        }
        if !self.node.options().auto_create_topics {
            return Err(TopicError::NotFound(name.clone()));
        }
        self.try_put(draft, name, &TopicPatch::default()).await?;
        Ok(true)
    }

    /// Checks that a topic can be created with these settings.
    pub async fn check_creation(
        &self,
        name: &TopicName,
        patch: &TopicPatch,
    ) -> Result<(), TopicError> {
        let before = self.node.view();
        let after = self.view_with(&before, name, patch).await?;
        self.check_memory(name, (&before, &after)).await
    }

    /// Checks that the nodes have the memory for what the topic gains from the first view to the second.
    async fn check_memory(
        &self,
        name: &TopicName,
        views: (&View, &View),
    ) -> Result<(), TopicError> {
        let objects = &self.coordinators.objects;
        let reserved = objects.reserve_topic(name, views, Purpose::New).await?;
        objects.release(reserved).await;
        Ok(())
    }

    /// Checks that writes to all of `names` would find or create their topics. Returns those that are missing as they
    /// would be created, without replicas on this node. Their memory stays reserved for a few seconds.
    #[boxed]
    pub async fn plan_missing(
        &self,
        names: &[&TopicName],
    ) -> Result<BTreeMap<TopicName, Arc<Topic>>, TopicError> {
        let mut missing = Vec::new();
        for &name in names {
            if name.is_internal() {
                return Err(TopicError::Reserved(name.clone()));
            }
            match self.would_create(name).await? {
                true => missing.push(name),
                false => drop(self.node.existing_topic(name).await?),
            }
        }
        let (mut view, mut planned) = (View::clone(&self.node.view()), BTreeMap::new());
        for name in missing {
            let after = (self.view_with(&view, name, &TopicPatch::default())).await?;
            let objects = &self.coordinators.objects;
            objects
                .reserve_topic(name, (&view, &after), Purpose::New)
                .await?;
            view = after;
            planned
                .extend(Topic::planned(&view, name).map(|topic| (name.clone(), Arc::new(topic))));
        }
        Ok(planned)
    }

    /// `view` with the topic, which another request may have created by now.
    async fn view_with(
        &self,
        view: &View,
        name: &TopicName,
        patch: &TopicPatch,
    ) -> Result<View, TopicError> {
        super::changes::check_name(name)?;
        let store = self.node.store();
        match self.creation(name, patch).await?.rehearse(view) {
            Ok(_) if store.is_leader() && !store.has_room() => {
                Err(refusal(name, ApplyError::NoSpace))
            }
            Ok(rehearsal) => Ok(rehearsal.view),
            Err(Rejected::TopicExists { .. }) => Ok(view.clone()),
            Err(rejected) => Err(refusal(name, rejected.into())),
        }
    }

    /// Checks that a topic can get these settings, and returns the moves that would then be refused, with the reasons.
    #[boxed]
    pub async fn check_alteration(
        &self,
        name: &TopicName,
        patch: &TopicPatch,
        moves: &[(Partition, ReplicaChange)],
    ) -> Result<BTreeMap<Partition, Rejected>, TopicError> {
        let change = TopicChange {
            moves: moves.to_vec(),
            ..self.alteration(name, patch).await?
        };
        let before = self.node.view();
        let rehearsal = (change.rehearse(&before)).map_err(|it| refusal(name, it.into()))?;
        self.check_memory(name, (&before, &rehearsal.view)).await?;
        Ok(rehearsal.refused_moves)
    }
}

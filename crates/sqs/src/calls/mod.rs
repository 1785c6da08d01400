//! Runs admitted calls on the broker's features.

mod acknowledge;
mod first_receives;
mod move_tasks;
mod queues;
mod receive;
mod receive_attempts;
mod send;

use serde::Serialize;
use serde_json::json;

pub(crate) use self::receive::RecentReceives;
use crate::protocol::error::Result;
use crate::protocol::names::{Endpoint, QueueName, no_queue};
use crate::protocol::queue_attributes::{Profile, Queue};
use crate::protocol::requests::{Action, Request};
use crate::service::{Reply, Sqs};
use pilgrimage_broker::{Admitted, Authenticated, SqsEntry, SqsFeatures};
use pilgrimage_core::auth::{Operation, Resource};
use pilgrimage_engine::queue::Settings;

pub(crate) struct Call<'a> {
    pub(crate) sqs: &'a Sqs,
    pub(crate) features: Admitted<SqsFeatures>,
    /// None on a node without authentication.
    pub(crate) user: Option<&'a Authenticated>,
    pub(crate) endpoint: Endpoint<'a>,
}

#[derive(Serialize)]
struct Done {}

fn reply(value: impl Serialize) -> Result<Reply> {
    Ok(Reply {
        json: serde_json::to_vec(&value)?,
        memory: Default::default(),
    })
}

/// SQS leaves an empty list or map out, and programs test whether the field is there.
fn reply_with<C: Serialize>(field: &str, items: C) -> Result<Reply>
where
    for<'a> &'a C: IntoIterator,
{
    let is_filled = (&items).into_iter().next().is_some();
    reply(std::collections::BTreeMap::from_iter(
        is_filled.then_some((field, items)),
    ))
}

/// The result of each entry of a batch, or of the only one without `ids`. `no_failures` is what `Failed` is without any.
fn reply_for_each<T: Serialize>(
    ids: Option<Vec<String>>,
    mut results: Vec<Result<T>>,
    no_failures: Option<Vec<serde_json::Value>>,
) -> Result<Reply> {
    #[derive(Serialize)]
    #[serde(rename_all = "PascalCase")]
    struct Success<T> {
        id: String,
        #[serde(flatten)]
        result: T,
    }
    #[derive(Serialize)]
    #[serde(rename_all = "PascalCase")]
    struct Batch<T> {
        successful: Vec<Success<T>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        failed: Option<Vec<serde_json::Value>>,
    }

    let Some(ids) = ids else {
        return reply(results.pop().transpose()?);
    };
    let (mut successful, mut failed) = (Vec::new(), no_failures);
    for (id, result) in ids.into_iter().zip(results) {
        match result {
            Ok(result) => successful.push(Success { id, result }),
            Err(error) => failed.get_or_insert_default().push(json!({
                "Id": id, "Code": error.kind.query_code(), "SenderFault": error.kind.is_sender_fault(), "Message": error.message,
            })),
        }
    }
    reply(Batch { successful, failed })
}

impl Call<'_> {
    pub(crate) async fn run(&self, request: Request) -> Result<Reply> {
        let (name, action) = match request {
            Request::List(list) => return self.list(list).await,
            Request::On(name, action) => (name, action),
        };
        // Calls on messages go by this node's metadata, and the others by the latest.
        let (known, latest) = (
            || self.known_queue(&name),
            || Box::pin(self.latest_queue(&name)),
        );
        match action {
            Action::Send(entries) => self.send(&known().await?, entries).await,
            Action::Receive(receive) => self.receive(&known().await?, &receive).await,
            Action::DeleteMessages(entries) => self.delete_messages(&known().await?, entries).await,
            Action::ChangeVisibility(entries) => {
                self.change_visibility(&known().await?, entries).await
            }
            Action::Create(attributes, tags) => {
                Box::pin(self.create(&name, &attributes, tags)).await
            }
            Action::GetUrl => self.url(&latest().await?.0.name),
            Action::Delete => Box::pin(self.delete(&latest().await?.0)).await,
            Action::Purge => Box::pin(self.purge(&latest().await?.0)).await,
            Action::GetAttributes(names) => {
                Box::pin(self.attributes(&latest().await?.0, &names)).await
            }
            Action::SetAttributes(attributes) => {
                Box::pin(self.set_attributes(&name, &attributes)).await
            }
            Action::ListSources(page) => {
                Box::pin(self.list_sources(&latest().await?.0, page)).await
            }
            Action::StartMove(start) => Box::pin(self.start_move(&name, start)).await,
            Action::CancelMove(id) => Box::pin(self.cancel_move(&name, id)).await,
            Action::ListMoves(max) => Box::pin(self.list_moves(&name, max)).await,
            Action::ListTags => self.tags(&latest().await?.0),
            Action::Tag(tags) => {
                self.change_tags(latest().await?.0.topic_id, &tags, &[])
                    .await
            }
            Action::Untag(keys) => {
                self.change_tags(latest().await?.0.topic_id, &[].into(), &keys)
                    .await
            }
        }
    }

    async fn require(&self, operation: Operation, resource: Resource) -> Result<()> {
        if let Some(user) = self.user {
            user.authorize(operation, &resource).await?;
        }
        Ok(())
    }

    /// The queue as this node's metadata has it. One that SQS has never configured gets the `default` profile.
    fn stored_queue(&self, name: &QueueName, default: Option<Profile>) -> Result<Option<Queue>> {
        let store = self.features.topics.sqs();
        let Some(topic) = store.topic(&name.topic) else {
            return Ok(None);
        };
        let stored = store
            .get(topic.id, SqsEntry::Profile)
            .map(|it| serde_json::from_str(&it))
            .transpose()?;
        Ok(stored.or(default).map(|profile| Queue {
            name: name.clone(),
            topic_id: topic.id,
            created_at: topic.created_at,
            retention_ms: topic.settings.retention_ms,
            profile,
        }))
    }

    async fn known_queue(&self, name: &QueueName) -> Result<Queue> {
        match self.stored_queue(name, None)? {
            Some(queue) => Ok(queue),
            None => Ok(Box::pin(self.latest_queue(name)).await?.0),
        }
    }

    async fn latest_queue(&self, name: &QueueName) -> Result<(Queue, Settings)> {
        self.features.topics.sqs().refresh(&name.topic).await?;
        let settings = self.features.queues.queue_settings(&name.queue).await?;
        match self.stored_queue(
            name,
            Some(Profile::new(name.is_fifo() && settings.key_ordered)),
        )? {
            Some(queue) if settings.topics.contains(&name.topic) => Ok((queue, settings)),
            _ => Err(no_queue(&name.queue)),
        }
    }
}

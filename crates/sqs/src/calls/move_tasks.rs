//! The calls that start, list and cancel move tasks.

use serde_json::json;
use uuid::Uuid;

use super::queues::if_exists;
use super::{Call, reply};
use crate::protocol::error::{Kind, Result, invalid};
use crate::protocol::move_tasks::{StartMove, describe, handle_of, queue_in};
use crate::protocol::names::QueueName;
use crate::protocol::queue_attributes::Queue;
use crate::service::Reply;
use pilgrimage_broker::{MoveStatus, MoveTask, MoveTasks};
use pilgrimage_core::auth::{Operation, Resource};

impl Call<'_> {
    async fn queue_of_task(&self, parameter: &str, name: &QueueName) -> Result<Queue> {
        let found = if_exists(self.latest_queue(name).await)?;
        found.map(|it| it.0).ok_or_else(|| {
            Kind::ResourceNotFoundException
                .because(format!("{parameter}: there is no queue {}", name.queue))
        })
    }

    pub(super) async fn start_move(&self, name: &QueueName, start: StartMove) -> Result<Reply> {
        let (source, queues) = (
            self.queue_of_task("SourceArn", name).await?,
            &self.features.queues,
        );
        if let Some(user) = self.user {
            user.authorize_acknowledge(&name.queue).await?;
        }
        let origins = self.features.dead_letters.sources(&name.topic).await?;
        if origins.is_empty() {
            return Err(invalid(format!(
                "SourceArn: no redrive policy names {} as its dead-letter queue",
                name.queue
            )));
        }
        let destination = match start.destination_arn {
            Some(arn) => Some((self.move_destination(&source, &arn).await?.queue, arn)),
            None => {
                for origin in origins {
                    let topic = QueueName::parse(origin.as_str())?.topic;
                    self.require(Operation::Write, Resource::Topic(topic))
                        .await?;
                }
                None
            }
        };
        let partitions = queues.describe_queue(&name.queue).await?.partitions;
        if partitions.iter().any(|at| at.end.is_none()) {
            return Err(Kind::ServiceUnavailable
                .because("cannot count the messages: a partition has no leader"));
        }
        let task = MoveTask {
            id: Uuid::new_v4(),
            source: (name.queue.clone(), start.source_arn),
            topic: source.topic_id,
            destination,
            is_fifo: source.profile.is_fifo,
            rate: start.rate,
            owner: self
                .user
                .map(|it| it.to_owner(&name.queue, None))
                .transpose()?,
            started: self.features.topics.sqs().now(),
            to_move: MoveTasks::count(&partitions, source.profile.is_fifo),
            moved: 0,
            status: MoveStatus::Running,
            failure: None,
        };
        match self.features.move_tasks.start(&task).await? {
            true => reply(json!({"TaskHandle": handle_of(&task)})),
            false => Err(invalid(format!(
                "queue {} has an active move task: wait for it, or cancel it",
                name.queue
            ))),
        }
    }

    async fn move_destination(&self, source: &Queue, arn: &str) -> Result<QueueName> {
        let name = queue_in("DestinationArn", arn)?;
        self.require(Operation::Write, Resource::Topic(name.topic.clone()))
            .await?;
        let destination = self.queue_of_task("DestinationArn", &name).await?;
        match name != source.name && destination.profile.is_fifo == source.profile.is_fifo {
            true => Ok(name),
            false => Err(invalid(
                "DestinationArn must be another queue of the same type, FIFO or standard",
            )),
        }
    }

    async fn tasks_of(&self, name: &QueueName) -> Result<Vec<MoveTask>> {
        let queue = self.queue_of_task("SourceArn", name).await?;
        Ok(self.features.move_tasks.list(queue.topic_id))
    }

    pub(super) async fn list_moves(&self, name: &QueueName, max: u32) -> Result<Reply> {
        let tasks = self.tasks_of(name).await?;
        reply(json!({"Results": Vec::from_iter(tasks.iter().take(max as usize).map(describe))}))
    }

    pub(super) async fn cancel_move(&self, name: &QueueName, id: Uuid) -> Result<Reply> {
        let tasks = self.tasks_of(name).await?;
        let task = tasks.iter().find(|it| it.id == id && it.status.is_active());
        let task = task.ok_or_else(|| {
            Kind::ResourceNotFoundException.because("no active move task has this TaskHandle")
        })?;
        self.features.move_tasks.cancel(task).await?;
        reply(json!({"ApproximateNumberOfMessagesMoved": task.moved}))
    }
}

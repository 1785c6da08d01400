"""Client of Pilgrimage, an HTTP-first, partitioned, replicated log."""

from ._api_keys import AsyncApiKeys
from ._blocking import (
    ApiKeys,
    Messages,
    Schedules,
    Sources,
    Subscription,
    Subscriptions,
    Topics,
)
from ._client import AsyncClient, AsyncTopics
from ._errors import (
    AuthError,
    ConflictError,
    InvalidError,
    NotFoundError,
    PilgrimageError,
    SignatureError,
    UnavailableError,
)
from ._group import AsyncGroup, Transaction
from ._job_children import ChildOutcome, Children
from ._job_events import JobEvent, JobStateEvent
from ._job_info import Job, JobFilter, JobPage, JobStatus
from ._job_options import Priority
from ._job_spawns import Call, Spawn
from ._jobs import AsyncJobs
from ._keys import WaitingKey, WaitingKeys
from ._message_traces import Trace, TracedRecord
from ._messages import AsyncMessages
from ._outcomes import Reject, Retry, Snooze
from ._producer import AsyncProducer, Producer
from ._push import verify_push
from ._queue import AsyncQueue
from ._records import TOMBSTONE, Delayed, Message, Position, Record, RecordOptions
from ._running_job import JobStopped, RunningJob, StopReason
from ._schedules import AsyncSchedules
from ._sender import Delivery
from ._sources import AsyncSources
from ._subscription import AsyncSubscription, AsyncSubscriptions
from ._sync import Client, Group, Jobs, Queue
from ._task import AsyncTask, SubmitOptions, Task
from ._task_handles import (
    AsyncTaskHandle,
    TaskError,
    TaskFailedError,
    TaskHandle,
    TaskPendingError,
)
from ._task_rules import DeadJob, TaskOptions
from ._task_testing import AsyncCollectedJobs, CollectedJobs
from ._tasks import AsyncTasks, Tasks
from ._time import Duration
from ._wire import (
    ApiKey,
    ConsumerTrace,
    DeliveryAttempt,
    IssuedToken,
    JobChildren,
    QueuePatch,
    QueueSettings,
    Schedule,
    Source,
    SourceSettings,
    SubscriptionPatch,
    Topic,
    TopicPatch,
)
from ._wire import Queue as QueueInfo
from ._wire import Subscription as SubscriptionInfo
from ._work import WorkOptions

__all__ = [
    "TOMBSTONE",
    "ApiKey",
    "ApiKeys",
    "AsyncApiKeys",
    "AsyncClient",
    "AsyncCollectedJobs",
    "AsyncGroup",
    "AsyncJobs",
    "AsyncMessages",
    "AsyncProducer",
    "AsyncQueue",
    "AsyncSchedules",
    "AsyncSources",
    "AsyncSubscription",
    "AsyncSubscriptions",
    "AsyncTask",
    "AsyncTaskHandle",
    "AsyncTasks",
    "AsyncTopics",
    "AuthError",
    "Call",
    "ChildOutcome",
    "Children",
    "Client",
    "CollectedJobs",
    "ConflictError",
    "ConsumerTrace",
    "DeadJob",
    "Delayed",
    "Delivery",
    "DeliveryAttempt",
    "Duration",
    "Group",
    "InvalidError",
    "IssuedToken",
    "Job",
    "JobChildren",
    "JobEvent",
    "JobFilter",
    "JobPage",
    "JobStateEvent",
    "JobStatus",
    "JobStopped",
    "Jobs",
    "Message",
    "Messages",
    "NotFoundError",
    "PilgrimageError",
    "Position",
    "Priority",
    "Producer",
    "Queue",
    "QueueInfo",
    "QueuePatch",
    "QueueSettings",
    "Record",
    "RecordOptions",
    "Reject",
    "Retry",
    "RunningJob",
    "Schedule",
    "Schedules",
    "SignatureError",
    "Snooze",
    "Source",
    "SourceSettings",
    "Sources",
    "Spawn",
    "StopReason",
    "SubmitOptions",
    "Subscription",
    "SubscriptionInfo",
    "SubscriptionPatch",
    "Subscriptions",
    "Task",
    "TaskError",
    "TaskFailedError",
    "TaskHandle",
    "TaskOptions",
    "TaskPendingError",
    "Tasks",
    "Topic",
    "TopicPatch",
    "Topics",
    "Trace",
    "TracedRecord",
    "Transaction",
    "UnavailableError",
    "WaitingKey",
    "WaitingKeys",
    "WorkOptions",
    "verify_push",
]

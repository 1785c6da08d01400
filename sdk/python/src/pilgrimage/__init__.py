"""Client of Pilgrimage, an HTTP-first, partitioned, replicated log."""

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
from ._keys import WaitingKey, WaitingKeys
from ._locks import Reject, Retry
from ._message_traces import Trace, TracedRecord
from ._messages import AsyncMessages
from ._producer import AsyncProducer, Producer
from ._push import verify_push
from ._queue import AsyncQueue
from ._records import TOMBSTONE, Delayed, Message, Position, Record, RecordOptions
from ._schedules import AsyncSchedules
from ._sender import Delivery
from ._subscription import AsyncSubscription
from ._sync import Client, Group, Messages, Queue, Schedules, Subscription, Topics
from ._time import Duration
from ._wire import (
    ConsumerTrace,
    DeliveryAttempt,
    IssuedToken,
    QueuePatch,
    QueueSettings,
    Schedule,
    SubscriptionPatch,
    Topic,
    TopicPatch,
)
from ._wire import Queue as QueueInfo
from ._wire import Subscription as SubscriptionInfo

__all__ = [
    "TOMBSTONE",
    "AsyncClient",
    "AsyncGroup",
    "AsyncMessages",
    "AsyncProducer",
    "AsyncQueue",
    "AsyncSchedules",
    "AsyncSubscription",
    "AsyncTopics",
    "AuthError",
    "Client",
    "ConflictError",
    "ConsumerTrace",
    "Delayed",
    "Delivery",
    "DeliveryAttempt",
    "Duration",
    "Group",
    "InvalidError",
    "IssuedToken",
    "Message",
    "Messages",
    "NotFoundError",
    "PilgrimageError",
    "Position",
    "Producer",
    "Queue",
    "QueueInfo",
    "QueuePatch",
    "QueueSettings",
    "Record",
    "RecordOptions",
    "Reject",
    "Retry",
    "Schedule",
    "Schedules",
    "SignatureError",
    "Subscription",
    "SubscriptionInfo",
    "SubscriptionPatch",
    "Topic",
    "TopicPatch",
    "Topics",
    "Trace",
    "TracedRecord",
    "Transaction",
    "UnavailableError",
    "WaitingKey",
    "WaitingKeys",
    "verify_push",
]

"""SQS, through boto3."""

import functools
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError, ConnectionError, HTTPClientError
from harness import TIMEOUT
from model.records import Record, Seen

from drivers.http import Http, Refused
from drivers.waiting import NotYet, eventually, expect

BATCH = 10


@functools.lru_cache(maxsize=3)
def client(url: str) -> Any:
    # A hidden retry would store a message twice.
    config = Config(retries={"total_max_attempts": 1}, read_timeout=TIMEOUT)
    return boto3.client("sqs", endpoint_url=url, region_name="us-east-1", aws_access_key_id="any", aws_secret_access_key="any", config=config)


def arn(queue: str) -> str:
    return f"arn:aws:sqs:us-east-1:000000000000:{queue}"


def to_entry(record: Record) -> dict[str, Any]:
    entry = {"Id": str(record.id), "MessageBody": record.value, "MessageAttributes": {"id": {"DataType": "String", "StringValue": str(record.id)}}}
    entry |= {"MessageDeduplicationId": str(record.id)} if record.topic.endswith(".fifo") else {"DelaySeconds": record.delay}
    return entry | ({"MessageGroupId": record.key} if record.key else {})


def from_message(topic: str, message: dict[str, Any]) -> Seen:
    headers = {name: it.get("StringValue") for name, it in message.get("MessageAttributes", {}).items()}
    return Seen(topic, message["Attributes"].get("MessageGroupId"), message["Body"] or None, headers)


class Sqs:
    def __init__(self, http: Http) -> None:
        self.http = http

    def once(self, action: str, queue: str | None, **arguments: Any) -> Any:
        url = self.http.url()
        if queue:
            arguments |= {"QueueName": queue} if action == "create_queue" else {"QueueUrl": f"{url}/000000000000/{queue}"}
        try:
            return getattr(client(url), action)(**arguments)
        except (ClientError, ConnectionError, HTTPClientError) as error:
            if isinstance(error, ClientError) and error.response["ResponseMetadata"]["HTTPStatusCode"] < 500 and "Throttl" not in str(error):
                raise Refused(error.response["Error"]["Code"], error) from None
            self.http.unknown_outcomes += 1
            raise NotYet("an SQS request keeps failing", error) from None

    def call(self, action: str, queue: str | None, **arguments: Any) -> Any:
        return eventually(lambda: self.once(action, queue, **arguments))

    def await_move(self, queue: str) -> dict[str, Any]:
        """Returns the latest move task of a dead-letter queue once it has ended, or nothing if there is none."""

        def attempt() -> dict[str, Any]:
            [task] = self.once("list_message_move_tasks", None, SourceArn=arn(queue)).get("Results") or [{}]
            expect(task.get("Status") not in ("RUNNING", "CANCELLING"), "a move task does not end", task)
            return task

        return eventually(attempt)

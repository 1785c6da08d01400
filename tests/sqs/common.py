"""boto3 clients, and shorthands for their calls. See `run`."""

import itertools
import json
import os
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError
from harness import PASSWORD, Node, equal, http, wait_for

Key = tuple[str, str]
DUMMY: Key = ("dummy", "dummy")
MIB = 1 << 20
COUNTS = [f"ApproximateNumberOfMessages{it}" for it in ("", "NotVisible", "Delayed")]

numbers = itertools.count()


def connect(url: str, key: Key = DUMMY, region: str = "us-east-1") -> Any:
    """A client that neither retries nor validates, so that every error is the server's."""
    assert "://127.0.0.1:" in url and os.environ["AWS_EC2_METADATA_DISABLED"] == "true"
    config = Config(retries={"total_max_attempts": 1}, parameter_validation=False)
    authority = "tls/ca.pem" if url.startswith("https:") else None
    return boto3.client("sqs", region, endpoint_url=url, aws_access_key_id=key[0], aws_secret_access_key=key[1], verify=authority, config=config)


def auth_flags() -> list[str]:
    Path("password").write_text(PASSWORD)
    return ["--auth", "--admin-password-file", "password"]


def access_key(node: Node, user: str, *roles: str, **options: object) -> Key:
    http("PUT", f"{node.url}/v1/users/{user}", {"roles": roles})
    key = node.post("/v1/api-keys", {"user": user, "name": f"key-{next(numbers)}", "access_key": True} | options)
    return key["id"], key["key"]


def error_name(error: ClientError) -> str:
    """The class of the exception, or the code if the SDK has no class for it."""
    return f"code {error.response['Error']['Code']}" if type(error) is ClientError else type(error).__name__


def outcome(call: Callable[[], object]) -> str:
    try:
        call()
    except ClientError as error:
        return error_name(error)
    return "accepted"


@contextmanager
def refused(name: str, mentions: str = "") -> Iterator[None]:
    try:
        yield
    except ClientError as error:
        assert error_name(error) == name and mentions in error.response["Error"]["Message"], f"expected {name} {mentions}"
    else:
        raise AssertionError(f"accepted, but expected {name}")


def text(value: str, kind: str = "String") -> dict[str, str]:
    return {"DataType": kind, "StringValue": value}


def entries(*fields: dict[str, Any]) -> list[dict[str, Any]]:
    return [{"Id": f"e{number}"} | it for number, it in enumerate(fields)]


def bodies(messages: list[Any]) -> list[str]:
    return sorted(it["Body"] for it in messages)


def identity(message: Any) -> tuple[str, int]:
    return message["MessageId"], int(message["Attributes"]["ApproximateReceiveCount"])


class Queue:
    """Also has each call of the client, with the queue's URL filled in."""

    def __init__(self, sqs: Any, url: str) -> None:
        self.sqs, self.url, self.name = sqs, url, url.rpartition("/")[2]
        self.arn = f"arn:aws:sqs:us-east-1:000000000000:{self.name}"

    def __getattr__(self, call: str) -> Any:
        return partial(getattr(self.sqs, call), QueueUrl=self.url)

    def send(self, body: str = "tea", **options: object) -> Any:
        return self.send_message(MessageBody=body, **options)

    def receive(self, count: int = 10, **options: object) -> list[Any]:
        everything = {"MessageAttributeNames": ["All"], "MessageSystemAttributeNames": ["All"]}
        return self.receive_message(MaxNumberOfMessages=count, **everything | options).get("Messages", [])

    def take(self, count: int, **options: object) -> list[Any]:
        taken: list[Any] = []

        def is_complete() -> bool:
            taken.extend(self.receive(min(10, count - len(taken)), WaitTimeSeconds=1, **options))
            return len(taken) >= count

        wait_for(f"{count} messages of {self.name}", is_complete, 0)
        equal(len(taken), count)
        return taken

    def one(self, **options: object) -> Any:
        return self.take(1, **options)[0]

    def delete(self, message: Any) -> Any:
        return self.delete_message(ReceiptHandle=message["ReceiptHandle"])

    def hide(self, message: Any, seconds: int) -> Any:
        return self.change_message_visibility(ReceiptHandle=message["ReceiptHandle"], VisibilityTimeout=seconds)

    def attributes(self, *names: str) -> dict[str, str]:
        return self.get_queue_attributes(AttributeNames=names or ["All"]).get("Attributes", {})

    def set(self, **attributes: object) -> Any:
        return self.set_queue_attributes(Attributes={name: str(value) for name, value in attributes.items()})

    def has(self, visible: int = 0, in_flight: int = 0, delayed: int = 0) -> None:
        expected = dict(zip(COUNTS, map(str, (visible, in_flight, delayed)), strict=True))
        wait_for(f"{expected} in {self.name}", lambda: self.attributes(*COUNTS) == expected)

    def after(self, receives: int) -> str:
        """A redrive policy into this queue."""
        return json.dumps({"deadLetterTargetArn": self.arn, "maxReceiveCount": receives})


def create(sqs: Any, name: str = "", **attributes: object) -> Queue:
    """By default, no visibility timeout ends during a test."""
    attributes = {key: str(value) for key, value in ({"VisibilityTimeout": 900} | attributes).items()}
    return Queue(sqs, sqs.create_queue(QueueName=name or f"q{next(numbers)}", Attributes=attributes)["QueueUrl"])


def fifo(sqs: Any, name: str = "", **attributes: object) -> Queue:
    return create(sqs, name or f"q{next(numbers)}.fifo", **{"FifoQueue": "true", "ContentBasedDeduplication": "true"} | attributes)


def side_by_side(sqs: Any, *cases: Any) -> None:
    with ThreadPoolExecutor(6) as pool:
        runs = {case.__name__: pool.submit(case, sqs) for case in cases}
    failures = {name: it.exception() for name, it in runs.items() if it.exception()}
    for failure in failures.values():
        traceback.print_exception(failure)
    equal(list(failures), [])


def wait_until_served(*queues: Queue) -> None:
    def is_served(queue: Queue) -> bool:
        found = outcome(queue.attributes)
        assert found in ("accepted", "code ServiceUnavailable"), found
        return found == "accepted"

    for queue in queues:
        wait_for(queue.name, partial(is_served, queue))

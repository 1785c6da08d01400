"""Every call with boto3: on a node with default settings, and through each node of a cluster in turn."""

import itertools
import json
import threading
import time
from typing import Any

from common import connect, create, fifo, identity, outcome, refused, side_by_side, text
from harness import BINARY, Cluster, Node, equal, main, run
from refusals import requests
from semantics import CASES


class Balancer:
    """Sends each call of a thread to the next node."""

    def __init__(self, nodes: list[Node]) -> None:
        self.clients, self.turns, self.threads = [connect(it.url) for it in nodes], {}, itertools.count()

    def __getattr__(self, call: str) -> Any:
        turns = self.turns.setdefault(threading.get_ident(), itertools.count(next(self.threads)))
        return getattr(self.clients[next(turns) % len(self.clients)], call)


def limits_and_errors_are_those_of_sqs(sqs: Any) -> None:
    wrong = [f"{name}: {found}, expected {expected}" for name, (expected, call) in requests(sqs).items() if (found := outcome(call)) != expected]
    assert not wrong, "\n".join(wrong)


def the_rest_is_refused_by_name(sqs: Any) -> None:
    queue = create(sqs)
    for call in ("add_permission", "remove_permission"):
        with refused("UnsupportedOperation", sqs.meta.method_to_api_mapping[call]):
            getattr(sqs, call)()
    for name, value, remedy in (("Policy", "{}", "acl"), ("KmsMasterKeyId", "key", "--master-key-file"), ("SqsManagedSseEnabled", "true", "--master-key-file")):
        with refused("InvalidAttributeName", remedy):
            queue.set(**{name: value})
        with refused("InvalidAttributeName", name):
            create(sqs, "refused", **{name: value})
    with refused("QueueDoesNotExist"):
        sqs.get_queue_url(QueueName="refused")
    with refused("InvalidAttributeName", "FifoQueue"):
        queue.set(FifoQueue="true")
    queue.set(Policy="", KmsMasterKeyId="", KmsDataKeyReusePeriodSeconds=300)
    equal(queue.attributes()["SqsManagedSseEnabled"], "false")


def a_purge_forgets_deduplication_ids(sqs: Any) -> None:
    queue = fifo(sqs)
    for body in ("first", "second", "third"):
        queue.purge_queue()
        for _ in range(2):
            queue.send(body, MessageGroupId="g", MessageDeduplicationId="d")
        queue.has(1)
        equal(queue.one()["Body"], body)


def trace_headers_and_numbered_parameters_are_read(sqs: Any) -> None:
    queue = create(sqs)

    def post(call: str, **parameters: object) -> Any:
        headers = [f"-HX-Amz-Target: AmazonSQS.{call}", "-HContent-Type: application/x-amz-json-1.0", "-HX-Amzn-Trace-Id: Root=header"]
        return json.loads(run(["curl", "-sS", *headers, "-d", json.dumps(parameters | {"QueueUrl": queue.url}), queue.url]))

    for system, trace in (({}, "Root=header"), ({"AWSTraceHeader": text("Root=own")}, "Root=own")):
        post("SendMessage", MessageBody="tea", MessageSystemAttributes=system)
        (message,) = post("ReceiveMessage", WaitTimeSeconds=20, **{"AttributeName.1": "ApproximateReceiveCount", "AttributeName.2": "AWSTraceHeader"})["Messages"]
        equal(message["Attributes"], {"ApproximateReceiveCount": "1", "AWSTraceHeader": trace})
    equal(post("SendMessage")["__type"], "com.amazonaws.sqs#MissingRequiredParameterException")
    equal(post("ReceiveMessage", WaitTimeSeconds=21)["__type"], "com.amazonaws.sqs#InvalidParameterValueException")


def a_node_remembers_its_receives(sqs: Any) -> None:
    queue, began = fifo(sqs, DelaySeconds=1), time.time()
    queue.send(MessageGroupId="g")
    (first,) = queue.receive(ReceiveRequestAttemptId="a", WaitTimeSeconds=20)
    equal(queue.receive(ReceiveRequestAttemptId="a"), [first])
    equal(queue.receive(ReceiveRequestAttemptId="b"), [])
    sent, received = (int(first["Attributes"][it]) / 1000 for it in ("SentTimestamp", "ApproximateFirstReceiveTimestamp"))
    assert began - 1 < sent < received - 0.9 < time.time()
    queue.hide(first, 0)
    equal(queue.one()["Attributes"], first["Attributes"] | {"ApproximateReceiveCount": "2"})


def a_late_receiver_gets_no_part_of_a_group_that_another_has(sqs: Any) -> None:
    queue = fifo(sqs)
    for body in ("a1", "a2", "b1", "b2"):
        queue.send(body, MessageGroupId=body[0])
    queue.has(4)
    _, a2, b1, b2 = queue.receive(ReceiveRequestAttemptId="lost", VisibilityTimeout=1, WaitTimeSeconds=20)
    queue.has(4)
    equal(queue.one()["Body"], "a1")
    with refused("MessageNotInflight"):
        queue.hide(a2, 900)
    equal(queue.receive(ReceiveRequestAttemptId="lost"), [b1, b2])
    queue.delete(b1)
    equal(queue.receive(ReceiveRequestAttemptId="lost"), [b2])


def other_requests_get_a_useful_error(sqs: Any) -> None:
    queue, endpoint = create(sqs), sqs.meta.endpoint_url

    def post(url: str, body: str, *headers: str) -> tuple[str, str]:
        output = run(["curl", "-sS", "-w", "%{http_code}", "-d", body, *(f"-H{it}" for it in headers), url])
        return output[-3:], output[:-3]

    for url in (endpoint, queue.url):
        status, body = post(url, "Action=ReceiveMessage&Version=2012-11-05")
        assert status == "400" and "<ErrorResponse" in body and "upgrade" in body.lower(), (status, body)
    headers = ["X-Amz-Target: AmazonSQS.SendMessage", "Content-Type: application/x-amz-json-1.0"]
    valid = f'{{"QueueUrl":"{queue.url}","MessageBody":"tea"}}'
    for wrong in ("", "{", "[]", "{}", valid.replace('"tea"', "7"), valid.replace("}", ',"Colour":"red"}')):
        status, body = post(endpoint, wrong, *headers)
        assert status == "400" and "__type" in body, (wrong, status, body)
    for foreign in ("Origin: http://site.invalid", "Host: site.invalid"):
        equal(post(endpoint, valid, *headers, foreign)[0], "403")
    equal([post(url, valid, *headers)[0] for url in (endpoint, queue.url)], ["200", "200"])
    queue.has(2)


def one_node() -> None:
    own = [
        limits_and_errors_are_those_of_sqs,
        the_rest_is_refused_by_name,
        a_node_remembers_its_receives,
        a_late_receiver_gets_no_part_of_a_group_that_another_has,
        other_requests_get_a_useful_error,
    ]
    own += [a_purge_forgets_deduplication_ids, trace_headers_and_numbered_parameters_are_read]
    side_by_side(connect(Node().url), *own, *CASES)


def three_nodes() -> None:
    nodes = Cluster().nodes
    for node in nodes:
        sqs, url = connect(node.url, region="eu-west-1"), f"{node.url}/000000000000/shared"
        queue = create(sqs, "shared")
        equal([queue.url, sqs.get_queue_url(QueueName="shared")["QueueUrl"], *sqs.list_queues()["QueueUrls"]], [url] * 3)
        equal(queue.attributes("QueueArn"), {"QueueArn": "arn:aws:sqs:eu-west-1:000000000000:shared"})
    side_by_side(Balancer(nodes), *CASES)


def an_encrypting_node() -> None:
    run([BINARY, "keys", "generate", "master.key"])
    sqs = connect(Node("one", "--master-key-file", "master.key").url)
    equal(create(sqs).attributes()["SqsManagedSseEnabled"], "true")
    for value in ("true", "false"):
        equal(create(sqs, SqsManagedSseEnabled=value).attributes()["SqsManagedSseEnabled"], value)


def unlimited_deliveries() -> None:
    """Our own queues allow at most 1,000."""
    queue = create(connect(Node().url), VisibilityTimeout=0)
    sent = queue.send()
    for count in range(1, 1100):
        equal(identity(queue.one()), (sent["MessageId"], count))


main(one_node, three_nodes, an_encrypting_node, unlimited_deliveries)

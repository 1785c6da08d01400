"""Uses the client that openapi-python-client generated. See `run`."""

import io
import json
import re
import sys
from pathlib import Path

from pilgrimage_client import Client, models
from pilgrimage_client.api.groups import get_group, poll
from pilgrimage_client.api.queues import acknowledge, acquire, get_queue
from pilgrimage_client.api.records import get_record, produce, publish, read_topic
from pilgrimage_client.api.topics import put_topic
from pilgrimage_client.types import UNSET, File

# The generator only warns when it leaves out an operation.
document = json.loads(Path("openapi.json").read_text())
operations = {operation["operationId"] for item in document["paths"].values() for operation in item.values()}
generated = {module.stem for module in Path("pilgrimage_client/api").glob("*/*.py")}
missing = {name for name in operations if not any(re.fullmatch(f"{name}_?", module) for module in generated)}
assert not missing, missing

client = Client(sys.argv[1], raise_on_unexpected_status=True, httpx_args={"trust_env": False})
TOPIC = "python"
VALUES = [{"id": 98765432109876543211}, "text"]

topic = put_topic.sync(TOPIC, client=client, body=models.TopicPatch(partitions=1))
assert isinstance(topic, models.Topic), topic

records = [models.NewRecord(value=value, key="k", headers=[["a", "1"]]) for value in VALUES]
produced = produce.sync(TOPIC, client=client, body=models.ProduceRequest(records=records), idempotency_key="first")
assert isinstance(produced, models.Produced), produced
assert [position.offset for position in produced.records] == [0, 1]

page = read_topic.sync(TOPIC, client=client, from_="earliest")
assert [(record.value, record.key, record.headers) for record in page.records] == [(v, "k", [["a", "1"]]) for v in VALUES]

polled = poll.sync("python-group", client=client, body=models.PollRequest(topics=[TOPIC], wait="30s"))
assert [record.value for record in polled.records] == VALUES
commit = models.PollRequest(member=polled.member, generation=polled.generation, commit=polled.next_)
assert poll.sync("python-group", client=client, body=commit).records == []
assert get_group.sync("python-group", client=client).lag == 0

request = models.AcquireRequest(topics=[TOPIC], max_=10, wait="30s")
messages = acquire.sync("python-queue", client=client, body=request).messages
assert [message.value for message in messages] == VALUES
accept = models.AcknowledgeRequest(accept=[message.token for message in messages])
assert acknowledge.sync("python-queue", client=client, body=accept).acknowledged == 2
assert get_queue.sync("python-queue", client=client).counts.ready == 0

binary = bytes(range(256))
published = publish.sync(TOPIC, client=client, body=File(payload=io.BytesIO(binary)))
assert get_record.sync(TOPIC, 0, published.offset, client=client).payload.read() == binary

event = models.CloudEvent(specversion="1.0", id="1", source="/test", type_="test", data={"a": 1})
assert publish.sync(TOPIC, client=client, body=event).offset == 3
assert publish.sync(TOPIC, client=client, body=event, acks=models.PublishAcks.NONE).offset is UNSET

assert read_topic.sync("absent", client=client).code == models.Code.TOPIC_NOT_FOUND

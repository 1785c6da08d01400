"""The TypeScript client offers the same operations."""

import inspect
import re

import pilgrimage
from support import ROOT


def snake(name):
    return re.sub("[A-Z]", lambda capital: f"_{capital[0].lower()}", name)


def typescript(kind, name):
    """The public members of a class or an interface of the TypeScript client, with those that it inherits."""
    source = "\n".join(file.read_text() for file in (ROOT / "sdk/typescript/src").glob("*.ts") if file.name != "wire.ts")
    [(base, body)] = re.findall(rf"^export {kind} {name}(?:<[^>]*>)?(?: extends (\w+))? \{{\n(.*?)^\}}", source, re.MULTILINE | re.DOTALL)
    members = set(re.findall(r"^  (?:async |readonly )?([a-z]\w*)[(<:?]", body, re.MULTILINE)) - {"constructor"}
    return set(map(snake, members)) | (typescript(kind, base) if base else set())


def test_typescript_offers_the_same_operations():
    for name in ("Client", "Topics", "Schedules", "Sources", "ApiKeys", "Subscriptions", "Producer", "Messages", "Queue", "Jobs", "Subscription", "Group"):
        owner = pilgrimage.Client("http://localhost") if name == "Client" else getattr(pilgrimage, name)
        assert {member for member in dir(owner) if member[0] != "_"} == typescript("class", name), name

    def options(function):
        return {name for name, parameter in inspect.signature(function).parameters.items() if parameter.kind is parameter.KEYWORD_ONLY}

    client, record = pilgrimage.Client, set(pilgrimage.RecordOptions.__annotations__)
    ours = {
        "PublishOptions": options(client.publish) | record,
        "ProducerOptions": options(client.producer),
        "ReadOptions": options(client.read),
        "LookupOptions": options(client.lookup),
        "TraceOptions": options(client.trace),
        "ApiKeyOptions": options(pilgrimage.ApiKeys.create),
        "RotateKeyOptions": options(pilgrimage.ApiKeys.rotate),
        "RotateSecretOptions": options(pilgrimage.Subscription.rotate_secret),
        "TokenOptions": options(client.create_token),
        "AcquireOptions": options(pilgrimage.Queue.acquire),
        "ReleaseOptions": options(pilgrimage.Queue.release),
        "WorkOptions": options(pilgrimage.Queue.work),
        "SnoozeOptions": options(pilgrimage.Queue.snooze),
        "GetJobOptions": options(pilgrimage.Jobs.get),
        "EventsUrlOptions": options(pilgrimage.Jobs.events_url),
        # Node.js cannot fork a running program, so only its command has processes.
        "JobWorkOptions": options(pilgrimage.Jobs.work) - {"processes", "max_jobs_per_process"},
        "ProcessOptions": options(client.group) | options(pilgrimage.Group.process),
        "DeadLetterOptions": options(pilgrimage.Messages.dead_letters),
    }
    for name, names in ours.items():
        # Each language stops an operation in its own way.
        assert names - {"stop"} == typescript("interface", name) - {"signal"}, name

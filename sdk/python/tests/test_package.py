"""The wheel, its types and its README."""

import inspect
import json
import re
import subprocess
import sys
import types
import typing
from pathlib import Path

import pilgrimage
import pytest
from pilgrimage import _wire
from pilgrimage.testing import Node
from support import ROOT, TIMEOUT

SCHEMAS = json.loads((ROOT / "openapi/openapi.json").read_text())["components"]["schemas"]
BODIES = {name: kind for name, kind in vars(_wire).items() if typing.is_typeddict(kind)}
JSON_TYPES = {str: "string", int: "integer", bool: "boolean", type(None): "null", list: "array", dict: "object"}
SETTINGS = {"TopicPatch", "QueuePatch", "SubscriptionPatch", "SourceSettings"}
REQUESTS = SETTINGS | {"NewRecord", "TransactionGroup", "Release", "Reject", "Renew"} | {name for name in BODIES if name.endswith("Request")}


def alternatives(schema):
    """The schemas without references and unions that a schema stands for."""
    if "$ref" in schema:
        return alternatives(SCHEMAS[schema["$ref"].rpartition("/")[2]])
    if "oneOf" in schema:
        return [option for part in schema["oneOf"] for option in alternatives(part)]
    if "allOf" in schema:
        parts = [alternatives(part)[0] for part in schema["allOf"]]
        properties = {name: field for part in parts for name, field in part["properties"].items()}
        return [{"type": "object", "properties": properties, "required": [name for part in parts for name in part.get("required", [])]}]
    return [{**schema, "type": kind} for kind in schema["type"]] if isinstance(schema.get("type"), list) else [schema]


def options(hint):
    return typing.get_args(hint) if typing.get_origin(hint) in (typing.Union, types.UnionType) else (hint,)


def matches(hint, schema):
    origin = typing.get_origin(hint) or hint
    if hint is typing.Any:
        return True
    if origin is typing.Literal:
        return set(typing.get_args(hint)) == set(schema.get("enum", ()))
    if typing.is_typeddict(hint):
        return typing.get_type_hints(hint).keys() <= schema.get("properties", {}).keys()
    if JSON_TYPES.get(origin) != schema.get("type"):
        return False
    return origin is not list or any(matches(typing.get_args(hint)[0], item) for item in alternatives(schema["items"]))


@pytest.mark.parametrize("name", BODIES)
def test_a_body_agrees_with_the_openapi_document(name):
    body, [schema] = BODIES[name], alternatives(SCHEMAS[name])
    hints, required = typing.get_type_hints(body), set(schema.get("required", ()))
    assert hints.keys() <= schema["properties"].keys()
    assert required <= body.__required_keys__ if name in REQUESTS else body.__required_keys__ <= required
    if name in SETTINGS | {"Topic", "QueueSettings"}:
        assert hints.keys() == schema["properties"].keys()
    for field, hint in hints.items():
        pairs = [[matches(ours, theirs) for theirs in alternatives(schema["properties"][field])] for ours in options(hint)]
        if name in SETTINGS:
            # Settings also take durations and sizes with a unit.
            assert any(map(any, pairs)), field
        else:
            # What we send must be accepted, and what the node sends must be expected.
            assert all(map(any, pairs if name in REQUESTS else zip(*pairs, strict=True))), field


@pytest.mark.parametrize("name", ["Client", "Topics", "Schedules", "Sources", "ApiKeys", "Subscriptions", "Producer", "Messages", "Queue", "Subscription", "Group"])
def test_both_clients_have_the_same_methods(name):
    def methods(kind):
        found = {name: method for name, method in vars(kind).items() if name[0] != "_" or (name == "__init__" and "Client" in kind.__name__)}
        return {name: list(inspect.signature(method).parameters.values()) for name, method in found.items()}

    assert methods(getattr(pilgrimage, name)) == methods(getattr(pilgrimage, f"Async{name}"))


def test_the_package_is_installed_outside_the_checkout_and_marked_as_typed():
    package = Path(pilgrimage.__file__).parent
    assert not package.is_relative_to(ROOT) and (package / "py.typed").exists()


def test_the_examples_of_the_readme_run(pilgrimage_node, tmp_path):
    readme = (ROOT / "sdk/python/README.md").read_text()
    blocks = re.findall(r"```python\n(.*?)```", readme, re.DOTALL)
    (tmp_path / "pilgrimage.yaml").write_text(re.search(r"```yaml\n(.*?)```", readme, re.DOTALL)[1])
    (tmp_path / "test_readme.py").write_text("\n".join(blocks).replace("http://localhost:8080", pilgrimage_node.url))
    # Importing the file runs the examples, and pytest then runs those that are tests.
    ended = subprocess.run([sys.executable, "-m", "pytest", "-qs"], cwd=tmp_path, capture_output=True, text=True, timeout=TIMEOUT)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    for expected in ("ada {'id': 17}", "mail to ada@example.com attempt 1", "{'id': 19}", "2 passed"):
        assert expected in ended.stdout


def test_a_node_that_cannot_start_says_why(monkeypatch):
    with pytest.raises(RuntimeError, match="--no-such-flag"):
        Node("--no-such-flag")
    monkeypatch.setenv("PILGRIMAGE_BINARY", "no-such-program")
    with pytest.raises(FileNotFoundError, match="PILGRIMAGE_BINARY"):
        Node()

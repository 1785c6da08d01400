import uuid

import httpx
import pytest
from pilgrimage import Client
from pilgrimage.testing import Node
from relay import relaying
from support import TIMEOUT


@pytest.fixture(scope="session")
def node():
    with Node() as node:
        yield node


@pytest.fixture(scope="session")
def client(node):
    with Client(node.url) as client:
        yield client


@pytest.fixture(scope="session")
def http(node):
    with httpx.Client(base_url=node.url, timeout=TIMEOUT) as http:
        yield http


@pytest.fixture
def relay(node):
    with relaying(node.url) as relay:
        yield relay


@pytest.fixture
def name():
    """A name for this test's topic, queue or group."""
    return uuid.uuid4().hex

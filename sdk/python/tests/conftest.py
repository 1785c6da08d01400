import asyncio
import threading
import uuid

import httpx
import pytest
from pilgrimage import AsyncClient, Client
from pilgrimage._blocking_http import _Connection
from pilgrimage._gathering import Lane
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


@pytest.fixture(params=["Client", "AsyncClient"])
def work(request, node, client, name):
    """`jobs.work` of each client."""

    def work_async(handler, **options):
        asyncio.run(AsyncClient(node.url).jobs(name).work(handler, **options))

    return client.jobs(name).work if request.param == "Client" else work_async


@pytest.fixture
def slow_stops(monkeypatch):
    """On a busy machine, a worker can take so long to stop a handler that the job is given up first."""
    monkeypatch.setattr("pilgrimage._job_deadlines._MARGIN", TIMEOUT)
    monkeypatch.setattr("pilgrimage._job_worker._STOP_TIMEOUT", TIMEOUT)


@pytest.fixture
def trusting(monkeypatch):
    """On a busy machine, the thread that sends for others can seem blocked."""
    monkeypatch.setattr("pilgrimage._scopes._THREAD_LEADER_TIMEOUT", TIMEOUT)


@pytest.fixture
def log_lock(monkeypatch):
    """The lock of a handler to which a tracer logs each response."""
    lock, get_response = threading.RLock(), _Connection.getresponse

    def logged(connection):
        response = get_response(connection)
        with lock:
            return response

    monkeypatch.setattr(_Connection, "getresponse", logged)
    return lock


@pytest.fixture
def joined(monkeypatch):
    """Gets an entry for each write that has joined a batch."""
    batches, join = [], Lane.join
    monkeypatch.setattr(Lane, "join", lambda *arguments: batches.append(batch := join(*arguments)) or batch)
    return batches


@pytest.fixture
def name():
    """A name for this test's topic, queue or group."""
    return uuid.uuid4().hex

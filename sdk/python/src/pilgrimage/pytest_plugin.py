"""Fixtures that pytest loads wherever this package is installed."""

from collections.abc import Iterator

import pytest

from . import Client
from .testing import Node


@pytest.fixture
def pilgrimage_node() -> Iterator[Node]:
    """An empty node for one test."""
    with Node() as node:
        yield node


@pytest.fixture
def pilgrimage_client(pilgrimage_node: Node) -> Iterator[Client]:
    """A client of `pilgrimage_node`."""
    with Client(pilgrimage_node.url) as client:
        yield client

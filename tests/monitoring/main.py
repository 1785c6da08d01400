"""Runs the scenarios that the command line names. See `run`."""

from importlib import import_module

from harness import main
from scenarios import SCENARIOS

for module in ("files", "cluster", "queues", "consumers", "nodes", "deployments"):
    import_module(module)
main(**SCENARIOS)

"""Runs Django's test command beside a node, whose URL the settings need before any task is declared."""

import os
import sys

from django.core.management import execute_from_command_line
from pilgrimage.testing import Node

with Node() as node:
    os.environ |= {"PILGRIMAGE_URL": node.url, "PILGRIMAGE_TOKEN": ""}
    execute_from_command_line(["main.py", "test", *sys.argv[1:]])

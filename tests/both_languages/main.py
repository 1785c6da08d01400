"""Runs in a directory in which the TypeScript client is installed. Its argument is the guide."""

import json
import re
import subprocess
import sys
from pathlib import Path

from pilgrimage.testing import Node

TIMEOUT = 120
PYTHON = """
import json
from shop import invoice
handles = [invoice.submit(1, "Zoë"), *invoice.submit_many([(2, "Bob")])]
print(json.dumps([handle.result(wait="2m") for handle in handles]))
"""
TYPESCRIPT = """
import { invoice } from "./shop.js";
const handles = [await invoice.submit({ order: 1, customer: "Zoë" }), ...await invoice.submitMany([{ order: 2, customer: "Bob" }])];
console.log(JSON.stringify(await Promise.all(handles.map((handle) => handle.result({ wait: "2m" })))));
"""


def check(caller, worker):
    with subprocess.Popen(worker) as process:
        try:
            results = json.loads(subprocess.check_output(caller, timeout=3 * TIMEOUT))
            assert results == ["Invoice 1 for Zoë", "Invoice 2 for Bob"], results
            process.terminate()
            assert process.wait(TIMEOUT) == 0
        finally:
            process.kill()


with Node() as node:
    for code, name in re.findall(r"```\w+\n((?:#|//) (shop\.\w+)\n.*?)```", Path(sys.argv[1]).read_text(), re.DOTALL):
        Path(name).write_text(code.replace("http://localhost:8080", node.url))
    subprocess.run(["tsc", "--strict", "--module", "nodenext", "--target", "es2023", "--skipLibCheck", "shop.ts"], check=True)
    check([sys.executable, "-c", PYTHON], ["pilgrimage-client", "work", "shop.js"])
    check(["node", "--input-type=module", "--eval", TYPESCRIPT], [sys.executable, "-m", "pilgrimage", "work", "shop:app"])

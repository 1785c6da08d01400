"""Terraform's AWS provider, run by OpenTofu, manages queues on a node: `tests/sqs/run ../terraform/aws/suite`."""

import json
import shutil
import subprocess
from pathlib import Path

from common import Queue, access_key, auth_flags, connect
from harness import BINARY, ROOT, Command, Node, equal, main, run

PROVIDER = "terraform-provider-aws"
VERSION = "6.46.0"


def install(*command: object) -> Path:
    return Path(subprocess.check_output(list(map(str, command)), text=True).strip())


def prepare(node: Node, key: tuple[str, str]) -> Command:
    """Returns the command for OpenTofu, which takes the installed provider and needs no registry."""
    programs = install(ROOT / ".ci/install-conda", PROVIDER, f"{PROVIDER}={VERSION}")
    provider = next(it for it in programs.parent.rglob(f"{PROVIDER}*") if it.is_file() and it.stat().st_mode & 0o100)
    Path("tofurc").write_text(f'provider_installation {{\n  dev_overrides {{ "hashicorp/aws" = "{provider.parent}" }}\n}}\n')
    Path("terraform.tfvars.json").write_text(json.dumps({"endpoint": node.url, "key": key, "encrypted": True, "receives": 3}))
    shutil.copy(Path(__file__).with_name("main.tf"), ".")
    return ["env", "TF_CLI_CONFIG_FILE=tofurc", "TF_CLI_ARGS=-no-color -input=false", f"AWS_ENDPOINT_URL={node.url}", install(ROOT / "tests/terraform/install")]


def queues_are_applied_changed_and_destroyed_without_drift() -> None:
    run([BINARY, "keys", "generate", "master.key"])
    node = Node("one", "--master-key-file", "master.key", *auth_flags())
    key = access_key(node, "terraform", "operator")
    tofu, sqs = prepare(node, key), connect(node.url, key)
    orders = Queue(sqs, f"{node.url}/000000000000/orders")
    for count, variables in enumerate(([], ["-var=receives=5", "-var=encrypted=false"]), 1):
        run([*tofu, "apply", "-auto-approve", *variables])
        run([*tofu, "plan", "-detailed-exitcode", *variables])
        # A queue that was replaced would have lost the earlier message.
        orders.send(DelaySeconds=0)
        orders.has(count)
    equal(json.loads(orders.attributes()["RedrivePolicy"])["maxReceiveCount"], 5)
    # The provider polls a deleted queue for two and a half minutes. `failed` would wait for `orders`, and double that.
    run([*tofu, "destroy", "-auto-approve", "-target=aws_sqs_queue.orders", "-target=aws_sqs_queue.fifo"])
    equal(sqs.list_queues()["QueueUrls"], [f"{node.url}/000000000000/failed"])


def encryption_that_the_node_lacks_is_refused_with_the_remedy() -> None:
    node = Node()
    output = run([*prepare(node, ("any", "any")), "apply", "-auto-approve", "-target=aws_sqs_queue.failed"], fails=True)
    assert "--master-key-file" in output, output


main(queues_are_applied_changed_and_destroyed_without_drift, encryption_that_the_node_lacks_is_refused_with_the_remedy)

"""A real Prometheus with the shipped rules. Only their `for` is shortened."""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any
from urllib.parse import urlencode, urlsplit

import yaml
from harness import ROOT, Node, Process, free_address, http, wait_for
from scenarios import fired

RULES = ROOT / "packaging/alerts.yaml"


def rules_of(document: Any) -> list[Any]:
    return [rule for group in document["groups"] for rule in group["rules"]]


def shipped_rules() -> list[Any]:
    return rules_of(yaml.safe_load(RULES.read_text()))


def await_metric(node: Node, start: str) -> None:
    wait_for(start, lambda: f"\n{start}" in node.get("/metrics"), 0.5)


class Prometheus(Process):
    def __init__(self, nodes: Sequence[Node], duration: str = "1s", **scrape: object) -> None:
        rules = [rule | {"for": duration} if "for" in rule else rule for rule in shipped_rules()]
        Path("alerts.yaml").write_text(yaml.safe_dump({"groups": [{"name": "all", "rules": rules}]}))
        config = yaml.safe_load((ROOT / "packaging/compose/prometheus.yml").read_text())
        # The interval is also the timeout of a scrape, and a node without a quorum takes two seconds.
        config["global"] = {"scrape_interval": "4s", "evaluation_interval": "1s"}
        targets = [{"targets": [urlsplit(node.url).netloc], "labels": {"instance": node.name}} for node in nodes]
        config["scrape_configs"][0] |= {"static_configs": targets, **scrape}
        Path("prometheus.yml").write_text(yaml.safe_dump(config))
        self.address = free_address()
        super().__init__("prometheus", [os.environ["PILGRIMAGE_PROMETHEUS"], f"--web.listen-address={self.address}"])
        self.wait_for("a scrape of each node", lambda: len(self.query("max_over_time(up[1h]) == 1")) == len(nodes))

    def get(self, path: str) -> Any:
        return http("GET", f"http://{self.address}/api/v1/{path}")["data"]

    def query(self, expression: str) -> list[Any]:
        return self.get("query?" + urlencode({"query": expression}))["result"]

    def alerts(self) -> list[Any]:
        """Those that are pending or firing."""
        return self.get("alerts")["alerts"]

    def fires(self, name: str, **labels: str) -> None:
        wanted = {"alertname": name, "job": "pilgrimage", **labels}

        def firing() -> list[Any]:
            return [it for it in self.alerts() if it["state"] == "firing" and wanted.items() <= it["labels"].items()]

        summary = self.wait_for(f"the alert {wanted}", firing)[0]["annotations"]["summary"]
        print(f"  {name}: {summary}")
        # A label that the expression has dropped leaves a gap, and a broken template an error in angle brackets.
        assert not any(gap in f" {summary}" for gap in ("  ", " .", " ,", "<")), summary
        fired.add(name)

    def clears(self, *names: str) -> None:
        """Waits until none of these is even pending. `NoNodeResponds` must not be, because it means that there is no data."""
        unwanted = {*names, "NoNodeResponds"}
        try:
            self.wait_for("the alerts to clear", lambda: not any(it["labels"]["alertname"] in unwanted for it in self.alerts()))
        except AssertionError as error:
            raise AssertionError([it["labels"] for it in self.alerts()]) from error

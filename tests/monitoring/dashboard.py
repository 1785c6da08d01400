"""Runs the queries of the dashboard as Grafana would."""

import json
import math
import re

from harness import ROOT
from prometheus import Prometheus

DASHBOARD = ROOT / "packaging/dashboard.json"


def every_query_returns_data(prometheus: Prometheus) -> None:
    dashboard, variables = json.loads(DASHBOARD.read_text()), {"__rate_interval": "1m"}

    def series(query: str) -> list[dict[str, str]]:
        query = re.sub(r"\$(\w+)", lambda it: variables[it[1]], query)
        # The quantile of an empty histogram is NaN.
        return prometheus.wait_for(query, lambda: [it["metric"] for it in prometheus.query(query) if math.isfinite(float(it["value"][1]))])

    for variable in dashboard["templating"]["list"]:
        if variable["type"] == "query":
            selector, label = re.fullmatch(r"label_values\((.*), (\w+)\)", variable["query"]).groups()
            first = series(selector)[0][label]
            variables[variable["name"]] = variable.get("allValue", first)
    # A collapsed row contains its panels.
    panels = [it for panel in dashboard["panels"] for it in panel.get("panels", [panel])]
    targets = [target for panel in panels for target in panel["targets"]]
    for target in targets:
        legend = set(re.findall(r"{{(\w+)}}", target.get("legendFormat", "")))
        assert all(legend <= labels.keys() for labels in series(target["expr"])), target
    print(f"  {len(targets)} queries of {len(panels)} panels return data")

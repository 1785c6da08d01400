"""The Helm chart and Compose deliver the shipped rules and dashboard. Both are only rendered."""

import json
from pathlib import Path
from typing import Any

import yaml
from dashboard import DASHBOARD
from harness import ROOT, equal, run
from prometheus import RULES, rules_of, shipped_rules
from scenarios import scenario

SCRAPE = ["podMonitor.enabled=true", "podMonitor.existingSecret=viewer"]


def tool(name: str) -> Path:
    return Path(run([ROOT / ".ci/install-conda", "renderers", "kubernetes-helm=4.2.0", "docker-compose=5.5.1"]).strip(), name)


def helm(*monitoring: str, others: str = "", fails: bool = False) -> str:
    values = ",".join(["image=i", *(f"monitoring.{it}" for it in monitoring), others])
    return run([tool("helm"), "template", "eu", ROOT / "packaging/helm/pilgrimage", "--namespace", "shop", "--set", values], fails=fails)


def render(*monitoring: str, others: str = "") -> dict[tuple[str, str], Any]:
    return {(it["kind"], it["metadata"]["name"]): it for it in yaml.safe_load_all(helm(*monitoring, others=others)) if it}


@scenario("soak")
def the_chart_adds_monitoring_on_request() -> None:
    plain = render()
    equal(render(others="monitoring=null").keys(), plain.keys())
    objects = render(*SCRAPE, "rules.enabled=true", "rules.manualUrl=https://example.com/manual/", "dashboard.enabled=true", "labels.release=stack")
    dashboard, monitor, rules = [objects[it] for it in sorted(objects.keys() - plain.keys())]
    equal(dashboard["data"], {"pilgrimage.json": DASHBOARD.read_text()})
    equal(dashboard["metadata"]["labels"]["grafana_dashboard"], "1")
    equal([it["metadata"]["labels"]["release"] for it in (monitor, rules)], ["stack"] * 2)

    nodes, (endpoint,) = plain["StatefulSet", "eu-pilgrimage"]["spec"], monitor["spec"]["podMetricsEndpoints"]
    equal(monitor["spec"]["selector"], nodes["selector"])
    ports = {it["name"]: it["containerPort"] for it in nodes["template"]["spec"]["containers"][0]["ports"]}
    labels = {it["targetLabel"]: it.get("replacement") for it in endpoint["relabelings"]}
    address = f"${{1}}.{nodes['serviceName']}.shop.svc.cluster.local:{ports[endpoint['port']]}"
    equal(labels, {"__address__": address, "instance": None, "job": "shop/eu-pilgrimage"})
    ca = endpoint["tlsConfig"]["ca"]["secret"]
    assert ca["key"] in plain["Secret", ca["name"]]["data"]
    for rendered, shipped in zip(rules_of(rules["spec"]), shipped_rules(), strict=True):
        equal(rendered["expr"], shipped["expr"].replace('"pilgrimage"', '"shop/eu-pilgrimage"'))
        assert rendered["labels"].get("job") in (None, "shop/eu-pilgrimage"), rendered
        equal(rendered["annotations"]["runbook_url"], "https://example.com/manual/" + Path(shipped["annotations"]["runbook_url"]).name)

    equal(rules_of(render("rules.enabled=true", "job=pilgrimage")["PrometheusRule", "eu-pilgrimage"]["spec"]), shipped_rules())
    for value, scheme in (("tls.enabled=false", "http"), ("monitoring.podMonitor.publicCa=true", "https")):
        (endpoint,) = render(*SCRAPE, others=value)["PodMonitor", "eu-pilgrimage"]["spec"]["podMetricsEndpoints"]
        equal((endpoint["scheme"], endpoint.get("tlsConfig")), (scheme, None))
    for value, named in (("podMonitor.enabled=true", "existingSecret"), ("rules.enabled=true", "monitoring.job"), ("rules.enabeld=true", "enabeld")):
        assert named in helm(value, fails=True), value


@scenario("soak")
def compose_mounts_the_shipped_files_and_scrapes_every_node() -> None:
    files = ["-f", ROOT / "docker-compose.yml", "-f", ROOT / "packaging/docker-compose.monitoring.yml"]
    services = json.loads(run([tool("docker-compose"), *files, "config", "--format", "json"]))["services"]
    equal({port["host_ip"] for it in services.values() for port in it.get("ports", [])}, {"127.0.0.1"})
    mounts = {it["target"]: Path(it["source"]).read_text() for service in services.values() for it in service["volumes"] if it["type"] == "bind"}
    config = yaml.safe_load(mounts["/etc/prometheus/prometheus.yml"])
    equal([mounts[f"/etc/prometheus/{it}"] for it in config["rule_files"]], [RULES.read_text()])
    equal(config["scrape_configs"][0]["static_configs"], [{"targets": [f"{it}:8080" for it in services if it.startswith("broker")]}])
    equal(mounts[services["grafana"]["environment"]["GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH"]], DASHBOARD.read_text())

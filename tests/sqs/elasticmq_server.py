"""ElasticMQ in memory, on loopback. The benchmark uses it too."""

import subprocess

from harness import JVM_TUNING, ROOT, Process, free_address, http


class ElasticMq(Process):
    def __init__(self) -> None:
        tools = subprocess.check_output([ROOT / ".ci/install-tools", ROOT / "tests/sqs/elasticmq"], text=True).strip()
        host, port = free_address().split(":")
        self.url = f"http://{host}:{port}"
        settings = [f"node-address.host={host}", f"node-address.port={port}", f"rest-sqs.bind-hostname={host}", f"rest-sqs.bind-port={port}"]
        settings += ["aws.region=us-east-1"]
        super().__init__("elasticmq", ["java", *JVM_TUNING, *(f"-D{it}" for it in settings), "-cp", f"{tools}/jars/*", "org.elasticmq.server.Main"])
        self.wait_for("ElasticMQ", lambda: http("GET", f"{self.url}/health") is not None)

"""Valkey and RabbitMQ on loopback. Both flush a write before they confirm it."""

from collections.abc import Iterator
from contextlib import contextmanager

from harness import HOST, Server, free_port, scratch


def valkey() -> Server:
    port = free_port()
    settings = ["--appendonly", "yes", "--appendfsync", "always", "--save", "", "--auto-aof-rewrite-percentage", "0"]
    # Celery's caller subscribes to its results, and would be disconnected when large ones pile up.
    settings += ["--client-output-buffer-limit", "pubsub", "0", "0", "0"]
    return Server(port, "valkey-server", "--bind", HOST, "--port", port, *settings)


@contextmanager
def rabbitmq() -> Iterator[Server]:
    port, epmd, distribution = free_port(), free_port(), free_port()
    with scratch() as directory, Server(epmd, "epmd", "-address", HOST, "-port", epmd):
        settings = {"listeners.tcp.1": f"{HOST}:{port}", "distribution.listener.interface": HOST, "default_user": "bench", "default_pass": "bench", "log.file.level": "error"}
        (directory / "rabbitmq.conf").write_text("".join(f"{name} = {value}\n" for name, value in settings.items()))
        (directory / "plugins").write_text("[].\n")
        variables = {
            "LANG": "C.UTF-8",
            # The syslog client opens a UDP socket even when it is unused.
            "ERL_AFLAGS": "-start_epmd false -kernel inet_dist_use_interface {127,0,0,1} -syslog protocol {rfc3164,udp,[{ip,{127,0,0,1}}]}",
            "ERL_CRASH_DUMP_SECONDS": "0",
            "ERL_EPMD_ADDRESS": HOST,
            "ERL_EPMD_PORT": str(epmd),
            "RABBITMQ_CONFIG_FILE": f"{directory}/rabbitmq.conf",
            "RABBITMQ_DIST_PORT": str(distribution),
            "RABBITMQ_ENABLED_PLUGINS_FILE": f"{directory}/plugins",
            "RABBITMQ_LOG_BASE": str(directory),
            "RABBITMQ_MNESIA_BASE": f"{directory}/data",
            "RABBITMQ_NODENAME": "bench@localhost",
            "RABBITMQ_PID_FILE": f"{directory}/pid",
        }
        # With its name given to Erlang, RabbitMQ does not try the distribution port on all interfaces first.
        flags = ["-sname", "bench@localhost", "-kernel", "inet_dist_listen_min", distribution, "inet_dist_listen_max", distribution]
        with Server(port, "rabbitmq-server", *flags, **variables) as server:
            # The readings must be those of Erlang, which the start script runs as a child.
            server.pid = int((directory / "pid").read_text())
            yield server

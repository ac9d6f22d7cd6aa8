"""Kafka Connect workers in distributed mode, and their REST API."""

import json
import subprocess
import urllib.error
import urllib.request

from . import clients, wait
from .outputs import text_of


class Worker:
    """One worker. Workers with the same name form a cluster."""

    def __init__(self, bootstrap, name, home):
        self.port = wait.free_ports()
        self.log = (home / f"worker-{self.port}.log").open("w+")
        settings = {
            "bootstrap.servers": bootstrap,
            "group.id": name,
            "listeners": f"http://127.0.0.1:{self.port}",
            "key.converter": "org.apache.kafka.connect.storage.StringConverter",
            "value.converter": "org.apache.kafka.connect.storage.StringConverter",
            "exactly.once.source.support": "enabled",
            "offset.flush.interval.ms": 200,
            # Reassigns a killed worker's tasks as soon as Kafka allows.
            "session.timeout.ms": 6000,
            "heartbeat.interval.ms": 1000,
            "scheduled.rebalance.max.delay.ms": 0,
            **{f"{kind}.storage.topic": f"{name}-{kind}" for kind in ("config", "offset", "status")},
            **{f"{kind}.storage.replication.factor": 1 for kind in ("config", "offset", "status")},
            "offset.storage.partitions": 3,
        }
        properties = home / f"worker-{self.port}.properties"
        properties.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        worker = [*clients.java()[:-1], "org.apache.kafka.connect.cli.ConnectDistributed", str(properties)]
        self.process = subprocess.Popen(worker, stdin=subprocess.DEVNULL, stdout=self.log, stderr=self.log)

    def ask(self, method, path, body=None):
        """Returns the REST response, or nothing while the worker is not ready, such as during a rebalance."""
        assert self.process.poll() is None, self.output()
        request = urllib.request.Request(
            f"http://127.0.0.1:{self.port}{path}",
            method=method,
            data=None if body is None else json.dumps(body).encode(),
            headers={"Content-Type": "application/json"},
        )
        try:
            with urllib.request.urlopen(request, timeout=wait.PATIENCE) as answer:
                return json.load(answer)
        except urllib.error.HTTPError as error:
            if error.code in (404, 409, 500, 503):
                return None
            raise AssertionError(error.read().decode()) from error
        except OSError:
            return None

    def configure(self, connector, **config):
        settings = {key.replace("_", "."): str(value) for key, value in config.items()}
        wait.until(lambda: self.ask("PUT", f"/connectors/{connector}/config", settings), f"{connector} to be accepted")

    def works_at(self, connector):
        """Waits until the connector's task is running, and returns its worker."""

        def running():
            status = self.ask("GET", f"/connectors/{connector}/status")
            tasks = status and status["tasks"]
            assert not tasks or tasks[0]["state"] != "FAILED", tasks
            return tasks and tasks[0]["state"] == "RUNNING" and tasks[0]["worker_id"]

        return wait.until(running, f"the task of {connector}", every=0.2)

    def output(self):
        return text_of(self.log)[-6000:]

    def kill(self):
        """Sends SIGKILL, so the worker neither leaves its group nor ends its transactions."""
        self.process.kill()
        self.process.wait()

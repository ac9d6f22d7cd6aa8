"""Apache Kafka as a mirror's source. It runs on the nodes' network, like a cluster outside of Kubernetes."""

import os
import subprocess

from harness import proxies, tools

from clients.common import partitions

PORT = 19092
BOOTSTRAP = f"{proxies.HOST}:{PORT}"


class KafkaSource:
    def __init__(self, folder, config):
        config = config | {
            "listeners": f"PLAINTEXT://:{PORT},CONTROLLER://127.0.0.1:{PORT + 101}",
            "advertised.listeners": f"PLAINTEXT://{BOOTSTRAP}",
        }
        self._environment = os.environ | {
            "KAFKA_DIR": str(folder),
            "KAFKA_PORT": str(PORT),
            "KAFKA_CONFIG": "\n".join(f"{key}={value}" for key, value in config.items()),
            "KAFKA_OPTS": "-XX:TieredStopAtLevel=1",
        }

    def _run(self, *arguments):
        return subprocess.check_output([tools.TOOLS, *arguments], env=self._environment, text=True)

    def start(self):
        """Starts the broker, on its previous data if it has any."""
        self._run("start")

    def create_topic(self, name, config):
        options = [f"--topic={name}", f"--partitions={len(partitions(name))}"]
        options += [f"--config={key}={value}" for key, value in config.items()]
        self._run("topics", f"--bootstrap-server={BOOTSTRAP}", "--create", *options)

    def process(self):
        return int(self._run("pid"))

    def destroy(self):
        self._run("stop")

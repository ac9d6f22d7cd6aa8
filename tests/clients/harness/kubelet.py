"""Runs a broker process for each pod of an `operated` cluster, whenever a test waits for something."""

import json
import urllib.error

from . import wait
from .pods import report_pod


class Kubelet:
    """A finalizer keeps each pod until its process has exited. `variables` are added to the brokers' environment."""

    def __init__(self, cluster, **variables):
        self.cluster, self.variables = cluster, variables
        self.started, self.ready = set(), set()
        # The image of each process that was started.
        self.images = []

    def wait_for_reason(self, reason):
        """Runs pods until `Ready` has this reason for the current spec, and returns the KafkaCluster's status."""

        def check():
            self.sync()
            found = self.cluster.get("mkc/demo")
            status = found["status"]
            assert status["observedGeneration"] == found["metadata"]["generation"], status
            assert status["conditions"][0]["reason"] == reason, status["conditions"]
            return status

        return wait.until(check, reason, every=0.2)

    def sync(self):
        pods = self.cluster.get("pods", "-lmilena.dev/cluster=demo")["items"]
        self.stop([pod["metadata"]["name"] for pod in pods if "deletionTimestamp" in pod["metadata"]])
        for pod in pods:
            if "deletionTimestamp" not in pod["metadata"]:
                self.run(pod)

    def stop(self, names):
        processes = [self.cluster.plane.processes.pop(name) for name in names if name in self.cluster.plane.processes]
        for process in processes:
            process.terminate()
        for process in processes:
            assert process.wait(wait.PATIENCE) == 0
        for name in names:
            self.set_finalizers(name, None)

    def run(self, pod):
        name, uid = pod["metadata"]["name"], pod["metadata"]["uid"]
        number = int(name.rpartition("-")[2])
        if uid not in self.started:
            self.set_finalizers(name, ["example.com/kubelet"])
            self.cluster.run_broker(number, **self.variables)
            self.started.add(uid)
            self.images.append(pod["spec"]["containers"][0]["image"])
        elif uid not in self.ready and self.is_ready(number):
            report_pod(self.cluster, name)
            self.ready.add(uid)

    def is_ready(self, number):
        try:
            self.cluster.http_get("readyz", number)
        except urllib.error.HTTPError:
            return False
        return True

    def set_finalizers(self, name, finalizers):
        self.cluster.kubectl(
            "patch", f"pod/{name}", "--type=merge", "-p", json.dumps({"metadata": {"finalizers": finalizers}})
        )

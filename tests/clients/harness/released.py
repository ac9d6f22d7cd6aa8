"""The data that releases wrote, in `released/`. Its README describes the files."""

import base64
import contextlib
import json
import re
import shutil
import urllib.request
import uuid
from pathlib import Path

from . import contents, operated, wait
from .backups import TIERED

ARCHIVES = Path(__file__).resolve().parents[1] / "released"
BROKERS = ["--brokers", "3"]
# Nothing expires, however old the saved data is when a test opens it.
TIMELESS = {"log.retention.ms": -1, "offsets.retention.minutes": 2**31 - 1}
SMALL = {"offsets.topic.num.partitions": 3, "transaction.state.log.num.partitions": 3}
AUTHORIZER = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}
BUCKET = {**TIERED, **TIMELESS, **SMALL, **AUTHORIZER, "milena.backup.retention.ms": 100 * 365 * 86_400_000}
# The operator restarts brokers for a new image, so it gets the same one in every release.
IMAGE = "milena.dev/broker:saved"


def unpack(archive, folder):
    """Unpacks data directories, and makes them belong to `folder/bucket` if they have a bucket.

    Removes the inode numbers that the brokers recorded, or they would treat the directories as restored backups.
    """
    shutil.unpack_archive(archive, folder)
    for path in folder.rglob("log-generation"):
        path.write_text(re.sub(r"(?m)^inode=.*\n", "", path.read_text()))
    # An earlier test's witness of the same directory would make it look rolled back.
    for path in folder.rglob("meta.properties"):
        for id in re.findall(r"(?m)^directory\.id=(.+)", path.read_text()):
            name = uuid.UUID(bytes=base64.urlsafe_b64decode(f"{id}=="))
            Path(f"/dev/shm/milena-witness-{name}").unlink(missing_ok=True)
    for path in folder.rglob("object-storage"):
        path.write_text(json.dumps([f"file://{folder}/bucket", *json.loads(path.read_text())[1:]]))


def encode(text):
    return base64.b64encode(text.encode()).decode()


class Cluster(operated.Cluster):
    """A cluster whose objects are saved from etcd and put back there, because the API would assign new UIDs."""

    @property
    def bootstrap(self):
        return ",".join(f"{host}:{self.port}" for host in operated.HOSTS)

    def etcd(self, operation, **request):
        url = f"http://127.0.0.1:{self.plane.port + 1}/v3/kv/{operation}"
        with urllib.request.urlopen(url, json.dumps(request).encode(), wait.PATIENCE) as response:
            return json.load(response)

    def dump_objects(self):
        """Returns etcd's revision, and the values of the namespace's objects and of the operator's Lease."""
        found = self.etcd("range", key=encode("/registry/"), range_end=encode("/registry0"))
        values = {base64.b64decode(one["key"]).decode(): one["value"] for one in found["kvs"]}
        wanted = rf"/registry/(?!events/).+/{self.namespace}/.+|/registry/leases/default/milena"
        values = {key: value for key, value in values.items() if re.fullmatch(wanted, key)}
        return {"revision": int(found["header"]["revision"]), "values": values}

    def load_objects(self, dump):
        """Replaces the objects with those of `dump_objects`."""
        for key in self.dump_objects()["values"]:
            self.etcd("deleterange", key=encode(key))
        # Lower resource versions than the saved ones would look like a restore of etcd.
        while int(self.etcd("put", key=encode("/padding"))["header"]["revision"]) < dump["revision"]:
            pass
        for key, value in dump["values"].items():
            self.etcd("put", key=encode(key), value=value)

    @contextlib.contextmanager
    def running(self, folder):
        """Runs the operator, and the brokers on the directories `data-N` in `folder`."""
        self.data_dirs = {number: folder / f"data-{number}" for number in range(3)}
        try:
            self.run_operator(MILENA_BROKER_IMAGE=IMAGE)
            for number in range(3):
                self.run_broker(number)
            yield
        finally:
            for name in {"operator", "demo-0", "demo-1", "demo-2"} & set(self.plane.processes):
                self.plane.kill(name)

    def read_resources(self):
        """Returns what an upgrade must keep of the custom resources and of the StatefulSet."""
        kept = {}
        for one in self.get("milena,statefulsets")["items"]:
            metadata, spec = one["metadata"], one["spec"]
            entry = kept[f"{one['kind']} {metadata['name']}"] = {"uid": metadata["uid"]}
            if one["kind"] == "StatefulSet":
                entry["template"] = contents.digest([json.dumps(spec["template"], sort_keys=True).encode()])
            elif one["kind"] != "KafkaPartitions":
                conditions = one.get("status", {}).get("conditions", [])
                entry["ready"] = any(each["type"] == "Ready" and each["status"] == "True" for each in conditions)
                entry["spec"] = spec
                if accepted := metadata.get("annotations", {}).get("milena.dev/accepted-spec"):
                    entry["accepted"] = json.loads(accepted)["spec"]
        return kept

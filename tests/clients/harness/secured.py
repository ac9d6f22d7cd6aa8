"""A broker with one listener per authentication method, and the user alice."""

import json
import os
import urllib.request
from pathlib import Path

from . import issuer, wait
from .broker import Broker
from .logins import Login

PASSWORD = "secret, of alice="
# Maps each listener authentication type to the SASL mechanism that clients use.
WAYS = {
    "plain": "PLAIN",
    "scram-sha-256": "SCRAM-SHA-256",
    "scram-sha-512": "SCRAM-SHA-512",
    "oauth": "OAUTHBEARER",
    "tls": None,
}
GROUP = "milena.dev/v1alpha1"


def secret(name, **content):
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": content}


class Elsewhere:
    """An external server. MILENA_TEST_LOGINS names a file with the address and credentials for each method."""

    FILE = os.environ.get("MILENA_TEST_LOGINS")

    def __init__(self):
        self.ways = json.loads(Path(self.FILE).read_text())

    def login(self, way):
        return Login(**self.ways[way]["login"])

    def address(self, way):
        return self.ways[way]["address"]

    def close(self):
        pass


class Secured:
    """A secured broker. Its certificates, keys and manifests are in `folder`."""

    def __init__(self, folder):
        self.folder = folder
        self.ca = issuer.create_ca(folder)
        self.tokens = issuer.Issuer(folder, self.ca)
        self.server = issuer.certificate(folder, "server", self.ca, "/CN=broker")
        self.alice = issuer.certificate(folder, "alice", self.ca, "/O=Shop/CN=alice")
        first = wait.free_ports(len(WAYS) + 2)
        self.ports = {way: first + number for number, way in enumerate(WAYS, 1)}
        figures = f"127.0.0.1:{first + len(WAYS) + 1}"
        self.figures = f"http://{figures}/metrics"
        self.token = folder / "token"
        self.token.write_text(self.tokens.token())
        manifest = folder / "cluster.yaml"
        manifest.write_text("\n---\n".join(json.dumps(one) for one in self.objects(first)))
        # The listener on port `first` is plaintext and needs no authentication.
        self.broker = Broker(arguments=["--apply", str(manifest), "--http-listen", figures], port=first)
        self.broker.start()

    def objects(self, open_port):
        yield secret("server", **{"tls.crt": self.server[0].read_text(), "tls.key": self.server[1].read_text()})
        yield secret("authority", **{"ca.crt": self.ca[0].read_text()})
        yield secret("alice", password=PASSWORD)
        listeners = [{"name": "open", "port": open_port}, *map(self.listener, WAYS)]
        spec = {"storage": {"size": "1Gi"}, "listeners": listeners}
        yield {"apiVersion": GROUP, "kind": "KafkaCluster", "metadata": {"name": "test"}, "spec": spec}
        password = {"valueFrom": {"secretKeyRef": {"name": "alice", "key": "password"}}}
        spec = {"cluster": "test", "authentication": {"type": "scram-sha-512", "password": password}}
        yield {"apiVersion": GROUP, "kind": "KafkaUser", "metadata": {"name": "alice"}, "spec": spec}

    def listener(self, way):
        own = {
            "oauth": {"validIssuerUri": self.tokens.uri, "audience": "kafka"},
            "tls": {"principalMappingRules": "RULE:^CN=(.*?),O=Shop$/$1/"},
        }.get(way, {})
        trusted = {"tlsTrustedCertificates": [{"secretName": "authority", "certificate": "ca.crt"}]} if own else {}
        return {
            "name": way.replace("-", ""),
            "port": self.ports[way],
            "tls": True,
            "authentication": {"type": way, **own, **trusted},
            "configuration": {"brokerCertChainAndKey": {"secretName": "server"}},
        }

    def login(self, way, **changes):
        """Returns alice's credentials for this authentication method."""
        shown = {
            "oauth": {"token": str(self.token)},
            "tls": {"certificate": str(self.alice[0]), "key": str(self.alice[1])},
        }.get(way, {"user": "alice", "password": PASSWORD})
        return Login(**{"mechanism": WAYS[way], "ca": str(self.ca[0]), **shown, **changes})

    def address(self, way):
        return f"localhost:{self.ports[way]}"

    def metric(self, name):
        lines = urllib.request.urlopen(self.figures, timeout=wait.PATIENCE).read().decode().splitlines()
        return next(float(line.split()[1]) for line in lines if line.startswith(f"{name} "))

    def close(self):
        self.broker.close()
        self.tokens.close()

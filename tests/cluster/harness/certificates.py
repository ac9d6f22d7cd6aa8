"""Certificates issued by a user's own CA, stored in Secrets in cert-manager's format."""
import json
import subprocess
from pathlib import Path

from harness import machine
from harness.wait import until


def openssl(*arguments):
    subprocess.run(["openssl", *map(str, arguments)], check=True, capture_output=True)


class Made:
    """A certificate and its key, in files."""

    def __init__(self, folder, name):
        self.certificate, self.key = Path(folder, f"{name}.crt"), Path(folder, f"{name}.key")
        self.new = ["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", 30,
                    "-keyout", self.key, "-out", self.certificate]

    def secret(self, name, key=None):
        """Returns a TLS Secret. Pass another certificate's `key` to make it invalid."""
        entries = {"tls.crt": self.certificate.read_text(), "tls.key": (key or self.key).read_text()}
        return {"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls", "metadata": {"name": name},
                "stringData": entries}


def create_ca(folder, name):
    made = Made(folder, name)
    openssl(*made.new, "-subj", f"/CN={name}", "-addext", "keyUsage=critical,keyCertSign,cRLSign")
    return made


def server(folder, name, signer, *hosts):
    """Issues a server certificate for `hosts`, signed by `signer`."""
    made = Made(folder, name)
    names = ",".join(f"DNS:{host}" for host in hosts)
    openssl(*made.new, "-subj", f"/CN={name}", "-CA", signer.certificate, "-CAkey", signer.key,
            "-addext", f"subjectAltName={names}", "-addext", "basicConstraints=critical,CA:FALSE")
    return made


def shown(hosts, port):
    """Returns the certificates that these hosts present to new connections."""
    def ask():
        found = set(json.loads(machine.inside(*machine.python("shown.py", port, *hosts))))
        return None not in found and found

    return until(f"each of {hosts} presents a certificate", ask)

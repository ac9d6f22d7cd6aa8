"""Generates the TLS certificate that both servers use."""

import subprocess
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Certificates:
    """Paths of the certificate files."""

    chain: Path
    key: Path
    # Key and certificate in one file, as Kafka requires.
    both: Path


def make(folder: Path) -> Certificates:
    made = Certificates(folder / "server.crt", folder / "server.key", folder / "server.pem")
    subprocess.run(
        ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2"]
        + ["-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1"]
        + ["-keyout", str(made.key), "-out", str(made.chain)],
        check=True,
        capture_output=True,
    )
    made.both.write_text(made.key.read_text() + made.chain.read_text())
    return made


def settings(made: Certificates) -> dict[str, str]:
    """Returns the librdkafka config that trusts the certificate."""
    return {
        "security.protocol": "ssl",
        "ssl.ca.location": str(made.chain),
        "ssl.endpoint.identification.algorithm": "none",
    }

"""A private PKI from openssl, with a choice of keys, hashes, versions and defects."""

import itertools
import ssl
from dataclasses import dataclass
from pathlib import Path

from .issuer import openssl

CA = "basicConstraints=critical,CA:true"
LEAF = "subjectAltName=DNS:localhost"
CONFIG = """
[ca]
default_ca = test
[test]
database = {folder}/index
new_certs_dir = {folder}
serial = {folder}/serial
unique_subject = no
policy = policy
[policy]
commonName = supplied
"""


@dataclass
class Identity:
    """A key, and its certificate followed by the certificates of all its issuers."""

    chain: Path
    key: Path

    def is_version_1(self):
        return b"Version: 1 " in openssl("x509", "-in", self.chain, "-noout", "-text")

    def alter(self, old, new):
        """Replaces bytes in the certificate, without signing it again."""
        first, end, issuers = self.chain.read_text().partition(ssl.PEM_FOOTER)
        der = ssl.PEM_cert_to_DER_cert(first + end)
        assert old in der
        self.chain.write_text(ssl.DER_cert_to_PEM_cert(der.replace(old, new)) + issuers)
        return self


class Pki:
    def __init__(self, folder):
        self.folder, self.numbers = folder, itertools.count()
        (folder / "index").touch()
        (folder / "config").write_text(CONFIG.format(folder=folder))

    def issue(self, issuer, extensions=CA, *, name=None, key="P-256", digest="sha256", years=(2020, 2120)):
        """Issues a certificate, which is self-signed without `issuer`.

        Without `extensions`, OpenSSL before 3.2 writes X.509 version 1.
        """
        base = self.folder / f"subject-{next(self.numbers)}"
        new, request = Identity(base.with_suffix(".crt"), base.with_suffix(".key")), base.with_suffix(".csr")
        key_type = [key] if key.startswith(("rsa", "ed")) else ["ec", "-pkeyopt", f"ec_paramgen_curve:{key}"]
        subject = f"/CN={name or base.name}"
        openssl("req", "-new", "-newkey", *key_type, "-nodes", "-keyout", new.key, "-subj", subject, "-out", request)
        options = ["-cert", issuer.chain, "-keyfile", issuer.key] if issuer else ["-selfsign", "-keyfile", new.key]
        options += ["-md", digest, "-startdate", f"{years[0]}0101000000Z", "-enddate", f"{years[1]}0101000000Z"]
        if extensions:
            base.write_text(extensions)
            options += ["-extfile", base]
        pem = openssl(
            "ca", "-config", self.folder / "config", "-batch", "-notext", "-rand_serial", "-in", request, *options
        )
        new.chain.write_bytes(pem + (issuer.chain.read_bytes() if issuer else b""))
        return new

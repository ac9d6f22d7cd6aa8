"""A company's own CA: its chain, its rotation and its absence. Also, other tools' labels on replaced objects."""

import base64
import os
import socket
import ssl
import uuid
from pathlib import Path

import pytest

from harness import clients, operated, wait
from harness.issuer import certificate, openssl
from harness.logins import Login

pytestmark = [*operated.MARKS, pytest.mark.xdist_group("company_ca")]
LIBRARIES = ["confluent-kafka 2.16.1", "Java client 4.3", "franz-go 1.22.3", "KafkaJS 2.2.4", "kafka-python 3.0.12"]


class Ca:
    """A root CA, or an intermediate CA below `parent`."""

    def __init__(self, folder, name, parent=None, pathlen=None):
        self.folder = folder
        self.files = [folder / f"{uuid.uuid4()}.{part}" for part in ("crt", "key")]
        limit = "" if pathlen is None else f",pathlen:{pathlen}"
        options = ["-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", 90]
        options += ["-addext", f"basicConstraints=critical,CA:TRUE{limit}", "-addext", "keyUsage=keyCertSign"]
        options += ["-addext", "authorityKeyIdentifier=keyid:always"]
        options += ["-CA", parent.files[0], "-CAkey", parent.files[1]] if parent else []
        openssl("req", *options, "-subj", f"/CN={name}", "-out", self.files[0], "-keyout", self.files[1])
        self.pem, key = (file.read_text() for file in self.files)
        self.root, self.chain = (parent.root, self.pem + parent.chain) if parent else (self.pem, "")
        # The layout of cert-manager.
        self.secret = {"tls.crt": self.chain or self.pem, "tls.key": key, "ca.crt": self.root}

    def issue(self):
        """Returns the files of a client that has its certificate directly from this CA."""
        leaf, key = certificate(self.folder, "client", self.files, "/CN=billing")
        return {"user.crt": leaf.read_text() + self.chain, "user.key": key.read_text()}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with operated.running(tmp_path_factory.mktemp("company")) as cluster:
        cluster.mtls = wait.free_ports()
        [plain] = cluster.get("kc/demo")["spec"]["listeners"]
        mtls = {**plain, "name": "mtls", "port": cluster.mtls, "tls": True, "authentication": {"type": "tls"}}
        cluster.change("kc/demo", listeners=[plain, mtls], namespaces={"selector": {}})
        cluster.shop = cluster.create_namespace("shop")
        cluster.apply("KafkaUser", "billing", cluster="demo", authentication={"type": "tls"})
        cluster.shop.apply("KafkaUser", "cart", cluster="kafka/demo", authentication={"type": "tls"})
        yield cluster


@pytest.fixture
def root(tmp_path):
    return Ca(tmp_path, "company")


def until(check, what):
    return wait.until(check, what, every=0.5)


def secret(space, name):
    return {key: base64.b64decode(value).decode() for key, value in space.get("secret", name)["data"].items()}


def published(cluster):
    return cluster.get("configmap/demo-ca")["data"]["ca.crt"]


def write_ca(cluster, data):
    encoded = {key: base64.b64encode(value.encode()).decode() for key, value in data.items()}
    cluster.apply_object("v1", "Secret", "demo-ca", data=encoded)


def start_over(cluster, data=None):
    """Removes all earlier CAs. Without `data`, the operator generates one."""
    cluster.stop("operator")
    cluster.kubectl("delete", "--ignore-not-found", "secret/demo-ca", "secret/demo-ca-history", "configmap/demo-ca")
    if data:
        write_ca(cluster, data)
    cluster.run_operator()


def wait_for_ca(cluster, pem):
    """Waits until brokers and the user have certificates from this CA, and returns the user's files."""

    def check():
        files = secret(cluster, "billing")
        assert pem in files["ca.crt"] and files["ca.crt"] == published(cluster)
        return all(connects(cluster, {**files, "ca.crt": pem}, host, partial=True) for host in operated.HOSTS) and files

    return until(check, "the CA to be in use")


def save(cluster, files):
    for name, text in files.items():
        (cluster.plane.root / f"client-{name}").write_text(text)
    ca, leaf, key = (str(cluster.plane.root / f"client-{name}") for name in ("ca.crt", "user.crt", "user.key"))
    return Login(ca=ca, certificate=leaf, key=key)


def connects(cluster, files, host=operated.HOSTS[0], partial=False):
    login, context = save(cluster, files), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # With TLS 1.3, the client's handshake ends before the broker has checked the certificate.
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN if partial else 0
    context.load_verify_locations(login.ca)
    context.load_cert_chain(login.certificate, login.key)
    try:
        with socket.create_connection((host, cluster.mtls), wait.PATIENCE) as connection:
            context.wrap_socket(connection, server_hostname="localhost").close()
    except OSError:
        return False
    return True


def connect_with_libraries(cluster, files, names=LIBRARIES):
    for name in filter(clients.BY_NAME.get, names):
        client = clients.BY_NAME[name].logged_in(save(cluster, files))
        try:
            assert client.offsets(f"{operated.HOSTS[0]}:{cluster.mtls}", "orders", 0, "latest") == 0, name
        finally:
            client.close()


def assert_other_clients_rejected(cluster, own, *parents):
    trust = {"ca.crt": own.pem}
    assert connects(cluster, own.issue() | trust, partial=True)
    for parent in parents:
        for other in (parent, Ca(parent.folder, "sibling", parent)):
            assert not connects(cluster, other.issue() | trust, partial=True)


def test_intermediate_ca_works_with_the_published_bundle_or_the_root(cluster, root, tmp_path):
    division, unrelated = Ca(tmp_path, "division", root), Ca(tmp_path, "unrelated")
    ca = Ca(tmp_path, "kafka", division, pathlen=0)
    start_over(cluster, {**ca.secret, "ca.crt": unrelated.pem + root.pem})
    files = wait_for_ca(cluster, ca.pem)
    assert files["ca.crt"] == ca.chain + root.pem
    until(lambda: secret(cluster.shop, "cart")["ca.crt"] == files["ca.crt"], "the team's bundle")
    for trusted in (files["ca.crt"], root.pem):
        connect_with_libraries(cluster, {**files, "ca.crt": trusted})
    assert_other_clients_rejected(cluster, ca, root, division, unrelated)


@pytest.mark.parametrize("change", ["root", "intermediate", "renamed intermediate", "both", "root to intermediate"])
def test_old_and_new_files_work_after_a_rotation(cluster, root, tmp_path, change):
    next_root = Ca(tmp_path, "company")
    old_ca, new_ca = {
        "root": (Ca(tmp_path, "kafka"), Ca(tmp_path, "kafka")),
        "intermediate": (Ca(tmp_path, "kafka", root), Ca(tmp_path, "kafka", root)),
        "renamed intermediate": (Ca(tmp_path, "kafka", root, pathlen=0), Ca(tmp_path, "kafka-2", root, pathlen=0)),
        "both": (Ca(tmp_path, "kafka", root), Ca(tmp_path, "kafka", next_root)),
        "root to intermediate": (Ca(tmp_path, "team"), Ca(tmp_path, "kafka", root)),
    }[change]
    start_over(cluster, old_ca.secret)
    old = wait_for_ca(cluster, old_ca.pem)
    write_ca(cluster, new_ca.secret)
    cluster.run_operator()
    new = wait_for_ca(cluster, new_ca.pem)
    assert old_ca.root in new["ca.crt"] and connects(cluster, {**old, "ca.crt": old_ca.root})
    for files in (old, new, {**new, "ca.crt": old_ca.root + new_ca.root}):
        connect_with_libraries(cluster, files)
    assert_other_clients_rejected(cluster, new_ca, root, next_root)

    cluster.kubectl("delete", "secret/demo-ca-history")
    until(lambda: not connects(cluster, {**old, "ca.crt": new["ca.crt"]}), "the revocation")
    assert connects(cluster, {**new, "ca.crt": new_ca.root})


def test_generated_ca_is_rotated_in_steps_to_an_intermediate(cluster, root, tmp_path):
    start_over(cluster)
    generated, ca = until(lambda: secret(cluster, "demo-ca"), "the CA"), Ca(tmp_path, "kafka", root)
    both = generated["ca.crt"] + ca.pem + root.pem
    write_ca(cluster, {**generated, "ca.crt": both})
    until(lambda: published(cluster) == both, "the bundle")
    old = wait_for_ca(cluster, generated["ca.crt"])
    write_ca(cluster, {"ca.crt": both, "ca.key": ca.secret["tls.key"]})
    until(lambda: connects(cluster, {**old, "ca.crt": root.pem}), "the new key")
    write_ca(cluster, {"ca.crt": ca.pem + root.pem, "ca.key": ca.secret["tls.key"]})
    until(lambda: not connects(cluster, old), "the revocation")
    assert_other_clients_rejected(cluster, ca, root)
    cluster.kubectl("delete", "secret/demo-ca")
    cluster.wait_for_advice("kc/demo", "your CA is missing")


@pytest.mark.parametrize("also", [[], ["secret/demo-ca-history"], ["configmap/demo-ca"]], ids=str)
def test_missing_ca_is_reported_and_not_replaced(cluster, root, also):
    start_over(cluster, root.secret)
    files = wait_for_ca(cluster, root.pem)
    until(lambda: secret(cluster.shop, "cart")["ca.crt"] == root.pem, "the team's bundle")
    listeners, team = cluster.get("kc/demo")["status"]["listeners"], secret(cluster.shop, "cart")
    cluster.stop("operator")
    cluster.kubectl("delete", "secret/demo-ca", *also)
    cluster.run_operator()
    assert "your CA is missing" in cluster.wait_for_reason("kc/demo", "CertificateRefused")
    cluster.wait_for_reason("ku/billing", "AuthorityNotUsable")
    assert not cluster.kubectl("get", "--ignore-not-found", "secret/demo-ca")
    assert cluster.get("kc/demo")["status"]["listeners"] == listeners
    assert secret(cluster.shop, "cart")["ca.crt"] == team["ca.crt"] and connects(cluster, files)

    write_ca(cluster, root.secret)
    cluster.wait_for_reason("kc/demo", "CertificateRefused", present=False)
    cluster.wait_for_reason("ku/billing", "Ready")
    assert wait_for_ca(cluster, root.pem) == files


def test_advice_switches_to_a_generated_ca_and_back(cluster, root):
    start_over(cluster, root.secret)
    wait_for_ca(cluster, root.pem)
    cluster.kubectl("delete", "secret/demo-ca")
    cluster.run_advice(cluster.wait_for_reason("kc/demo", "CertificateRefused"))
    files = wait_for_ca(cluster, until(lambda: secret(cluster, "demo-ca"), "a generated CA")["ca.crt"])

    write_ca(cluster, {key: root.secret[key] for key in ("tls.crt", "tls.key")})
    cluster.wait_for_advice("kc/demo", "remove ca.key")
    assert connects(cluster, files)
    cluster.kubectl("patch", "secret/demo-ca", "-p", '{"data": {"ca.key": null}}')
    wait_for_ca(cluster, root.pem)


def test_ca_that_cert_manager_writes_over_the_generated_one_is_used(cluster, root, tmp_path):
    start_over(cluster)
    until(lambda: secret(cluster, "demo-ca"), "a generated CA")
    write_ca(cluster, (ca := Ca(tmp_path, "kafka", root)).secret)
    assert connects(cluster, wait_for_ca(cluster, ca.pem))


def test_replaced_objects_keep_other_tools_metadata(cluster, root, tmp_path):
    start_over(cluster, root.secret)
    wait_for_ca(cluster, root.pem)
    cluster.apply("KafkaUser", "alice", cluster="demo", authentication={"type": "scram-sha-512"})
    cluster.wait_for_reason("ku/alice", "Ready")
    kinds, marks = "secret,configmap,sts,kafkapartitions,lease", {"example.com/tool": "yes"}
    for space in (cluster, cluster.shop):
        for verb in ("label", "annotate"):
            space.kubectl(verb, kinds, "--all", "example.com/tool=yes")
    marked = cluster.kubectl("get", kinds, "-oname").split()
    cluster.change("sts/demo", template={"metadata": {"annotations": marks}})
    before = cluster.get("sts/demo")

    cluster.kubectl("patch", "secret/alice", "-p", '{"stringData": {"password": "rotated"}}')
    until(lambda: "rotated" in secret(cluster, "alice")["sasl.jaas.config"], "the password")
    write_ca(cluster, (ca := Ca(tmp_path, "next")).secret)
    cluster.change("kt/orders", partitions=4)
    cluster.wait_for_health("4 partitions")
    cluster.report_pods("demo", 3, ready=3)
    cluster.change("kc/demo", storage={"size": "2Gi"})
    # No garbage collector runs, which would orphan the pods and then remove the finalizer.
    until(lambda: "deletionTimestamp" in cluster.get("sts/demo")["metadata"], "the StatefulSet's deletion")
    cluster.kubectl("patch", "sts/demo", "--type=merge", "-p", '{"metadata": {"finalizers": null}}')
    wait_for_ca(cluster, ca.pem)

    def check():
        found = [one["metadata"] for one in [*cluster.get(*marked)["items"], cluster.shop.get("secret/cart")]]
        for field in ("labels", "annotations"):
            assert not [one["name"] for one in found if not marks.items() <= one.get(field, {}).items()]
        return cluster.get("sts/demo")["spec"]["template"] == before["spec"]["template"]

    until(check, "the labels and annotations")


@pytest.mark.upgrade
def test_upgrade_and_rollback_keep_the_ca_and_never_trust_its_root(cluster, root, tmp_path, monkeypatch):
    released, current = Path(os.environ["MILENA_RELEASED_BIN"]), operated.OPERATOR
    first, second, third = (Ca(tmp_path, "kafka", root) for _ in range(3))
    monkeypatch.setattr(operated, "BINARY", released / "milena-broker")
    monkeypatch.setattr(operated, "OPERATOR", released / "milena-operator")
    cluster.run_broker(0)
    start_over(cluster, first.secret)
    old = wait_for_ca(cluster, first.pem)

    cluster.stop("operator")
    cluster.kubectl("delete", "secret/demo-ca")
    monkeypatch.setattr(operated, "OPERATOR", current)
    cluster.run_operator()
    cluster.wait_for_advice("kc/demo", "your CA is missing")
    write_ca(cluster, first.secret)
    cluster.wait_for_advice("kc/demo", "your CA is missing", present=False)
    until(lambda: connects(cluster, {**old, "ca.crt": root.pem}), "the chain")
    write_ca(cluster, second.secret)
    wait_for_ca(cluster, second.pem)
    connect_with_libraries(cluster, old, ["Java client 4.3", "franz-go 1.22.3"])
    assert_other_clients_rejected(cluster, second, root)

    monkeypatch.setattr(operated, "OPERATOR", released / "milena-operator")
    cluster.run_operator()
    write_ca(cluster, third.secret)
    wait_for_ca(cluster, third.pem)
    assert connects(cluster, {**old, "ca.crt": third.pem}, partial=True)
    assert_other_clients_rejected(cluster, third, root)

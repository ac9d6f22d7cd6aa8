"""Tests `milena mirror`, and applies the output of `milena convert` to a broker."""

import json
import re
import subprocess

import pytest

from harness import issuer, wait
from harness.broker import BINARY, REPOSITORY, Broker
from harness.mirror import NAME, Mirroring
from harness.secured import secret

pytestmark = pytest.mark.own_broker

SAMPLES = REPOSITORY / "crates/milena-convert/tests/convert/files"
FEW_PARTITIONS = {"offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1}


def milena(*words, stdin=""):
    command = ["milena", *map(str, words)]
    return subprocess.run(command, executable=BINARY, input=stdin, capture_output=True, text=True, check=False)


def done(*words, stdin=""):
    said = milena(*words, stdin=stdin)
    assert said.returncode == 0, said.stderr
    return said.stdout


def refused(*words):
    said = milena(*words)
    assert said.returncode == 1, said.stdout
    return said.stderr


@pytest.fixture
def source():
    broker = Broker(config=FEW_PARTITIONS)
    try:
        broker.start()
        done("-b", broker.bootstrap, "topics", "create", "orders")
        done("-b", broker.bootstrap, "produce", "orders", stdin="one\ntwo\n")
        yield broker
    finally:
        broker.close()


def follow(here, source):
    """Waits until the mirror has caught up, and returns the CLI arguments that address it."""
    here.has(source, "orders")
    words = ["-b", here.bootstrap, "mirror"]
    row = [NAME, "Source", "Following", "1", "0", "0s", source.bootstrap]
    wait.until(lambda: done(*words).split()[7:] == row, "the mirror in the list")
    return words


def test_records_of_a_mirrored_topic_are_deleted_only_after_cutover(source):
    with Mirroring(source, config=FEW_PARTITIONS, keepSourceInStep=True) as here:
        mirror = follow(here, source)
        delete = ["-b", here.bootstrap, "topics", "delete-records", "orders", "--all", "--yes"]
        assert "Delete the records in the source cluster" in refused(*delete)
        assert done("-b", source.bootstrap, "consume", "orders", "--template", "{value} ") == "one two "
        done(*mirror, "cutover")
        assert "2 records deleted" in done(*delete)


def test_mirror_describe_cutover_and_failback(source):
    assert "There is no mirror" in refused("-b", source.bootstrap, "mirror", "cutover")
    with Mirroring(source, config=FEW_PARTITIONS, keepSourceInStep=True) as here:
        mirror = follow(here, source)
        assert re.search(r"Phase: +Following\n.*Ready=True.*\norders +0 ", done(*mirror, "describe"), re.DOTALL)
        assert done(*mirror, "-o", "name") == f"{NAME}\n"
        assert f"Available mirrors: {NAME}" in refused(*mirror, "cutover", "other")
        for file in ("alerts.yaml", "dashboard.json"):
            names = re.findall(r"milena_mirror_\w+", (REPOSITORY / "charts/milena/files" / file).read_text())
            assert names and all(here.metric(name, mirror=NAME) is not None for name in names), names

        assert done(*mirror, "cutover") == f"mirror/{NAME} is served here\n"
        assert done(*mirror, "cutover", NAME) == f"mirror/{NAME} is served here already\n"
        done("-b", here.bootstrap, "produce", "orders", stdin="three\n")
        (told,) = json.loads(done(*mirror, "failback", "-o", "json"))
        assert (told["serving"], told["phase"]) == ("Source", "Following")
        assert done("-b", source.bootstrap, "consume", "orders", "--template", "{value} ") == "one two three "


def test_cutover_without_the_source_lists_possible_data_loss(source):
    with Mirroring(source, config=FEW_PARTITIONS) as here:
        mirror = follow(here, source)
        source.kill()
        here.wait_for_condition("SourceUnreachable")
        wait.until(lambda: source.bootstrap in refused(*mirror, "cutover", "--timeout", "0s"), "the cutover's blocker")
        asked = refused(*mirror, "cutover", "--without-source")
        assert "orders: 0 records, plus any that the source accepted" in asked and "--yes" in asked
        assert here.status()["serving"] == "Source"
        cut = done(*mirror, "cutover", "--without-source", "--yes")
        assert re.search(r"served here\n.*orders: 0 records, .* by partition: 0:2\n", cut, re.DOTALL), cut
        assert "keepSourceInStep" in refused(*mirror, "failback")


def applying(folder, source, *files, stdin=""):
    """Returns a broker that applies the converted files on free ports, and the ports by listener name."""
    objects = json.loads(done("convert", *files, "-b", source.bootstrap, "-o", "json", stdin=stdin))["items"]
    first, ports = wait.free_ports(12), {}
    for spec in (one["spec"] for one in objects if one["kind"] == "KafkaCluster"):
        for number, listener in enumerate(spec["listeners"]):
            ports[listener["name"]] = listener["port"] = first + 3 * number
    (folder / "milena.yaml").write_text("\n---\n".join(map(json.dumps, objects)))
    return Broker(arguments=["--apply", str(folder / "milena.yaml")], port=first), ports


@pytest.mark.parametrize("sample", ["zookeeper.yaml", "zones.yaml", "server.properties", "mm2.properties"])
def test_converted_manifests_can_be_applied(sample, source, tmp_path):
    # Keeps the broker from contacting the sample's issuer on the internet.
    text = (SAMPLES / sample).read_text().replace("login.example", source.bootstrap)
    broker, _ = applying(tmp_path, source, stdin=text)
    try:
        broker.start()
        broker.wait_for_output("kafkamirror/", "Stop with Ctrl-C")
    finally:
        broker.close()


def test_strimzi_users_keep_their_credentials(source, tmp_path):
    ca = issuer.create_ca(tmp_path)
    certificate, key = issuer.certificate(tmp_path, "admin", ca, "/CN=admin")
    trusted = {"ca.crt": ca[0].read_text()}
    secrets = [
        secret("shop-clients-ca-cert", **trusted),
        secret("shop-cluster-ca-cert", **trusted),
        secret("admin", **{"user.crt": certificate.read_text(), "user.key": key.read_text()}),
    ]
    broker, ports = applying(tmp_path, source, SAMPLES / "listed.yaml", "-", stdin=json.dumps(secrets))
    try:
        broker.start()
        billing = ["-b", f"localhost:{ports['scram']}", "-Xsecurity.protocol=SASL_PLAINTEXT", "-Xsasl.username=billing"]
        billing += ["-Xsasl.mechanism=SCRAM-SHA-512", "-Xsasl.password=billing-secret"]
        wait.until(lambda: done(*billing, "topics", "-o", "name") == "Orders_v1\n", "the topic of billing")
        assert "CLUSTER_AUTHORIZATION_FAILED" in refused(*billing, "mirror")
        assert "CLUSTER_AUTHORIZATION_FAILED" in refused(
            *billing, "configs", "set", "brokers", "milena.mirror.shop.serving=HereWithoutSource"
        )
        admin = ["-b", f"localhost:{ports['tls']}", "-Xsecurity.protocol=SSL", f"-Xssl.key.location={key}"]
        admin += [f"-Xssl.certificate.location={certificate}", f"-Xssl.ca.location={broker.data_dir}/ca.crt"]
        assert json.loads(done(*admin, "mirror", "-o", "json"))[0]["wanted"] == "Source"
    finally:
        broker.close()


def test_a_folder_is_read_and_a_broken_file_prints_nothing(tmp_path):
    (tmp_path / "kafka").mkdir()
    (tmp_path / "kafka/zones.yml").write_text((SAMPLES / "zones.yaml").read_text())
    (tmp_path / "README.md").write_text("kind: [")
    assert done("convert", tmp_path, "-o", "name") == "kafkacluster/zones-milena\nkafkamirror/zones\n"
    (tmp_path / "topic.yaml").write_text("kind: KafkaTopic\n\tspec: {}")
    said = milena("convert", tmp_path)
    assert (said.returncode, said.stdout) == (1, "") and "topic.yaml:2: found a tab character" in said.stderr
    assert "nothing to convert" in refused("convert")

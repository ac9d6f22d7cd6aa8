"""Autoscaling on consumer lag, with the chart, 2 operator replicas, 2 brokers with authentication, and a real HPA."""

import contextlib
import hashlib
import http.client
import json
import os
import re
import ssl
import time
from base64 import b64decode
from urllib.parse import urlencode

import pytest

from harness import control_plane, messages, wait, wire
from harness.broker import BINARY, REPOSITORY

# All tests share one control plane and run in file order.
pytestmark = [pytest.mark.own_broker, pytest.mark.xdist_group("autoscaler")]

OPERATOR = os.environ.get("MILENA_OPERATOR") or BINARY.with_name("milena-operator")
API = "/apis/external.metrics.k8s.io/v1beta1"
API_SERVICE = "apiservice/v1beta1.external.metrics.k8s.io"
RECORDS, SECONDS = "milena_consumer_group_lag", "milena_consumer_group_lag_seconds"
BROKERS = ("127.0.0.2", "127.0.0.3")
PARTITIONS = (0, 1)
NAMESPACES = """
{apiVersion: v1, kind: Namespace, metadata: {name: milena-system}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {kafka: demo}}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: other}}
"""
OBJECTS = """
apiVersion: milena.dev/v1alpha1
kind: KafkaCluster
metadata: {name: demo}
spec:
  brokers: 2
  storage: {size: 1Gi}
  config: {offsets.topic.num.partitions: 4, transaction.state.log.num.partitions: 1}
  listeners: [{name: apps, port: PORT, authentication: {type: plain, allowPlainText: true}}]
  authorization: {superUsers: [admin]}
  namespaces: {selector: {matchLabels: {kafka: demo}}}
---
apiVersion: milena.dev/v1alpha1
kind: KafkaUser
metadata: {name: admin}
spec: {cluster: demo, authentication: {type: scram-sha-512}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: billing}
spec:
  selector: {matchLabels: {app: billing}}
  template: {metadata: {labels: {app: billing}}, spec: {containers: [{name: app, image: billing}]}}
"""


class Scene:
    """The test environment. The API server sends metrics requests to the operator replica that is not the leader."""

    def __init__(self, plane):
        self.plane, self.kubectl = plane, plane.kubectl
        self.working, self.waiting, self.kafka, self.internal = (wait.free_ports() for _ in range(4))

    def start(self):
        plane = self.plane
        plane.apply(NAMESPACES)
        chart = [
            "milena",
            REPOSITORY / "charts/milena",
            "--namespace=milena-system",
            "--set=externalMetrics.enabled=true",
        ]
        plane.run("helm", "install", *chart)
        # No pods run, so the Service points to localhost.
        outside = {"spec": {"type": "ExternalName", "externalName": "localhost", "clusterIP": "", "selector": None}}
        self.kubectl("patch", "service/milena-scaling", "-n", "milena-system", "-p", json.dumps(outside))
        port = {"spec": {"service": {"port": self.waiting}}}
        self.kubectl("patch", API_SERVICE, "--type=merge", "-p", json.dumps(port))
        wait.until(lambda: plane.apply(OBJECTS.replace("PORT", str(self.kafka))) or True, "the CRDs")
        self.start_operator("working", self.working)
        self.password = b64decode(self.field("secret/admin", ".data.password"))
        self.start_operator("waiting", self.waiting)
        self.start_brokers()
        plane.start_autoscalers()
        self.field(API_SERVICE, ".status.conditions[?(@.status=='True')].type")

    def start_operator(self, name, port):
        self.plane.spawn(
            name,
            OPERATOR,
            KUBECONFIG=self.plane.kubeconfig_of("milena-system", "milena"),
            MILENA_LEASE_NAMESPACE="milena-system",
            MILENA_IDENTITY=name,
            MILENA_HTTP_LISTEN="127.0.0.1:0",
            MILENA_EXTERNAL_METRICS_LISTEN=f"127.0.0.1:{port}",
        )

    def start_brokers(self):
        self.field("statefulset/demo", ".metadata.name")
        account = self.plane.kubeconfig_of("default", "demo-broker")
        for number, host in enumerate(BROKERS):
            self.plane.spawn(
                f"demo-{number}",
                BINARY,
                KUBECONFIG=account,
                MILENA_CLUSTER="demo",
                MILENA_NAMESPACE="default",
                MILENA_POD_NAME=f"demo-{number}",
                MILENA_POD_IP=host,
                MILENA_LISTEN=f"{host}:{self.kafka}",
                MILENA_INTERNAL_LISTEN=f"{host}:{self.internal}",
                MILENA_HTTP_LISTEN=f"{host}:0",
                MILENA_DATA_DIR=self.plane.root / f"data-{number}",
            )
        for host in BROKERS:
            wait.until(lambda host=host: wait.answers(f"{host}:{self.kafka}"), f"the broker at {host}")

    def field(self, name, path):
        """Waits until the resource has this field, and returns it."""
        return wait.until(lambda: self.kubectl("get", name, f"-ojsonpath={{{path}}}"), f"{path} of {name}", every=0.3)

    def at_any_broker(self, attempt):
        """Repeats `attempt` on each broker until one responds with error code 0."""

        def at(host):
            with messages.Client(f"{host}:{self.kafka}") as client:
                client.call("SaslHandshake", 1, Mechanism="PLAIN")
                login = client.call("SaslAuthenticate", 1, AuthBytes=b"\0admin\0" + self.password)
                return login["ErrorCode"] or attempt(client)

        def at_each():
            codes = []
            for host in BROKERS:
                codes.append(at(host))
                if codes[-1] == 0:
                    return True
            raise AssertionError(codes)

        wait.until(at_each, "a broker that takes the request", every=0.2)

    def create(self, topic):
        """Creates a topic with one partition led by each broker."""
        placed = [{"PartitionIndex": partition, "BrokerIds": [partition]} for partition in PARTITIONS]
        new = {"Name": topic, "NumPartitions": -1, "ReplicationFactor": -1, "Assignments": placed}
        self.at_any_broker(
            lambda it: it.call("CreateTopics", 4, Topics=[new], timeoutMs=30_000)["Topics"][0]["ErrorCode"]
        )
        return topic

    def produce(self, topic, partition, count):
        self.at_any_broker(lambda client: client.produce_once(topic, partition, wire.batch([b"x"] * count))[0])

    def commit(self, group, topic, offsets):
        partitions = [{"PartitionIndex": partition, "CommittedOffset": at} for partition, at in offsets.items()]

        def attempt(client):
            client.call("FindCoordinator", 1, Key=group)
            answer = client.call("OffsetCommit", 5, GroupId=group, Topics=[{"Name": topic, "Partitions": partitions}])
            return max(partition["ErrorCode"] for partition in answer["Topics"][0]["Partitions"])

        self.at_any_broker(attempt)

    def ask(self, selector, metric, namespace):
        return self.kubectl("get", "--raw", path(selector, metric, namespace))

    def lag(self, selector, metric=RECORDS, namespace="default"):
        """Returns the lag metric from the API server, as a number. Retries while a broker is slow or loading."""
        (item,) = json.loads(wait.until(lambda: self.ask(selector, metric, namespace), "a lag", every=0.3))["items"]
        return int(item["value"][:-1]) / 1000 if metric == SECONDS else int(item["value"])

    def check_refusal(self, selector, reason, namespace="default"):
        def is_refused():
            try:
                said = self.ask(selector, RECORDS, namespace)
            except AssertionError as refused:
                assert reason in str(refused)
                return True
            pytest.fail(f"{selector} was not rejected: {said}")

        wait.until(is_refused, reason, every=0.3)


def path(selector, metric=RECORDS, namespace="default"):
    return f"{API}/namespaces/{namespace}/{metric}?{urlencode({'labelSelector': selector})}"


@pytest.fixture(scope="module")
def scene(tmp_path_factory):
    if not control_plane.is_installed():
        (pytest.fail if os.environ.get("CI") else pytest.skip)("KUBEBUILDER_ASSETS has no Kubernetes binaries")
    with contextlib.closing(control_plane.ControlPlane(tmp_path_factory.mktemp("kubernetes"))) as plane:
        plane.start()
        one = Scene(plane)
        one.start()
        yield one


def test_documented_autoscaler_scales_up_and_down_with_lag(scene):
    topic = scene.create("orders")
    scene.commit("billing", topic, {0: 0, 1: 0})
    blocks = re.findall(r"```yaml\n(.*?)```", (REPOSITORY / "docs/guides/consumers.md").read_text(), re.DOTALL)
    scene.plane.apply(next(block for block in blocks if "kind: HorizontalPodAutoscaler" in block))

    def has_pods(count):
        def check():
            assert scene.field("deployment/billing", ".status.replicas") == str(count), scene.kubectl("describe", "hpa")
            return True

        wait.until(check, f"{count} pods", every=0.5)

    scene.produce(topic, 0, 2500)
    scene.produce(topic, 1, 1400)
    has_pods(4)
    scene.commit("billing", topic, {0: 2000})
    has_pods(2)
    scene.commit("billing", topic, {0: 2500, 1: 1400})
    has_pods(1)


def test_selector_chooses_the_lag_to_report(scene):
    first, second, group = scene.create("first"), scene.create("second"), "Orders & more/ü"
    for topic, partition, count in [(first, 0, 5), (first, 1, 70), (second, 1, 300)]:
        scene.produce(topic, partition, count)
    scene.commit(group, first, {0: 1})
    scene.commit(group, second, {1: 100})
    named = f"group-sha256={hashlib.sha256(group.encode()).hexdigest()[:32]}"
    assert scene.lag(named) == 204
    assert scene.lag(f"{named},cluster=demo,topic=first") == 4
    assert scene.lag(f"{named},topic=first,uncommitted=earliest") == 74
    scene.check_refusal(f"{named},topic=third", "has no topic third")
    scene.check_refusal("group=nobody", "has no group nobody")
    scene.check_refusal(f"{named},cluster=typo", "no KafkaCluster typo")
    scene.check_refusal("", "exactly one group")


def test_seconds_are_the_age_of_the_next_record(scene):
    topic = scene.create("times")

    def is_age_of(written):
        asked, age, answered = time.time(), scene.lag("group=times", SECONDS), time.time()
        return asked - written[1] - 0.01 <= age <= answered - written[0] + 0.01

    def produce(partition):
        before = time.time()
        scene.produce(topic, partition, 2)
        return before, time.time()

    older = produce(1)
    scene.commit("times", topic, {0: 0, 1: 1})
    assert is_age_of(older)
    newer = produce(0)
    assert is_age_of(older)
    scene.commit("times", topic, {1: 2})
    assert is_age_of(newer)
    scene.commit("times", topic, {0: 2})
    assert scene.lag("group=times", SECONDS) == 0


def test_records_invisible_to_consumers_add_no_time_lag(scene):
    topic, producer = scene.create("transactions"), {}

    def begin(client):
        client.call("FindCoordinator", 1, Key="t", KeyType=1)
        producer.update(client.call("InitProducerId", 1, TransactionalId="t", TransactionTimeoutMs=600_000))
        return producer["ErrorCode"]

    scene.at_any_broker(begin)
    who = {"TransactionalId": "t", "ProducerId": producer["ProducerId"], "ProducerEpoch": producer["ProducerEpoch"]}

    def add(client):
        fields = {
            f"V3AndBelow{name}": it for name, it in {**who, "Topics": [{"Name": topic, "Partitions": [0]}]}.items()
        }
        answer = client.call("AddPartitionsToTxn", 1, **fields)
        return answer["ResultsByTopicV3AndBelow"][0]["ResultsByPartition"][0]["PartitionErrorCode"]

    def produce(client):
        records = wire.batch([b"x"], who["ProducerId"], who["ProducerEpoch"], 0, wire.TRANSACTIONAL)
        data = [{"Name": topic, "PartitionData": [{"Index": 0, "Records": records}]}]
        answer = client.call("Produce", 7, TransactionalId="t", Acks=-1, TimeoutMs=30_000, TopicData=data)
        return answer["Responses"][0]["PartitionResponses"][0]["ErrorCode"]

    scene.at_any_broker(add)
    scene.at_any_broker(produce)
    scene.commit("committed", topic, {0: 0})
    assert scene.lag("group=committed", SECONDS) > 0
    scene.at_any_broker(lambda client: client.call("EndTxn", 1, **who, Committed=False)["ErrorCode"])
    wait.until(lambda: scene.lag("group=committed") == 2, "the marker")
    wait.until(lambda: scene.lag("group=committed", SECONDS) == 0, "no age")


def test_a_namespace_sees_its_own_groups_of_clusters_that_allow_it(scene):
    topic = scene.create("shared")
    scene.produce(topic, 0, 3)
    for group in ("shop.cart", "shopping"):
        scene.commit(group, topic, {0: 0})
    cluster = "cluster=demo,cluster-namespace=default"
    assert scene.lag(f"{cluster},group=shop.cart", namespace="shop") == 3
    scene.check_refusal(f"{cluster},group=shopping", "that this namespace may read", "shop")
    scene.produce(scene.create("payroll"), 0, 1)
    scene.check_refusal(f"{cluster},group=shop.cart,topic=payroll,uncommitted=earliest", "no committed offset", "shop")
    scene.check_refusal(f"{cluster},group=shop.cart", "does not allow the namespace other", "other")
    scene.check_refusal("group=shop.cart", "has no KafkaCluster", "other")


def test_operator_trusts_only_the_front_proxy_and_authorizes_requests(scene):
    plane = scene.plane
    scene.commit("guarded", scene.create("guarded"), {0: 0})
    plane.certify("stranger", by="proxies")
    (plane.root / "other").mkdir()
    other = control_plane.ControlPlane(plane.root / "other")
    other.certify("proxies")
    other.certify("front-proxy", by="proxies")

    def status(port, certificate, user, group="system:authenticated"):
        context = ssl.create_default_context(cadata=b64decode(scene.field(API_SERVICE, ".spec.caBundle")).decode())
        context.check_hostname = False
        if certificate:
            context.load_cert_chain(plane.root / f"{certificate}.crt", plane.root / f"{certificate}.key")
        with contextlib.closing(http.client.HTTPSConnection("127.0.0.1", port, context=context)) as connection:
            connection.request("GET", path("group=guarded"), headers={"X-Remote-User": user, "X-Remote-Group": group})
            return connection.getresponse().status

    def admins_status(port):
        """Returns the HTTP status of an administrator's request, or False while it is 503.

        It is 503 until an operator replica is the leader and the brokers have the topic.
        """
        code = status(port, "front-proxy", "admin", "system:masters")
        return code != 503 and code

    for port in (scene.working, scene.waiting):
        for certificate in (None, "stranger", "other/front-proxy"):
            assert status(port, certificate, "admin", "system:masters") == 401, certificate
        assert wait.until(lambda port=port: admins_status(port), "a response") == 200
        assert status(port, "front-proxy", "alice") == 403
    scene.kubectl("create", "rolebinding", "alice", "--user=alice", "--clusterrole=milena-system-milena-scaling-reader")
    wait.until(lambda: status(scene.waiting, "front-proxy", "alice") == 200, "the ACL")


def test_standby_takes_over_and_a_lost_broker_does_not_reduce_lag(scene):
    topic = scene.create("last")
    for partition in PARTITIONS:
        scene.produce(topic, partition, 10)
    scene.commit("last", topic, {0: 0, 1: 0})
    scene.plane.kill("working")
    assert wait.until(lambda: scene.lag("group=last"), "the other replica", every=0.3) == 20
    scene.plane.kill("demo-1")
    scene.check_refusal("group=last", "temporarily unavailable")

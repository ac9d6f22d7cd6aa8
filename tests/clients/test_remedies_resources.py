"""Follows the advice about listeners, pools, volumes, other namespaces, Kafka Connect, schemas and restarts."""

import json
import subprocess

import pytest

from harness import operated, wait

pytestmark = [*operated.MARKS, pytest.mark.xdist_group("resource-remedies")]

SCRAM = {"type": "scram-sha-512"}
DEFAULTS = {
    "KafkaCluster": {"brokers": 1, "storage": {"size": "1Gi"}},
    "KafkaConnect": {"cluster": "demo", "image": "connect"},
    "KafkaSchema": {"cluster": "demo", "type": "AVRO", "schema": '"string"'},
    "KafkaTopic": {"cluster": "demo", "partitions": 1},
    "KafkaUser": {"cluster": "demo"},
}
# The reason that shows that the operator has accepted a resource. Pods never start.
ACCEPTED = {"KafkaCluster": "Scaling", "KafkaConnect": "Starting"}
LOCAL = {"type": "loadbalancer", "configuration": {"externalTrafficPolicy": "Local"}}
ROUTED = {"parentRefs": [{"name": "gateway"}], "bootstrap": {"host": "kafka.test"}, "hostTemplate": "b{nodeId}.test"}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with operated.running(tmp_path_factory.mktemp("remedies")) as cluster:
        cluster.change("kc/demo", namespaces={"selector": {}}, schemaRegistry={})
        port = wait.free_ports()
        for number, host in enumerate(operated.HOSTS):
            cluster.run_broker(number, MILENA_SCHEMAS_LISTEN=f"{host}:{port}")
        yield cluster


@pytest.fixture
def team(cluster, name):
    """An application's namespace."""
    cluster.change("kc/demo", namespaces={"rights": None})
    return cluster.create_namespace(name)


def apply(space, kind, name, /, **spec):
    reference = {} if space.namespace == operated.NAMESPACE else {"cluster": f"{operated.NAMESPACE}/demo"}
    space.apply(kind, name, **{**DEFAULTS[kind], **reference, **spec})
    return f"{kind}/{name}"


def wait_until_accepted(space, resource):
    space.wait_for_reason(resource, ACCEPTED.get(resource.split("/")[0], "Ready"))


def listener(**fields):
    return {"listeners": [{"name": "apps", "port": 9093, **fields}]}


def route(**options):
    return listener(type="tlsroute", tls=True, configuration={**ROUTED, **options})


def pool(name, first):
    return {"name": name, "firstId": first, "brokers": 1}


def plugin(**fields):
    return {"plugins": [{"name": "files", "artifacts": [{"reference": "files:1", **fields}]}]}


# The kind, the advice, the faulty spec and the corrected spec.
SPEC_CHANGES = [
    ("KafkaCluster", "use a different listener name", listener(name="broker", **LOCAL), listener(**LOCAL)),
    ("KafkaCluster", "set parentRefs", route(parentRefs=[]), route()),
    ("KafkaCluster", "put {nodeId} in hostTemplate", route(hostTemplate="kafka.test"), route()),
    (
        "KafkaCluster",
        "use advertisedHost in configuration.brokers",
        listener(type="loadbalancer"),
        listener(type="loadbalancer", configuration={"brokers": [{"broker": 0, "advertisedHost": "b0.test"}]}),
    ),
    (
        "KafkaCluster",
        "use advertisedHost in configuration.brokers",
        listener(type="nodeport"),
        listener(type="nodeport", configuration={"brokers": [{"broker": 0, "advertisedHost": "b0.test"}]}),
    ),
    ("KafkaConnect", "bootstrap.servers: remove it", {"config": {"bootstrap.servers": "kafka:9092"}}, {}),
    ("KafkaConnect", "listeners: remove it", {"config": {"listeners": "http://:80"}}, {}),
    ("KafkaConnect", "set `type: copy` and a path", plugin(type="image"), plugin(type="copy", path="/jars")),
    ("KafkaConnect", "remove spec.user", {"user": "missing"}, {}),
    ("KafkaConnect", "only has these listeners: apps", {"listener": "mistyped"}, {"listener": "apps"}),
    ("KafkaTopic", "set spec.cluster to another NAMESPACE/NAME", {"cluster": "kafka/mistyped"}, {}),
    ("KafkaTopic", "with __: choose a different name", {"topicName": "__mine"}, {"topicName": "mine"}),
    ("KafkaTopic", "kafka/orders: choose a different name", {"topicName": "orders"}, {"topicName": "sales"}),
    ("KafkaUser", "by the cluster: choose a different name", {"userName": "ANONYMOUS"}, {"userName": "alice"}),
]


@pytest.mark.parametrize("kind, advice, faulty, corrected", SPEC_CHANGES, ids=[case[1] for case in SPEC_CHANGES])
def test_change_spec(cluster, name, kind, advice, faulty, corrected):
    space = cluster.create_namespace(name) if kind in ("KafkaTopic", "KafkaUser") else cluster
    resource = apply(space, kind, name, **faulty)
    space.wait_for_advice(resource, advice)
    apply(space, kind, name, **corrected)
    space.wait_for_advice(resource, advice, present=False)
    wait_until_accepted(space, resource)


def test_create_and_renew_listener_certificate(cluster, name, tmp_path):
    given = {"secretName": name, "certificate": "tls.crt", "key": "tls.key"}
    resource = apply(
        cluster, "KafkaCluster", name, **listener(tls=True, configuration={"brokerCertChainAndKey": given})
    )
    for advice, days in ((r"no Secret (\S+): create it", 1), (r"Secret (\S+) expires .* renew it", 365)):
        secret = cluster.wait_for_advice(resource, advice)[1]
        command = f"openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=kafka -keyout key -out crt -days {days}"
        subprocess.run(command.split(), cwd=tmp_path, check=True, capture_output=True)
        files = (f"--cert={tmp_path}/crt", f"--key={tmp_path}/key")
        cluster.plane.apply(cluster.kubectl("create", "secret", "tls", secret, *files, "--dry-run=client", "-ojson"))
    cluster.wait_for_advice(resource, "Secret", present=False)


def test_shorten_pool_name_and_use_unused_ids(cluster):
    name = "long" * 10
    resource = apply(cluster, "KafkaCluster", name, pools=[pool("much-too-long", 10)])
    cluster.wait_for_advice(resource, r"spec.pools\[much-too-long].*use a shorter name")
    cluster.change(resource, pools=[pool("old", 10)])
    cluster.report_pods(f"{name}-old", 1, ready=0)
    cluster.change(resource, pools=[pool("new", 10)])
    cluster.wait_for_advice(resource, "give the pool an unused firstId")
    cluster.change(resource, pools=[pool("new", 20)])
    cluster.report_pods(f"{name}-new", 1, ready=0)
    wait_until_accepted(cluster, resource)


def test_revert_size_or_allow_volume_expansion(cluster, name):
    storage_class = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": name}}
    cluster.plane.apply(json.dumps({**storage_class, "provisioner": "none"}))
    resource = apply(cluster, "KafkaCluster", name, storage={"size": "1Gi", "storageClassName": name})
    wait_until_accepted(cluster, resource)
    spec = cluster.get(f"sts/{name}")["spec"]
    metadata = {"name": f"data-{name}-0", "namespace": cluster.namespace, "labels": spec["selector"]["matchLabels"]}
    cluster.plane.apply(json.dumps({**spec["volumeClaimTemplates"][0], "metadata": metadata}))
    claim = f"pvc/{metadata['name']}"
    cluster.set_status(claim, phase="Bound", capacity={"storage": "1Gi"})

    cluster.change(resource, storage={"size": "2Gi"})
    cluster.wait_for_advice(resource, "revert spec.storage.size")
    cluster.change(resource, storage={"size": "1Gi"})
    wait_until_accepted(cluster, resource)

    cluster.change(resource, storage={"size": "2Gi"})
    patch = cluster.wait_for_advice(resource, r"set (\w+: true) in their StorageClass")[1]
    cluster.kubectl("patch", "storageclass", name, "-p", patch)
    wait.until(lambda: cluster.get(claim)["spec"]["resources"]["requests"]["storage"] == "2Gi", "2Gi", every=0.5)
    # The operator cannot re-create the StatefulSet by itself, because Kubernetes' controllers do not run.
    cluster.kubectl("delete", f"sts/{name}")
    assert "Capacity:" in cluster.run_advice(cluster.wait_for_advice(resource, r"provider \((.+)\)")[1])
    wait_until_accepted(cluster, resource)


def test_create_and_delete_secrets_in_another_namespace(team, name):
    team.kubectl("create", "secret", "generic", name)
    password = {"valueFrom": {"secretKeyRef": {"name": "mine", "key": "word"}}}
    user = apply(team, "KafkaUser", name, authentication={**SCRAM, "password": password})
    team.kubectl("delete", *team.wait_for_advice(user, r"the (Secret) (\S+) exists.*delete it").groups())
    secret, key = team.wait_for_advice(user, r"no Secret (\S+) .* key (\S+): create it").groups()
    team.kubectl("create", "secret", "generic", secret, f"--from-literal={key}=only-for-tests")
    wait_until_accepted(team, user)


def test_watch_namespace(cluster, team, name):
    cluster.run_operator(MILENA_WATCH_NAMESPACES=name)
    topic = apply(team, "KafkaTopic", name)
    missing = team.wait_for_advice(topic, r"namespace (\S+): add it to watchNamespaces")[1]
    cluster.run_operator(MILENA_WATCH_NAMESPACES=f"{name},{missing}")
    wait_until_accepted(team, topic)
    cluster.run_operator()


def create_topic_with_record(cluster, name):
    wait_until_accepted(cluster, apply(cluster, "KafkaTopic", name))
    cluster.milena("produce", name, stdin="kept\n")


def test_transfer_topic(cluster, team, name):
    create_topic_with_record(cluster, name)
    topic = apply(team, "KafkaTopic", name, topicName=name)
    cluster.kubectl("annotate", topic, team.wait_for_advice(topic, r"annotating that KafkaTopic with (\S+)")[1])
    wait_until_accepted(team, topic)
    assert "kept" in cluster.milena("consume", name, "--from", "beginning").stdout


@pytest.mark.parametrize("adopts", [True, False])
def test_confirm_or_remove_topic_id(cluster, team, name, adopts):
    create_topic_with_record(cluster, name)
    annotations = {"milena.dev/topic-id": cluster.get("kt", name)["metadata"]["uid"]}
    cluster.stop("operator")
    cluster.kubectl("delete", "kt", name)
    cluster.run_operator()
    wait.until(lambda: annotations["milena.dev/topic-id"] in str(cluster.get("kc/demo")["status"]), every=0.5)
    topic = apply(team, "KafkaTopic", name, topicName=name, annotations=annotations)
    found = team.wait_for_advice(topic, r"remove the annotation (\S+) .* that annotation and (\S+)=(\S+)")
    if adopts:
        apply(cluster, "KafkaTopic", name, annotations={**annotations, found[2]: found[3]})
    else:
        team.kubectl("annotate", topic, f"{found[1]}-")
    wait_until_accepted(team, topic)
    assert ("kept" in cluster.milena("consume", name, "--from", "beginning").stdout) == adopts


def test_choose_unused_user_name(cluster, team, name):
    wait_until_accepted(cluster, apply(cluster, "KafkaUser", name, authentication=SCRAM))
    user = apply(team, "KafkaUser", name, userName=name, authentication=SCRAM)
    team.wait_for_advice(user, f"KafkaUser kafka/{name}: choose a different name")
    team.change(user, userName=f"{name}-2")
    wait_until_accepted(team, user)


def test_create_group_in_cluster_namespace(cluster, team, name):
    group = apply(team, "KafkaUser", name, userName="Group:readers")
    team.wait_for_advice(group, "create this KafkaUser in the cluster's namespace")
    wait_until_accepted(cluster, apply(cluster, "KafkaUser", name, userName="Group:readers"))


def test_allow_any_acls_and_subjects(cluster, team, name):
    acl = {"resource": {"type": "topic", "name": "orders"}, "operations": ["Read"]}
    user = apply(team, "KafkaUser", name, authentication=SCRAM, authorization={"acls": [acl]})
    schema = apply(team, "KafkaSchema", name, subject="shared")
    for resource in (user, schema):
        field, value = team.wait_for_advice(resource, r"set spec\.namespaces\.(\w+): (\w+)").groups()
    cluster.change("kc/demo", namespaces={field: value})
    team.wait_for_reason(user, "RightsWithheld", present=False)
    wait_until_accepted(team, schema)


def test_move_schema_and_delete_duplicate(cluster, team, name):
    schema = apply(team, "KafkaSchema", name, subject="moved")
    team.wait_for_advice(schema, "Move the KafkaSchema to the cluster's namespace")
    team.kubectl("delete", schema)
    wait_until_accepted(cluster, apply(cluster, "KafkaSchema", name, subject="moved"))
    duplicate = apply(cluster, "KafkaSchema", f"{name}-2", subject="moved")
    owner = cluster.wait_for_advice(duplicate, r"KafkaSchema kafka/(\S+) .*delete one of the two")[1]
    cluster.kubectl("delete", "KafkaSchema", owner)
    wait_until_accepted(cluster, duplicate)


@pytest.mark.parametrize("remedy", [{"schema": '["string", "int"]'}, {"compatibility": "NONE"}], ids=min)
def test_change_incompatible_schema(cluster, name, remedy):
    schema = apply(cluster, "KafkaSchema", name, subject=name)
    wait_until_accepted(cluster, schema)
    cluster.change(schema, schema='"int"')
    cluster.wait_for_advice(schema, "Change the schema or spec.compatibility")
    cluster.change(schema, **remedy)
    wait_until_accepted(cluster, schema)


def test_set_version_of_cyclic_reference(cluster, name):
    schema = apply(cluster, "KafkaSchema", name, subject=name, type="JSON", schema="{}")
    wait_until_accepted(cluster, schema)
    reference = {"name": "earlier.json", "subject": name}
    cluster.change(schema, references=[reference])
    cluster.wait_for_advice(schema, "set a version in the reference")
    cluster.change(schema, references=[{**reference, "version": 1}])
    wait_until_accepted(cluster, schema)


def test_create_user_and_secret_of_connect(cluster, name):
    connect = apply(cluster, "KafkaConnect", name, user="worker", config={"token": "${secrets:vault:token}"})
    apply(cluster, "KafkaUser", cluster.wait_for_advice(connect, r"no KafkaUser (\S+): create it")[1])
    secret, key = cluster.wait_for_advice(connect, r"no Secret (\S+): create it with the key (\w+)").groups()
    cluster.kubectl("create", "secret", "generic", secret, f"--from-literal={key}=only-for-tests")
    wait_until_accepted(cluster, connect)


def test_delete_foreign_service_of_connect(cluster, name):
    cluster.kubectl("create", "service", "clusterip", f"{name}-connect-api", "--tcp=1")
    connect = apply(cluster, "KafkaConnect", name)
    cluster.kubectl("delete", *cluster.wait_for_advice(connect, r"the (\w+) (\S+) exists.*delete it").groups())
    wait_until_accepted(cluster, connect)


def test_raise_memory_limit_of_connect(cluster, name):
    connect = apply(cluster, "KafkaConnect", name)
    wait_until_accepted(cluster, connect)
    cluster.create_pod(f"{name}-connect", 0)
    killed = {"terminated": {"exitCode": 137, "reason": "OOMKilled"}}
    container = {"name": "broker", "image": "", "imageID": "", "ready": False, "restartCount": 1, "lastState": killed}
    cluster.set_status(f"pod/{name}-connect-0", containerStatuses=[container])
    field = cluster.wait_for_advice(connect, r"raise the limit in spec\.(\w+)")[1]
    cluster.change(connect, **{field: {"limits": {"memory": "7Gi"}}})
    wait.until(lambda: "7Gi" in str(cluster.get(f"sts/{name}-connect")["spec"]), "the new limit", every=0.5)
    # The StatefulSet controller would replace the pod.
    cluster.kubectl("delete", f"pod/{name}-connect-0")
    wait_until_accepted(cluster, connect)


def test_choose_listener_of_connect(cluster, name):
    oauth = {"type": "oauth", "validIssuerUri": "https://localhost"}
    apply(cluster, "KafkaCluster", name, **listener(tls=True, authentication=oauth))
    connect = apply(cluster, "KafkaConnect", name, cluster=name)
    chosen = cluster.wait_for_advice(connect, r"set spec.listener to one of (\w+)")[1]
    cluster.change(connect, listener=chosen, config={"sasl.mechanism": "OAUTHBEARER"})
    wait_until_accepted(cluster, connect)


def test_restart_broker_anyway(cluster, name):
    wait_until_accepted(cluster, apply(cluster, "KafkaTopic", name, replicas=3, config={"min.insync.replicas": 2}))
    cluster.plane.kill("demo-2")
    cluster.wait_for_health("broker 2 is down")
    for number in range(3):
        cluster.create_pod("demo", number)
        cluster.set_status(f"pod/demo-{number}", conditions=[{"type": "Ready", "status": "True"}])
    cluster.kubectl("label", "pod/demo-2", "controller-revision-hash=new")
    cluster.report_pods("demo", 3, ready=3)
    cluster.set_status("sts/demo", availableReplicas=3, updatedReplicas=1, updateRevision="new")
    broker, command = cluster.wait_for_advice("kc/demo", r"restart broker (\d+).*restart it anyway: (.+)").groups()
    cluster.run_advice(command)
    cluster.wait_for_advice("kc/demo", f"waiting for pod demo-{broker} to be created")
    cluster.run_broker(2)


def test_continue_restore_without_broker(cluster):
    cluster.wait_for_health("Healthy")
    cluster.plane.kill("demo-2")
    cluster.kubectl("annotate", "kc/demo", "milena.dev/restored=2026-03-01")
    cluster.run_advice(cluster.wait_for_advice("kc/demo", r'kubectl .* without=2"')[0])
    cluster.wait_for_advice("kc/demo", "have no leader|recovering", present=False)
    cluster.milena("produce", "orders", stdin="accepted\n")

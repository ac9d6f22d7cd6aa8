"""Follows the advice about listeners, pools, volumes, other namespaces, Kafka Connect, schemas and restarts."""

import json
import socket
import subprocess

import pytest

from harness import clients, operated, tools, wait
from harness.broker import REPOSITORY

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


def run_brokers_with_registry(cluster):
    port = wait.free_ports()
    for number, host in enumerate(operated.HOSTS):
        cluster.run_broker(number, MILENA_SCHEMAS_LISTEN=f"{host}:{port}")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with operated.running(tmp_path_factory.mktemp("remedies")) as cluster:
        cluster.change("kc/demo", namespaces={"selector": {}}, schemaRegistry={})
        run_brokers_with_registry(cluster)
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


def variable(name):
    return {"pod": {"env": [{"name": name, "value": "1"}]}}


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
    ("KafkaCluster", "check hostTemplate", route(hostTemplate="b_{nodeId}.test"), route()),
    ("KafkaCluster", "check bootstrap.host", route(bootstrap={"host": "kafka.test:443"}), route()),
    ("KafkaCluster", "operator; use a different name", variable("MILENA_CLUSTER"), variable("MY_CLUSTER")),
    (
        "KafkaCluster",
        "use a name such as Europe/Berlin",
        {"upgrade": {"timeZone": "Berlin"}},
        {"upgrade": {"timeZone": "Europe/Berlin"}},
    ),
    (
        "KafkaCluster",
        "set spec.zookeeper.allowAnonymous: true",
        {**listener(authentication=SCRAM), "zookeeper": {}},
        {**listener(authentication=SCRAM), "zookeeper": {"allowAnonymous": True}},
    ),
    ("KafkaConnect", "bootstrap.servers: remove it", {"config": {"bootstrap.servers": "kafka:9092"}}, {}),
    ("KafkaConnect", "listeners: remove it", {"config": {"listeners": "http://:80"}}, {}),
    ("KafkaConnect", "set `type: copy` and a path", plugin(type="image"), plugin(type="copy", path="/jars")),
    ("KafkaConnect", "remove spec.user", {"user": "missing"}, {}),
    ("KafkaConnect", "only has these listeners: apps", {"listener": "mistyped"}, {"listener": "apps"}),
    ("KafkaTopic", "set spec.cluster to another NAMESPACE/NAME", {"cluster": "kafka/mistyped"}, {}),
    ("KafkaTopic", "is reserved, .* a different name", {"topicName": "__mine"}, {"topicName": "mine"}),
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


@pytest.mark.parametrize("kind, service", [("KafkaCluster", "bootstrap"), ("KafkaConnect", "connect-api")])
def test_create_under_another_name(cluster, name, kind, service):
    cluster.kubectl("create", "service", "clusterip", f"{name}-{service}", "--tcp=1")
    cluster.wait_for_advice(apply(cluster, kind, name), f"create the {kind} under another name")
    cluster.kubectl("delete", kind, name)
    wait_until_accepted(cluster, apply(cluster, kind, f"other-{name}"))


@pytest.mark.parametrize(
    "kind, field",
    [("KafkaTopic", "cluster"), ("KafkaTopic", "topicName"), ("KafkaUser", "cluster"), ("KafkaUser", "userName")],
)
def test_revert_and_create_new_resource(cluster, name, kind, field):
    resource, other = apply(cluster, kind, name), f"other-{name}"
    wait_until_accepted(cluster, resource)
    apply(cluster, kind, name, **{field: other})
    cluster.wait_for_advice(resource, f"revert .*, and create a new {kind}")
    apply(cluster, kind, name)
    cluster.wait_for_advice(resource, "create a new", present=False)
    created = apply(cluster, kind, other, **{field: other})
    if field == "cluster":
        apply(cluster, "KafkaCluster", cluster.wait_for_advice(created, r"KafkaCluster (\S+) .*create it")[1])
    cluster.wait_for_reason(created, "WaitingForBrokers" if (kind, field) == ("KafkaTopic", "cluster") else "Ready")


@pytest.mark.parametrize(
    "advice, faulty, authentication",
    [("with a shorter name", "a" * 254, SCRAM), ("with a different spec.userName", "a+b", {"type": "tls"})],
    ids=["password", "certificate"],
)
def test_create_user_with_valid_name(cluster, name, advice, faulty, authentication):
    user = apply(cluster, "KafkaUser", name, userName=faulty, authentication=authentication)
    cluster.wait_for_advice(user, advice)
    cluster.kubectl("delete", user)
    wait_until_accepted(cluster, apply(cluster, "KafkaUser", name, userName=name, authentication=authentication))


def test_add_and_renew_ca(cluster, name):
    cluster.kubectl("create", "secret", "generic", f"{name}-ca")
    apply(cluster, "KafkaCluster", name)
    user, root = apply(cluster, "KafkaUser", name, cluster=name, authentication={"type": "tls"}), cluster.plane.root
    secret, *keys = cluster.wait_for_advice(user, r"Secret (\S+): it must contain (\S+) and (\S+),").groups()
    cluster.plane.certify("own")
    for advice, days in (("Add them", 0), ("expired on .*: renew it", 365)):
        cluster.wait_for_advice(user, advice)
        command = f"openssl x509 -in own.crt -signkey own.key -days {days}"
        values = subprocess.check_output(command.split(), cwd=root, text=True), (root / "own.key").read_text()
        cluster.apply_object("v1", "Secret", secret, stringData=dict(zip(keys, values, strict=True)))
    wait_until_accepted(cluster, user)


def test_delete_unused_users(cluster, name):
    apply(cluster, "KafkaCluster", name)
    unused = apply(cluster, "KafkaUser", f"{name}-unused", cluster=name, authentication=SCRAM)
    wait_until_accepted(cluster, unused)
    (entry,) = cluster.get(f"secret/{name}-credentials")["data"].values()
    cluster.apply_object("v1", "Secret", f"{name}-credentials", stringData={"others": "x" * (2**20 - len(entry))})
    user = apply(cluster, "KafkaUser", name, cluster=name, authentication=SCRAM)
    cluster.wait_for_advice(user, "delete unused users")
    cluster.kubectl("delete", unused)
    wait_until_accepted(cluster, user)


def test_rename_user_with_foreign_secret(team, name):
    team.kubectl("create", "secret", "generic", name)
    user = apply(team, "KafkaUser", name, authentication=SCRAM)
    team.wait_for_advice(user, "or rename the KafkaUser")
    team.kubectl("delete", user)
    wait_until_accepted(team, apply(team, "KafkaUser", f"other-{name}", authentication=SCRAM))


def test_rename_object_whose_delegate_name_is_in_use(cluster, team, name):
    user = apply(team, "KafkaUser", name)
    wait_until_accepted(team, user)
    (delegate,) = (one for one in cluster.kubectl("get", "ku", "-oname").split() if f"/{name}" in one)
    team.kubectl("delete", user)
    wait.until(lambda: delegate not in cluster.kubectl("get", "ku", "-oname"), "the deletion", every=0.5)
    apply(cluster, "KafkaUser", delegate.split("/")[1])
    team.wait_for_advice(apply(team, "KafkaUser", name), "rename this object")
    team.kubectl("delete", user)
    wait_until_accepted(team, apply(team, "KafkaUser", "renamed", userName=name))


def test_choose_name_that_no_other_team_uses(cluster, team, name):
    wait_until_accepted(team, apply(team, "KafkaTopic", name))
    other = cluster.create_namespace(f"other-{name}")
    topic = apply(other, "KafkaTopic", name)
    other.wait_for_advice(topic, f"KafkaTopic {name}/{name}: choose a different name")
    other.change(topic, topicName=other.namespace)
    wait_until_accepted(other, topic)


def test_choose_name_without_password_or_of_own_service_account(cluster, team, name):
    password = ["--entity-type", "users", "--entity-name", name, "--add-config", "SCRAM-SHA-512=[password=for-tests]"]
    tools.must("configs", "--bootstrap-server", f"{operated.HOSTS[0]}:{cluster.port}", "--alter", *password)
    user = apply(team, "KafkaUser", name)
    team.wait_for_advice(user, "Kafka's tools: choose a different name")
    team.change(user, userName="system:serviceaccount:other:app")
    team.change(user, userName=team.wait_for_advice(user, r"can only use (\S+)NAME")[1] + "app")
    wait_until_accepted(team, user)


def test_grant_withheld_acls_in_cluster_namespace(cluster, team, name):
    acls = {"acls": [{"resource": {"type": "topic", "name": "orders"}, "operations": ["Read"]}]}
    user = apply(team, "KafkaUser", name, authentication=SCRAM, authorization=acls)
    team.wait_for_advice(user, "same userName and without authentication in the cluster's namespace")
    wait_until_accepted(cluster, apply(cluster, "KafkaUser", name, userName=name, authorization=acls))
    team.change(user, authorization=None)
    team.wait_for_reason(user, "RightsWithheld", present=False)
    wait_until_accepted(team, user)


def test_take_over_topics_of_restored_user(cluster, team, name):
    create_topic_with_record(cluster, name)
    acls = {"acls": [{"resource": {"type": "topic", "name": name}, "operations": ["Read"]}]}
    # The KafkaUser that a restore from a bucket creates for the user `payer`.
    by_broker = {"milena.dev/created-by-client-of": "demo-0"}
    apply(cluster, "KafkaUser", "restored-payer--79fc11c1", annotations=by_broker, userName="payer", authorization=acls)
    user = apply(team, "KafkaUser", "payer")
    team.wait_for_advice(user, "Take over its topics")
    topic = apply(team, "KafkaTopic", name)
    cluster.kubectl("annotate", topic, team.wait_for_advice(topic, r"annotating that KafkaTopic with (\S+)")[1])
    wait_until_accepted(team, user)


def test_register_reference_and_change_schema_at_its_owner(cluster, name):
    references = [{"name": "part.json", "subject": f"{name}-part"}]
    schema = apply(cluster, "KafkaSchema", name, subject=name, type="JSON", schema="{}", references=references)
    subject = cluster.wait_for_advice(schema, r"a KafkaSchema with the subject (\S+)")[1]
    apply(cluster, "KafkaSchema", subject, subject=subject, type="JSON", schema="{}")
    wait_until_accepted(cluster, schema)
    duplicate = apply(cluster, "KafkaSchema", f"{name}-2", subject=name)
    owner = cluster.wait_for_advice(duplicate, r"KafkaSchema kafka/(\S+) .*change the schema there")[1]
    cluster.change(f"KafkaSchema/{owner}", schema='{"title": "changed"}')
    cluster.wait_for_advice(schema, "registered as version 2")


def test_resume_connect_and_copy_secret(cluster, name):
    config = {"token": "${secrets:other/copied:token}"}
    connect = apply(cluster, "KafkaConnect", name, annotations={"milena.dev/paused": "true"}, config=config)
    cluster.kubectl("annotate", connect, cluster.wait_for_advice(connect, r"remove the annotation (\S+)")[1] + "-")
    secret, prefix = cluster.wait_for_advice(connect, r"other/(\S+) .*copy it to kafka, and remove (\S+)").groups()
    cluster.kubectl("create", "secret", "generic", secret, "--from-literal=token=only-for-tests")
    cluster.change(connect, config={"token": config["token"].replace(prefix, "")})
    wait_until_accepted(cluster, connect)


def run_connect_worker(cluster, name, host):
    config = {
        "bootstrap.servers": f"{operated.HOSTS[0]}:{cluster.port}",
        "group.id": name,
        "listeners": f"http://{host}:8083",
        "plugin.discovery": "service_load",
        **{f"{part}.converter": "org.apache.kafka.connect.storage.StringConverter" for part in ("key", "value")},
        **{f"{kind}.storage.topic": f"{name}-{kind}" for kind in ("config", "offset", "status")},
        **{f"{kind}.storage.partitions": 1 for kind in ("offset", "status")},
    }
    properties = cluster.plane.root / "worker.properties"
    properties.write_text("".join(f"{key}={value}\n" for key, value in config.items()))
    cluster.plane.spawn("worker", *clients.java()[:-1], "org.apache.kafka.connect.cli.ConnectDistributed", properties)


def test_repair_worker_and_connector(cluster, name, tmp_path):
    connect = apply(cluster, "KafkaConnect", name, replicas=1)
    cluster.report_pods(f"{name}-connect", 1, ready=1)
    cluster.set_status(f"sts/{name}-connect", updateRevision="new")
    cluster.create_pod(f"{name}-connect", 0)
    cluster.kubectl("label", f"pod/{name}-connect-0", "controller-revision-hash=new")
    # The REST port is fixed, so the worker gets a loopback address of its own.
    host = "127.1.{}.{}".format(*divmod(cluster.port, 256))
    with socket.socket() as unresponsive:
        unresponsive.bind((host, 8083))
        cluster.set_status(f"pod/{name}-connect-0", podIP=host, conditions=[{"type": "Ready", "status": "True"}])
        cluster.wait_for_advice(connect, "do not respond to the operator on port 8083")
    run_connect_worker(cluster, name, host)
    cluster.wait_for_reason(connect, "Ready")

    connector, obstacle = f"KafkaConnector/{name}", tmp_path / "directory"
    obstacle.touch()
    spec = {"class": "Mistyped", "config": {"topic": "orders", "file": f"{obstacle}/lines"}}
    cluster.apply("KafkaConnector", name, connect="mistyped", autoRestart={"enabled": False}, **spec)
    cluster.change(connector, **{cluster.wait_for_advice(connector, r"or change spec\.(\w+)")[1]: name})
    field = cluster.wait_for_advice(connector, r"see status\.(\w+) of the KafkaConnect")[1]
    (installed,) = (one["class"] for one in cluster.get(connect)["status"][field] if "FileStreamSource" in one["class"])
    cluster.change(connector, **{"class": installed})
    cluster.wait_for_advice(connector, "Fix the cause, then restart the connector")
    obstacle.unlink()
    cluster.kubectl("annotate", connector, "milena.dev/restart=true")
    cluster.wait_for_reason(connector, "Running")

    for key, faulty, advice, remedy in [
        ("restart", "true", "append #2", "=true#2"),
        ("restart", "true", "change its value", "=again"),
        ("restart-task", "first", "must be a task id. Correct", "=0"),
        ("restart-task", "7", "until the annotation is removed", "-"),
        ("alter-offsets", "none", "or remove the annotation", "-"),
    ]:
        cluster.kubectl("annotate", connector, f"milena.dev/{key}={faulty}")
        cluster.wait_for_advice(connector, advice)
        cluster.kubectl("annotate", "--overwrite", connector, f"milena.dev/{key}{remedy}")
        cluster.wait_for_advice(connector, r"\Athe connector and its tasks are running\Z")
    assert cluster.get(connector)["status"]["carriedOut"]["milena.dev/restart"] == ["true", "true#2", "again"]
    cluster.kubectl("delete", connector, connect)
    cluster.plane.kill("worker")


def test_repair_admission_webhook(cluster, name):
    webhook = {
        "name": "broken.milena.test",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "clientConfig": {"service": {"namespace": cluster.namespace, "name": "missing"}},
        "objectSelector": {"matchLabels": {"milena.dev/cluster": name}},
        "rules": [{"apiGroups": ["apps"], "apiVersions": ["v1"], "operations": ["*"], "resources": ["statefulsets"]}],
    }
    cluster.apply_object("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", name, webhooks=[webhook])
    resource = apply(cluster, "KafkaCluster", name)
    cluster.wait_for_advice(resource, "broken.milena.test.*check the API server and admission webhooks")
    cluster.kubectl("delete", "ValidatingWebhookConfiguration", name)
    wait_until_accepted(cluster, resource)


def test_correct_parent_refs(cluster, name):
    """A minimal CRD stands in for the Gateway API, and the test accepts routes in place of a Gateway's controller."""
    resource = apply(cluster, "KafkaCluster", name, **route(parentRefs=[{"name": "mistyped"}]))
    group = cluster.wait_for_advice(resource, r"it needs the API ([\w.]+)")[1]
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    definition = {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"tlsroutes.{group}", "annotations": {"api-approved.kubernetes.io": "unapproved"}},
        "spec": {
            "group": group,
            "scope": "Namespaced",
            "names": {"kind": "TLSRoute", "plural": "tlsroutes"},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        },
    }
    cluster.plane.apply(json.dumps(definition))
    cluster.wait_for_advice(resource, "check parentRefs")
    cluster.change(resource, **route())
    accepted = {"status": {"parents": [{"conditions": [{"type": "Accepted", "status": "True"}]}]}}
    for one in (f"tlsroutes/{name}-apps-bootstrap", f"tlsroutes/{name}-apps-0"):
        wait.until(lambda one=one: cluster.get(one)["spec"]["parentRefs"][0]["name"] == "gateway", one, every=0.5)
        cluster.kubectl("patch", one, "--type=merge", "-p", json.dumps(accepted))
    cluster.wait_for_reason(resource, "RouteNotAccepted", present=False)


def test_reinstall_roles(cluster, name):
    templates = [f"--show-only=templates/{one}.yaml" for one in ("serviceaccount", "rbac", "namespaces")]
    chart = ["milena", REPOSITORY / "charts/milena", "--namespace=default", "--kube-version=1.34.0"]
    roles = cluster.plane.run("helm", "template", *chart, *templates)
    cluster.plane.apply(roles)
    cluster.kubectl("delete", "clusterrole", "default-milena-secrets")
    cluster.run_operator(KUBECONFIG=cluster.plane.kubeconfig_of("default", "milena"))
    resource = apply(cluster, "KafkaCluster", name, **listener(tls=True))
    cluster.wait_for_advice(resource, "reinstall its RBAC roles")
    cluster.plane.apply(roles)
    wait_until_accepted(cluster, resource)
    cluster.run_operator()


def test_separate_watched_namespaces(cluster, team, name):
    team.apply("KafkaCluster", name, **DEFAULTS["KafkaCluster"])
    team.wait_for_reason(f"kc/{name}", "Scaling")
    variables = {"MILENA_LEASE_NAME": "second", "MILENA_WATCH_NAMESPACES": name, "MILENA_HTTP_LISTEN": "127.0.0.1:0"}
    cluster.plane.spawn("second", operated.OPERATOR, KUBECONFIG=cluster.plane.admin, **variables)
    assert "watchNamespaces that do not overlap" in team.wait_for_event(name, "OtherOperator")
    cluster.run_operator(MILENA_WATCH_NAMESPACES=cluster.namespace)
    team.change(f"kc/{name}", brokers=2)
    team.wait_for_advice(f"kc/{name}", "0 of 2 brokers")
    wait_until_accepted(cluster, apply(cluster, "KafkaTopic", name))
    cluster.stop("second")
    cluster.run_operator()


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
    # The operator ignores the ID of a completed restore, so the second command must differ from the first.
    for restore in ("true", "2026-03-01"):
        cluster.kubectl("annotate", "kc/demo", f"milena.dev/restored={restore}")
        cluster.wait_for_advice("kt/orders", "the command in the Restored condition of the KafkaCluster demo")
        cluster.run_advice(cluster.wait_for_advice("kc/demo", r'kubectl .* without=2"')[0])
        cluster.wait_for_advice("kc/demo", "have no leader|recovering", present=False)
        cluster.milena("produce", "orders", stdin="accepted\n")

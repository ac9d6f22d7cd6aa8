"""A refused spec changes nothing, a refused object fails only what depends on it, and reverting recovers."""

import contextlib
import itertools
import json
import re

import pytest

from harness import operated, wait
from harness.broker import REPOSITORY

pytestmark = [*operated.MARKS, pytest.mark.xdist_group("refused-changes")]

CLUSTER, CONNECT = "kc/demo", "kafkaconnect/work"
ACCEPTED = "milena.dev/accepted-spec"
OPERATOR = "system:serviceaccount:default:milena"
# EndpointSlices reject loopback addresses. Nothing connects to these.
ADDRESSES = itertools.cycle(f"192.0.2.{host}" for host in range(1, 255))
BAD = "not valid!"
MISTYPED = {"upgrade": {"timeZone": "Europe/Berln"}}
ABOVE_LIMIT = {"requests": {"memory": "2Gi"}, "limits": {"memory": "1Gi"}}
WEAKER = {"config": {"min.insync.replicas": 1, "default.replication.factor": 1, "log.retention.ms": 1}}

# A valid change that must wait, and an invalid value for each field.
VALID = {CLUSTER: {**WEAKER, "storage": {"size": "2Gi"}}, CONNECT: {"replicas": 0, "groupId": "other"}}
INVALID_POD = {
    "pod.affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": []}}},
    "pod.annotations": {BAD: "a"},
    "pod.containerSecurityContext": {"runAsUser": -1},
    "pod.env": [{"name": "A", "valeu": "a"}],
    "pod.imagePullSecrets": [{"name": 1}],
    "pod.initContainers": [{"name": BAD, "image": "a"}],
    "pod.labels": {"team": BAD},
    "pod.nodeSelector": {"disk": BAD},
    "pod.priorityClassName": BAD,
    "pod.securityContext": {"fsGroup": -1},
    "pod.sidecars": [{"name": "agent", "imgae": "a"}],
    "pod.tolerations": [{"operator": BAD}],
    "pod.topologySpreadConstraints": [{"maxSkew": 0, "topologyKey": "a", "whenUnsatisfiable": BAD}],
    "pod.volumeMounts": [{"name": "missing", "mountPath": "/a"}],
    "pod.volumes": [{"name": BAD, "emptyDir": {}}],
    "resources": ABOVE_LIMIT,
    "image": "",
}
INVALID = {
    CLUSTER: {
        **INVALID_POD,
        **MISTYPED,
        "authorization": {"type": BAD},
        "balance": {"movesAtATime": -1},
        "brokers": 1,
        "config": {"log.cleaner.min.cleanable.ratio": "7"},
        "configByBroker": {"0": {"log.segment.bytes": "1"}},
        "configByGroup": {"a": {"consumer.session.timeout.ms": 1}},
        "copyOf": {"url": "file:///missing"},
        "hibernate": BAD,
        "listeners": [
            {"name": "other", "port": 9094, "type": "nodeport", "configuration": {"bootstrap": {"nodePort": 9094}}}
        ],
        "minReadySeconds": -1,
        "namespaces": {"selector": {"matchExpressions": [{"key": "a", "operator": BAD}]}},
        "objectStorage": {"url": "s3://missing/a", "serviceAccountAnnotations": {BAD: "a"}},
        "pools": [{"name": "more", "firstId": 10, "brokers": 1, "resources": ABOVE_LIMIT}],
        "quotas": {"users": {"producerByteRate": -1}},
        "restApi": {"port": 9091},
        "restoreFrom": {"url": "file:///missing"},
        "schemaRegistry": {"listener": "missing"},
        "serviceAccountAnnotations": {BAD: "a"},
        "storage": {"storageClassName": BAD},
        "zones": {"ranges": {"a": ["10.0.0.0/99"]}},
        "zookeeper": {"port": 0},
    },
    CONNECT: {
        **INVALID_POD,
        **dict.fromkeys(["groupId", "configStorageTopic", "offsetStorageTopic", "statusStorageTopic"], 1),
        **dict.fromkeys(["bootstrapServers", "cluster", "listener", "user"], "missing"),
        "acls": [{"resource": {"type": BAD}}],
        "config": {"token": "${secrets:missing:token}"},
        "jvmOptions": [1],
        "loggers": {"root": BAD},
        "networkPolicyPeers": [{"ipBlock": {"cidr": BAD}}],
        "plugins": [{"name": BAD}],
        "pod.imagePullPolicy": BAD,
        "pod.serviceAccountName": BAD,
        "replicas": -1,
    },
}
OBJECTS = {
    CLUSTER: "configmaps/demo poddisruptionbudgets/demo rolebindings/demo-broker roles/demo-broker "
    "secrets/demo-listeners serviceaccounts/demo-broker services/demo-bootstrap statefulsets/demo "
    "endpointslices/demo-outside-0",
    CONNECT: "configmaps/work-connect networkpolicies/work-connect poddisruptionbudgets/work-connect "
    "secrets/work-connect-secrets serviceaccounts/work-connect services/work-connect-api statefulsets/work-connect",
}
# The kinds without which no StatefulSet is created.
PREREQUISITES = {"configmaps", "networkpolicies", "rolebindings", "roles", "secrets", "serviceaccounts"}


def restart_operator(cluster):
    cluster.run_operator(KUBECONFIG=cluster.plane.kubeconfig_of("default", "milena"))


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with operated.running(tmp_path_factory.mktemp("refused")) as cluster:
        parts = [f"--show-only=templates/{part}.yaml" for part in ("serviceaccount", "rbac", "namespaces", "policy")]
        chart = ["milena", REPOSITORY / "charts/milena", "--namespace=default", "--kube-version=1.34.0"]
        policies = "--api-versions=admissionregistration.k8s.io/v1/ValidatingAdmissionPolicy"
        cluster.plane.apply(cluster.plane.run("helm", "template", *chart, policies, *parts))
        restart_operator(cluster)
        (apps,) = cluster.get(CLUSTER)["spec"]["listeners"]
        outside = {**apps, "name": "outside", "port": wait.free_ports(), "type": "nodeport"}
        cluster.change(CLUSTER, listeners=[apps, outside])
        cluster.create_pod("demo", 0, nodeName="node")
        cluster.apply("KafkaConnect", "work", cluster="demo", image="connect")
        wait_for_recovery(cluster, CONNECT)
        assert_clients_work(cluster)
        yield cluster


@pytest.fixture
def cluster(running):
    """Reverts the specs after the test, and checks that this recovers."""
    specs = {resource: running.get(resource)["spec"] for resource in (CLUSTER, CONNECT)}
    yield running
    for resource, spec in specs.items():
        revert(running, resource, spec)


def revert(cluster, resource, spec):
    cluster.kubectl("patch", resource, "--type=json", "-p", json.dumps([{"op": "add", "path": "/spec", "value": spec}]))
    wait_for_recovery(cluster, resource)


def wait_for_recovery(cluster, resource):
    def check():
        found = cluster.get(resource)
        assert found["status"]["observedGeneration"] == found["metadata"]["generation"]
        # No pod runs, so the StatefulSets may not be ready.
        assert found["status"]["conditions"][0]["reason"] in ("Ready", "Scaling", "Starting"), found["status"]
        return True

    wait.until(check, f"the recovery of {resource}", every=0.3)


def refuse(cluster, resource=CLUSTER, **spec):
    cluster.change(resource, **spec)
    cluster.wait_for_reason(resource, "SpecRefused")


def snapshot(cluster):
    found = cluster.get("sts,svc,cm,sa,roles,netpol")["items"]
    return {
        it["metadata"]["uid"]: (it["metadata"].get("annotations"), it["metadata"].get("deletionTimestamp"))
        for it in found
    }


def config(cluster, resource, key):
    return re.search(r'"value":\s*"(.*?)"', cluster.milena("configs", resource, key, "-o", "json").stdout)[1]


def assert_routes_follow_pod(cluster):
    address = next(ADDRESSES)
    cluster.set_status("pod/demo-0", podIP=address, podIPs=[{"ip": address}])
    wait.until(lambda: f"'{address}'" in str(cluster.get("endpointslices")), "the pod's new address", every=0.3)


def assert_clients_work(cluster):
    assert_routes_follow_pod(cluster)
    cluster.milena("produce", "orders", stdin="record\n")
    assert config(cluster, "topic/orders", "min.insync.replicas") == "2"


def restart_brokers(cluster):
    for number in range(3):
        cluster.run_broker(number)
        cluster.wait_for_health("brokers report 1 problem; 3 brokers running.", "spec is refused")


@contextlib.contextmanager
def denied(cluster, plural, operations=("CREATE", "UPDATE"), unless="false"):
    """Denies the operator's writes of one kind. A rule for LimitRanges shows when the policy applies."""
    everything = {"apiGroups": ["*"], "apiVersions": ["*"]}
    rules = [{**everything, "operations": operations, "resources": [plural]}]
    rules.append({**everything, "operations": ["CREATE"], "resources": ["limitranges"]})
    allowed = f"request.name != 'probe' && (request.userInfo.username != '{OPERATOR}' || {unless})"
    policy = {"matchConstraints": {"resourceRules": rules}, "validations": [{"expression": allowed}]}
    version, binding = "admissionregistration.k8s.io/v1", {"policyName": "deny", "validationActions": ["Deny"]}
    cluster.apply_object(version, "ValidatingAdmissionPolicy", "deny", spec=policy)
    cluster.apply_object(version, "ValidatingAdmissionPolicyBinding", "deny", spec=binding)

    def applies():
        probe = json.dumps({"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "probe"}})
        try:
            cluster.plane.run("kubectl", "create", "--dry-run=server", "--validate=false", "-f-", text=probe)
        except AssertionError as error:
            return "denied request" in str(error)
        return False

    try:
        wait.until(applies, "the policy", every=0.5)
        yield
    finally:
        cluster.kubectl("delete", "ValidatingAdmissionPolicyBinding", "deny")
        wait.until(lambda: not applies(), "the end of the policy", every=0.5)


@pytest.mark.parametrize("resource, plural", [(CLUSTER, "kafkaclusters"), (CONNECT, "kafkaconnects")])
def test_every_field_has_an_invalid_value(running, resource, plural):
    schema = running.get(f"crd/{plural}.milena.dev")["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
    fields = schema["properties"]["spec"]["properties"]
    of_pod = {f"pod.{name}" for name in fields.pop("pod")["properties"]}
    assert INVALID[resource].keys() == fields.keys() | of_pod


@pytest.mark.parametrize("resource, field", [(resource, field) for resource in INVALID for field in INVALID[resource]])
def test_invalid_value_holds_back_a_valid_change(cluster, resource, field):
    before, (name, _, part), value = snapshot(cluster), field.partition("."), INVALID[resource][field]
    value = {part: value} if part else value
    spec = {**VALID[resource], name: {**VALID[resource].get(name, {}), **value} if isinstance(value, dict) else value}
    try:
        cluster.change(resource, **spec)
    except AssertionError as rejection:
        assert f"spec.{name}" in str(rejection)
        return
    cluster.wait_for_reason(resource, "SpecRefused")
    if resource == CLUSTER:
        assert_clients_work(cluster)
    assert snapshot(cluster) == before


@pytest.mark.parametrize(
    "resource, refused", [(resource, it) for resource in OBJECTS for it in OBJECTS[resource].split()]
)
def test_refused_object_fails_only_its_dependents(cluster, resource, refused):
    plural, name = refused.split("/")
    deleted = OBJECTS[resource].split()
    dependents = {plural, "statefulsets"} if plural in PREREQUISITES else {plural}
    dependents |= {"secrets/work-connect-secrets": {"configmaps"}, "roles/demo-broker": {"rolebindings"}}.get(
        refused, set()
    )
    with denied(cluster, plural):
        cluster.kubectl("delete", "--wait=false", *deleted)
        cluster.wait_for_advice(resource, f"{name}: .*denied request")
        others = [it for it in deleted if it.split("/")[0] not in dependents]
        wait.until(lambda: cluster.get(*others), "the other objects", every=0.5)
        if plural != "endpointslices":
            assert_clients_work(cluster)
    wait.until(lambda: cluster.get(*deleted), "all objects", every=0.5)


@pytest.mark.parametrize(
    "plural",
    [
        "configmaps",
        "endpointslices",
        "kafkaclusters",
        "roles",
        "secrets",
        "serviceaccounts",
        "services",
        "statefulsets",
    ],
)
def test_refused_object_refuses_the_spec_that_changes_it(cluster, plural):
    before, spec = snapshot(cluster), cluster.get(CLUSTER)["spec"]
    moved = [{**listener, "port": wait.free_ports()} for listener in spec["listeners"]]
    with denied(cluster, plural):
        refuse(cluster, brokers=4, listeners=moved, serviceAccountAnnotations={"a": "b"}, **WEAKER)
        assert config(cluster, "topic/orders", "min.insync.replicas") == "2"
        revert(cluster, CLUSTER, spec)
        assert snapshot(cluster) == before


@pytest.mark.parametrize(
    "reason, change",
    [
        ("CertificateRefused", {"configuration": {"brokerCertChainAndKey": {"secretName": "missing"}}}),
        ("AuthenticationRefused", {"authentication": {"type": "tls", "principalMappingRules": BAD}}),
    ],
)
def test_listener_stays_unless_its_change_can_be_served(cluster, reason, change):
    apps, outside = cluster.get(CLUSTER)["spec"]["listeners"]
    refuse(cluster, listeners=[{**apps, "tls": True, **change}, outside], **WEAKER)
    cluster.wait_for_reason(CLUSTER, reason)
    assert_clients_work(cluster)


def test_check_of_a_node_port_leaves_it_free(cluster):
    apps, outside = cluster.get(CLUSTER)["spec"]["listeners"]
    outside["configuration"]["bootstrap"] = {"nodePort": 30001}
    cluster.change(CLUSTER, listeners=[apps, outside])
    wait_for_recovery(cluster, CLUSTER)
    assert cluster.get("svc/demo-outside")["spec"]["ports"][0]["nodePort"] == 30001


@pytest.mark.parametrize("operation", ["CREATE", "DELETE"])
def test_stateful_set_stays_unless_it_can_be_replaced(cluster, operation):
    before, spec = snapshot(cluster), cluster.get(CLUSTER)["spec"]
    with denied(cluster, "statefulsets", [operation]):
        refuse(cluster, storage={"size": "2Gi", "volumes": 2})
        revert(cluster, CLUSTER, spec)
    assert snapshot(cluster) == before


def test_status_explains_why_a_label_policy_blocks_volume_growth(running, name):
    resource = f"kc/{name}"
    running.apply("KafkaCluster", name, brokers=1, storage={"size": "1Gi"})
    running.report_pods(name, 1, ready=0)
    running.kubectl("label", f"sts/{name}", "team=shop")
    with denied(running, "statefulsets", unless="'team' in object.metadata.labels"):
        refuse(running, resource, storage={"size": "2Gi"})
        running.wait_for_advice(resource, "re-creates the StatefulSet.*Labels.*exempt the operator.*'team' in")
    running.wait_for_event(name, "VolumesGrow", "Normal")
    running.kubectl("delete", resource)


def test_volumes_grow_if_the_stateful_set_may_not_be_deleted(running, name):
    resource, claim = f"kc/{name}", f"data-{name}-0"
    running.apply_object("storage.k8s.io/v1", "StorageClass", name, provisioner="example", allowVolumeExpansion=True)
    running.apply("KafkaCluster", name, brokers=1, storage={"size": "1Gi", "storageClassName": name})
    running.report_pods(name, 1, ready=0)
    (template,) = running.get(f"sts/{name}")["spec"]["volumeClaimTemplates"]
    running.apply_object("v1", "PersistentVolumeClaim", claim, template["metadata"]["labels"], spec=template["spec"])
    running.set_status(f"pvc/{claim}", phase="Bound", capacity={"storage": "1Gi"})
    with denied(running, "statefulsets", ["DELETE"]):
        refuse(running, resource, storage={"size": "2Gi"}, resources=ABOVE_LIMIT)
        running.change(resource, brokers=2, resources=None)
        running.wait_for_advice(resource, "new volumes start with 1Gi")
        assert running.get(f"pvc/{claim}")["spec"]["resources"]["requests"]["storage"] == "2Gi"
        assert running.get(f"sts/{name}")["spec"]["replicas"] == 2
        running.report_pods(name, 2, ready=0)
    running.wait_for_event(name, "VolumesGrow", "Normal")
    running.kubectl("delete", resource)


@pytest.mark.parametrize("old, new", [("a.example/a", "a.example/b"), (None, "a.example/b"), ("a.example/a", None)])
def test_deleted_services_return_with_the_new_class(running, name, old, new):
    def listeners(value):
        options = {"externalTrafficPolicy": "Local"} | ({"loadBalancerClass": value} if value else {})
        return [{"name": "lb", "port": 9094, "type": "loadbalancer", "configuration": options}]

    def class_of(service):
        return wait.until(lambda: running.get("svc", service), every=0.5)["spec"].get("loadBalancerClass")

    resource = f"kc/{name}"
    running.apply("KafkaCluster", name, brokers=1, storage={"size": "1Gi"}, listeners=listeners(old))
    assert class_of(f"{name}-lb-0") == old
    refuse(running, resource, listeners=listeners(BAD))
    running.change(resource, listeners=listeners(new))
    for service in (f"{name}-lb", f"{name}-lb-0"):
        running.run_advice(running.wait_for_advice(resource, f"kubectl [^`]+ {service}`")[0])
        assert class_of(service) == new
    running.wait_for_advice(resource, "loadBalancerClass", present=False)
    running.kubectl("delete", resource)


def test_refusal_ends_with_its_cause(cluster):
    with denied(cluster, "configmaps"):
        refuse(cluster, config={"log.retention.ms": 86400000})
        cluster.milena("configs", "set", "brokers", "log.retention.bytes=1000000000")
        assert config(cluster, "topic/orders", "retention.bytes") == "1000000000"
        assert config(cluster, "topic/orders", "retention.ms") != "86400000"
    wait.until(lambda: config(cluster, "topic/orders", "retention.ms") == "86400000", every=0.5)
    cluster.wait_for_health("Healthy")


def test_accepted_spec_survives_restarts_and_replace(cluster, name):
    before = snapshot(cluster)
    refuse(cluster, brokers=1, **WEAKER)
    refuse(cluster, CONNECT, replicas=7, listener="missing")
    cluster.kubectl("annotate", CLUSTER, CONNECT, f"{ACCEPTED}-")
    wait.until(lambda: str(cluster.get(CLUSTER, CONNECT)).count(ACCEPTED) == 2, "the annotations", every=0.5)
    restart_operator(cluster)
    restart_brokers(cluster)
    assert_clients_work(cluster)
    assert snapshot(cluster) == before
    cluster.milena("topics", "create", name)
    assert config(cluster, f"topic/{name}", "min.insync.replicas") == "2"
    cluster.milena("topics", "create", f"{name}-wide", "--replicas", 3)
    cluster.kubectl("delete", "sts/work-connect")
    assert wait.until(lambda: cluster.get("sts/work-connect"), every=0.5)["spec"]["replicas"] != 7


def test_accepted_spec_survives_a_restore(cluster, name):
    refuse(cluster, brokers=5, **MISTYPED)
    saved, restored = cluster.get(CLUSTER), cluster.create_namespace(name)
    restored.apply("KafkaCluster", "demo", saved["metadata"]["annotations"], **saved["spec"])
    restored.wait_for_reason(CLUSTER, "SpecRefused")
    assert wait.until(lambda: restored.get("sts/demo"), every=0.5)["spec"]["replicas"] == 3
    restored.kubectl("delete", CLUSTER)


def restore(space, saved):
    """Creates a resource as Velero does."""
    labels = {**saved["metadata"].get("labels", {}), "velero.io/restore-name": "nightly"}
    metadata = {key: saved["metadata"].get(key) for key in ("name", "annotations")}
    copy = {**saved, "metadata": {**metadata, "namespace": space.namespace, "labels": labels}}
    copy.pop("status", None)
    space.plane.run("kubectl", "create", "-f-", text=json.dumps(copy))


def record_of(saved):
    return json.loads(saved["metadata"]["annotations"].get(ACCEPTED, "{}"))


def as_in_0_2_1(saved):
    record = {key: record_of(saved)[key] for key in ("name", "uid", "generation", "spec")}
    saved["metadata"]["annotations"][ACCEPTED] = json.dumps(record)
    saved["status"]["conditions"] = [it for it in saved["status"]["conditions"] if it["type"] != "Recorded"]
    return saved


def forge(cluster, resource, **spec):
    metadata = cluster.get(resource)["metadata"]
    record = json.dumps({**{key: metadata[key] for key in ("name", "uid", "generation")}, "spec": spec})
    cluster.kubectl("annotate", "--overwrite", resource, f"{ACCEPTED}={record}")
    return record


@pytest.mark.parametrize("convert", [dict, as_in_0_2_1])
def test_restored_scale_down_waits_for_the_topics(cluster, name, convert):
    refuse(cluster, brokers=1, **WEAKER)
    restored = cluster.create_namespace(name)
    restore(restored, convert(cluster.get(CLUSTER)))
    for kind in ("kafkapartitions", "kafkatopics"):
        restored.wait_for_advice(CLUSTER, "KafkaTopics are restored")
        for saved in cluster.get(kind)["items"]:
            if not saved["metadata"]["name"].endswith("-members"):
                restore(restored, saved)
    restored.wait_for_advice(CLUSTER, "cannot scale down from 3 to 1")
    assert record_of(restored.get(CLUSTER))["spec"]["brokers"] == 3
    restored.kubectl("delete", CLUSTER)


@pytest.mark.parametrize("convert", [dict, as_in_0_2_1])
def test_edited_export_never_runs_the_original_spec(cluster, name, convert):
    saved, staging = convert(cluster.get(CLUSTER)), cluster.create_namespace(name)
    apps, _ = saved["spec"]["listeners"]
    apps |= {"tls": True, "configuration": {"brokerCertChainAndKey": {"secretName": "missing"}}}
    spec = {**saved["spec"], "brokers": 1, "listeners": [apps]}
    staging.apply("KafkaCluster", "demo", saved["metadata"]["annotations"], **spec)
    assert wait.until(lambda: staging.get("sts/demo"), every=0.5)["spec"]["replicas"] == 1
    assert "demo-outside" not in staging.kubectl("get", "svc")
    staging.kubectl("delete", CLUSTER)


@pytest.mark.parametrize("has_operator", [True, False])
def test_handwritten_record_is_not_an_acceptance(cluster, has_operator):
    before = snapshot(cluster)
    refuse(cluster, resources=ABOVE_LIMIT, **WEAKER)
    if not has_operator:
        cluster.stop("operator")
    forged = forge(cluster, CLUSTER, **cluster.get(CLUSTER)["spec"])
    if not has_operator:
        restart_operator(cluster)
        cluster.wait_for_advice(CLUSTER, "no accepted spec is on record")
    wait.until(lambda: cluster.get(CLUSTER)["metadata"]["annotations"].get(ACCEPTED) != forged, every=0.5)
    assert_clients_work(cluster)
    assert snapshot(cluster) == before


def test_handwritten_record_does_not_configure_a_topic(cluster, name):
    topic = f"kt/{name}"
    cluster.apply("KafkaTopic", name, cluster="demo", partitions=1, replicas=3, config={"retention.ms": 86400000})
    cluster.wait_for_reason(topic, "Ready")
    cluster.change(topic, replicas=5)
    wait.until(lambda: record_of(cluster.get(topic)), every=0.5)
    forge(cluster, topic, replicas=3, config={"retention.ms": "-1"})
    wait.until(lambda: "86400000" in str(record_of(cluster.get(topic))), every=0.5)
    assert config(cluster, f"topic/{name}", "retention.ms") == "86400000"
    cluster.change(topic, replicas=3)


def test_records_of_0_2_1_survive_an_upgrade_and_a_restore(cluster, name):
    topic = f"kt/{name}"
    cluster.apply("KafkaTopic", name, cluster="demo", partitions=1, replicas=3)
    cluster.wait_for_reason(topic, "Ready")
    cluster.change(topic, replicas=5)
    cluster.wait_for_reason(topic, "TooFewBrokers")
    wait.until(lambda: record_of(cluster.get(topic)), every=0.5)
    refuse(cluster, resources=ABOVE_LIMIT, **WEAKER)
    refuse(cluster, CONNECT, resources=ABOVE_LIMIT)
    cluster.stop("operator")
    old = {resource: as_in_0_2_1(cluster.get(resource)) for resource in (CLUSTER, CONNECT, topic)}
    restored = cluster.create_namespace(name)
    for resource, saved in old.items():
        cluster.set_status(resource, conditions=saved["status"]["conditions"])
        cluster.kubectl("annotate", "--overwrite", resource, f"{ACCEPTED}={json.dumps(record_of(saved))}")
        restore(restored, saved)
    restart_operator(cluster)
    for space, resource in itertools.product((cluster, restored), old):
        wait.until(lambda space=space, resource=resource: "checksum" in record_of(space.get(resource)), every=0.5)
        assert record_of(space.get(resource))["spec"] == record_of(old[resource])["spec"]
    cluster.change(topic, replicas=3)
    restored.kubectl("delete", CONNECT, CLUSTER)


@pytest.mark.parametrize("spec, reason", [(MISTYPED, "InvalidSpec"), ({"brokers": 1}, "ScaleDownBlocked")])
def test_operator_upgrade_during_a_refusal(cluster, spec, reason):
    cluster.stop("operator")
    cluster.change(CLUSTER, **spec)
    cluster.kubectl("annotate", CLUSTER, f"{ACCEPTED}-")
    restart_operator(cluster)
    cluster.wait_for_reason(CLUSTER, reason)
    assert_clients_work(cluster)


def test_only_kafka_tools_change_configs_without_the_operator(cluster):
    cluster.stop("operator")
    cluster.change(CLUSTER, **WEAKER, **MISTYPED)
    cluster.milena("configs", "set", "broker/0", "log.retention.bytes=2000000000")
    assert config(cluster, "topic/orders", "retention.bytes") == "2000000000"
    restart_operator(cluster)
    assert_clients_work(cluster)
    assert config(cluster, "topic/orders", "retention.bytes") == "2000000000"


def test_brokers_may_not_change_the_accepted_spec(cluster):
    annotate = ("annotate", CLUSTER, "--dry-run=server", "--overwrite", "--as=system:serviceaccount:kafka:demo-broker")
    cluster.kubectl(*annotate, "milena.dev/accepted-config={}")
    with pytest.raises(AssertionError, match="may not change the accepted spec"):
        cluster.kubectl(*annotate, f"{ACCEPTED}={{}}")


def test_policies_keep_users_from_acting_as_a_broker_or_a_restore(cluster):
    cluster.kubectl("create", "role", "team", "--verb=get,create,patch", "--resource=kafkaclusters,kafkatopics")
    cluster.kubectl("create", "rolebinding", "team", "--role=team", "--user=team")
    annotate = ("annotate", CLUSTER, "--dry-run=server", "--as=team")
    wait.until(lambda: cluster.kubectl(*annotate, "a=b"), every=0.5)
    with pytest.raises(AssertionError, match="only brokers may"):
        cluster.kubectl(*annotate, "milena.dev/accepted-config={}")

    def is_denied(annotations, *flags):
        metadata = {"name": "team.orders", "namespace": cluster.namespace, "annotations": annotations}
        topic = {**cluster.get("kt/orders"), "metadata": metadata}
        try:
            cluster.plane.run("kubectl", "create", "--dry-run=server", *flags, "-f-", text=json.dumps(topic))
        except AssertionError as error:
            assert "only an administrator" in str(error)
            return True
        return False

    cluster.plane.apply((REPOSITORY / "examples/policy/topics.yaml").read_text())
    try:
        wait.until(lambda: is_denied({ACCEPTED: "{}"}, "--as=team"), every=0.5)
        assert not is_denied({}, "--as=team") and not is_denied({ACCEPTED: "{}"})
    finally:
        cluster.kubectl("delete", "ValidatingAdmissionPolicyBinding", "topic-rules")
        wait.until(lambda: not is_denied({ACCEPTED: "{}"}, "--as=team"), every=0.5)


def test_pause_stops_changes_but_keeps_clients_connected(cluster):
    before, spec = snapshot(cluster), cluster.get(CLUSTER)["spec"]
    cluster.kubectl("annotate", CLUSTER, "milena.dev/paused=true")
    cluster.change(CLUSTER, listeners=spec["listeners"][:1], **WEAKER)
    cluster.wait_for_advice(CLUSTER, "stays in effect while reconciliation is paused")
    restart_operator(cluster)
    cluster.kubectl("delete", "secret/demo-listeners", "pdb/demo")
    wait.until(lambda: cluster.get("secret/demo-listeners", "pdb/demo"), every=0.5)
    assert_clients_work(cluster)
    assert snapshot(cluster) == before
    cluster.change(CLUSTER, listeners=spec["listeners"], config={"log.retention.ms": None})
    cluster.kubectl("annotate", CLUSTER, "milena.dev/paused-")
    wait.until(lambda: config(cluster, "topic/orders", "min.insync.replicas") == "1", every=0.5)


def test_revert_of_a_lockout_says_to_end_the_pause(cluster):
    def has_access():
        return "orders" in cluster.milena("topics", check=None).stdout

    cluster.kubectl("annotate", CLUSTER, "milena.dev/paused=true")
    try:
        cluster.change(CLUSTER, authorization={"superUsers": ["alice"]})
        wait.until(lambda: "alice" in str(record_of(cluster.get(CLUSTER))) and not has_access(), every=0.5)
        cluster.change(CLUSTER, authorization=None)
        cluster.wait_for_advice(CLUSTER, "end the pause: remove the annotation milena.dev/paused")
        assert not has_access()
    finally:
        cluster.kubectl("annotate", CLUSTER, "milena.dev/paused-")
    wait.until(has_access, "the old access", every=0.5)


@pytest.mark.parametrize("is_paused", [False, True], ids=["refused", "paused"])
@pytest.mark.parametrize("user, listener", list(itertools.product(["keep", "remove", "replace"], repeat=2))[1:])
def test_access_is_entirely_old_or_new(cluster, user, listener, is_paused):
    apps, outside = cluster.get(CLUSTER)["spec"]["listeners"]
    secured = {"name": "secured", "port": wait.free_ports(), "tls": True, "authentication": {"type": "tls"}}
    users = {"keep": ["ANONYMOUS"], "remove": [], "replace": ["alice"]}
    listeners = {"keep": [apps, outside], "remove": [apps], "replace": [apps, secured]}

    def access():
        ports = (wait.answers(f"{operated.HOSTS[0]}:{it['port']}") for it in (outside, secured))
        return ("orders" in cluster.milena("topics", check=None).stdout, *map(bool, ports))

    cluster.change(CLUSTER, authorization={"superUsers": users["keep"]})
    wait_for_recovery(cluster, CLUSTER)
    old, new = (True, True, False), (user == "keep", listener == "keep", False)
    wait.until(lambda: access() == old, "the old access", every=0.5)
    waits = "replace" in (user, listener) or (is_paused and listener == "remove")
    cluster.kubectl("annotate", CLUSTER, f"milena.dev/paused={str(is_paused).lower()}")
    try:
        change = {"authorization": {"superUsers": users[user]}, "listeners": listeners[listener]}
        cluster.change(CLUSTER, resources=ABOVE_LIMIT, **change)
        message = cluster.wait_for_advice(CLUSTER, "stays in effect.*")[0]
        wait.until(lambda: access() == (old if waits else new), "the access of one spec", every=0.5)
        assert ("revocation has to wait" in message) == waits
        assert cluster.get("svc/demo-outside")
        if not waits:
            cluster.change(CLUSTER, authorization={"superUsers": ["bob"]}, listeners=[secured])
            cluster.wait_for_advice(CLUSTER, "revocation has to wait")
            assert access() == new, "a later grant must not undo the revocation"
    finally:
        cluster.kubectl("annotate", CLUSTER, "milena.dev/paused-")


@pytest.mark.parametrize("has_operator", [True, False])
@pytest.mark.parametrize(
    "replicas, invalid",
    [(5, {}), (3, {"min.compaction.lag.ms": 9, "max.compaction.lag.ms": 1})],
    ids=["replicas", "config"],
)
def test_refused_topic_keeps_its_config(cluster, name, replicas, invalid, has_operator):
    def apply(replicas, config):
        cluster.apply("KafkaTopic", name, cluster="demo", partitions=1, replicas=replicas, config=config)

    def is_recorded():
        return ACCEPTED in cluster.get("kt", name)["metadata"]["annotations"]

    apply(3, {"retention.ms": -1})
    cluster.wait_for_reason(f"kt/{name}", "Ready")
    cluster.milena("produce", name, stdin="kept\n")
    if not has_operator:
        cluster.stop("operator")
    apply(replicas, {"retention.ms": 1, **invalid})
    if has_operator:
        wait.until(is_recorded, "the annotation", every=0.5)
    restart_operator(cluster)
    cluster.run_broker(0)
    cluster.wait_for_health("Healthy")
    assert config(cluster, f"topic/{name}", "retention.ms") == "-1"
    apply(3, {"retention.ms": 86400000})
    wait.until(lambda: config(cluster, f"topic/{name}", "retention.ms") == "86400000", every=0.5)
    wait.until(lambda: not is_recorded(), "the removal of the annotation", every=0.5)
    cluster.wait_for_health("Healthy")


def test_rolling_restart_needs_no_budget(running, name):
    running.apply("KafkaCluster", name, brokers=1, storage={"size": "1Gi"})
    running.report_pods(name, 1, ready=0)
    running.create_pod(name, 0)
    with denied(running, "poddisruptionbudgets", unless="object.spec.?maxUnavailable.orValue(0) != 0"):
        running.set_status(f"sts/{name}", updatedReplicas=0, updateRevision="new")
        running.wait_for_event(name, "BrokerRestarts", "Normal")
    running.kubectl("delete", "kc", name)

"""The topics of other namespaces, and unknown config keys in an installation without admission policies."""

import pytest

from harness import operated, wait

pytestmark = [*operated.MARKS, pytest.mark.xdist_group("team-topics")]

DEMO = f"{operated.NAMESPACE}/demo"
TOPIC_ID, DELEGATE_OF = "milena.dev/topic-id", "milena.dev/delegate-of"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with operated.running(tmp_path_factory.mktemp("teams")) as cluster:
        cluster.change("kc/demo", namespaces={"selector": {}})
        yield cluster


@pytest.fixture(scope="module")
def team(cluster):
    return cluster.create_namespace("shop")


def declare(team, name, topic, reason="Ready", annotations=None):
    team.apply("KafkaTopic", name, annotations, cluster=DEMO, topicName=topic)
    team.wait_for_reason(f"kt/{name}", reason)


def transfer(cluster, team, name, topic):
    cluster.apply("KafkaTopic", name, {DELEGATE_OF: f"shop/{name}"}, cluster="demo", topicName=topic)
    declare(team, name, topic)


def records(cluster, topic):
    return cluster.milena("consume", topic, "--from", "beginning").stdout


@pytest.mark.parametrize("history, method", [("renamed", "id"), ("transferred", "id"), ("renamed", "command")])
def test_restored_topic_has_its_records(cluster, team, history, method):
    name = f"{history}-{method}"
    if history == "renamed":
        declare(team, f"old-{name}", name)
        declare(team, name, name, "NameTaken")
        team.kubectl("delete", f"kt/old-{name}")
        team.wait_for_reason(f"kt/{name}", "Ready")
    else:
        transfer(cluster, team, name, name)
    cluster.milena("produce", name, stdin="precious\n")
    topic_id = team.get(f"kt/{name}")["metadata"]["annotations"][TOPIC_ID]
    team.kubectl("delete", f"kt/{name}")
    wait.until(lambda: name in cluster.milena("topics", "deleted").stdout, "the soft deletion", every=0.5)
    cluster.run_operator()
    if method == "command":
        cluster.milena("topics", "restore", name)
    declare(team, name, name, annotations={TOPIC_ID: topic_id} if method == "id" else None)
    assert "precious" in records(cluster, name)


def test_connect_reserves_its_topics_until_it_is_deleted(cluster, team):
    cluster.apply("KafkaConnect", "work", cluster="demo", image="connect")
    wait.until(lambda: cluster.get("sts/work-connect"), "the workers", every=0.5)
    declare(team, "offsets", "work-connect-offsets", "NameReserved")
    cluster.kubectl("delete", "kafkaconnect/work")
    team.wait_for_reason("kt/offsets", "Ready")


def test_team_controls_the_schemas_only_while_the_cluster_has_no_registry(cluster, team):
    def delegates():
        return [it["metadata"]["uid"] for it in cluster.get("kt")["items"] if it["spec"].get("topicName") == "_schemas"]

    declare(team, "colliding", ".schemas", "NameReserved")
    declare(team, "schemas", "_schemas")
    cluster.milena("produce", "_schemas", stdin="precious\n")
    topic_id = team.get("kt/schemas")["metadata"]["annotations"][TOPIC_ID]
    team.kubectl("delete", "kt/schemas")
    wait.until(lambda: "_schemas" in cluster.milena("topics", "deleted").stdout, "the soft deletion", every=0.5)
    declare(team, "schemas", "_schemas", annotations={TOPIC_ID: topic_id})
    assert "precious" in records(cluster, "_schemas")
    (before,) = delegates()
    cluster.change("kc/demo", schemaRegistry={"port": wait.free_ports()})
    team.wait_for_reason("kt/schemas", "NameReserved")
    team.kubectl("delete", "kt/schemas")
    # The operator handles a namespace's changes in order.
    declare(team, "later", "later")
    assert delegates() == [before]


@pytest.mark.parametrize("value", [1, {"ms": 1}])
def test_operator_names_unknown_keys_and_keeps_serving(cluster, team, value):
    declare(team, "own", "own")
    config = {"retention": value, "min.insync.replicas": 9}
    edits = [
        (cluster, "kc/demo", "configByBroker", {"0": {"retention": value}}),
        (cluster, "kc/demo", "configByGroup", {"a": {"retention": value}}),
        (cluster, "kc/demo", "config", config),
        (cluster, "kt/orders", "config", config),
        (team, "kt/own", "config", config),
    ]
    for space, resource, field, wrong in edits:
        space.change(resource, **{field: wrong})
        space.wait_for_advice(resource, "config name: retention")
        for topic in ("orders", "own"):
            assert '"9"' not in cluster.milena("configs", f"topic/{topic}", "min.insync.replicas", "-o", "json").stdout
            cluster.milena("produce", topic, stdin="record\n")
        space.change(resource, **{field: None})
        space.wait_for_advice(resource, "config name: retention", present=False)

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


def test_team_cannot_take_or_delete_the_schemas(cluster, team):
    declare(team, "schemas", "_schemas", "NameReserved")
    transfer(cluster, team, "schemas", "_schemas")
    before = cluster.get("kt/schemas")["metadata"]["uid"]
    cluster.change("kc/demo", schemaRegistry={"port": wait.free_ports()})
    team.wait_for_reason("kt/schemas", "NameReserved")
    team.kubectl("delete", "kt/schemas")
    # The operator handles a namespace's changes in order.
    declare(team, "later", "later")
    assert cluster.get("kt/schemas")["metadata"]["uid"] == before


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

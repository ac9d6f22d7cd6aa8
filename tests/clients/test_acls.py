"""ACLs, SCRAM credentials and quotas, managed with kafka-acls.sh and kafka-configs.sh."""

import pytest

from harness import tools

# There is no authentication, so every client is ANONYMOUS.
CLUSTER = """
apiVersion: milena.dev/v1alpha1
kind: KafkaCluster
metadata: {name: demo}
spec:
  storage: {size: 1Gi}
  authorization: {superUsers: [ANONYMOUS]}
"""


@pytest.fixture
def tool(start_broker, tmp_path):
    """A function that runs a tool against a broker with authorization, and asserts that it succeeds."""
    file = tmp_path / "cluster.yaml"
    file.write_text(CLUSTER)
    broker = start_broker(arguments=["--apply", str(file)])

    def run(verb: str, *arguments: object) -> str:
        return tools.must(verb, "--bootstrap-server", broker.bootstrap, *arguments)

    run.broker = broker
    return run


@pytest.mark.own_broker
def test_acls(tool):
    alice = ["--allow-principal", "User:alice"]
    orders = ["--topic", "orders-", "--resource-pattern-type", "prefixed"]
    added = tool("acls", "--add", *alice, "--operation", "Read", "--operation", "Describe", *orders)
    assert "(principal=User:alice, host=*, operation=READ, permissionType=ALLOW)" in added
    lines = {line.strip() for line in tool("acls", "--list", "--principal", "User:alice").splitlines()}
    assert lines == {
        "ACLs for principal `User:alice`",
        "Current ACLs for resource `ResourcePattern(resourceType=TOPIC, name=orders-, patternType=PREFIXED)`:",
        "(principal=User:alice, host=*, operation=DESCRIBE, permissionType=ALLOW)",
        "(principal=User:alice, host=*, operation=READ, permissionType=ALLOW)",
        "",
    }
    # ACLs with literal, prefixed and wildcard patterns.
    tool(
        "acls",
        "--add",
        "--deny-principal",
        "User:*",
        "--deny-host",
        "203.0.113.7",
        "--operation",
        "Write",
        "--topic",
        "*",
    )
    matching = tool("acls", "--list", "--topic", "orders-1", "--resource-pattern-type", "match")
    assert "name=orders-," in matching and "host=203.0.113.7, operation=WRITE, permissionType=DENY" in matching
    assert "orders" not in tool("acls", "--list", "--topic", "bills", "--resource-pattern-type", "match")
    # The ACLs survive a restart, and can be removed with the same arguments.
    tool.broker.restart()
    assert "User:alice" in tool("acls", "--list")
    tool("acls", "--remove", "--force", *alice, "--operation", "Read", "--operation", "Describe", *orders)
    assert "User:alice" not in tool("acls", "--list")


@pytest.mark.own_broker
def test_there_are_no_delegation_tokens(tool):
    """ACLs for delegation tokens are rejected with an explanation, and listing them returns nothing."""
    token = ["--delegation-token", "one"]
    refused = tools.run(
        *["acls", "--bootstrap-server", tool.broker.bootstrap, "--add", "--allow-principal", "User:alice"],
        *["--operation", "Describe", *token],
    )
    assert refused.returncode and "ACLs for delegation tokens are not supported" in refused.stdout + refused.stderr
    assert tool("acls", "--list", *token).strip() == tool("acls", "--list", "--user-principal", "User:a").strip() == ""


@pytest.mark.own_broker
def test_passwords_and_quotas(tool):
    def alter(entity: list[str], change: str, value: str) -> None:
        assert "Completed updating" in tool("configs", "--alter", *entity, change, value)

    def describe(*entity: str) -> list[str]:
        return tool("configs", "--describe", *entity).splitlines()

    users, clients = ["--entity-type", "users"], ["--entity-type", "clients"]
    alice = [*users, "--entity-name", "alice"]
    of_clients = [*alice, *clients, "--entity-default"]
    alter(alice, "--add-config", "SCRAM-SHA-512=[iterations=8192,password=secret]")
    alter(alice, "--add-config", "producer_byte_rate=1024,consumer_byte_rate=2048")
    alter([*users, "--entity-default"], "--add-config", "request_percentage=50")
    alter([*clients, "--entity-name", "app"], "--add-config", "producer_byte_rate=99")
    alter(of_clients, "--add-config", "producer_byte_rate=7")
    # The same lines as from Apache Kafka, in any order.
    assert sorted(describe(*users)) == [
        "Quota configs for the default user-principal are request_percentage=50.0",
        "Quota configs for user-principal 'alice' are consumer_byte_rate=2048.0, producer_byte_rate=1024.0",
        "SCRAM credential configs for user-principal 'alice' are SCRAM-SHA-512=iterations=8192",
    ]
    assert describe(*clients) == ["Quota configs for client-id 'app' are producer_byte_rate=99.0"]
    assert describe(*of_clients) == [
        "Quota configs for user-principal 'alice', the default client-id are producer_byte_rate=7.0"
    ]
    alter(alice, "--delete-config", "SCRAM-SHA-512")
    alter(alice, "--delete-config", "producer_byte_rate,consumer_byte_rate")
    assert describe(*alice) == []

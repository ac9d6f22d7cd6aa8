"""ACLs for the groups in an OAuth token."""

import contextlib

import pytest
from harness.cli import milena
from harness.secured import GROUP, Secured

from harness import tools

pytestmark = [pytest.mark.own_broker, pytest.mark.xdist_group("group_acls")]


class WithGroups(Secured):
    def listener(self, way):
        listener = super().listener(way)
        if way == "oauth":
            listener["authentication"]["groupsClaim"] = "resource_access.kafka.example.com.roles"
        return listener

    def objects(self, open_port):
        for one in super().objects(open_port):
            if one["kind"] == "KafkaCluster":
                one["spec"]["authorization"] = {"superUsers": ["ANONYMOUS", "Group:admins"]}
            yield one
        acls = [{"resource": {"type": "topic", "name": "invoices"}, "operations": ["Read"]}]
        spec = {"cluster": "test", "userName": "Group:/Billing Team", "authorization": {"acls": acls}}
        yield {"apiVersion": GROUP, "kind": "KafkaUser", "metadata": {"name": "billing"}, "spec": spec}

    def topics(self, roles, user="bob", check=True, **claims):
        token = self.tokens.token(user, resource_access={"kafka.example.com": {"roles": roles}}, **claims)
        options = ["security.protocol=SASL_SSL", "sasl.mechanism=OAUTHBEARER", f"sasl.oauthbearer.token={token}"]
        options = [f"-X{option}" for option in [*options, f"ssl.ca.location={self.ca[0]}"]]
        done = milena("-b", self.address("oauth"), *options, "topics", "-o", "name", check=check)
        return done.stdout.split() if check else done.stderr


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with contextlib.closing(WithGroups(tmp_path_factory.mktemp("groups"))) as cluster:
        for topic in ("invoices", "salaries"):
            milena("-b", cluster.broker.bootstrap, "topics", "create", topic)
        yield cluster


def test_groups_grant_access(cluster):
    assert cluster.topics(["other", "/Billing Team"]) == ["invoices"]
    assert cluster.topics("other, /Billing Team") == ["invoices"]
    assert cluster.topics(["admins"]) == ["invoices", "salaries"]
    assert cluster.topics(None) == []


def test_users_and_groups_are_not_confused(cluster):
    for user in ("Group:admins", "admins", "Group:/Billing Team"):
        assert cluster.topics(["ANONYMOUS"], user) == []
    assert "authentication failed" in cluster.topics([{"name": "admins"}], check=False)


def test_token_with_group_overage_is_rejected(cluster):
    assert "authentication failed" in cluster.topics(None, check=False, hasgroups=True)


def test_kafka_tools_manage_group_acls(cluster):
    acls = ["acls", "--bootstrap-server", cluster.broker.bootstrap]
    rule = ["--deny-principal", "Group:interns", "--operation", "All", "--topic", "invoices"]
    tools.must(*acls, "--add", *rule)
    assert cluster.topics(["/Billing Team", "interns"]) == []
    assert "principal=Group:interns" in str(tools.must(*acls, "--list", "--principal", "Group:interns"))
    tools.must(*acls, "--remove", "--force", *rule)
    assert cluster.topics(["/Billing Team", "interns"]) == ["invoices"]


@pytest.mark.parametrize("config", ["SCRAM-SHA-512=[password=only-for-tests]", "producer_byte_rate=1000"])
def test_group_gets_no_password_or_quota(cluster, config):
    alter = ["configs", "--bootstrap-server", cluster.broker.bootstrap, "--alter", "--user", "Group:interns"]
    with pytest.raises(AssertionError, match="A group can only have ACLs"):
        tools.must(*alter, "--add-config", config)

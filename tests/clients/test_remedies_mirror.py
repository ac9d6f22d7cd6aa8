"""Follows the advice in the conditions of KafkaMirrors. The source is a standalone broker."""

import shutil

import pytest

from harness import operated, wait
from harness.cli import milena

pytestmark = [*operated.MARKS, pytest.mark.xdist_group("mirror-remedies")]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with operated.running(tmp_path_factory.mktemp("remedies")) as cluster:
        yield cluster


class Mirror:
    """A KafkaMirror, and a topic with the same name that has the record `first` at the source."""

    def __init__(self, cluster, source, name):
        self.cluster, self.source, self.name, self.resource = cluster, source, name, f"kafkamirror/{name}"
        self.create_at_source("first")

    def at_source(self, *words, **options):
        return milena("-b", self.source.bootstrap, *words, **options)

    def create_at_source(self, record):
        self.at_source("topics", "create", self.name, "--partitions", 1)
        self.at_source("produce", self.name, stdin=f"{record}\n")

    def apply(self, annotations=None, source=None, **spec):
        source = {"bootstrapServers": self.source.bootstrap, **(source or {})}
        spec = {"cluster": "demo", "source": source, "topics": [f"{self.name}*"], **spec}
        self.cluster.apply("KafkaMirror", self.name, annotations, **spec)

    def start(self, **spec):
        self.apply(**spec)
        self.wait_for("Following", "first")

    def advice(self, pattern):
        return self.cluster.wait_for_advice(self.resource, pattern)

    def wait_for(self, reason, record):
        """Waits until the local topic has this record, and the mirror has this reason."""
        command = ("consume", self.name, "--from", "beginning")
        wait.until(lambda: record in self.cluster.milena(*command).stdout, f"the record {record}", every=0.5)
        self.cluster.wait_for_reason(self.resource, reason)

    def cut_over(self):
        self.cluster.change(self.resource, serving="Here")
        self.wait_for("Here", "first")

    def delete_topic(self):
        topics = self.cluster.get("kt")["items"]
        names = {one["spec"].get("topicName", one["metadata"]["name"]): one["metadata"]["name"] for one in topics}
        self.cluster.kubectl("delete", "kt", names[self.name], "--wait=false")

    def replace_source(self):
        self.source.stop()
        shutil.rmtree(self.source.data_dir)
        self.source.start()
        self.create_at_source("other")

    def lose_records(self):
        backup = self.source.root / "backup"
        self.source.stop()
        shutil.copytree(self.source.data_dir, backup)
        self.source.start()
        self.at_source("produce", self.name, stdin="lost\n")
        self.wait_for("Following", "lost")
        self.source.stop()
        self.source.data_dir = backup
        self.source.start()
        self.advice("the source lost records")
        self.at_source("produce", self.name, stdin="other\n")


@pytest.fixture
def mirror(cluster, own_broker, name):
    yield Mirror(cluster, own_broker, name)
    cluster.kubectl("delete", "kafkamirror", "--all")


def test_correct_source(cluster, mirror):
    mirror.apply(source={"secrets": ["kafka/source"]})
    mirror.advice("use the name of a Secret in this namespace, without a prefix")
    mirror.apply(source={"secrets": ["source"], "bootstrapServers": f"{operated.HOSTS[0]}:{cluster.port}"})
    secret = mirror.advice(r"the Secret (\S+) does not exist; create it")[1]
    cluster.kubectl("create", "secret", "generic", secret, "--from-literal=client.properties=client.id=mirror")
    mirror.advice("point spec.source.bootstrapServers at a different cluster")
    mirror.start()


def test_make_two_mirrors_disjoint(cluster, mirror, name):
    mirror.start(groups=["a"], transactionalIds=["a"])
    cluster.apply("KafkaMirror", "second", cluster="demo", source={"bootstrapServers": mirror.source.bootstrap})
    second = "kafkamirror/second"
    cluster.wait_for_advice(second, "change spec.topics .* A leading ! excludes names")
    cluster.change(second, topics=["*", f"!{name}*"])
    fields = cluster.wait_for_advice(second, r"make spec\.(\w+) and spec\.(\w+) of the two mirrors disjoint").groups()
    cluster.change(second, **dict.fromkeys(fields, ["*", "!a"]))
    cluster.wait_for_reason(second, "GroupsClaimedTwice", present=False)
    cluster.wait_for_reason(second, "Following")


def test_exclude_or_delete_local_topic(cluster, mirror, name):
    cluster.milena("topics", "create", name, "--partitions", 1)
    cluster.milena("produce", name, stdin="local\n")
    mirror.apply()
    mirror.apply(topics=[f"{name}*", mirror.advice(r'add "(\S+)" to spec.topics')[1]])
    mirror.wait_for("Following", "local")
    mirror.apply()
    mirror.advice("Delete it here to mirror it")
    cluster.milena("topics", "delete", name, "--yes")
    mirror.wait_for("Following", "first")


@pytest.mark.parametrize("fault", [Mirror.replace_source, Mirror.lose_records])
def test_cut_over_from_diverged_source(cluster, mirror, name, fault):
    mirror.start()
    fault(mirror)
    cluster.run_cli_advice(mirror.advice(f"`milena mirror cutover {name} .+?`")[0], "--yes")
    mirror.wait_for("Here", "first")
    cluster.milena("produce", name, stdin="local\n")


@pytest.mark.parametrize("fault", [Mirror.replace_source, Mirror.lose_records])
def test_mirror_diverged_source_again(mirror, fault):
    mirror.start()
    fault(mirror)
    mirror.advice("delete (its|their) KafkaTopic")
    mirror.delete_topic()
    mirror.wait_for("Following", "other")


def test_list_earlier_copy_of_recreated_topic(cluster, mirror, name):
    mirror.start()
    mirror.at_source("topics", "delete", name, "--yes")
    mirror.create_at_source("other")
    message = mirror.advice("`.+` lists the earlier copies")[0]
    wait.until(lambda: name in cluster.run_cli_advice(message).stdout, "the earlier copy", every=0.5)


def test_recreate_deleted_mirror(cluster, mirror, name):
    mirror.start()
    cluster.kubectl("delete", mirror.resource)
    cluster.wait_for_advice(f"kt/{name}", "Create it again to resume mirroring")
    mirror.start()
    cluster.kubectl("delete", mirror.resource)
    mirror.source.stop()
    found = cluster.wait_for_advice(f"kt/{name}", r'set serving: (\w+), and add the annotation (\S+): "(\w+)"')
    mirror.apply({found[2]: found[3]}, serving=found[1])
    mirror.wait_for("Here", "first")
    cluster.milena("produce", name, stdin="local\n")


def test_keep_source_in_step_to_fail_back(cluster, mirror, name):
    mirror.start()
    mirror.cut_over()
    cluster.milena("produce", name, stdin="local\n")
    cluster.change(mirror.resource, serving="Source")
    cluster.change(mirror.resource, **{mirror.advice(r"Set spec\.(\w+): true")[1]: True})
    mirror.wait_for("Following", "local")
    assert "local" in mirror.at_source("consume", name, "--from", "beginning").stdout


def test_delete_topics_to_fail_back(cluster, mirror):
    mirror.start()
    mirror.cut_over()
    cluster.change(mirror.resource, serving="Source")
    mirror.advice("delete the topics here to mirror them again")
    mirror.delete_topic()
    cluster.wait_for_reason(mirror.resource, "Following")
    mirror.wait_for("Following", "first")


def test_fail_back_with_recreated_mirror(cluster, mirror):
    mirror.start(keepSourceInStep=True)
    mirror.cut_over()
    cluster.kubectl("delete", mirror.resource)
    mirror.apply(keepSourceInStep=True)
    mirror.advice("Set spec.serving: Here. To fail back, set it to Source after that")
    mirror.cut_over()
    cluster.change(mirror.resource, serving="Source")
    mirror.wait_for("Following", "first")


def test_delete_source_topic_to_write_it_again(cluster, mirror, name):
    mirror.start()
    mirror.cut_over()
    mirror.at_source("produce", name, stdin="stray\n")
    cluster.milena("produce", name, stdin="local\n")
    cluster.change(mirror.resource, serving="Source", keepSourceInStep=True)
    mirror.advice("Delete the topic at the source to have it written again")
    mirror.at_source("topics", "delete", name, "--yes")
    mirror.wait_for("Following", "local")
    assert "local" in mirror.at_source("consume", name, "--from", "beginning").stdout

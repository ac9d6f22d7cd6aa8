"""Validation: invalid specs are rejected at apply time. Changes that cannot be applied are accepted and reported."""
import re
import time

import pytest
from harness import operators
from harness.client import ask, make_known, write_and_read
from harness.kube import Namespace, Refused, cluster, topic
from harness.wait import until

BAD_TOPICS = [
    ("an invalid name", topic("bad", topicName="sp ace"), "topicName"),
    ("a dot", topic("bad", topicName=".."), "topicName"),
    ("too long a name", topic("bad", topicName="x" * 250), "249"),
    ("no partitions", topic("bad", partitions=0), "partitions"),
    ("replicas", topic("bad", replicas=65), "64"),
    ("an unknown setting", topic("bad", config={"retention": 1}), "retention"),
    ("a malformed setting", topic("bad", config={"retention.ms": "soon"}), "retention.ms"),
    ("a value out of bounds", topic("bad", config={"cleanup.policy": "keep"}), "cleanup.policy"),
    ("an unknown field", topic("bad", partitons=3), "partitons"),
]


@pytest.mark.parametrize("what, wrong, error_text", BAD_TOPICS, ids=[one[0] for one in BAD_TOPICS])
def test_invalid_topic_is_rejected(what, wrong, error_text):
    with pytest.raises(Refused) as refused:
        Namespace().apply(wrong)
    assert error_text in str(refused.value)


CHANGES = [
    ("fewer partitions", {"partitions": 1}, "PartitionsStay"),
    ("another cluster", {"cluster": "other"}, "ClusterStays"),
    ("another topic", {"topicName": "other"}, "NameStays"),
]


def differs(space, kind, name):
    """Returns the reason of the SpecApplied condition, or None if the spec is fully applied."""
    conditions = space.get(kind, name).get("status", {}).get("conditions", [])
    return next((one["reason"] for one in conditions if one["type"] == "SpecApplied"), None)


def test_unsupported_topic_changes_are_reported(demo):
    demo.apply(topic("good", partitions=3))
    demo.wait_ready("kafkatopic", "good")
    ask("produce", "good", "precious")
    for number, (what, change, reason) in enumerate(CHANGES):
        demo.patch("kafkatopic", "good", {"spec": change})
        until(f"{what}: SpecApplied reports it", lambda reason=reason: differs(demo, "kafkatopic", "good") == reason)
        assert demo.ready("kafkatopic", "good")["status"] == "True", what
        assert ask("consume", "good", 1, f"good-{number}") == ["precious"], what
        demo.patch("kafkatopic", "good", {"spec": {"partitions": 3, "cluster": "demo", "topicName": None}})
        until(f"{what}: SpecApplied is cleared", lambda: differs(demo, "kafkatopic", "good") is None)
    demo.delete("kafkatopic", "good")


def test_cluster_validation(space):
    for wrong, error_text in (
        (cluster("bad", 1001), "brokers"),
        (cluster("bad", 1, config={"num.partitions": "many"}), "num.partitions"),
        (cluster("bad", 1, config={"no.such.setting": 1}), "no.such.setting"),
    ):
        with pytest.raises(Refused) as refused:
            space.apply(wrong)
        assert error_text in str(refused.value)
    space.apply(cluster("good", 0, "2Gi"))
    space.wait_ready("kafkacluster", "good")
    space.patch("kafkacluster", "good", {"spec": {"storage": {"size": "1Gi"}}})
    until("SpecApplied has reason VolumesStay", lambda: differs(space, "kafkacluster", "good") == "VolumesStay")
    assert space.ready("kafkacluster", "good")["status"] == "True"


def test_a_forced_apply_deletes_nothing(demo):
    demo.apply(topic("forced", partitions=3))
    demo.wait_ready("kafkatopic", "forced")
    ask("produce", "forced", "precious")
    demo.apply(topic("forced", partitions=2), options=["--force"])
    until("SpecApplied has reason PartitionsStay", lambda: differs(demo, "kafkatopic", "forced") == "PartitionsStay")
    assert ask("consume", "forced", 1, "forced") == ["precious"]
    demo.delete("kafkatopic", "forced")


@pytest.mark.parametrize("kind, name, annotation, value", [
    ("kafkatopic", "once", "milena.dev/elect-leaders", "unclean:0"),
    ("kafkacluster", "demo", "milena.dev/restored", "once"),
])
def test_reapplied_request_runs_once(demo, kind, name, annotation, value):
    def asked():
        return demo.get(kind, name)["metadata"].get("annotations", {}).get(annotation)

    def acceptance():
        return re.search(r"milena.dev/accept-restore=\d+", str(demo.get(kind, name)["status"]["conditions"]))

    def carry_out(request):
        demo.run("annotate", "--overwrite", kind, name, f"{annotation}={request}")
        until("the annotation is removed", lambda: asked() is None)
        assert request in demo.get(kind, name)["status"]["carriedOut"][annotation]

    make_known(demo, topic("once"))
    value = f"{value}#{time.time_ns()}"
    carry_out(value)
    demo.run("annotate", kind, name, f"{annotation}={value}")
    operators.await_decisions(demo, "demo")
    write_and_read("once", ["served"])
    assert asked() == value, "a repeated request must not run again, so its annotation stays"
    carry_out(f"{value}-again")
    if annotation == "milena.dev/restored":
        until("the restore awaits acceptance", acceptance)
        demo.run("annotate", "--overwrite", kind, name, acceptance()[0])
        until("the restore is accepted", lambda: not acceptance())
    demo.delete("kafkatopic", "once")
    demo.wait_ready("kafkacluster", "demo")

"""Runs the text of the runbook "Kubernetes is gone", and follows the conditions' advice after each possible mistake."""
import json
import os
import re
import subprocess

import pytest
from harness import bucket, people
from harness.clusters import await_reason, change
from harness.kube import GROUP, kubectl, namespace, topic
from harness.secrets import entries
from harness.wait import PATIENCE, Refused, until

pytestmark = pytest.mark.long
LISTENERS = [
    {"name": "scram", "port": 9093, "tls": True, "authentication": {"type": "scram-sha-512"}},
    {"name": "mtls", "port": 9094, "tls": True, "authentication": {"type": "tls"}},
]


def resource(kind, name, **spec):
    return {"apiVersion": GROUP, "kind": kind, "metadata": {"name": name}, "spec": {"cluster": "demo", **spec}}


def schema(name, field):
    text = json.dumps({"type": "record", "name": "Value", "fields": [{"name": field, "type": "int"}]})
    return resource("KafkaSchema", name, topic=name, schema=text)


def follow(page, heading, space, folder):
    """Runs a section's shell blocks in `folder`, and merges its YAML blocks into the KafkaCluster's manifest."""
    section = (people.REPOSITORY / "docs/guides" / page).read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    kubeconfig, manifest = folder / "kubeconfig", folder / "manifests/cluster.json"
    kubeconfig.write_text(kubectl("config", "view", "--raw", "--flatten"))
    kubectl("--kubeconfig", kubeconfig, "config", "set-context", "--current", "--namespace", space.name)
    env = {**os.environ, "KUBECONFIG": str(kubeconfig), "PATH": f"{people.MILENA.parent}:{os.environ['PATH']}"}
    for language, text in re.findall(r"```(sh|yaml)\n(.*?)```", section.replace("s3://records/", bucket.url("")), re.DOTALL):
        if language == "yaml":
            manifest.write_text(kubectl("patch", "--local", "-f", manifest, "--type=merge", "-p", text, "-o", "json"))
        else:
            subprocess.run(["sh", "-ec", text], cwd=folder, env=env, timeout=PATIENCE, check=True)


def milena(space, properties, *arguments):
    """Runs the CLI until it succeeds, because brokers learn of users and schemas with a delay."""
    def attempt():
        done = people.milena("-n", space.name, *(f"-X{one}" for one in properties), *arguments, check=False)
        if done.returncode != 0:
            raise Refused(done.stderr)
        return done

    return until(f"milena {arguments} succeeds", attempt).stdout


def wait_for_restore_point(prefix):
    """Waits for a restore point that began after this call."""
    before = set(prefix.glob("catalog/*.json"))
    until("a new restore point", lambda: len(set(prefix.glob("catalog/*.json")) - before) >= 2)


def test_runbook_restores_records_users_acls_and_schemas(space, tmp_path):
    with bucket.folder(space) as path:
        demo = bucket.with_bucket(
            path, "demo", 3, config=bucket.TIERED, listeners=LISTENERS, authorization={"superUsers": ["admin"]}, schemaRegistry={}
        )
        demo["spec"]["objectStorage"]["url"] = bucket.url("production")
        acls = [{"resource": {"type": "topic", "name": "orders"}, "operations": ["Read"]}]
        others = [
            topic("orders", replicas=3),
            schema("orders", "cents"),
            resource("KafkaUser", "admin", authentication={"type": "scram-sha-512"}),
            resource("KafkaUser", "billing", authentication={"type": "tls"}, authorization={"acls": acls}),
        ]
        (tmp_path / "manifests").mkdir()
        (tmp_path / "manifests/cluster.json").write_text(json.dumps(demo))
        (tmp_path / "manifests/others.yaml").write_text("---\n" + "\n---\n".join(map(json.dumps, others)))
        (tmp_path / "order").write_text('{"cents":5}')
        with namespace("lost") as lost:
            kubectl("label", "--overwrite", "namespace", lost.name, "pod-security.kubernetes.io/enforce=privileged")
            lost.apply(demo, *others)
            for one in (demo, *others):
                lost.wait_ready(one["kind"].lower(), one["metadata"]["name"])
            issued = entries(lost, "secret", "billing")
            ca = f"ssl.truststore.certificates={issued['ca.crt']}"
            admin = [ca, "sasl.username=admin", f"sasl.password={entries(lost, 'secret', 'admin')['password']}"]
            billing = [ca, f"ssl.keystore.certificate.chain={issued['user.crt']}", f"ssl.keystore.key={issued['user.key']}"]
            milena(lost, admin, "produce", "orders", tmp_path / "order")
            milena(lost, admin, "topics", "create", "payments")
            milena(lost, admin, "acls", "allow", "User:auditor", "read", "topic/payments")
            all_acls = milena(lost, admin, "acls")
            follow("backup.md", "Back up the Secrets", lost, tmp_path)
            wait_for_restore_point(path / "production")
        until("the old brokers are gone", lambda: not lost.list("pods"))

        # This schema must not get the ID of the restored records' schema, although it is applied first.
        space.apply(schema("ages", "age"))
        follow("recovery.md", "Kubernetes is gone", space, tmp_path)
        space.wait_ready("kafkaschema", "ages")
        assert json.loads(milena(space, admin, "consume", "orders", "--template", "{value}")) == {"cents": 5}
        assert milena(space, admin, "acls") == all_acls
        assert milena(space, billing, "topics", "-o", "name").split() == ["orders"]

        space.delete("kafkauser", "billing")
        until("the certificate grants nothing", lambda: not milena(space, billing, "topics", "-o", "name").split())
        space.apply(resource("KafkaUser", "auditor", authorization={"acls": acls}))
        until("the restored ACL is revoked", lambda: "payments" not in milena(space, admin, "acls"))


def test_advice_of_origin_ignored_and_backups_found_leads_to_a_restore(space, tmp_path):
    with bucket.folder(space) as path:
        manifests = [bucket.with_bucket(path, "demo", 3, config=bucket.TIERED), topic("orders", partitions=3, replicas=3)]
        manifests[0]["spec"]["storage"]["deleteWithCluster"] = False
        space.apply(*manifests)
        space.wait_ready("kafkacluster", "demo")
        space.wait_ready("kafkatopic", "orders")
        (tmp_path / "order").write_text("first")
        milena(space, [], "produce", "orders", tmp_path / "order")
        wait_for_restore_point(path / "demo")

        change(space, "demo", restoreFrom={"url": bucket.url("other")})
        advice = await_reason(space, "demo", "ObjectStorage", "OriginIgnored")
        subprocess.run(["sh", "-ec", advice.split("`")[1]], timeout=PATIENCE, check=True)

        space.apply(*manifests)
        until("all brokers wait", lambda: "and 2 more" in await_reason(space, "demo", "ObjectStorage", "BackupsFound"))
        assert space.ready("kafkacluster", "demo")["status"] == "False"
        change(space, "demo", objectStorage={"url": bucket.url("demo-2")}, restoreFrom={"url": bucket.url("demo")})
        space.wait_ready("kafkacluster", "demo")
        await_reason(space, "demo", "ObjectStorage", "Ready")
        assert milena(space, [], "consume", "orders", "--template", "{value}").strip() == "first"

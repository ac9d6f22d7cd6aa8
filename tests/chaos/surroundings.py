"""Stands in for the platform around a cluster: policies, a cloud's load balancer, and the clients' mounted Secrets."""

import json

from harness.secrets import entries

import kafka_source
import manifests
from clients.common import credentials_folder

# An unused address in the nodes' network, which kube-proxy routes to the Service.
LOAD_BALANCER = "10.99.0.250"


def set_policies(cluster):
    """Lifts the strict platform's rules, or makes its quota fit a mirror's source and a restored cluster."""
    space = cluster.space
    if "strict" in cluster.features:
        space.patch(
            "quota",
            "strict",
            {"spec": {"hard": {"pods": 6, "services": 14, "persistentvolumeclaims": 7, "secrets": 30}}},
        )
    else:
        space.run("label", "namespace", space.name, "milena.test/strict-")
        space.delete("quota", "strict")


def assign_load_balancer(space):
    if not space.get("service", "demo-external")["status"]["loadBalancer"]:
        status = json.dumps({"status": {"loadBalancer": {"ingress": [{"ip": LOAD_BALANCER}]}}})
        space.run("patch", "service", "demo-external", "--subresource=status", "--type=merge", "-p", status)


def mount(cluster, name, text):
    """Replaces a file atomically, and returns its path."""
    path = credentials_folder(cluster.history) / name
    path.parent.mkdir(exist_ok=True)
    path.with_suffix(".new").write_text(text)
    return str(path.with_suffix(".new").replace(path))


def mount_password(cluster, user):
    return mount(cluster, f"{user}.password", cluster.manifests["passwords"]["stringData"][user])


def mount_credentials(cluster, name="demo"):
    """Writes the profiles with which clients connect to a KafkaCluster. Each new session reads them."""
    host = f"{name}-bootstrap.{cluster.space.name}.svc"
    if name == "source":
        bootstrap = kafka_source.BOOTSTRAP if cluster.kafka_source else f"{host}:9092"
        mount(cluster, "source.json", json.dumps({"admin": {"bootstrap": bootstrap}}))
        return
    ca = mount(cluster, f"{name}.crt", entries(cluster.space, "configmap", f"{name}-ca")["ca.crt"])

    def scram(user, bootstrap=f"{host}:9093"):
        return {"bootstrap": bootstrap, "ca": ca, "user": user, "password": mount_password(cluster, user)}

    def mtls(user):
        secret = entries(cluster.space, "secret", user)
        pem = mount(cluster, f"{user}.pem", secret["user.key"] + secret["user.crt"])
        return {"bootstrap": f"{host}:9094", "ca": ca, "pem": pem}

    profiles = {"admin": scram("admin"), "guest": scram("guest")}
    if name == "demo":
        external = scram("checkout", f"{LOAD_BALANCER}:{manifests.EXTERNAL_PORT}")
        profiles |= {
            "scram": scram("checkout"),
            "external": external,
            "mtls": mtls("billing"),
            "neighbor": mtls("neighbor"),
        }
    mount(cluster, f"{name}.json", json.dumps(profiles))


def reconcile(cluster):
    assign_load_balancer(cluster.space)
    mount_credentials(cluster)
    if "mirror" in cluster.features:
        mount_credentials(cluster, "source")

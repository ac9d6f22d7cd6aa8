"""examples/production.yaml, for nodes that share one small machine."""

from pathlib import Path

import yaml

EXAMPLE = Path(__file__).resolve().parents[3] / "examples/production.yaml"


def scaled_down(name):
    """Returns the example's resources for a cluster of this name, and the KafkaCluster's spec."""
    resources = list(yaml.safe_load_all(EXAMPLE.read_text().replace(": production", f": {name}")))
    (spec,) = [resource["spec"] for resource in resources if resource["kind"] == "KafkaCluster"]
    spec["resources"]["requests"] = {"cpu": "100m", "memory": "128Mi"}
    spec["storage"]["size"] = "1Gi"
    return resources, spec

"""Reads Secrets and ConfigMaps."""
import base64


def entries(space, kind, name):
    """Returns the decoded data of a Secret or ConfigMap."""
    data = space.get(kind, name)["data"]
    return data if kind == "configmap" else {key: base64.b64decode(text).decode() for key, text in data.items()}

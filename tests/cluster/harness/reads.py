"""Reads objects from the API server over HTTP.

Each kubectl call costs a third of a second of CPU time, and a waiting test polls 10 times per second. Polling with
kubectl would take about 40% of the suite's CPU time.
"""
import atexit
import functools
import http.client
import json
import subprocess
import time
from urllib.parse import urlencode

from harness.wait import PATIENCE, Refused

# Retries of a request that got a 429. kubectl has the same limit.
MAX_RETRIES = 10


@functools.cache
def proxy_port():
    """Starts `kubectl proxy`, which handles the address and credentials, and returns its port."""
    proxy = subprocess.Popen(["kubectl", "proxy", "--port=0"], stdout=subprocess.PIPE, text=True)
    atexit.register(proxy.kill)
    return int(proxy.stdout.readline().rpartition(":")[2])


def get(url: str) -> tuple[http.client.HTTPResponse, str]:
    """Sends one GET request and returns the response and its body."""
    connection = http.client.HTTPConnection("127.0.0.1", proxy_port(), timeout=PATIENCE)
    try:
        connection.request("GET", url)
        answer = connection.getresponse()
        return answer, answer.read().decode()
    except (OSError, http.client.HTTPException) as error:
        raise Refused(f"{url}: {error!r}") from error
    finally:
        connection.close()


def read(path, **query):
    """Returns the JSON at an API path, or None for a 404.

    Retries after a 429, as kubectl does. The API server sends it while it rebuilds the cache of a kind, for example
    after a change to the CRD.
    """
    url = f"{path}?{urlencode(query)}"
    answer, text = get(url)
    for _ in range(MAX_RETRIES):
        if answer.status != 429:
            break
        time.sleep(int(answer.getheader("Retry-After", "1")))
        answer, text = get(url)
    if answer.status == 404:
        return None
    if answer.status != 200:
        raise Refused(f"{path}: {answer.status} {text}")
    return json.loads(text)


@functools.cache
def kinds():
    """Maps each name that kubectl accepts for a kind to its API group path, its plural, and whether it is
    namespaced.
    """
    groups = ["/api/v1", *(f"/apis/{group['preferredVersion']['groupVersion']}" for group in read("/apis")["groups"])]
    found = {}
    for group in groups:
        for one in (read(group) or {"resources": []})["resources"]:
            for name in (one["name"], one["singularName"], *one.get("shortNames", [])):
                found.setdefault(name, (group, one["name"], one["namespaced"]))
    return found


def path(namespace, kind):
    """Returns the API path of a kind in a namespace."""
    if kind not in kinds():
        # Refresh the cached list of kinds, because the CRD may have been created since it was fetched.
        kinds.cache_clear()
    if kind not in kinds():
        raise Refused(f"the API server has no {kind}")
    group, plural, namespaced = kinds()[kind]
    return f"{group}/namespaces/{namespace}/{plural}" if namespaced else f"{group}/{plural}"

"""Queries a schema registry over TLS and prints the status and body as JSON: `registry.py URL FOLDER`.

FOLDER holds ca.crt and, optionally, a bearer token.
"""

import json
import os
import ssl
import sys
import urllib.error
import urllib.request
from pathlib import Path

url, folder = sys.argv[1], Path(sys.argv[2])
token = folder / "token"
headers = (
    {"Authorization": f"Bearer {token.read_text().strip()}"} if token.exists() else {}
)
trust = ssl.create_default_context(cafile=folder / "ca.crt")
opener = urllib.request.build_opener(
    urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=trust)
)
try:
    answer = opener.open(
        urllib.request.Request(url, headers=headers),
        timeout=int(os.environ["MILENA_TEST_PATIENCE"]),
    )
    print(json.dumps([answer.status, answer.read().decode()]))
except urllib.error.HTTPError as error:
    print(json.dumps([error.code, error.read().decode()]))
except OSError as error:
    print(json.dumps([None, repr(error)]))

"""Runs a command and prints its result as JSON: `python -m clients HISTORY CLUSTER COMMAND ARGUMENTS`."""

import json
import os
import sys
from pathlib import Path

from clients import audit, bystanders, consumers, neighbors, workload
from clients.common import Session
from history import History

COMMANDS = {
    "workload": workload.run,
    "write": workload.write,
    "audit": audit.audit,
    "access": consumers.has_access,
    "bystanders": bystanders.run,
    "neighbor": neighbors.run,
}

path, cluster, command, arguments = sys.argv[1:]
try:
    result = COMMANDS[command](Session(History(Path(path)), cluster, command), **json.loads(arguments))
except AssertionError as timeout:
    sys.exit(str(timeout))
print(json.dumps(result), flush=True)
# A client that is stuck must not block the exit.
os._exit(0)

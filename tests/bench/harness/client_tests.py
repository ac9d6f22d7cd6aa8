"""Imports the real-client tests' harness under another name, because both packages are named `harness`."""

import importlib
import os
import sys
import types

from .servers import REPOSITORY

os.environ.setdefault("MILENA_TEST_PATIENCE", "600")
sys.modules["clients"] = types.ModuleType("clients")
sys.modules["clients"].__path__ = [str(REPOSITORY / "tests/clients/harness")]
backups, buckets, messages, wait, wire = (
    importlib.import_module(f"clients.{name}") for name in ("backups", "buckets", "messages", "wait", "wire")
)

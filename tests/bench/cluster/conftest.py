"""Reuses the fixtures of tests/cluster and collects the benchmark results."""
import json

import pytest

pytest_plugins = ["harness.fixtures", "harness.three_nodes"]


@pytest.fixture
def figure(request):
    """Records a result for the summary at the end of the run."""
    figures = request.config.__dict__.setdefault("figures", {})
    return lambda name, value: figures.__setitem__(name, value)


def pytest_terminal_summary(terminalreporter, config):
    for name, value in getattr(config, "figures", {}).items():
        terminalreporter.write_line(f"{name}: {json.dumps(value)}")

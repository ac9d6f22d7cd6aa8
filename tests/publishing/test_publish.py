"""Runs .ci/publish.py and the real Cargo on a small workspace, against a mock registry."""

import os
import subprocess
import threading
from pathlib import Path

import pytest

from registry import Registry

SCRIPT = Path(__file__).parents[2] / ".ci/publish.py"
MANIFESTS = {
    "demo-app": '[dependencies]\ndemo-net = { path = "../demo-net", version = "1" }',
    "demo-net": '[dev-dependencies]\ndemo-util = { path = "../demo-util", version = "1" }',
    "demo-util": '[dev-dependencies]\ndemo-private = { path = "../demo-private" }',
    "demo-private": "publish = false",
}
DEPENDENCY_ORDER = ["demo-util", "demo-net", "demo-app"]


@pytest.fixture
def registry():
    with Registry() as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield server
        server.shutdown()


@pytest.fixture
def publish(registry, tmp_path):
    """Returns a function that runs the script. Cargo has no credentials other than the mock's."""
    (tmp_path / "Cargo.toml").write_text('[workspace]\nresolver = "3"\nmembers = ["demo-*"]')
    for name, rest in MANIFESTS.items():
        (tmp_path / name / "src").mkdir(parents=True)
        (tmp_path / name / "src/lib.rs").touch()
        (tmp_path / name / "Cargo.toml").write_text(f'[package]\nname = "{name}"\nversion = "1.0.0"\n{rest}')
    (tmp_path / "home").mkdir()
    (tmp_path / "home/config.toml").write_text('source.crates-io.replace-with = "mock"')
    env = {key: value for key, value in os.environ.items() if not key.startswith("CARGO_")} | {
        "CARGO_HOME": str(tmp_path / "home"),
        "CARGO_NET_RETRY": "0",
        "CARGO_REGISTRIES_MOCK_INDEX": f"sparse+{registry.url}/",
        "CARGO_REGISTRIES_MOCK_TOKEN": "mock",
        "no_proxy": "127.0.0.1",
    }
    subprocess.run(["cargo", "generate-lockfile"], cwd=tmp_path, env=env, check=True)

    def run(error=None):
        command = [SCRIPT, "us", "--registry=mock", "--wait=0", "--no-verify"]
        result = subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True)
        assert (result.returncode == 0) == (error is None), result.stderr
        assert (error or "") in result.stderr
        return result.stdout

    return run


def test_retries_at_the_rate_limit_while_it_makes_progress(registry, publish):
    registry.upload_statuses = [429, 429, 429, 200] * 3
    publish()
    assert registry.uploads == DEPENDENCY_ORDER


def test_gives_up_if_the_rate_limit_does_not_end(registry, publish):
    registry.upload_statuses = [429] * 20
    publish(error="run this again later")


@pytest.mark.parametrize("status", [403, 500])
def test_stops_at_other_errors_and_resumes(registry, publish, status):
    registry.upload_statuses = [200, status]
    publish(error=f"status {status}")
    assert registry.uploads == ["demo-util"]
    for _ in range(2):
        publish()
        assert registry.uploads == DEPENDENCY_ORDER


def test_publishes_a_new_version_of_our_crate(registry, publish):
    registry.add("demo-net", "0.9.0")
    publish()
    assert registry.uploads == DEPENDENCY_ORDER


@pytest.mark.parametrize("version", ["0.9.0", "1.0.0"])
def test_uploads_nothing_if_a_name_has_another_owner(registry, publish, version):
    registry.add("demo-app", version)
    registry.owners["demo-app"] = "usurper"
    publish(error="demo-app belongs to usurper")
    assert registry.uploads == []


def test_does_not_skip_a_crate_that_changed_without_a_new_version(registry, publish, tmp_path):
    registry.upload_statuses = [200, 500]
    publish(error="status 500")
    (tmp_path / "demo-util/src/lib.rs").write_text("pub fn added() {}")
    publish(error="demo-util@1.0.0 is already published with different contents")
    assert registry.uploads == ["demo-util"]


@pytest.mark.parametrize("status", [503, None])
def test_uploads_nothing_if_the_index_is_unavailable(registry, publish, status):
    registry.index_failures["demo-app"] = status
    assert "left to publish" not in publish(error="de/mo/demo-app")
    assert registry.uploads == []

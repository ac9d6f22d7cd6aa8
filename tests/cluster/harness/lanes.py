"""Runs the short tests in three parallel lanes (pytest-xdist workers), because they spend most of their time
waiting.

One lane runs the tests that use `demo`, in order. The others take the remaining tests file by file. Tests marked
`alone` run last, when the other lanes are done.
"""
import fcntl
from pathlib import Path

import pytest

LANES = 3
# A file on which each lane holds a shared lock while it has tests to run.
RUNNING = pytest.StashKey()


def pytest_xdist_auto_num_workers(config):
    """Runs serially for long tests, which break nodes and etcd, and for `-s`, which cannot show worker output."""
    return LANES if config.option.markexpr == "not long" and config.option.capture != "no" else 0


def is_lane(config):
    return hasattr(config, "workerinput")


def open_shared(config, name):
    """Opens a file shared by all lanes of this run."""
    return (Path(config.option.basetemp).parent / name).open("a")


def run_once(config, work):
    """Runs `work` in the first lane that gets here. The other lanes wait for it."""
    if not is_lane(config):
        work()
        return
    with open_shared(config, work.__name__) as done:
        fcntl.flock(done, fcntl.LOCK_EX)
        if not Path(done.name).read_text():
            work()
            done.write("done")


def group_of(item):
    """Returns the test's scheduling priority and the name of its xdist group."""
    if alone := item.get_closest_marker("alone"):
        return 3 if alone.kwargs.get("last") else 2, "alone"
    return (0, "demo") if "demo" in item.fixturenames else (1, item.path.stem)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    if is_lane(config):
        # The sort is stable, so the file order from conftest.py is kept within each priority.
        items.sort(key=lambda item: group_of(item)[0])
        for item in items:
            item.add_marker(pytest.mark.xdist_group(group_of(item)[1]))


def pytest_sessionstart(session):
    if is_lane(session.config):
        running = session.config.stash[RUNNING] = open_shared(session.config, "running")
        fcntl.flock(running, fcntl.LOCK_SH)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    if is_lane(item.config) and item.get_closest_marker("alone"):
        fcntl.flock(item.config.stash[RUNNING], fcntl.LOCK_EX)


def pytest_sessionfinish(session):
    if is_lane(session.config):
        session.config.stash[RUNNING].close()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_logreport(report):
    """Strips the xdist group suffix, so that a reported test ID can be used to rerun the test."""
    if hasattr(report, "node"):
        report.nodeid = report.nodeid.rpartition("@")[0]

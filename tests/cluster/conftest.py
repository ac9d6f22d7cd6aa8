"""Loads the harness and sets the order of the test files."""
from pathlib import Path

import pytest

pytest_plugins = ["harness.lanes", "harness.fixtures"]

# The tests share one Kubernetes cluster, so basic checks run first and the most disruptive tests run last.
# Files that are not listed run just before test_uninstall.py.
ORDER = [
    # The chart, on a fresh installation.
    "test_install.py",
    # Basic behavior, mostly on the shared `demo` cluster.
    "test_cluster_resources.py",
    "test_validation.py",
    "test_monitoring.py",
    "test_cli_and_console.py",
    "test_topics.py",
    "test_zookeeper.py",
    "test_deletion.py",
    # Elections and faults.
    "test_elections.py",
    "test_basic_faults.py",
    "test_replication.py",
    "test_transactions.py",
    # Networking, security, and the steady state.
    "test_dual_stack.py",
    "test_service_accounts.py",
    "test_kafka_image.py",
    "test_authentication.py",
    "test_namespaces.py",
    "test_steady_state.py",
    "test_certificate_renewal.py",
    "test_schemas.py",
    "test_listeners.py",
    "test_routes.py",
    "test_isolation.py",
    # Balancing and scaling.
    "test_balance.py",
    "test_many_topics.py",
    "test_scale.py",
    # Kafka Connect, mirroring, and changes to pods, nodes, and volumes.
    "test_connect.py",
    "test_iceberg.py",
    "test_lost_node.py",
    "test_service_endpoints.py",
    "test_mirror.py",
    "test_pods.py",
    "test_pools.py",
    "test_upgrade.py",
    "test_volumes.py",
    # The fault matrix and other tests on dedicated disks.
    "test_three_nodes",
    "test_transport.py",
    # Tests that affect the whole Kubernetes cluster (the operator version, etcd, the CRDs), and disaster recovery.
    "test_release_upgrade.py",
    "test_etcd_restore.py",
    "test_recreated_cluster.py",
    "test_bucket_copy.py",
    "test_bucket_restore.py",
    "test_crd_deletion.py",
    "test_moved_volumes.py",
    "test_velero.py",
    # Removes the operator, so it must be last.
    "test_uninstall.py",
]


def position(item):
    """Returns the sort key of the file or directory that contains a test."""
    name = item.path.resolve().relative_to(Path(__file__).resolve().parent).parts[0]
    return ORDER.index(name) if name in ORDER else ORDER.index("test_uninstall.py") - 0.5


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(items):
    """Sorts the tests by `ORDER`. As a hook wrapper, it runs before pytest and harness/lanes.py regroup them."""
    items.sort(key=position)
    return (yield)

"""Following the advice of the ObjectStorage condition ends the problem and keeps the records."""

import contextlib
import functools
import json
import re
import shutil
import uuid
from pathlib import Path
from types import SimpleNamespace

import pytest

from harness import backups, buckets, cli, wait
from harness.backups import TIERED, milena, next_restore_point, wait_for_advice, wait_healthy, wait_in_bucket
from harness.buckets import Azurite, Minio, Proxy, SecureMinio, refusal
from test_transport import TRANSPORT, Zones, assert_stayed_in_zone

pytestmark = [pytest.mark.long, pytest.mark.own_broker, pytest.mark.xdist_group("bucket-remedies")]
ENDPOINT = "MILENA_OBJECT_STORAGE_ENDPOINT"


@pytest.fixture(scope="module")
def proxy_of():
    """A function that returns a new proxy for the shared server of a given kind."""
    with contextlib.ExitStack() as stack:
        server = functools.cache(lambda kind: stack.enter_context(contextlib.closing(kind())))
        yield lambda kind: stack.enter_context(contextlib.closing(Proxy(server(kind))))


def produce(broker, value):
    cli.milena("-b", broker.bootstrap, "produce", "orders", stdin=f"{value}\n")


def assert_recovers(broker, kept=("first",), end=2):
    """Asserts that the broker tiers a new record, becomes healthy, and still serves the `kept` records."""
    produce(broker, "last")
    wait_in_bucket(broker, "orders", end)
    wait_healthy(broker)
    assert milena("-b", broker.bootstrap, "consume", "orders", "--template", "{value}\n").split() == [*kept, "last"]


def restart_at(broker, url):
    broker.arguments = [f"--object-storage={url}"]
    broker.restart()


@pytest.fixture
def start(start_broker):
    """Starts a broker whose tiered topic `orders` has one record."""

    def start(url, env=None):
        broker = start_broker(config=TIERED, arguments=[f"--object-storage={url}"], env=env)
        milena("-b", broker.bootstrap, "topics", "create", "orders")
        produce(broker, "first")
        return broker

    return start


@pytest.fixture
def bucket(tmp_path):
    return tmp_path / "bucket"


@pytest.fixture
def stopped(start, bucket):
    """A stopped broker whose record is only in `bucket`, and is part of a restore point."""
    broker = start(f"file://{bucket}")
    wait_in_bucket(broker, "orders", 1)
    next_restore_point(f"file://{bucket}")
    assert broker.stop() == 0
    return broker


@pytest.fixture
def restore(start_broker, bucket):
    return lambda *flags: start_broker(config=TIERED, arguments=[f"--object-storage=file://{bucket}-new", *flags])


def reads(suffix):
    return lambda request: request.method == "GET" and request.path.endswith(suffix)


def ignore_preconditions(request, forward):
    response = forward(request)
    return (200, [("ETag", '"1"')], b"") if response[0] == 412 else response


def vary_manifest_etag(request, forward):
    """Rejects updates of manifests, and reports another version on every read."""
    if "manifest" in request.path and "if-match" in request.headers:
        return 412, [], b""
    status, headers, body = forward(request)
    if reads("manifest.json")(request):
        headers = [(key, f'"{uuid.uuid4().hex}"' if key.lower() == "etag" else value) for key, value in headers]
    return status, headers, body


SERVER_FAULTS = {
    "archive class: restore it": (Minio, refusal(403, "InvalidObjectState", reads(".segment"))),
    "rehydrate it": (Azurite, refusal(409, "BlobArchived", reads(".segment"))),
    "no such container: create it": (Azurite, refusal(404, "ContainerNotFound")),
    "use a server version that enforces them": (Minio, ignore_preconditions),
    "check gateways and caches": (Minio, refusal(404, "NoSuchKey", reads("owner.json"))),
    "look for another writer, or for a cache": (Minio, vary_manifest_etag),
}


@pytest.mark.parametrize("advice", SERVER_FAULTS)
def test_repair_server(start, proxy_of, name, advice):
    kind, fault = SERVER_FAULTS[advice]
    proxy = proxy_of(kind)
    proxy.fault = fault
    broker = start(proxy.url(name), proxy.env())
    wait_for_advice(broker, advice)
    proxy.fault = None
    assert_recovers(broker)


def test_correct_endpoint_of_another_server(start, proxy_of, name):
    proxy, wrong = proxy_of(Minio), proxy_of(Minio)
    wrong.fault = refusal(404, "NotFound")
    broker = start(proxy.url(name), proxy.env())
    wait_in_bucket(broker, "orders", 1)
    broker.env = wrong.env()
    broker.restart()
    wait_for_advice(broker, "the endpoint")
    broker.env = proxy.env()
    broker.restart()
    assert_recovers(broker)


def test_leave_immutable_container(start, proxy_of, name):
    proxy = proxy_of(Azurite)
    proxy.fault = refusal(409, "BlobImmutableDueToPolicy", lambda one: "if-match" in one.headers and "held" in one.path)
    broker = start(proxy.url(f"{name}-held"), proxy.env())
    wait_for_advice(broker, "use a container without one")
    restart_at(broker, proxy.url(name))
    assert_recovers(broker)


NO_KEYS = dict.fromkeys(Minio.credentials, "")
WRONG_VARIABLES = {
    "use one of them in the endpoint": (SecureMinio, {ENDPOINT: "https://localhost:{port}"}),
    "begin the endpoint with https://": (SecureMinio, {ENDPOINT: "http://127.0.0.1:{port}"}),
    "begin the endpoint with http://": (Minio, {ENDPOINT: "https://127.0.0.1:{port}"}),
    "set the region": (Minio, {"MILENA_OBJECT_STORAGE_REGION": "us-east-1"}),
    "session token: check the credentials": (Minio, {"AWS_SESSION_TOKEN": "withdrawn"}),
    "an IAM role or access keys": (Minio, {**NO_KEYS, "AWS_EC2_METADATA_DISABLED": "true"}),
    "check AWS_PROFILE": (Minio, {**NO_KEYS, "AWS_PROFILE": "typo"}),
}


@pytest.mark.parametrize("advice", WRONG_VARIABLES)
def test_correct_variable(start, proxy_of, name, advice):
    kind, wrong = WRONG_VARIABLES[advice]
    proxy = proxy_of(kind)
    proxy.fault = refusal(301, "PermanentRedirect", lambda one: "eu-west-1" not in one.headers["authorization"])
    server, right = proxy.server, proxy.env() | {"MILENA_OBJECT_STORAGE_REGION": "eu-west-1"}
    if kind is SecureMinio:
        right |= {ENDPOINT: f"https://{server.address}", "AWS_CA_BUNDLE": str(server.ca)}
    broker = start(proxy.url(name), right | {key: value.format(port=server.port) for key, value in wrong.items()})
    wait_for_advice(broker, advice)
    broker.env = right
    broker.restart()
    assert_recovers(broker)


def test_create_bucket(start, proxy_of, name):
    proxy = proxy_of(Minio)
    broker = start(f"s3://{name}/prefix", proxy.env())
    wait_for_advice(broker, "no such bucket: create it")
    assert buckets.ask_s3(proxy.server, "PUT", f"/{name}") == 200
    assert_recovers(broker)


def test_set_google_base_url(tmp_path):
    def google(request, _):
        if request.path.startswith("/computeMetadata"):
            return 200, [], json.dumps({"access_token": "issued", "expires_in": 3600}).encode()
        return (200, [], b"<ListBucketResult/>") if "authorization" in request.headers else (401, [], b"")

    with contextlib.closing(Proxy(SimpleNamespace(scheme="gs", path="", root=tmp_path, forward=None))) as proxy:
        proxy.fault, env = google, proxy.env({})
        advice = milena("backup", "list", proxy.url("demo"), env=env, check=False).stderr
        assert "set GOOGLE_BASE_URL instead of the endpoint" in advice
        env["GOOGLE_BASE_URL"] = env.pop(ENDPOINT)
        assert "there is no restore point" in milena("backup", "list", proxy.url("demo"), env=env, check=False).stderr


def test_raise_transport_timeout(proxy_of, name):
    proxy = proxy_of(Minio)
    with Zones({f"{TRANSPORT}.timeout.ms": 1}, proxy.url(name), proxy.env()) as zones:
        assert zones.write(zones.create("before"), b"direct") == (0, 0)
        zones.config[re.search(r"raise (\S+)", wait_for_advice(zones, "If it is always slow"))[1]] = 600_000
        zones.restart()
        assert zones.write(zones.create("after"), b"through the bucket") == (0, 0)
        assert_stayed_in_zone(zones, "after")
        wait_healthy(zones)


@pytest.mark.parametrize("file", ["owner.json", "cluster.json"])
def test_delete_damaged_object(stopped, bucket, file):
    (bucket / file).write_text("{")
    stopped.start()
    assert f"{bucket / file} is damaged" in wait_for_advice(stopped, "delete the object")
    (bucket / file).unlink()
    assert_recovers(stopped)


@pytest.mark.parametrize("claim", ["not JSON", '{"clusterId": "other", "name": ""}'], ids=["program", "cluster"])
def test_use_another_prefix(start, bucket, claim):
    bucket.mkdir()
    (bucket / "cluster.json").write_text(claim)
    broker = start(f"file://{bucket}")
    wait_for_advice(broker, "use another prefix")
    restart_at(broker, f"file://{bucket}-new")
    assert_recovers(broker)


@pytest.mark.parametrize("restores", [True, False])
def test_inherit_or_restore_prefix_of_another_cluster(stopped, restore, bucket, restores):
    cluster_id = json.loads((bucket / "cluster.json").read_text())["clusterId"]
    for claim in (bucket / "cluster.json", stopped.data_dir / "object-storage"):
        claim.write_text(claim.read_text().replace(cluster_id, "former"))
    stopped.start()
    advice = wait_for_advice(stopped, "belongs to the cluster former")
    if restores:
        assert_recovers(restore(*re.search(r"(--restore-from) to ([^\s;]+)", advice).groups()))
    else:
        Path(re.search(r"delete file://(\S+) instead", advice)[1]).unlink()
        assert_recovers(stopped)


def test_put_objects_back(stopped, bucket, tmp_path):
    [segment] = bucket.glob("topics/*/0/*.segment")
    moved = segment.rename(tmp_path / "moved")
    stopped.start()
    wait_for_advice(stopped, "Put them back")
    moved.rename(segment)
    wait_healthy(stopped)
    assert_recovers(stopped)


def test_delete_records_of_missing_objects(stopped, bucket):
    [segment] = bucket.glob("topics/*/0/*.segment")
    segment.unlink()
    stopped.start()
    command = re.search("`milena (.+?)`", wait_for_advice(stopped, "Put them back"))[1]
    milena("-b", stopped.bootstrap, *command.split(), "--yes")
    wait_healthy(stopped)


@pytest.mark.parametrize("remedy", ["give up", "return", "return late"])
def test_replace_or_give_up_outdated_manifest(stopped, bucket, remedy):
    [manifest] = bucket.glob("topics/*/0/manifest.json")
    outdated = manifest.read_bytes()
    stopped.start()
    assert_recovers(stopped)
    assert stopped.stop() == 0
    shutil.copytree(bucket, f"{bucket}-copy")
    (f"{bucket}-copy" / manifest.relative_to(bucket)).write_bytes(outdated)
    restart_at(stopped, f"file://{bucket}-copy")
    advice = wait_for_advice(stopped, "outdated copy of the bucket. If")
    if remedy == "give up":
        give_up_tiered_records(stopped, advice)
        assert_recovers(stopped, [], end=3)
        return
    if remedy == "return late":
        wait.until(lambda: not knows_token(stopped, bucket), "new ownership tokens")
    stopped.stop()
    # After some seconds with the copy, the broker has replaced the token that the right bucket has.
    is_fenced = not knows_token(stopped, bucket)
    stopped.arguments = [f"--object-storage=file://{bucket}"]
    stopped.start()
    if is_fenced:
        advice = wait_for_advice(stopped, "to take the prefix over")
        Path(re.search(r"delete file://(\S+) to take", advice)[1]).unlink()
    assert_recovers(stopped, ["first", "last"], end=3)


def knows_token(broker, bucket):
    nonce = json.loads((bucket / "owner.json").read_text())["token"]["nonce"]
    return nonce in (broker.data_dir / "object-storage-owner").read_text()


def give_up_tiered_records(broker, advice):
    alter = ("-b", broker.bootstrap, "topics", "alter", "orders")
    milena(*alter, *(f"--set={key}={value}" for key, value in backups.advised_configs(advice).items()))
    wait_healthy(broker)
    milena(*alter, "--set=remote.storage.enable=true")


def test_give_up_records_to_use_new_prefix(stopped, bucket):
    shutil.rmtree(bucket)
    restart_at(stopped, f"file://{bucket}-new")
    give_up_tiered_records(stopped, wait_for_advice(stopped, "has no manifest for any topic"))
    assert_recovers(stopped, [])


def test_mount_volume_again(stopped, bucket, tmp_path):
    stopped.start()
    next_restore_point(f"file://{bucket}")
    volume = bucket.rename(tmp_path / "volume")
    bucket.mkdir(exist_ok=True)
    wait_for_advice(stopped, "the volume mount")
    shutil.rmtree(bucket)
    volume.rename(bucket)
    assert_recovers(stopped)


def test_correct_restore_request(stopped, start_broker, bucket, tmp_path):
    own, origin = f"--object-storage=file://{bucket}-new", f"--restore-from=file://{bucket}"
    data_dir = tmp_path / "data"
    Path(f"{bucket}-typo").mkdir()
    (bucket / "catalog/20990101T000000.000Z.json").write_text("{")
    for flags, advice in [
        ([f"{origin}-typo"], "use the source cluster's object storage URL"),
        ([origin, "--restore-point=2001-01-01T00:00:00Z"], "choose a later time"),
        ([origin], "choose another restore point"),
    ]:
        assert advice in backups.refusal(own, *flags, data_dir=data_dir)
    point = f"--restore-point={backups.list_restore_points(f'file://{bucket}')[-1]['moment']}"
    assert_recovers(start_broker(config=TIERED, arguments=[own, origin, point], data_dir=data_dir))


def test_remove_ignored_restore_request_or_start_empty(stopped, restore, bucket):
    shutil.copytree(bucket, f"{bucket}-other")
    advice = backups.refusal(*stopped.arguments, f"--restore-from=file://{bucket}-other", data_dir=stopped.data_dir)
    assert_recovers(restore(*re.search(r"remove the request.* (--restore-from) to (\S+)", advice).groups()))
    stopped.start()
    assert_recovers(stopped)


def test_try_another_restore_point(stopped, start_broker, restore, bucket):
    earlier, before = backups.list_restore_points(f"file://{bucket}")[-1], set(bucket.glob("topics/*/0/*"))
    stopped.start()
    assert_recovers(stopped)
    named = next_restore_point(f"file://{bucket}")["moment"]
    stopped.kill()
    for later in set(bucket.glob("topics/*/0/*")) - before:
        later.unlink()
    urls = [f"--object-storage=file://{bucket}-first", f"--restore-from=file://{bucket}"]
    incomplete = start_broker(arguments=[*urls, f"--restore-point={named}"])
    origin = re.search(r"(--restore-from) to ([^\s;]+)", wait_for_advice(incomplete, "To try another restore point"))
    assert_recovers(restore(*origin.groups(), f"--restore-point={earlier['moment']}"))


def test_restore_again_after_restore_point_expires(start, start_broker, proxy_of, name):
    def restore_to(prefix, *flags):
        urls = [f"--object-storage={url}-{prefix}", f"--restore-from={url}"]
        return start_broker(config=TIERED, arguments=[*urls, *flags], env=proxy.env())

    def has_expired(request):
        has_begun = ("PUT", f"/{buckets.BUCKET}/{name}-first/cluster.json") in proxy.requests
        return has_begun and reads("restore-points.json")(request)

    proxy = proxy_of(Minio)
    start(url := proxy.url(name), proxy.env())
    next_restore_point(url, proxy.env())
    proxy.fault = refusal(404, "NoSuchKey", has_expired)
    wait_for_advice(restore_to("first"), "restore again from a restore point that `milena backup list` shows")
    proxy.fault = None
    assert_recovers(restore_to("second", f"--restore-point={next_restore_point(url, proxy.env())['moment']}"))

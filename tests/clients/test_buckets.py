"""Real object storage servers, credentials, and each failure that S3's documentation lists."""

import datetime
import itertools
import json
import random
import shutil
import types

import pytest

from harness import buckets, issuer, messages, wait
from harness.backups import TIERED, metric, milena, next_restore_point, wait_in_bucket
from harness.buckets import Azurite, CephRgw, FakeGcs, LockedMinio, Minio, Proxy, SeaweedFs, SecureMinio, refusal
from harness.clients import BY_NAME
from harness.records import Record, contents, numbered

pytestmark = [pytest.mark.own_broker, pytest.mark.xdist_group("buckets")]
EARLIEST, OFFSET_NOT_AVAILABLE = -2, 78
long = pytest.mark.long
needs_ceph = pytest.mark.skipif(
    not all(map(shutil.which, ("radosgw", "ceph-mon", "ceph-osd"))), reason="apt-get install radosgw ceph-mon ceph-osd"
)


def is_completion(request):
    return request.method == "POST" and "uploadId" in request.path


def has_if_match(request):
    return "if-match" in request.headers


# Transient faults.
TRANSIENT_FAULTS = {
    "500": refusal(500, "InternalError"),
    "503": refusal(503, "SlowDown"),
    "429": refusal(429, "TooManyRequests"),
    "timeout": refusal(400, "RequestTimeout"),
    "conflict": refusal(409, "ConditionalRequestConflict", lambda request: request.is_conditional),
    "error in 200": refusal(200, "InternalError", is_completion),
    "upload gone": refusal(404, "NoSuchUpload", lambda request: "uploadId" in request.path),
    "reset": buckets.reset,
    "lost answer": buckets.lost_answer,
    "cut short": buckets.cut_short,
}
# Faults that persist until an administrator fixes them, with the text that the broker logs.
PERSISTENT_FAULTS = {
    "denied": (refusal(403, "AccessDenied"), "AccessDenied"),
    "writes denied": (refusal(403, "AccessDenied", lambda request: request.method != "GET"), "AccessDenied"),
    "expired": (refusal(400, "ExpiredToken"), "the credentials have expired"),
    "clock": (refusal(403, "RequestTimeTooSkewed"), "the clock of this machine is wrong"),
    "no bucket": (refusal(404, "NoSuchBucket"), "there is no such bucket"),
    "region": (refusal(301, "PermanentRedirect"), "another region"),
    "412": (refusal(412, "PreconditionFailed", has_if_match), "although the object has not changed"),
    "501": (refusal(501, "NotImplemented", lambda request: request.is_conditional), "does not implement"),
    "503": (TRANSIENT_FAULTS["503"], "SlowDown"),
    "gone": (buckets.reset, "Unavailable"),
    "hangs": (None, "no response within"),
}


@pytest.fixture(scope="module")
def servers():
    """A function that returns the shared server of a given kind."""
    running = {}
    yield lambda kind: running.get(kind) or running.setdefault(kind, kind())
    for server in running.values():
        server.close()


@pytest.fixture
def proxy(request, servers):
    one = Proxy(servers(getattr(request, "param", Minio)))
    yield one
    one.close()


@pytest.fixture
def tiered(start_broker, proxy, name):
    """A function that starts a broker with a prefix unique to the test."""

    def start(prefix="", *more, credentials=None, **config):
        http = wait.free_ports()
        arguments = ["--object-storage", proxy.url(name + prefix), "--http-listen", f"127.0.0.1:{http}", *more]
        broker = start_broker(config={**TIERED, **config}, arguments=arguments, env=proxy.env(credentials))
        broker.metric = lambda name: metric(http, name)
        return broker

    return start


def large(count, seed=0):
    """Returns `count` records of 500 kB each."""
    return [Record(random.Random(seed + number).randbytes(500_000)) for number in range(count)]


def values(records):
    return contents(records, "value")


def produce_one_segment(admin, topic, records):
    """Enables tiering only after producing, so that one 9 MB segment needs a multipart upload."""
    admin.create(topic, remote_storage_enable="false")
    admin.produce(topic, records)
    admin.call("alter_config", topic=topic, changes={"remote.storage.enable": "true"})


@pytest.mark.parametrize(
    "proxy",
    [
        Minio,
        *(pytest.param(kind, marks=long) for kind in (SeaweedFs, Azurite, FakeGcs, LockedMinio)),
        pytest.param(CephRgw, marks=[long, needs_ceph]),
    ],
    indirect=True,
)
def test_records_go_to_a_real_server_and_a_copy_reads_them(proxy, tiered, admin_of, name):
    production = tiered()
    admin, records = admin_of(production), large(18)
    produce_one_segment(admin, "orders", records)
    wait_in_bucket(production, "orders", len(records))
    assert any(part in path for _, path in proxy.requests for part in ("partNumber=2", "comp=blocklist", "upload_id"))
    assert values(admin.read_all("orders")) == values(records)
    assert next_restore_point(proxy.url(name), proxy.env())["tieredTopics"] == 1
    assert production.stop() == 0

    proxy.requests.clear()
    copy, own = tiered("-copy", "--copy-of", proxy.url(name)), numbered(3)
    admin = admin_of(copy)
    admin.produce("orders", own)
    wait_in_bucket(copy, "orders", len(records) + 3)
    assert values(admin.read_all("orders")) == values(records + own)
    assert copy.stop() == 0
    milena("backup", "delete", proxy.url(f"{name}-copy"), "--yes", env=proxy.env())
    assert (
        "there is no restore point" in milena("backup", "list", proxy.url(f"{name}-copy"), env=proxy.env(), check=False).stderr
    )
    assert [path for method, path in proxy.requests if method != "GET" and f"{name}/" in path] == []


@long
@pytest.mark.parametrize(
    ("proxy", "variable", "value"),
    [
        (FakeGcs, "STORAGE_EMULATOR_HOST", "{}"),
        (
            Azurite,
            "AZURE_STORAGE_CONNECTION_STRING",
            "DefaultEndpointsProtocol=http;AccountName=tester;AccountKey={key};BlobEndpoint=http://{}/tester;",
        ),
        (Azurite, "AZURE_STORAGE_CONNECTION_STRING", "UseDevelopmentStorage=true;DevelopmentStorageProxyUri=http://{}"),
    ],
    ids=["Google", "Azure", "Azure's development storage"],
    indirect=["proxy"],
)
def test_cloud_sdk_variable_sets_the_endpoint(proxy, start_broker, admin_of, name, variable, value):
    value = value.format(proxy.server.address, key=Azurite.credentials["AZURE_STORAGE_ACCOUNT_KEY"])
    env = proxy.env({variable: value})
    del env["MILENA_OBJECT_STORAGE_ENDPOINT"]
    broker = start_broker(config=TIERED, arguments=["--object-storage", proxy.url(name)], env=env)
    admin, records = admin_of(broker), numbered(3)
    admin.produce(admin.create("orders"), records)
    wait_in_bucket(broker, "orders", 3)
    assert values(admin.read_all("orders")) == values(records)
    assert next_restore_point(proxy.url(name), env)["tieredTopics"] == 1
    assert proxy.requests == [], "no credentials are requested"


@long
@pytest.mark.parametrize("proxy", [FakeGcs], indirect=True)
def test_part_uploaded_twice_to_an_emulator_corrupts_no_segment(proxy, tiered, admin_of):
    parts = itertools.count()

    def lose_first_answer(request, forward):
        is_first = "upload_id" in request.path and next(parts) == 0
        return buckets.lost_answer(request, forward) if is_first else forward(request)

    proxy.fault = lose_first_answer
    broker = tiered()
    admin, records = admin_of(broker), large(18)
    produce_one_segment(admin, "orders", records)
    wait_in_bucket(broker, "orders", len(records))
    assert next(parts) > 0 and values(admin.read_all("orders")) == values(records)


@long
def test_committed_offsets_of_a_copy_stay_within_its_log_while_production_continues(proxy, tiered, admin_of, name):
    production = tiered()
    admin = admin_of(production)
    admin.produce(admin.create("orders"), numbered(10, "early"))
    admin.commit("readers", "orders", 0, 10)
    moment = next_restore_point(proxy.url(name), proxy.env())["moment"]
    admin.produce("orders", numbered(10, "late"))
    wait_in_bucket(production, "orders", 20)
    admin.commit("readers", "orders", 0, 20)

    admin = admin_of(tiered("-copy", "--copy-of", proxy.url(name), "--restore-point", moment))
    assert (len(admin.read_all("orders")), admin.committed("readers", "orders")) == (10, 10)


def test_every_record_survives_transient_faults(proxy, tiered, admin_of):
    broker, met, count = tiered(), set(), itertools.count()
    turns = itertools.cycle(TRANSIENT_FAULTS.items())

    def now_and_then(request, forward):
        """Injects the 3 faults below once each, when a request fits, and the others into every third request."""
        for kind in ("conflict", "error in 200", "upload gone"):
            if kind not in met and (answer := TRANSIENT_FAULTS[kind](request, lambda _: None)):
                met.add(kind)
                return answer
        if next(count) % 3:
            return forward(request)
        kind, fault = next(turn for turn in turns if turn[0] not in ("conflict", "error in 200", "upload gone"))
        met.add(kind)
        return fault(request, forward)

    proxy.fault = now_and_then
    admin, records = admin_of(broker), large(18)
    produce_one_segment(admin, "orders", records)
    while True:
        wait_in_bucket(broker, "orders", len(records))
        if met == set(TRANSIENT_FAULTS):
            break
        records += large(1, seed=len(records))
        admin.produce("orders", records[-1:])
    assert values(admin.read_all("orders")) == values(records)
    assert broker.metric("milena_bucket_errors_total") >= len(TRANSIENT_FAULTS) - 1


@pytest.mark.parametrize(
    "kind", [kind if kind in ("writes denied", "412") else pytest.param(kind, marks=long) for kind in PERSISTENT_FAULTS]
)
def test_clients_are_unaffected_while_the_bucket_fails(proxy, tiered, admin_of, kind):
    broker, (fault, error_text) = tiered(), PERSISTENT_FAULTS[kind]
    admin, early, late = admin_of(broker), numbered(10, "early"), numbered(10, "late")
    admin.produce(admin.create("orders"), early)
    wait_in_bucket(broker, "orders", 10)

    def hang(request, forward):
        proxy.closed.wait(wait.PATIENCE)
        raise buckets.Reset

    proxy.fault = fault or hang
    admin.produce("orders", late[:5])
    broker.wait_for_output(error_text, "uploads to the bucket are")
    wait.until(lambda: broker.metric("milena_bucket_failing") == 1, "the alert's metric")
    wait.until(lambda: "ObjectStorage" in milena("-b", broker.bootstrap, "health", check=False).stdout, "the condition")
    # The broker also starts while the bucket is unavailable.
    broker.restart(kill=True)
    admin.produce("orders", late[5:])
    assert values(admin.consume("orders", start=10, count=10)) == values(late)
    assert int(broker.segments("orders")[0].stem) <= 10, "records that are not uploaded stay on disk"

    proxy.fault = None
    wait_in_bucket(broker, "orders", 20)
    assert values(admin.read_all("orders")) == values(early + late)
    wait.until(lambda: broker.metric("milena_bucket_failing") == 0, "the end of the alert")


def test_consumers_skip_nothing_while_a_gateway_responds_with_a_plain_404(proxy, tiered, admin_of, request):
    """An ingress without a route has no S3 error body, so every object appears to be missing."""

    def health():
        return milena("-b", broker.bootstrap, "health", check=False)

    broker, early, late = tiered(), numbered(10, "early"), numbered(2, "late")
    admin = admin_of(broker)
    admin.produce(admin.create("orders"), early)
    wait_in_bucket(broker, "orders", 10)
    admin.commit("readers", "orders", 0, 3)
    broker.stop()
    proxy.fault = lambda *_: (404, [], b"404 page not found")
    broker.start()
    member, seen = BY_NAME["confluent-kafka 2.16.1"].member(broker.bootstrap, "reader", "readers", "orders"), []
    request.addfinalizer(member.kill)
    admin.produce("orders", late)
    wait.until(lambda: "404 page not found" in health().stdout, "milena health to quote the gateway")
    with messages.Client(broker.bootstrap) as client:
        start = {"Name": "orders", "Partitions": [{"PartitionIndex": 0, "Timestamp": EARLIEST}]}
        (listed,) = client.call("ListOffsets", 8, ReplicaId=-1, Topics=[start])["Topics"][0]["Partitions"]
        assert listed["ErrorCode"] == OFFSET_NOT_AVAILABLE
        wanted = {"Topic": "orders", "Partitions": [{"Partition": 0, "FetchOffset": 3, "PartitionMaxBytes": 1 << 20}]}
        (fetched,) = client.call("Fetch", 12, Topics=[wanted])["Responses"][0]["Partitions"]
        assert fetched["ErrorCode"] == 0 and not fetched["Records"], "consumers would skip the tiered records"

    proxy.fault = None
    wait.until(lambda: seen.extend(member.drain()) or (seen and seen[-1].offset == 11), "the last record")
    assert values(seen) == values(early[3:] + late)
    wait_in_bucket(broker, "orders", 12)
    wait.until(lambda: health().returncode == 0, "a healthy cluster")
    assert values(admin.read_all("orders")) == values(early + late)


def test_a_server_that_ignores_conditions_gets_no_records(proxy, tiered, admin_of):
    def careless(request, forward):
        status, headers, body = forward(request)
        return (200, [("ETag", '"1"')], b"") if status == 412 else (status, headers, body)

    proxy.fault = careless
    broker = tiered()
    admin = admin_of(broker)
    admin.produce(admin.create("orders"), numbered(3))
    broker.wait_for_output("ignores write preconditions")
    assert {path.rpartition("/")[2] for method, path in proxy.requests if method != "GET"} == {"cluster.json"}


def test_a_server_that_rejects_quoted_etags_gets_each_segment_once(proxy, tiered, admin_of):
    """Ceph RGW rejects a quoted ETag in `If-Match`."""
    proxy.fault = refusal(412, "PreconditionFailed", lambda request: '"' in request.headers.get("if-match", ""))
    broker, records = tiered(), numbered(3)
    admin = admin_of(broker)
    admin.create("orders")
    for end, record in enumerate(records, 1):
        admin.produce("orders", [record])
        wait_in_bucket(broker, "orders", end)
    assert values(admin.read_all("orders")) == values(records)
    assert sum(method == "PUT" and path.endswith(".segment") for method, path in proxy.requests) == len(records)


def test_a_server_that_rejects_quoted_etags_and_ignores_others_gets_no_records(proxy, tiered, admin_of):
    def careless(request, forward):
        if not has_if_match(request):
            return forward(request)
        return (412, [], b"") if '"' in request.headers["if-match"] else (200, [("ETag", '"1"')], b"")

    proxy.fault = careless
    broker = tiered()
    admin = admin_of(broker)
    admin.produce(admin.create("orders"), numbered(3))
    broker.wait_for_output("ignores write preconditions")
    assert not any(path.endswith(".segment") for _, path in proxy.requests)


@pytest.mark.parametrize("proxy", [pytest.param(Azurite, marks=long)], indirect=True)
def test_an_immutable_container_is_a_permanent_error(proxy, tiered):
    proxy.fault = refusal(409, "BlobImmutableDueToPolicy", has_if_match)
    tiered().wait_for_output("an immutability policy", "Denied")


def test_writes_get_checksums_if_object_lock_demands_them(proxy, tiered, admin_of):
    """The proxy rejects writes without a checksum, as Amazon S3 does if the bucket has a default retention."""
    message = "Content-MD5 OR x-amz-checksum- HTTP header is required for Put Object requests with Object Lock"
    response = 400, [], f"<Error><Code>InvalidRequest</Code><Message>{message}</Message></Error>".encode()

    def object_lock(request, forward):
        lacks_checksum = request.method == "PUT" and "x-amz-checksum-sha256" not in request.headers
        return response if lacks_checksum else forward(request)

    proxy.fault = object_lock
    broker, records = tiered(), large(18)
    admin = admin_of(broker)
    produce_one_segment(admin, "orders", records)
    wait_in_bucket(broker, "orders", len(records))
    assert values(admin.read_all("orders")) == values(records)


@long
def test_a_manifest_that_cannot_be_written_is_reported_while_other_writes_succeed(proxy, tiered, admin_of):
    proxy.fault = refusal(412, "PreconditionFailed", lambda one: one.is_conditional and "manifest" in one.path)
    broker = tiered()
    admin = admin_of(broker)
    admin.produce(admin.create("orders"), numbered(3))
    broker.wait_for_output("PartitionFailing", "orders-0", "manifest.json")
    assert sum(path.endswith(".segment") for _, path in proxy.requests) < 30, "retries back off"


def test_a_secret_is_replaced_while_the_broker_runs(tiered, admin_of, tmp_path):
    (tmp_path / "AWS_ACCESS_KEY_ID").write_text(Minio.credentials["AWS_ACCESS_KEY_ID"] + "\n", encoding="utf-8-sig")
    (tmp_path / "AWS_SECRET_ACCESS_KEY").write_text("withdrawn")
    broker = tiered("", "--object-storage-credentials", str(tmp_path), credentials={})
    admin = admin_of(broker)
    admin.produce(admin.create("orders"), numbered(3))
    broker.wait_for_output("SignatureDoesNotMatch")
    (tmp_path / "new").write_text(Minio.credentials["AWS_SECRET_ACCESS_KEY"])
    (tmp_path / "new").rename(tmp_path / "AWS_SECRET_ACCESS_KEY")
    wait_in_bucket(broker, "orders", 3)
    assert "withdrawn" not in broker.output()


@pytest.mark.parametrize("proxy", [SecureMinio], indirect=True)
def test_https_server_is_trusted_once_the_secret_has_its_ca(proxy, tiered, admin_of, name, tmp_path):
    server = proxy.server
    proxy.endpoint, secret = f"https://{server.address}", tmp_path / "secret"
    secret.mkdir()
    issuer.create_ca(tmp_path, "another")[0].rename(secret / "ca.crt")
    broker = tiered("", "--object-storage-credentials", str(secret))
    admin, records = admin_of(broker), large(18)
    produce_one_segment(admin, "orders", records)
    broker.wait_for_output("the server's certificate is not trusted", "ca.crt")
    assert not (server.root / "data" / buckets.BUCKET / name).exists()

    (tmp_path / "ca.crt").write_text(server.ca.read_text())
    (tmp_path / "ca.crt").rename(secret / "ca.crt")
    wait_in_bucket(broker, "orders", len(records))
    assert values(admin.read_all("orders")) == values(records)
    for variable in ("AWS_CA_BUNDLE", "SSL_CERT_FILE"):
        assert next_restore_point(proxy.url(name), proxy.env() | {variable: str(server.ca)})["tieredTopics"] == 1


@long
@pytest.mark.parametrize(
    ("proxy", "endpoint", "ca", "error_text"),
    [
        (SecureMinio, "https://127.0.0.1", None, "the server's certificate is not trusted"),
        (SecureMinio, "https://localhost", "authority.crt", "the server's certificate is for other names"),
        (SecureMinio, "https://127.0.0.1", "nowhere.crt", "cannot read AWS_CA_BUNDLE"),
        (SecureMinio, "https://127.0.0.1", "authority.key", "ca.crt: "),
        (SecureMinio, "http://127.0.0.1", None, "begin the endpoint with https://"),
        (Minio, "https://127.0.0.1", None, "begin the endpoint with http://"),
    ],
    indirect=["proxy"],
)
def test_https_mistakes_are_reported(proxy, name, endpoint, ca, error_text):
    proxy.endpoint = f"{endpoint}:{proxy.server.port}"
    env = proxy.env() | ({"AWS_CA_BUNDLE": str(proxy.server.root / ca)} if ca else {})
    assert error_text in milena("backup", "list", proxy.url(name), env=env, check=False).stderr


@pytest.mark.parametrize(
    ("kind", "way"), [(Minio, "IRSA"), (Minio, "Pod Identity"), (FakeGcs, "Google"), (Azurite, "Azure")]
)
def test_workload_identity_provides_credentials(request, name, tmp_path, kind, way):
    """The proxy acts as the cloud's token service, and checks that the broker uses the issued credentials."""
    proxy = Proxy(types.SimpleNamespace(scheme=kind.scheme, path=kind.path, root=tmp_path, forward=None))
    request.addfinalizer(proxy.close)
    (tmp_path / "token").write_text("of-the-pod")
    token, issuer = str(tmp_path / "token"), f"http://{proxy.address}/issuer"
    end = (datetime.datetime.now(datetime.UTC) + datetime.timedelta(hours=1)).strftime("%Y-%m-%dT%H:%M:%SZ")
    keys = {"AccessKeyId": "issued", "SecretAccessKey": "secret", "Token": "session", "Expiration": end}
    inner = "".join(f"<{key}>{value}</{key}>" for key, value in keys.items()).replace("Token>", "SessionToken>")
    bearer = json.dumps({"access_token": "issued", "expires_in": 3600})
    env, answer = {
        "IRSA": (
            {"AWS_WEB_IDENTITY_TOKEN_FILE": token, "AWS_ROLE_ARN": "arn:role", "AWS_ENDPOINT_URL_STS": issuer},
            f"<R><AssumeRoleWithWebIdentityResult><Credentials>{inner}</Credentials></AssumeRoleWithWebIdentityResult></R>",
        ),
        "Pod Identity": (
            {"AWS_CONTAINER_CREDENTIALS_FULL_URI": issuer, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": token},
            json.dumps(keys),
        ),
        "Google": ({"GOOGLE_BASE_URL": proxy.endpoint}, bearer),
        "Azure": (
            {
                "AZURE_STORAGE_ACCOUNT_NAME": "tester",
                "AZURE_CLIENT_ID": "client",
                "AZURE_TENANT_ID": "tenant",
                "AZURE_FEDERATED_TOKEN_FILE": token,
                "AZURE_AUTHORITY_HOST": issuer,
            },
            bearer,
        ),
    }[way]
    asked, shown = [], []

    def cloud(request, forward):
        if request.path.startswith(("/issuer", "/computeMetadata")):
            asked.append(repr(request))
            return 200, [], answer.encode()
        shown.append(request.headers.get("authorization", ""))
        return refusal(403, "AccessDenied")(request, forward)

    proxy.fault = cloud
    env = proxy.env(env)
    if way == "Google":
        del env["MILENA_OBJECT_STORAGE_ENDPOINT"]  # That would name an emulator, which gets no credentials.
    said = milena("backup", "list", proxy.url(name), env=env, check=False).stderr
    assert "AccessDenied" in said, said
    assert len(asked) == 1 and (way == "Google" or "of-the-pod" in asked[0])
    assert len(shown) == 1 and "issued" in shown[0]

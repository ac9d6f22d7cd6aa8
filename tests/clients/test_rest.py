"""Records over HTTP."""

import base64
import contextlib
import http.client
import json
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness.broker import BINARY, Broker
from harness.cli import milena
from harness.secured import PASSWORD, Secured

from harness import venvs, wait

pytestmark = [pytest.mark.own_broker, pytest.mark.xdist_group("rest")]
ORDER = json.dumps({"type": "record", "name": "Order", "fields": [{"name": "total", "type": "long"}]})
VALIDATE = """
import json, sys, jsonschema, openapi_spec_validator, yaml
text, examples = json.load(sys.stdin)
description = yaml.safe_load(text)
openapi_spec_validator.validate(description)
for name, example in examples.items():
    jsonschema.validate(example, {"$ref": f"#/components/schemas/{name}", **description})
"""


class Api:
    def __init__(self, port, authorization=None, **options):
        self.port, self.options = port, options
        self.headers = {"Authorization": authorization} if authorization else {}

    def request(self, path, body=None, **headers):
        kind = http.client.HTTPSConnection if "context" in self.options else http.client.HTTPConnection
        with contextlib.closing(kind("127.0.0.1", self.port, timeout=wait.PATIENCE, **self.options)) as connection:
            connection.request("GET" if body is None else "POST", path, body, {**self.headers, **headers})
            response = connection.getresponse()
            return response.status, response.read().decode()

    def produce(self, topic, *records, status=200):
        """Sends one chunk per record, and returns the lines of the response."""
        chunks = [json.dumps(record, indent=1).encode() for record in records]
        code, text = self.request(f"/kafka/v3/clusters/any/topics/{topic}/records", chunks)
        assert code == status, text
        return [json.loads(line) for line in text.splitlines()]

    def read(self, topic, query="", partition=0, status=200):
        code, text = self.request(f"/v3/clusters/any/topics/{topic}/partitions/{partition}/records?{query}")
        assert code == status, text
        return json.loads(text)


def string(data, **fields):
    return {"value": {"type": "STRING", "data": data}, **fields}


@pytest.fixture(scope="module")
def api():
    port = wait.free_ports(2)
    arguments = ["--brokers", "3", "--rest-listen", f"127.0.0.1:{port}", "--schemas-listen", f"127.0.0.1:{port + 1}"]
    with contextlib.closing(Broker(arguments=arguments)) as broker:
        broker.start()
        api = Api(port)
        api.broker = broker
        api.create = lambda *options: milena("-b", broker.bootstrap, "topics", "create", *options)
        yield api


def test_round_trip_matches_the_openapi_description(api):
    api.create("types", "-p", 1)
    record = {
        "headers": [{"name": "trace", "value": "/wA="}],
        "key": {"type": "BINARY", "data": "/w=="},
        "value": {"type": "JSON", "data": {"z": 10**30, "a": "x y"}},
    }
    report, _ = api.produce("types", record, {"key": {"type": "STRING", "data": "Köln"}})
    page = api.read("types")
    first, second = page["records"]
    assert (first["key"], first["headers"], first["timestamp"]) == (record["key"], record["headers"], report["timestamp"])
    assert first["value"]["data"] == f'{{"z":{10**30},"a":"x y"}}'
    assert (second["key"]["data"], second["value"]) == ("Köln", None)
    clusters = json.loads(api.request("/v3/clusters")[1])
    assert clusters["data"][0]["cluster_id"] == report["cluster_id"]
    examples = {"ProduceRequest": record, "DeliveryReport": report, "RecordPage": page, "ClusterList": clusters}
    examples["Error"] = api.read("missing", status=404)
    given = json.dumps([api.request("/openapi.yaml")[1], examples])
    subprocess.run([venvs.python("openapi-0.7.2"), "-c", VALIDATE], input=given, text=True, check=True)


def test_pages_start_at_an_offset_or_a_time(api):
    api.create("pages", "-p", 1, "--set", "retention.ms=-1")
    api.produce("pages", *(string(str(hour), timestamp=f"2020-03-01T0{hour}:00:00Z") for hour in range(5)))
    for query, values, next_offset in [
        ("limit=2", "01", 2),
        ("offset=2&limit=2", "23", 4),
        ("timestamp=2020-03-01T03:30:00+01:00", "34", 5),
        ("timestamp=1683020800000", "", 5),
        ("offset=latest", "", 5),
    ]:
        page = api.read("pages", query)
        assert ("".join(one["value"]["data"] for one in page["records"]), page["next_offset"]) == (values, next_offset)
    api.read("pages", "offset=6", status=416)
    api.read("pages", "from=1", status=400)
    api.read("pages", partition=1, status=404)


def test_schemas_are_registered_selected_and_decoded(api):
    api.create("orders", "-p", 1)
    [first] = api.produce("orders", {"value": {"type": "AVRO", "schema": ORDER, "data": {"total": 1}}})
    assert (first["value"]["subject"], first["value"]["schema_version"]) == ("orders-value", 1)
    for selector in ({}, {"schema_id": first["value"]["schema_id"]}, {"schema_version": 1}):
        assert api.produce("orders", {"value": {**selector, "data": {"total": 1}}})[0]["value"] == first["value"]
    assert "total" in api.produce("orders", {"value": {"data": {"total": "x"}}}, status=400)[0]["message"]
    assert [one["value"]["data"] for one in api.read("orders")["records"]] == [{"total": 1}] * 4
    stored = base64.b64decode(api.read("orders", "format=binary")["records"][0]["value"]["data"])
    assert stored == first["value"]["schema_id"].to_bytes(5, "big") + b"\x02"


def test_invalid_request_writes_nothing(api):
    api.create("strict", "-p", 1)
    for record, status, cause in [
        ({"vaule": {}}, 400, "vaule"),
        ({"value": "text"}, 400, "type and data"),
        ({"value": {"type": "BINARY", "data": "?"}}, 400, "record 2, value: invalid base64"),
        (string("x", timestamp="noon"), 400, "timestamp"),
        (string("x", partition_id=9), 404, "partition 9"),
    ]:
        assert cause in api.produce("strict", string("valid"), record, status=status)[0]["message"]
    api.produce("strict", string("x" * 2_000_000), status=413)
    assert api.request("/v3/clusters/a/topics/strict/records", b"{}", Origin="https://example.com")[0] == 403
    assert api.request("/v3/clusters", Host="example.com")[0] == 403
    assert api.read("strict")["end_offset"] == 0


def test_success_means_committed(api):
    api.create("events", "-p", 3, "--replicas", 3, "--set", "min.insync.replicas=3")

    def send(request):
        records = [string(f"{request}-{number}", partition_id=number % 3) for number in range(6)]
        reports = zip(api.produce("events", *records), records, strict=True)
        return [(report["partition_id"], report["offset"], record["value"]["data"]) for report, record in reports]

    with ThreadPoolExecutor(4) as pool:
        acknowledged = sorted(one for reports in pool.map(send, range(12)) for one in reports)
    subprocess.run([BINARY, "stop", "0", "--data-dir", api.broker.data_dir], check=True)
    api.produce("events", string("too few replicas"), status=503)
    records = [one for partition in range(3) for one in api.read("events", partition=partition)["records"]]
    assert [(one["partition_id"], one["offset"], one["value"]["data"]) for one in records] == acknowledged


class SecuredApi(Secured):
    def objects(self, open_port):
        self.rest_port = wait.free_ports()
        for one in super().objects(open_port):
            if one["kind"] == "KafkaCluster":
                one["spec"] |= {"authorization": {"superUsers": ["alice"]}, "restApi": {"port": self.rest_port}}
            yield one


def test_credentials_acls_and_quotas_are_the_callers(tmp_path):
    with contextlib.closing(SecuredApi(tmp_path)) as cluster:
        options = ["security.protocol=SASL_SSL", "sasl.username=alice", f"sasl.password={PASSWORD}"]
        admin = ["-b", cluster.address("plain"), f"-Xssl.ca.location={cluster.ca[0]}", *(f"-X{one}" for one in options)]
        milena(*admin, "topics", "create", "orders", "-p", 1)
        milena(*admin, "acls", "allow", "User:bob", "write", "topic/orders")
        milena(*admin, "acls", "deny", "User:bob", "write", "topic/orders", "--host", "127.0.0.2")

        def caller(authorization, **options):
            return Api(cluster.rest_port, authorization, context=ssl.create_default_context(cafile=cluster.ca[0]), **options)

        bob, record = f"Bearer {cluster.tokens.token('bob')}", string("x" * 120_000)
        caller(None).produce("orders", string("x"), status=403)
        caller(f"Basic {base64.b64encode(b'alice:wrong').decode()}").read("orders", status=401)
        caller(bob, source_address=("127.0.0.2", 0)).produce("orders", string("x"), status=403)
        caller(bob).produce("orders", record)
        caller(bob).read("orders", status=403)
        assert caller(f"Basic {base64.b64encode(f'alice:{PASSWORD}'.encode()).decode()}").read("orders")["end_offset"] == 1
        milena(*admin, "quotas", "set", "user/bob", "producer_byte_rate=10000")
        caller(bob).produce("orders", record)
        assert cluster.metric("milena_throttled_seconds_total") > 0

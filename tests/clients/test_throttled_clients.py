"""The metric that names throttled applications."""

import re
import urllib.request

import pytest

from harness import wait
from harness.cli import milena

pytestmark = pytest.mark.own_broker


def test_only_the_throttled_client_has_a_series(start_broker):
    http = f"127.0.0.1:{wait.free_ports(1)}"
    server = ("-b", start_broker(arguments=["--http-listen", http]).bootstrap)
    milena(*server, "topics", "create", "t")
    milena(*server, "quotas", "set", "client/*", "producer_byte_rate=1000")
    milena(*server, "-X", "client.id=quiet", "produce", "t", stdin="small\n")
    record = "".join(f"{number**5:x}" for number in range(1400))
    milena(*server, "-X", 'client.id=loud "app"', "produce", "t", stdin=record)
    with urllib.request.urlopen(f"http://{http}/metrics", timeout=wait.PATIENCE) as response:
        text = response.read().decode()
    series = re.findall(r"(?m)^milena_client_throttled_seconds_total\{.*?(user=.*)\} (\S+)", text)
    (total,) = re.findall(r"(?m)^milena_throttled_seconds_total\S* (\S+)", text)
    throttled = {labels: seconds for labels, seconds in series if float(seconds)}
    assert throttled == {r'user="ANONYMOUS",client_id="loud \"app\""': total}

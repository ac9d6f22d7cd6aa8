"""The AWS credential chain of MSK authentication and of buckets. Every AWS endpoint is a local mock."""

import contextlib
import json
import re
import types

import pytest

from harness.broker import Broker
from harness.buckets import Minio, Proxy, refusal
from harness.cli import milena
from harness.msk import REGION, Msk, credentials

pytestmark = [pytest.mark.own_broker, pytest.mark.xdist_group("aws_credentials")]


class Aws(Proxy):
    """Serves S3, and credentials at /sts, /container and /node. The access key is the name of its source."""

    def __init__(self, home):
        super().__init__(types.SimpleNamespace(scheme=Minio.scheme, path=Minio.path, root=home, forward=None))
        self.fault, self.failures, self.asked, self.signers = self.respond, [], [], set()

    def respond(self, request, forward):
        source = request.path.split("/")[1]
        if source not in ("sts", "container", "node"):
            self.signers.add(re.search(r"Credential=(\w+)", request.headers["authorization"])[1])
            return refusal(403, "AccessDenied")(request, forward)
        self.asked.append((source, request.headers.get("authorization")))
        if self.failures:
            status, code = self.failures.pop()
            return status, [], f"<ErrorResponse><Error><Code>{code}</Code></Error></ErrorResponse>".encode()
        names = ("AccessKeyId", "SecretAccessKey", "SessionToken" if source == "sts" else "Token", "Expiration")
        keys = dict(zip(names, [*credentials(source).values(), "2999-01-01T00:00:00Z"], strict=True))
        body = json.dumps(keys)
        if source == "sts":
            body = "".join(f"<{name}>{value}</{name}>" for name, value in keys.items())
            for tag in ("Credentials", "AssumeRoleWithWebIdentityResult", "AssumeRoleWithWebIdentityResponse"):
                body = f"<{tag}>\n{body}\n</{tag}>"
        elif source == "node" and request.method == "PUT":
            body = "session"
        elif source == "node" and request.headers.get("x-aws-ec2-metadata-token") != "session":
            return 401, [], b""
        elif request.path.endswith("/security-credentials/"):
            body = "role"
        return 200, [], body.encode()


@pytest.fixture
def aws(tmp_path):
    (tmp_path / "token").write_text("from-file\n", encoding="utf-8-sig")
    with contextlib.closing(Aws(tmp_path)) as aws:
        yield aws


@pytest.fixture(scope="module")
def msk():
    with contextlib.closing(Broker()) as broker:
        broker.start()
        with Msk(broker) as msk:
            yield msk


@pytest.fixture(params=["msk", "bucket"])
def expect_identity(request, aws, msk):
    """Runs a command with these AWS_ variables. Checks that it signs with `key`, or fails if that is None."""

    def run(key, **variables):
        variables |= {"METADATA_ENDPOINT": f"{aws.endpoint}/node", "ENDPOINT_URL_STS": f"{aws.endpoint}/sts"}
        env = aws.env({"AWS_REGION": REGION} | {f"AWS_{name}": str(value) for name, value in variables.items()})
        if request.param == "msk":
            msk.key, options = key, ["-Xsecurity.protocol=SASL_PLAINTEXT", "-Xsasl.mechanism=AWS_MSK_IAM"]
            error = milena("-b", msk.bootstrap, *options, "topics", env=env, check=bool(key)).stderr
        else:
            error = milena("backup", "list", aws.url("prefix"), env=env, check=False).stderr
            assert aws.signers == {key} - {None}, error
        assert ("cannot get AWS credentials" in error) == (key is None), error

    return run


def test_container_credentials_need_no_token_file(aws, expect_identity, tmp_path):
    variables = {"CONTAINER_CREDENTIALS_FULL_URI": f"{aws.endpoint}/container"}
    expect_identity("container", **variables)
    variables["CONTAINER_AUTHORIZATION_TOKEN"] = "from-variable"
    expect_identity("container", **variables)
    expect_identity("container", **variables, CONTAINER_AUTHORIZATION_TOKEN_FILE=tmp_path / "token")
    assert aws.asked == [("container", token) for token in (None, "from-variable", "from-file")]


def test_node_role_is_used_only_without_other_configuration(aws, expect_identity, tmp_path):
    expect_identity(None, EC2_METADATA_DISABLED="true")
    expect_identity(None, WEB_IDENTITY_TOKEN_FILE=tmp_path / "token")
    expect_identity(None, PROFILE="missing")
    assert aws.asked == []
    expect_identity("node")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_credentials_file(expect_identity, tmp_path, encoding):
    (tmp_path / ".aws").mkdir()
    lines = [f"{name.lower()} = {value}" for name, value in credentials("profile").items()]
    (tmp_path / ".aws/credentials").write_text("\n".join(["[default]", *lines]), encoding=encoding)
    expect_identity("profile")


def test_sts_is_retried_unless_it_denies_access(aws, expect_identity, tmp_path):
    variables = {"WEB_IDENTITY_TOKEN_FILE": tmp_path / "token", "ROLE_ARN": "arn:aws:iam::1:role/a"}
    aws.failures = [(403, "AccessDenied")]
    expect_identity(None, **variables)
    aws.failures = [(503, "ServiceUnavailable"), (400, "Throttling")]
    expect_identity("sts", **variables)
    assert aws.asked == [("sts", None)] * 4

"""IAM authentication of mirrors and the CLI, against local mocks of AWS."""

import contextlib
import os
import subprocess

import pytest
from harness.broker import Broker
from harness.cli import milena
from harness.mirror import Mirroring
from harness.msk import POD_TOKEN, REGION, Msk, credentials, identity_service, verify

from harness import venvs

pytestmark = pytest.mark.own_broker
CLIENT = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "AWS_MSK_IAM", "sasl.aws.region": REGION}


@pytest.fixture(autouse=True)
def without_real_credentials(monkeypatch, tmp_path):
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    for name in ("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"):
        monkeypatch.setenv(name, str(tmp_path / "missing"))


@pytest.fixture
def msk():
    with contextlib.closing(Broker()) as source:
        source.start()
        milena("-b", source.bootstrap, "topics", "create", "orders", "-p", 1)
        with Msk(source) as msk:
            yield msk


def topics(msk, env, *options, check=True):
    properties = [f"-X{name}={value}" for name, value in CLIENT.items()]
    return milena("-b", msk.bootstrap, *properties, *options, "topics", "-o", "name", env=env, check=check)


def pod_identity(kind, url, token):
    if kind == "pod-identity":
        return {"AWS_CONTAINER_CREDENTIALS_FULL_URI": url, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": str(token)}
    return {"AWS_ENDPOINT_URL_STS": url, "AWS_WEB_IDENTITY_TOKEN_FILE": str(token), "AWS_ROLE_ARN": "arn:aws:iam::1:role/a"}


def test_mock_accepts_the_token_of_aws_signer():
    script = f"from aws_msk_iam_sasl_signer import MSKAuthTokenProvider as p; print(p.generate_auth_token('{REGION}')[0])"
    token = subprocess.check_output([venvs.python("msk-signer-1.0.2"), "-c", script], env={**os.environ, **credentials("A")})
    assert verify(token.decode().strip()) == "A"


def test_cli_signs_with_the_environment(msk):
    valid = credentials(msk.key)
    assert topics(msk, valid).stdout == "orders\n"
    handler = "-Xsasl.login.callback.handler.class=software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler"
    assert topics(msk, valid, "-Xsasl.mechanism=OAUTHBEARER", handler).stdout == "orders\n"
    for env, options, cause in [
        ({**valid, "AWS_SECRET_ACCESS_KEY": "wrong"}, [], "authentication failed"),
        (valid, ["-Xsasl.aws.region=us-east-1"], "authentication failed"),
        (valid, ["-Xsasl.aws.region=EU (Ireland)"], "not an AWS region"),
        (valid, ['-Xsasl.jaas.config=Module required awsRoleArn="a";'], "awsRoleArn is not supported"),
        ({}, [], "cannot get AWS credentials"),
    ]:
        assert cause in topics(msk, env, *options, check=False).stderr


@pytest.mark.parametrize("kind", ["pod-identity", "irsa"])
def test_mirror_continues_after_its_credentials_expire(msk, tmp_path, kind):
    token = tmp_path / "token"
    with identity_service(msk) as url:
        token.write_text("rejected-token")
        error = topics(msk, pod_identity(kind, url, token), check=False).stderr
        assert "403" in error and "rejected-token" not in error
        token.write_text(POD_TOKEN)
        mirror = Mirroring(msk, client=CLIENT, topics=["orders"])
        mirror.env = pod_identity(kind, url, token)
        with mirror:
            for msk.key in ("FIRST", "SECOND"):
                # A fetch that was already waiting can deliver the first record, but not the second.
                for _ in range(2):
                    milena("-b", msk.broker.bootstrap, "produce", "orders", stdin=msk.key)
                    mirror.has(msk.broker, "orders")

"""TLS and SASL config for both client libraries.

MILENA_TEST_SECURITY holds kafka-python's options as JSON, plus `token`, the path of a token file.
"""
import json
import os
from pathlib import Path

from kafka.net.sasl.oauth import AbstractTokenProvider

GIVEN = json.loads(os.environ.get("MILENA_TEST_SECURITY", "{}"))
TOKEN = GIVEN.pop("token", None)
# librdkafka's names for the same options.
NAMES = {
    "security_protocol": "security.protocol",
    "ssl_cafile": "ssl.ca.location",
    "ssl_certfile": "ssl.certificate.location",
    "ssl_keyfile": "ssl.key.location",
    "sasl_mechanism": "sasl.mechanism",
    "sasl_plain_username": "sasl.username",
    "sasl_plain_password": "sasl.password",
}


class TokenFile(AbstractTokenProvider):
    def token(self):
        return Path(TOKEN).read_text()


# The security options for kafka-python.
SECURITY = {**GIVEN, "sasl_oauth_token_provider": TokenFile()} if TOKEN else GIVEN


def of_librdkafka(bootstrap):
    """Returns the security config for librdkafka."""
    settings = {NAMES[name]: value for name, value in GIVEN.items()}
    if TOKEN:
        settings |= {
            "sasl.oauthbearer.method": "oidc",
            "sasl.oauthbearer.grant.type": "urn:ietf:params:oauth:grant-type:jwt-bearer",
            "sasl.oauthbearer.assertion.file": TOKEN,
            "sasl.oauthbearer.token.endpoint.url": f"https://{bootstrap}/token",
            "https.ca.location": GIVEN["ssl_cafile"],
        }
    return settings

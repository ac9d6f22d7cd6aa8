"""Authentication configs for each client library. They match those in docs/guides/authentication.md."""

from dataclasses import asdict, dataclass


@dataclass(frozen=True)
class Login:
    """Client credentials, with files given as paths. Without a mechanism, the client authenticates with mTLS."""

    mechanism: str | None = None
    ca: str | None = None
    user: str | None = None
    password: str | None = None
    token: str | None = None
    certificate: str | None = None
    key: str | None = None

    def fields(self):
        """Returns the fields for drivers that configure authentication in code."""
        return {"mechanism": self.mechanism, "ca": self.ca, **{k: v for k, v in asdict(self).items() if v is not None}}

    def _protocol(self):
        return ("SASL_" if self.mechanism else "") + ("SSL" if self.ca else "PLAINTEXT")

    def librdkafka(self, bootstrap):
        settings = {"security.protocol": self._protocol()}
        if self.ca:
            settings["ssl.ca.location"] = self.ca
        if self.certificate:
            settings |= {"ssl.certificate.location": self.certificate, "ssl.key.location": self.key}
        if self.mechanism:
            settings["sasl.mechanism"] = self.mechanism
        if self.password:
            settings |= {"sasl.username": self.user, "sasl.password": self.password}
        if self.token:
            settings |= {
                "sasl.oauthbearer.method": "oidc",
                "sasl.oauthbearer.grant.type": "urn:ietf:params:oauth:grant-type:jwt-bearer",
                "sasl.oauthbearer.assertion.file": self.token,
                "sasl.oauthbearer.token.endpoint.url": f"https://{bootstrap.split(',')[0]}/token",
                "https.ca.location": self.ca,
            }
        return settings

    def java(self):
        settings = {"security.protocol": self._protocol()}
        if self.ca:
            settings |= {"ssl.truststore.type": "PEM", "ssl.truststore.location": self.ca}
        if self.certificate:
            settings |= {
                "ssl.keystore.type": "PEM",
                "ssl.keystore.certificate.chain": open(self.certificate).read(),
                "ssl.keystore.key": open(self.key).read(),
            }
        if self.mechanism:
            settings["sasl.mechanism"] = self.mechanism
        security = "org.apache.kafka.common.security"
        if self.password:
            module = f"{security}.{'plain.Plain' if self.mechanism == 'PLAIN' else 'scram.Scram'}LoginModule"
            settings["sasl.jaas.config"] = f'{module} required username="{self.user}" password="{self.password}";'
        if self.token:
            oauth = f"{security}.oauthbearer"
            settings |= {
                "sasl.jaas.config": f"{oauth}.OAuthBearerLoginModule required;",
                "sasl.login.callback.handler.class": f"{oauth}.OAuthBearerLoginCallbackHandler",
                "sasl.oauthbearer.token.endpoint.url": f"file://{self.token}",
            }
        return settings

//! End-to-end conversion tests. Each input in `files` has its expected output (`.out`) and notes (`.notes`)
//! next to it. The CRD tests also submit the `.out` files to an API server.
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing)]

mod corrupted;
mod encodings;
mod safety;
mod weaker_defaults;

use std::{fs, path::PathBuf, process::Command};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use milena_certificates::Authority;
use milena_convert::{Converted, Input, Options, Unreadable, convert, yaml};
use serde_json::{Value, json};

const SAMPLES: [&str; 7] = [
    "connect.yaml",
    "listed.yaml",
    "zookeeper.yaml",
    "zones.yaml",
    "mirror-makers.yaml",
    "server.properties",
    "mm2.properties",
];

fn path(name: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "tests/convert/files", name].iter().collect()
}

fn sample(name: &str) -> String {
    fs::read_to_string(path(name)).unwrap()
}

fn input(name: &str, bytes: impl Into<Vec<u8>>) -> Input {
    Input { name: name.to_owned(), bytes: bytes.into() }
}

fn converted(name: &str, bytes: impl Into<Vec<u8>>) -> Result<Converted, Unreadable> {
    convert(&[input(name, bytes)], &Options::default())
}

fn notes(converted: &Converted) -> String {
    converted.notes.iter().map(|note| format!("{note}\n")).collect()
}

fn find<'a>(converted: &'a Converted, kind: &str, name: &str) -> &'a Value {
    let found =
        converted.objects.iter().find(|object| object["kind"] == kind && object["metadata"]["name"] == name);
    found.unwrap_or_else(|| panic!("no {kind} {name} in\n{}", yaml(&converted.objects)))
}

fn content(secret: &Value, key: &str) -> String {
    String::from_utf8(BASE64_STANDARD.decode(secret["data"][key].as_str().unwrap()).unwrap()).unwrap()
}

fn secret(name: &str, data: &Value) -> Input {
    input(
        name,
        json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name }, "stringData": data })
            .to_string(),
    )
}

#[test]
fn old_connect_spec_converts_to_a_working_one() {
    let given = "
apiVersion: kafka.strimzi.io/v1beta2
kind: KafkaConnect
metadata: {name: old}
spec:
  version: 3.6.1
  bootstrapServers: shop-kafka-bootstrap:9093
  config: {security.protocol: PLAINTEXT, ssl.truststore.location: /tmp/gone, ssl.protocol: TLSv1.3}
  logging:
    type: inline
    loggers: {connect.root.logger.level: WARN, log4j.logger.a: '${connect.root.logger.level}', log4j.logger.b: LOUD}
  externalConfiguration: {volumes: [{name: db.login, secret: {secretName: db}}]}
";
    let converted = converted("old.yaml", given).unwrap();
    let spec = &find(&converted, "KafkaConnect", "old-milena")["spec"];
    assert_eq!(spec["image"], "apache/kafka:4.3.1");
    assert_eq!(spec["loggers"], json!({ "root": "WARN", "a": "WARN" }));
    assert_eq!(spec["config"]["ssl.protocol"], "TLSv1.3");
    assert_eq!(spec["pod"]["volumes"][0]["name"], "db-login");
    let mount = json!({ "name": "db-login", "mountPath": "/opt/kafka/external-configuration/db.login" });
    assert_eq!(spec["pod"]["volumeMounts"][0], mount);
    for name in ["security.protocol", "ssl.truststore.location"] {
        assert!(spec["config"].get(name).is_none(), "{name}");
    }
    for said in ["Kafka 3.9 or newer", "left out: spec.config.security.protocol", "log4j.logger.b"] {
        assert!(notes(&converted).contains(said), "{}", notes(&converted));
    }
}

#[test]
fn samples_match_expected_output() {
    for name in SAMPLES {
        let converted = converted(name, sample(name)).unwrap();
        assert_eq!(yaml(&converted.objects), sample(&format!("{name}.out")), "{name}");
        assert_eq!(notes(&converted), sample(&format!("{name}.notes")), "{name}");
        assert!(!notes(&converted).contains("-secret\""), "{name}");
    }
}

#[test]
fn existing_cas_and_certificates_stay_valid() {
    // Use a key like Strimzi's: RSA in PKCS #1 format.
    let openssl = |script: &str| {
        String::from_utf8(Command::new("sh").args(["-c", script]).output().unwrap().stdout).unwrap()
    };
    // Only OpenSSL 3 knows and needs the flag.
    let key = openssl("openssl genrsa -traditional 2048 || openssl genrsa 2048");
    assert!(key.contains("BEGIN RSA PRIVATE KEY"), "{key}");
    // The default config of macOS does not mark the certificate as a CA.
    let config = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/convert/ca.cnf");
    let certificate = openssl(&format!(
        "echo '{key}' | openssl req -new -x509 -sha512 -config '{config}' -key /dev/stdin \
         -subj '/O=io.strimzi/CN=cluster-ca v0'"
    ));
    let inputs = [
        input("listed.yaml", sample("listed.yaml")),
        secret("shop-cluster-ca", &json!({ "ca.key": key })),
        secret("shop-cluster-ca-cert", &json!({ "ca.crt": certificate, "ca.password": "p" })),
        secret("shop-clients-ca-cert", &json!({ "ca.crt": "of clients" })),
        secret("shop-clients-ca", &json!({ "ca.key": "needless" })),
        secret("admin", &json!({ "ca.crt": "of clients", "user.crt": "own", "user.key": "key" })),
    ];
    let converted = convert(&inputs, &Options::default()).unwrap();
    let ours = find(&converted, "Secret", "shop-milena-ca");
    let authority = Authority::read(&content(ours, "ca.crt"), &content(ours, "ca.key")).unwrap();
    let broker =
        authority.sign_server(&["localhost".to_owned()], authority.validity().begin).unwrap().certificate;
    let verify = format!("bash -c 'openssl verify -CAfile <(echo \"{certificate}\") <(echo \"{broker}\")'");
    assert!(
        openssl(&verify).ends_with(": OK\n"),
        "a client with Strimzi's truststore trusts the new brokers"
    );
    let listener = &find(&converted, "KafkaCluster", "shop-milena")["spec"]["listeners"][1];
    let trusted = listener["authentication"]["tlsTrustedCertificates"][0]["secretName"].as_str().unwrap();
    assert_eq!(content(find(&converted, "Secret", trusted), "ca.crt"), "of clients");
    assert_eq!(find(&converted, "KafkaMirror", "shop")["spec"]["source"]["secrets"], json!(["shop-source"]));
    let login = find(&converted, "Secret", "shop-source");
    assert_eq!([content(login, "ca.crt"), content(login, "tls.crt")], [certificate, "own".to_owned()]);
    assert!(!yaml(&converted.objects).contains(&BASE64_STANDARD.encode("needless")));
    for object in
        converted.objects.iter().filter(|object| object["kind"] == "Secret" || object["kind"] == "KafkaUser")
    {
        let name = object["metadata"]["name"].as_str().unwrap();
        assert!(
            name != "billing" && inputs.iter().all(|input| input.name != name),
            "Strimzi has a Secret {name}"
        );
    }
}

#[test]
fn dropped_fields_never_widen_access() {
    let kafka = "{apiVersion: kafka.strimzi.io/v1, kind: Kafka, metadata: {name: a}, spec: {kafka: {listeners: \
                 [{name: a, port: 9092, authentication: {type: custom}}], authorization: {type: opa}}}}";
    let kerberos = "listeners=SASL_PLAINTEXT://:9092\nauthorizer.class.name=com.example.Ranger";
    for (name, text) in [("a-milena", kafka), ("kafka-milena", kerberos)] {
        let converted = converted("-", text).unwrap();
        let spec = &find(&converted, "KafkaCluster", name)["spec"];
        assert_eq!(spec["listeners"].as_array().unwrap().len(), 1);
        assert_eq!(spec["listeners"][0]["authentication"]["type"], "scram-sha-512");
        assert_eq!(spec["authorization"], json!({ "type": "simple" }));
    }
    let converted =
        converted("-", sample("listed.yaml").replace("operations: [All]", "operations: [Al]")).unwrap();
    assert_eq!(find(&converted, "KafkaUser", "billing-milena")["spec"].get("authorization"), None);
    assert!(notes(&converted).contains("a deny rule is invalid"));
}

#[test]
fn custom_oauth_listener_is_converted() {
    let module = "a.B required oauth.valid.issuer.uri='https://a' oauth.jwks.endpoint.uri='https://a/keys' oauth.groups.claim='g' oauth.unknown='x';";
    let custom = format!(
        "{{type: custom, sasl: true, listenerConfig: {{oauthbearer.sasl.jaas.config: \"{module}\"}}}}"
    );
    let converted =
        converted("-", sample("listed.yaml").replace("{type: custom, sasl: true}", &custom)).unwrap();
    let way = &find(&converted, "KafkaCluster", "shop-milena")["spec"]["listeners"][3]["authentication"];
    assert_eq!(
        *way,
        json!({ "type": "oauth", "validIssuerUri": "https://a", "jwksEndpointUri": "https://a/keys", "groupsClaim": "g" })
    );
    assert!(notes(&converted).contains("oauth.unknown: Milena has no equivalent"));
}

#[test]
fn options_set_names_and_source_connection() {
    let client = "bootstrap.servers=cloud:9092\nsecurity.protocol=sasl_ssl\nsasl.username=key\nsasl.password=s\nssl.ca.location=ca.pem\nacks=all";
    let options = Options {
        cluster: Some("demo".to_owned()),
        namespace: Some("new".to_owned()),
        client: vec![input("client.properties", client)],
        read_file: Some(|path| Some(format!("-----BEGIN {path}").into_bytes())),
        ..Options::default()
    };
    let alone = convert(&[], &options).unwrap();
    let source = json!({ "bootstrapServers": "cloud:9092", "config": { "security.protocol": "SASL_SSL" }, "secrets": ["old-kafka-source"] });
    assert_eq!(
        find(&alone, "KafkaMirror", "old-kafka")["spec"],
        json!({ "cluster": "demo", "serving": "Source", "source": source })
    );
    assert_eq!(content(find(&alone, "Secret", "old-kafka-source"), "ca.crt"), "-----BEGIN ca.pem");
    assert_eq!(notes(&alone), "client.properties:6: left out: acks: not used by a mirror\n");

    let options = Options { client: Vec::new(), login: Some("billing".to_owned()), ..options };
    let listed = convert(&[input("-", sample("listed.yaml"))], &options).unwrap();
    assert!(listed.objects.iter().all(|object| object["metadata"]["namespace"] == "new"));
    assert_eq!(find(&listed, "KafkaTopic", "orders-v1")["spec"]["cluster"], "demo");
    assert_eq!(
        find(&listed, "KafkaMirror", "shop")["spec"]["source"]["bootstrapServers"],
        "shop-kafka-bootstrap.kafka.svc:9092"
    );
    assert_eq!(content(find(&listed, "Secret", "shop-source"), "password"), "billing-secret");
    let both = [input("-", sample("listed.yaml")), input("-", sample("zones.yaml"))];
    assert!(convert(&both, &options).unwrap_err().to_string().contains("several: shop, zones"));
}

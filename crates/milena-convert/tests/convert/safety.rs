//! Converting manifests to Milena's resources never makes a listener more public, and never silently picks
//! the wrong cluster or file.

use milena_convert::{Converted, Options, convert, yaml};
use serde_json::{Value, json};

use super::{converted, find, input, notes};

const INTERNAL: &str = "service.beta.kubernetes.io/azure-load-balancer-internal";

fn kafka(listener: &Value, template: &Value) -> String {
    let mut external = json!({ "name": "external", "port": 9094, "type": "loadbalancer", "tls": false });
    external.as_object_mut().unwrap().extend(listener.as_object().unwrap().clone());
    let storage = json!({ "type": "persistent-claim", "size": "10Gi" });
    json!({
        "apiVersion": "kafka.strimzi.io/v1beta2", "kind": "Kafka", "metadata": { "name": "shop", "namespace": "kafka" },
        "spec": { "kafka": { "replicas": 3, "storage": storage, "listeners": [external], "template": template } },
    })
    .to_string()
}

fn listener(listener: &Value, template: &Value) -> (Value, String) {
    let result = converted("kafka.json", kafka(listener, template)).unwrap();
    (find(&result, "KafkaCluster", "shop-milena")["spec"]["listeners"][0].clone(), notes(&result))
}

#[test]
fn annotations_that_keep_a_load_balancer_private_are_kept() {
    let annotations =
        json!({ INTERNAL: "true", "external-dns.alpha.kubernetes.io/hostname": "a.example.com" });
    let service = json!({ "metadata": { "annotations": annotations } });
    for (given, template) in [
        (json!({}), json!({ "externalBootstrapService": service })),
        (json!({}), json!({ "perPodService": service })),
        (json!({ "configuration": { "brokers": [{ "broker": 0, "annotations": annotations }] } }), json!({})),
        (json!({ "configuration": { "perBrokerAnnotationsTemplate": annotations } }), json!({})),
    ] {
        let (listener, _) = listener(&given, &template);
        assert_eq!(listener["type"], "loadbalancer");
        assert_eq!(
            listener["configuration"]["bootstrap"]["annotations"],
            json!({ INTERNAL: "true" }),
            "{given}"
        );
    }
}

#[test]
fn listener_that_cannot_stay_private_is_not_exposed() {
    let broker = |id, value| json!({ "broker": id, "annotations": { INTERNAL: value } });
    for (given, note) in [
        (
            json!({ "configuration": { "brokers": [broker(0, "true"), broker(1, "false")] } }),
            "different values",
        ),
        (
            json!({ "configuration": { "bootstrap": { "loadBalancerIP": "10.1.2.3" } } }),
            "private IP addresses",
        ),
        (json!({ "networkPolicyPeers": [{ "podSelector": {} }] }), "relies on networkPolicyPeers"),
        (
            json!({ "type": "ingress", "tls": true, "configuration": { "class": "nginx-internal" } }),
            "type internal",
        ),
        (json!({ "type": "tlsroute", "tls": true }), "requires configuration.parentRefs"),
    ] {
        let (listener, notes) = listener(&given, &json!({}));
        assert!(listener.get("type").is_none(), "{listener}");
        assert!(notes.contains(note), "{notes}");
    }
}

#[test]
fn routes_keep_their_gateway_and_restrictions_but_get_new_hosts() {
    let parents = json!([{ "name": "edge", "namespace": "infra", "sectionName": "kafka" }]);
    let options = json!({ "parentRefs": parents, "hostTemplate": "b{nodeId}.example", "bootstrap": { "host": "a.example" } });
    let metadata = json!({ "labels": { "router": "private" }, "annotations": { "allowlist": "10.0.0.0/8" } });
    let (listener, notes) = listener(
        &json!({ "type": "tlsroute", "tls": true, "configuration": options }),
        &json!({ "perPodRoute": { "metadata": metadata } }),
    );
    assert_eq!(listener["type"], "tlsroute", "{notes}");
    let expected = json!({
        "parentRefs": parents,
        "hostTemplate": "milena-b{nodeId}.example",
        "bootstrap": { "host": "milena-a.example", "annotations": metadata["annotations"] },
        "routeLabels": metadata["labels"],
    });
    assert_eq!(listener["configuration"], expected);
}

fn connect(address: &str, with_kafka: bool, cluster: Option<&str>) -> (Value, String) {
    let connect = json!({
        "apiVersion": "kafka.strimzi.io/v1beta2", "kind": "KafkaConnect", "metadata": { "name": "one", "namespace": "kafka" },
        "spec": { "replicas": 1, "bootstrapServers": address },
    });
    let mut inputs = vec![input("connect.json", connect.to_string())];
    inputs.extend(with_kafka.then(|| input("kafka.json", kafka(&json!({}), &json!({})))));
    let result =
        convert(&inputs, &Options { cluster: cluster.map(str::to_owned), ..Options::default() }).unwrap();
    (find(&result, "KafkaConnect", "one-milena")["spec"].clone(), notes(&result))
}

#[test]
fn connect_follows_only_the_converted_cluster() {
    for host in [
        "shop-kafka-bootstrap",
        "shop-kafka-brokers.kafka",
        "shop-kafka-external-bootstrap.kafka.svc",
        "shop-kafka-0.shop-kafka-brokers.kafka.svc.cluster.local",
    ] {
        assert_eq!(connect(&format!("{host}:9092"), true, None).0["cluster"], "shop-milena", "{host}");
    }
    for host in ["kafka.partner.example", "other-kafka-bootstrap", "shop-kafka-bootstrap.staging.svc"] {
        let address = format!("{host}:9092");
        let (spec, notes) = connect(&address, true, Some("demo"));
        assert_eq!((&spec["bootstrapServers"], spec.get("cluster")), (&json!(address), None));
        assert!(notes.contains("keep using this address"), "{notes}");
    }
    let (spec, notes) = connect("kafka.partner.example:9093", false, Some("demo"));
    assert_eq!(spec["cluster"], "demo");
    assert!(notes.contains("the KafkaCluster demo instead"), "{notes}");
}

fn config_folder(files: &[(&str, &str)]) -> Converted {
    let inputs: Vec<_> = files.iter().map(|(name, text)| input(name, *text)).collect();
    convert(&inputs, &Options::default()).unwrap()
}

#[test]
fn edited_broker_config_wins_over_kafkas_samples() {
    let sample = |name, dirs| (name, format!("node.id=7\nlog.dirs=/tmp/{dirs}\nlog.retention.hours=168\n"));
    let samples = [
        sample("config/kraft/broker.properties", "kraft-broker-logs"),
        sample("config/kraft/server.properties", "kraft-combined-logs"),
        sample("config/server.properties", "kafka-logs"),
    ];
    for edited in 0..samples.len() {
        let mut files: Vec<_> = samples.iter().map(|(name, text)| (*name, text.as_str())).collect();
        files[edited].1 = "node.id=0\nlog.dirs=/var/lib/kafka\nlog.retention.hours=8760\n";
        let result = config_folder(&files);
        let spec = &find(&result, "KafkaCluster", "kafka-milena")["spec"];
        assert!(
            spec["brokers"] == 1 && spec["config"].to_string().contains("8760"),
            "{}",
            yaml(&result.objects)
        );
    }
}

#[test]
fn source_ranges_that_cannot_be_enforced_are_reported() {
    let given = json!({ "type": "route", "tls": true, "configuration": { "loadBalancerSourceRanges": ["10.0.0.0/8"] } });
    let (_, notes) = listener(&given, &json!({}));
    assert!(notes.contains("loadBalancerSourceRanges"), "{notes}");
}

#[test]
fn groups_claim_is_translated_or_reported() {
    for (query, path) in [
        ("$.groups", Some("groups")),
        ("realm_access.roles[*]", Some("realm_access.roles")),
        ("$.resource_access['kafka.example.com'].roles", Some("resource_access.kafka.example.com.roles")),
        ("$.['a']['b']", Some("a.b")),
        ("$..roles", None),
        ("$.groups[*].name", None),
        ("$['a','b']", None),
        ("$.groups[?(@ != 'a')]", None),
        ("$", None),
    ] {
        let uri = "https://login.example";
        let module = format!(
            r#"Module required oauth.valid.issuer.uri="{uri}" oauth.jwks.endpoint.uri="{uri}" oauth.groups.claim="{query}";"#
        );
        for authentication in [
            json!({ "type": "oauth", "validIssuerUri": uri, "jwksEndpointUri": uri, "groupsClaim": query }),
            json!({ "type": "custom", "listenerConfig": { "oauthbearer.sasl.jaas.config": module } }),
        ] {
            let (listener, notes) =
                listener(&json!({ "tls": true, "authentication": authentication }), &json!({}));
            assert_eq!(listener["authentication"]["groupsClaim"].as_str(), path, "{authentication}");
            assert_eq!(notes.contains("JsonPath"), path.is_none(), "{notes}");
        }
    }
}

//! Table tests of object ownership.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;
use serde_json::{Value, json};

use super::*;
use crate::api::owner;

fn demo() -> Owner {
    Owner { namespace: "ns".to_owned(), cluster: "demo".to_owned(), reference: owner("demo", "now") }
}

fn object(name: &str, labels: &Value, owners: &[&OwnerReference]) -> ObjectMeta {
    serde_json::from_value(json!({ "name": name, "labels": labels, "ownerReferences": owners })).unwrap()
}

fn other(kind: &str, name: &str, controller: bool) -> OwnerReference {
    let (kind, name) = (kind.to_owned(), name.to_owned());
    OwnerReference {
        api_version: "v1".to_owned(),
        kind,
        name,
        controller: Some(controller),
        ..owner("", "x")
    }
}

#[test]
fn objects_are_classified_by_owner_and_labels() {
    let made = json!({ names::CLUSTER: "demo", names::MANAGED_BY: MANAGER });
    let neighbours = json!({ names::CLUSTER: "demo-large", names::MANAGED_BY: MANAGER });
    let helms = json!({ names::CLUSTER: "demo", names::MANAGED_BY: "Helm" });
    let lease = json!({ names::CLUSTER: "demo", names::BROKER: "0" });
    let slice = json!({ names::CLUSTER: "demo", names::MANAGED_BY: MANAGER, SLICE_MANAGED_BY: "k8s.io" });
    let (now, earlier, copies) =
        (owner("demo", "now"), owner("demo", "x"), other("Secret", "demo-copies", false));
    for (number, (labels, owners, claim)) in [
        (&json!({}), vec![&now], Claim::Own),
        (&made, vec![], Claim::Orphan),
        (&made, vec![&copies], Claim::Orphan),
        (&made, vec![&earlier, &copies], Claim::Orphan),
        (&lease, vec![], Claim::Orphan),
        (&json!({}), vec![], Claim::Foreign),
        (&json!({}), vec![&earlier], Claim::Foreign),
        (&helms, vec![], Claim::Foreign),
        (&neighbours, vec![], Claim::Foreign),
        (&slice, vec![], Claim::Foreign),
        (&made, vec![&owner("other", "x")], Claim::Foreign),
        (&made, vec![&other("SealedSecret", "demo", true)], Claim::Foreign),
    ]
    .into_iter()
    .enumerate()
    {
        assert_eq!(classify(&object("demo", labels, &owners), &demo()), claim, "case {number}");
    }
}

#[test]
fn renamed_copy_is_not_part_of_the_cluster() {
    let made = json!({ names::CLUSTER: "demo", names::MANAGED_BY: MANAGER });
    for (plural, name, is_part) in [
        ("services", "demo-broker-7", true),
        ("services", "demo-zookeeper", true),
        ("services", "demo-broker-0-public", false),
        ("services", "demo-public-0", false),
        ("endpointslices", "demo-x7k2p", false),
        ("secrets", "demo-listeners", true),
        ("secrets", "demo-ca", false),
        ("kafkapartitions", "demo-members", true),
    ] {
        assert_eq!(is_optional_part(plural, &object(name, &made, &[])), is_part, "{plural} {name}");
    }
}

#[test]
fn owner_replaces_earlier_owner_of_same_name() {
    let (now, copies) = (owner("demo", "now"), other("Secret", "demo-copies", false));
    let owners = with_owners(&[copies.clone(), owner("demo", "x")], std::slice::from_ref(&now));
    assert_eq!(owners, [now, copies]);
    assert!(owners.iter().all(is_set_by_operator) && !is_set_by_operator(&other("Secret", "mine", false)));
}

#[test]
fn operator_adopts_managed_fields_of_a_copy() {
    let entry = |manager: &str, operation: &str, fields: Value| -> ManagedFieldsEntry {
        serde_json::from_value(json!({ "manager": manager, "operation": operation, "fieldsV1": fields }))
            .unwrap()
    };
    let all =
        json!({ "f:metadata": { "f:labels": {} }, "f:spec": { "f:ports": {}, "f:loadBalancerClass": {} } });
    let left = json!({ "f:metadata": { "f:labels": {} }, "f:spec": { "f:loadBalancerClass": {} } });
    let taken = managed_fields::adopt(&[entry("kubectl", "Update", all)]).unwrap();
    let operators = entry(MANAGER, "Apply", json!({ "f:spec": { "f:ports": {} } }));
    assert_eq!(taken, [entry("kubectl", "Update", left), operators]);
    assert_eq!(managed_fields::adopt(&taken), None);
}

//! Tests broker pools (`spec.pools`), and that a spec change does not remove brokers that still hold
//! partitions.

use super::*;

fn spec(brokers: i32, pools: Value) -> Value {
    json!({ "brokers": brokers, "storage": { "size": "1Gi" }, "pools": pools })
}

fn large(first: i32, brokers: i32) -> Value {
    json!([{ "name": "large", "firstId": first, "brokers": brokers }])
}

/// Validates the spec `after` for a cluster that runs the spec `before` and has partitions on `in_use`.
fn changed(before: Value, in_use: &[i32], after: Value) -> Result<ResolvedCluster, Invalid> {
    let sets = objects(before).into_iter().filter(|one| one.resource.kind == "StatefulSet");
    let in_use = in_use.iter().copied().collect();
    validate(&cluster(after), &defaults(), &live(sets.map(|one| one.object)), &in_use)
}

fn ids(cluster: &ResolvedCluster) -> Vec<i32> {
    cluster.brokers().collect()
}

#[test]
fn a_pool_has_its_own_stateful_set_and_shares_the_rest() {
    let pool = json!({
        "name": "large", "firstId": 100, "brokers": 2, "storage": { "size": "5Gi", "storageClassName": "fast" },
        "pod": { "nodeSelector": { "size": "large" } },
    });
    let pod = json!({ "nodeSelector": { "size": "small" }, "priorityClassName": "high" });
    let all = objects(json!({ "brokers": 1, "storage": { "size": "1Gi" }, "pod": pod, "pools": [pool] }));
    let set = &find(&all, "StatefulSet", "demo-large").data["spec"];
    assert_eq!((&set["ordinals"]["start"], &set["replicas"]), (&json!(100), &json!(2)));
    assert_eq!(set["selector"]["matchLabels"][names::POOL], "large");
    assert_eq!(set["volumeClaimTemplates"][0]["spec"]["storageClassName"], "fast");
    let own = &set["template"]["spec"];
    assert_eq!((&own["nodeSelector"]["size"], &own["priorityClassName"]), (&json!("large"), &json!("high")));
    let without = stateful_set(json!({ "brokers": 1, "storage": { "size": "1Gi" }, "pod": pod }));
    assert_eq!(find(&all, "StatefulSet", "demo").data, without.data, "the other brokers do not restart");
    let service = find(&all, "Service", "demo-broker-101");
    assert_eq!(service.data["spec"]["selector"]["statefulset.kubernetes.io/pod-name"], "demo-large-101");
    let rules = find(&all, "Role", "demo-broker").data["rules"].to_string();
    assert!(rules.contains(r#"["demo-0","demo-100","demo-101"]"#), "{rules}");
}

#[test]
fn brokers_with_partitions_are_kept() {
    let with = |in_use: &[i32]| changed(spec(3, large(100, 3)), in_use, spec(1, large(100, 1))).unwrap();
    let blocked = with(&[0, 2, 101]);
    assert_eq!((ids(&blocked), blocked.scale_down_blocked()), (vec![0, 1, 2, 100, 101], true));
    let free = with(&[0, 100]);
    assert_eq!((ids(&free), free.scale_down_blocked()), (vec![0, 100], false));
    let in_use = [0, 1, 2, 100].into();
    let without_sets =
        validate(&cluster(spec(1, json!([]))), &defaults(), &StatefulSets::default(), &in_use).unwrap();
    assert_eq!(ids(&without_sets), [0, 1, 2]);
}

#[test]
fn removed_pool_is_kept_until_drained() {
    let with = |in_use: &[i32]| changed(spec(1, large(100, 2)), in_use, spec(1, json!([]))).unwrap();
    let leaving = with(&[0, 101]);
    assert_eq!((ids(&leaving), leaving.pools.retiring), (vec![0, 100, 101], vec!["demo-large".to_owned()]));
    let left = with(&[0]);
    assert_eq!((ids(&left), left.pools.retiring), (vec![0], vec![]));
}

#[test]
fn duplicate_broker_ids_are_rejected() {
    let renamed = json!([{ "name": "huge", "firstId": 100, "brokers": 2 }]);
    for (after, says) in [
        (spec(3, renamed), "broker 100 belongs to the StatefulSet demo-large"),
        (spec(101, large(100, 2)), "broker 100 belongs"),
        (spec(1, large(1, 2)), "broker 1 belongs to the StatefulSet demo,"),
        (spec(3, large(200, 2)), "firstId back to 100"),
        (spec(3, large(999, 2)), "spec.pools[large].brokers is 2"),
    ] {
        let message = changed(spec(3, large(100, 2)), &[0, 100], after).unwrap_err().message;
        assert!(message.contains(says), "{message}");
    }
    assert_eq!(ids(&changed(spec(0, large(100, 1)), &[], spec(0, large(200, 1))).unwrap()), [200]);
}

#[test]
fn existing_volumes_are_kept() {
    let with = |volumes: i32| json!({ "storage": { "size": "1Gi", "volumes": volumes } });
    for (has, stays) in [(1, 2), (2, 2), (3, 3)] {
        assert_eq!(changed(with(has), &[], with(2)).unwrap().pools.wanted[0].storage.volumes, stays, "{has}");
    }
}

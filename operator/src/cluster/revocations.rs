//! Accepts the parts of a refused spec that only take something away: access through a listener, or the
//! permission to delete the volumes. `KafkaCluster::in_effect` covers authorization. Does no I/O.

use milena_crds::KafkaClusterSpec;
use milena_crds::accepted::apply_removals;
use milena_crds::listeners::Listener;
use milena_crds::zones::AddressRange;

/// Copies the revocations in `requested` to `accepted`.
pub fn apply(accepted: &mut KafkaClusterSpec, requested: &KafkaClusterSpec) {
    accepted.storage.delete_with_cluster &= requested.storage.delete_with_cluster;
    let (Some(listeners), Some(wanted)) = (&mut accepted.listeners, &requested.listeners) else { return };
    let names = |all: &[Listener]| all.iter().map(|listener| listener.name.clone()).collect::<Vec<_>>();
    let mut kept = names(listeners);
    apply_removals(&mut kept, &names(wanted));
    // The pods of the accepted spec need these listeners.
    kept.extend(accepted.rest_api.as_ref().and_then(|api| api.listener.clone()));
    kept.extend(accepted.schema_registry.as_ref().and_then(|registry| registry.listener.clone()));
    listeners.retain(|listener| kept.contains(&listener.name));
    for listener in listeners {
        if let Some(wanted) = wanted.iter().find(|wanted| wanted.name == listener.name) {
            restrict_authentication(listener, wanted);
            restrict_source_ranges(listener, wanted);
        }
    }
}

fn restrict_authentication(listener: &mut Listener, requested: &Listener) {
    let Some(wanted) = &requested.authentication else { return };
    match &mut listener.authentication {
        Some(accepted) if accepted.kind == wanted.kind => {
            apply_removals(&mut accepted.tls_trusted_certificates, &wanted.tls_trusted_certificates);
        }
        None if milena_auth::listener::check(wanted, requested.tls).is_ok() => {
            listener.authentication = Some(wanted.clone());
            listener.tls |= requested.tls;
        }
        _ => {}
    }
}

/// An empty list of ranges allows every address.
fn restrict_source_ranges(listener: &mut Listener, requested: &Listener) {
    let Some(wanted) = requested.configuration.as_ref().map(|it| &it.load_balancer_source_ranges) else {
        return;
    };
    let is_cidr = |range: &String| range.contains('/') && range.parse::<AddressRange>().is_ok();
    if wanted.is_empty() || !wanted.iter().all(is_cidr) {
        return;
    }
    let ranges = &mut listener.configuration.get_or_insert_default().load_balancer_source_ranges;
    if ranges.is_empty() {
        ranges.clone_from(wanted);
    } else {
        apply_removals(ranges, wanted);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_revocations_are_copied() {
        let spec = |listeners: &Value| -> KafkaClusterSpec {
            serde_json::from_value(json!({ "storage": { "size": "1Gi" }, "listeners": listeners })).unwrap()
        };
        let (a, b) = (json!({ "name": "a", "port": 9093 }), json!({ "name": "b", "port": 9094 }));
        let with =
            |field: &str, value: Value| json!([{ "name": "a", "port": 9093, "tls": true, field: value }]);
        let ranges = |all: &[&str]| with("configuration", json!({ "loadBalancerSourceRanges": all }));
        let trusting = |names: &[&str]| {
            let all: Vec<_> =
                names.iter().map(|it| json!({ "secretName": it, "certificate": "ca" })).collect();
            with("authentication", json!({ "type": "tls", "tlsTrustedCertificates": all }))
        };
        for (before, requested, is_revocation) in [
            (json!([a, b]), json!([a]), true),
            (json!([a]), json!([b]), false),
            (json!([a]), Value::Null, false),
            (json!([a]), trusting(&[]), true),
            (trusting(&[]), json!([a]), false),
            (trusting(&["old", "new"]), trusting(&["new"]), true),
            (trusting(&["old"]), trusting(&["new"]), false),
            (ranges(&[]), ranges(&["10.0.0.0/8"]), true),
            (ranges(&[]), ranges(&["10.0.0/8"]), false),
            (ranges(&["10.0.0.0/8"]), ranges(&[]), false),
        ] {
            let mut accepted = spec(&before);
            apply(&mut accepted, &spec(&requested));
            assert_eq!(accepted, spec(if is_revocation { &requested } else { &before }), "{requested}");
        }
    }
}

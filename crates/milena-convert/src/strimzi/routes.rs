//! Converts the host names, Gateways and labels of Strimzi's `route` and `tlsroute` listeners.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::{
    objects::{compact, set},
    tree::Field,
};

/// Prefix of converted host names. The original names lead to Strimzi's brokers while both clusters run.
const HOST_PREFIX: &str = "milena-";

/// Adds the route options to `configuration`. `moved_from` is the Kafka's namespace if the KafkaCluster gets another.
///
/// # Errors
/// Returns the reason why the listener must be left out.
pub(crate) fn convert<'a>(
    listener: Field<'a>,
    kind: &str,
    templates: &[Field<'a>],
    moved_from: Option<&str>,
    configuration: &mut Value,
) -> Result<(), &'static str> {
    let options = listener.get("configuration");
    let host = rename_host(options.at("bootstrap.host"));
    // Broker ids can change in the conversion, so a template replaces the hosts of individual brokers.
    let template = rename_host(options.get("hostTemplate"))
        .or_else(|| Some(host.as_ref()?.replacen(HOST_PREFIX, "milena-{nodeId}-", 1)));
    let parent = |parent: Field<'a>| {
        let text = |name| parent.get(name).text_up_to(253);
        Some(compact(json!({
            "name": text("name")?,
            "namespace": text("namespace").or(moved_from),
            "sectionName": text("sectionName"),
            "port": parent.get("port").number(1..=65_535),
            "group": text("group"),
            "kind": text("kind"),
        })))
    };
    let parents: Vec<Value> =
        options.get("parentRefs").items().into_iter().filter_map(parent).take(32).collect();
    if kind == "tlsroute" && (parents.is_empty() || host.is_none()) {
        return Err("type tlsroute requires configuration.parentRefs and configuration.bootstrap.host");
    }
    let brokers = options.get("brokers").items();
    let port = options
        .get("advertisedPortTemplate")
        .number(1..=65_535)
        .or_else(|| brokers.first()?.get("advertisedPort").number(1..=65_535));

    let routes = templates.iter().flat_map(|template| {
        [template.at("externalBootstrapRoute.metadata"), template.at("perPodRoute.metadata")]
    });
    let routes: Vec<_> = routes.chain([options.get("bootstrap")]).chain(brokers).collect();
    let labels =
        routes.iter().map(|route| route.get("labels")).chain([options.get("perBrokerLabelsTemplate")]);
    let mut bootstrap = configuration.get("bootstrap").cloned().unwrap_or_else(|| json!({}));
    set(Some(&mut bootstrap), "host", json!(host));

    for (name, value) in [
        ("bootstrap", bootstrap),
        ("hostTemplate", json!(template)),
        ("advertisedPort", json!(port)),
        ("parentRefs", json!(parents)),
        ("routeLabels", json!(merge_labels(labels)?)),
    ] {
        set(Some(configuration), name, value);
    }
    Ok(())
}

fn rename_host(field: Field<'_>) -> Option<String> {
    let host = format!("{HOST_PREFIX}{}", field.text_up_to(230)?);
    field.remark(format!(
        "changed to {host}, because the original leads to Strimzi's brokers: check your DNS records"
    ));
    Some(host)
}

/// Merges the labels of all routes. A label can select a private router, so none may be dropped.
fn merge_labels<'a>(
    maps: impl Iterator<Item = Field<'a>>,
) -> Result<BTreeMap<&'a str, &'a str>, &'static str> {
    let mut labels = BTreeMap::new();
    for (key, field) in maps.flat_map(|map| map.entries()) {
        let value = field.text().unwrap_or_default();
        if value.contains("{node") || *labels.entry(key).or_insert(value) != value {
            return Err(
                "the listener's routes have different values for a label: give all of them the same value",
            );
        }
    }
    Ok(labels)
}

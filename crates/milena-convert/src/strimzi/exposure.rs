//! Converts the Service annotations and source ranges that keep a Strimzi listener off public networks. A
//! listener is omitted if they cannot be converted.

use std::{collections::BTreeMap, net::IpAddr};

use crate::tree::Field;

/// Parts of annotation keys that give one Service its own name or address. These annotations are not copied,
/// because Strimzi's Services still use those names and addresses while both clusters run.
const IDENTITY_KEYS: &[&str] = &[
    "external-dns.",
    "dns-label-name",
    "hostname",
    "load-balancer-name",
    "pip-name",
    "eip-allocations",
    "load-balancer-ip",
    "loadbalancerips",
    "ipv4",
    "ipv6-addresses",
    "lb-ipam",
    "/ips",
];

/// The annotations and allowed source ranges of all Kubernetes Services of one external listener.
#[derive(Default)]
pub(crate) struct Exposure<'a> {
    /// The Service annotations. Milena gives the same annotations to every Service of a listener.
    pub annotations: BTreeMap<&'a str, &'a str>,
    pub source_ranges: Vec<&'a str>,
    has_private_address: bool,
}

impl<'a> Exposure<'a> {
    /// Merges the settings of `listener` with the Service templates of the Kafka and its node pools.
    ///
    /// # Errors
    /// The reason why the converted listener could be reachable from more networks than the original.
    pub(crate) fn read(listener: Field<'a>, templates: &[Field<'a>]) -> Result<Exposure<'a>, &'static str> {
        let mut exposure = Exposure::default();
        let (config, overrides) = (listener.get("configuration"), listener.get("overrides"));
        // A route's annotations can restrict client addresses, too.
        let objects = match listener.get("type").peek() {
            Some("route" | "tlsroute") => ["externalBootstrapRoute", "perPodRoute"],
            _ => ["externalBootstrapService", "perPodService"],
        };
        let services: Vec<_> =
            templates.iter().flat_map(|template| objects.map(|object| template.get(object))).collect();
        for service in &services {
            exposure.add_annotations(service.at("metadata.annotations"))?;
        }
        for parent in [config, overrides] {
            for service in [parent.get("bootstrap")].into_iter().chain(parent.get("brokers").items()) {
                exposure.add_annotations(service.get("annotations").or(service.get("dnsAnnotations")))?;
                exposure.note_addresses(service.get("loadBalancerIP").peek().unwrap_or_default());
            }
        }
        exposure.add_annotations(config.get("perBrokerAnnotationsTemplate"))?;
        for parent in [config].into_iter().chain(services) {
            exposure.add_source_ranges(parent.get("loadBalancerSourceRanges").texts())?;
        }
        let is_internal = exposure
            .annotations
            .iter()
            .any(|(key, value)| format!("{key}={value}").to_lowercase().contains("internal"));
        if exposure.has_private_address && !is_internal {
            return Err(
                "the listener could become public: only fixed private IP addresses keep it private, and \
                 they cannot be reused while Strimzi's Services have them",
            );
        }
        Ok(exposure)
    }

    fn add_annotations(&mut self, annotations: Field<'a>) -> Result<(), &'static str> {
        for (key, field) in annotations.entries() {
            let Some(value) = field.text() else { continue };
            if IDENTITY_KEYS.iter().any(|part| key.to_lowercase().contains(part)) {
                self.note_addresses(value);
                field.leave_out(
                    "this annotation sets a name or address that Strimzi's Service still uses while both \
                     clusters run",
                );
            } else if value.contains("{node") || *self.annotations.entry(key).or_insert(value) != value {
                return Err(
                    "the listener's Services have different values for an annotation, which Milena does not \
                     support, and dropping the annotation could make them public: give all of them the same \
                     value",
                );
            }
        }
        Ok(())
    }

    fn add_source_ranges(&mut self, ranges: Vec<&'a str>) -> Result<(), &'static str> {
        if self.source_ranges.is_empty() {
            self.source_ranges = ranges;
        } else if !ranges.is_empty() && ranges != self.source_ranges {
            return Err(
                "the listener's Services have different loadBalancerSourceRanges: give all of them the same \
                 ranges",
            );
        }
        Ok(())
    }

    fn note_addresses(&mut self, list: &str) {
        let mut addresses = list.split(',').filter_map(|address| address.trim().parse().ok());
        self.has_private_address |= addresses.any(|address| match address {
            IpAddr::V4(address) => address.is_private(),
            IpAddr::V6(address) => address.is_unique_local(),
        });
    }
}

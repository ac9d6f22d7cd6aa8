//! Reads from the cached Services and EndpointSlices whether external clients can reach a broker.

use kube::ResourceExt as _;
use kube::core::DynamicObject;
use serde_json::Value;

use super::State;

/// EndpointSlice label that names its Service.
pub(crate) const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";

/// Returns the name of the port that routes to one broker.
pub(crate) fn broker_port(broker: i32) -> String {
    format!("tcp-broker-{broker}")
}

impl State {
    /// Returns whether a Service has a port for the broker, but the operator's EndpointSlices route it only to
    /// other brokers. A Service without any slice belongs to a removed listener.
    pub(crate) fn lacks_external_route(&self, broker: i32) -> bool {
        let port = broker_port(broker);
        self.owned_of("services").any(|service| {
            let name = service.name_any();
            let mut slices = self
                .owned_of("endpointslices")
                .filter(|slice| slice.labels().get(SERVICE_NAME_LABEL) == Some(&name))
                .peekable();
            service.data.pointer("/spec/selector").is_none()
                && has_port(service, "/spec/ports", &port)
                && slices.peek().is_some()
                && !slices.any(|slice| has_port(slice, "/ports", &port))
        })
    }

    fn owned_of(&self, plural: &'static str) -> impl Iterator<Item = &DynamicObject> {
        self.owned.iter().filter(move |(name, _)| name.0 == plural).map(|(_, object)| &**object)
    }
}

fn has_port(object: &DynamicObject, pointer: &str, name: &str) -> bool {
    let mut ports = object.data.pointer(pointer).and_then(Value::as_array).into_iter().flatten();
    ports.any(|port| port.get("name").and_then(Value::as_str) == Some(name))
}

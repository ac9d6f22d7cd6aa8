//! Traffic accounting: counts produced and fetched bytes per application and zone.

use milena_node::metrics::{Crossing, Direction};
use milena_replicas::Partition;

use super::Call;

/// Kafka's principal name for unauthenticated clients.
pub(super) const ANONYMOUS: &str = "ANONYMOUS";
/// Application name for a client that is unauthenticated and has no client ID.
const UNNAMED: &str = "(unnamed)";

impl Call {
    /// Adds a batch that this client produced to `replica` to the traffic counters of the broker, the client's
    /// application and, with `leadNearProducers`, the client's zone.
    pub(super) fn count_produced(&self, replica: &Partition, bytes: u64) {
        let geography = self.node.geography();
        let zone = geography.clients.zone_of(self.peer().remote.ip()).map(AsRef::as_ref);
        let origin = zone.filter(|_| geography.clients.lead_near_producers);
        if let Some(number) = origin.and_then(|zone| geography.number_of(zone)) {
            replica.traffic.count_produced_in(number, bytes);
        }
        self.count_received(&replica.topic, geography.crossing(zone), bytes);
    }

    /// Adds a batch that this broker relays for the client to the counters of the broker and the client's application.
    pub(super) fn count_relayed(&self, topic: &str, bytes: u64) {
        let geography = self.node.geography();
        let zone = geography.clients.zone_of(self.peer().remote.ip()).map(AsRef::as_ref);
        self.count_received(topic, geography.crossing(zone), bytes);
    }

    fn count_received(&self, topic: &str, crossing: Crossing, bytes: u64) {
        self.node.metrics.bytes_in.inc_by(bytes);
        self.node.metrics.batches_in.inc();
        self.count_for_application(topic, Direction::In, crossing, bytes);
    }

    /// Counts bytes that a consumer fetched. `rack` is its `client.rack`, which may be empty.
    pub(super) fn count_fetched(&self, topic: &str, rack: &str, bytes: usize) {
        let bytes = u64::try_from(bytes).unwrap_or(0);
        self.node.metrics.bytes_out.inc_by(bytes);
        let geography = self.node.geography();
        let by_address = || geography.clients.zone_of(self.peer().remote.ip()).map(AsRef::as_ref);
        let zone = if rack.is_empty() { by_address() } else { Some(rack) };
        self.count_for_application(topic, Direction::Out, geography.crossing(zone), bytes);
    }

    fn count_for_application(&self, topic: &str, direction: Direction, crossing: Crossing, bytes: u64) {
        if bytes == 0 || self.peer().is_broker() {
            return;
        }
        let principal = self.peer().principal.load();
        let application = match principal.name() {
            ANONYMOUS => self.head.client_id.as_deref().filter(|id| !id.is_empty()).unwrap_or(UNNAMED),
            login => login,
        };
        self.node.metrics.accounts.count(application, topic, direction, crossing, bytes);
    }
}

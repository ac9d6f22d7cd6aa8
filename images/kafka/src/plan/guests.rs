//! Tracks the guests, and which of them are connected. One container of a cluster, the host, runs all
//! brokers. The other broker containers are its guests. Does no I/O.

use std::collections::BTreeMap;

use super::listeners::{Address, endpoints};

/// Maximum number of guest containers, whose brokers run in the host container. One process runs at most 100
/// brokers, including the host's own.
const MAX_GUESTS: usize = 99;

/// The broker configuration of a guest, which is a container whose broker runs in the host container.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Guest {
    /// Advertised addresses by listener name.
    pub advertised: BTreeMap<String, Address>,
    /// The rack, or empty if there is none.
    pub rack: String,
}

impl Guest {
    /// Encodes the guest as two tab-separated fields.
    pub(crate) fn to_words(&self) -> String {
        let advertised: Vec<String> =
            self.advertised.iter().map(|(name, advertised)| format!("{name}://{advertised}")).collect();
        format!("{}\t{}", advertised.join(","), self.rack.replace(['\t', '\n'], " "))
    }

    /// Decodes a guest container's advertised listeners and rack, as encoded by `to_words`.
    pub(crate) fn from_words(advertised: &str, rack: &str) -> Result<Guest, String> {
        let advertised = endpoints("advertised.listeners", advertised)?.into_iter().collect();
        Ok(Guest { advertised, rack: rack.to_owned() })
    }
}

/// The guest containers by broker ID. A guest's broker runs in another container, the host. The value is
/// `None` if the host has the broker's data but the guest has not connected yet.
pub(crate) type KnownGuests = BTreeMap<i32, Option<Guest>>;

/// The guest containers whose brokers this container runs.
pub(crate) struct Guests {
    host: i32,
    /// The host container's listener names, sorted.
    listeners: Vec<String>,
    known: KnownGuests,
    /// Number of open connections from each guest container, by broker ID. A restarted container may
    /// reconnect before its old connection is seen to close.
    connections: BTreeMap<i32, usize>,
}

impl Guests {
    /// Creates the list of guest containers. `with_data` lists the brokers whose data this container has from
    /// earlier starts.
    pub(crate) fn new(
        host: i32,
        mut listeners: Vec<String>,
        with_data: impl IntoIterator<Item = i32>,
    ) -> Guests {
        listeners.sort();
        let known = with_data.into_iter().filter(|id| *id != host).map(|id| (id, None)).collect();
        Guests { host, listeners, known, connections: BTreeMap::new() }
    }

    /// Returns all known guest containers, whether connected or not.
    pub(crate) fn known(&self) -> &KnownGuests {
        &self.known
    }

    /// Returns whether a guest's container is connected.
    pub(crate) fn is_present(&self, id: i32) -> bool {
        self.connections.contains_key(&id)
    }

    /// Returns whether the cluster is complete: at least `brokers` containers are present, counting the host,
    /// and so is every guest container whose broker has data.
    pub(crate) fn are_complete(&self, brokers: usize) -> bool {
        self.connections.len() >= self.known.len().max(brokers.saturating_sub(1))
    }

    /// Registers a guest container's connection and returns its broker ID. A container without an ID takes
    /// over the ID of a disconnected guest if there is one.
    pub(crate) fn admit(&mut self, id: Option<i32>, guest: Guest) -> Result<i32, String> {
        if !guest.advertised.keys().eq(&self.listeners) {
            return Err(format!(
                "all containers of a cluster must use the same listener names, and the container that runs the \
                 brokers uses {}",
                self.listeners.join(", ")
            ));
        }
        let is_same = |id: &i32| self.known.get(id).is_some_and(|known| known.as_ref() == Some(&guest));
        let ids = || self.known.keys().copied();
        let next = ids().fold(self.host, i32::max).saturating_add(1);
        let away = || ids().filter(|id| !self.is_present(*id));
        let id = id.or_else(|| away().find(is_same)).or_else(|| away().next()).unwrap_or(next);
        if id == self.host || (self.is_present(id) && !is_same(&id)) {
            return Err(format!("another container has the id {id}; give each container its own node.id"));
        }
        if self.known.len() >= MAX_GUESTS && !self.known.contains_key(&id) {
            return Err(format!("a cluster of containers has at most {} brokers", MAX_GUESTS + 1));
        }
        self.known.insert(id, Some(guest));
        *self.connections.entry(id).or_default() += 1;
        Ok(id)
    }

    /// Records that a guest container's connection, registered by `admit`, has closed.
    pub(crate) fn record_disconnect(&mut self, id: i32) {
        if let Some(others) = self.connections.remove(&id).filter(|open| *open > 1).map(|open| open - 1) {
            self.connections.insert(id, others);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn guest(host: &str) -> Guest {
        Guest::from_words(&format!("OUTER://localhost:9092,INNER://{host}:9093"), "a b").unwrap()
    }

    fn guests(with_data: &[i32]) -> Guests {
        Guests::new(5, vec!["OUTER".to_owned(), "INNER".to_owned()], with_data.iter().copied())
    }

    #[test]
    fn broker_id_belongs_to_one_container() {
        let mut guests = guests(&[]);
        assert_eq!(guests.admit(Some(2), guest("a")), Ok(2));
        assert!(guests.admit(Some(2), guest("b")).unwrap_err().starts_with("another container has the id 2"));
        assert!(guests.admit(Some(5), guest("b")).is_err());
        // The container restarts and reconnects before its old connection is seen to close.
        assert_eq!(guests.admit(Some(2), guest("a")), Ok(2));
        guests.record_disconnect(2);
        assert!(guests.is_present(2));
        guests.record_disconnect(2);
        assert!(!guests.is_present(2));
        assert_eq!(guests.admit(Some(2), guest("b")), Ok(2));
        assert_eq!(guests.known(), &KnownGuests::from([(2, Some(guest("b")))]));
    }

    #[test]
    fn container_without_id_gets_a_free_id() {
        let mut guests = guests(&[3]);
        assert!(!guests.are_complete(1));
        let ids = ["a", "b", "c", "b"].map(|host| guests.admit(None, guest(host)).unwrap());
        assert_eq!(ids, [3, 6, 7, 8]);
        assert!(guests.are_complete(5) && !guests.are_complete(6));
        [3, 7].into_iter().for_each(|id| guests.record_disconnect(id));
        assert_eq!(guests.admit(None, guest("c")), Ok(7));
    }

    #[test]
    fn mismatched_listeners_are_rejected_and_encoding_round_trips() {
        let other = Guest::from_words("PLAINTEXT://[::1]:9092", "").unwrap();
        assert!(guests(&[]).admit(None, other.clone()).unwrap_err().ends_with("INNER, OUTER"));
        assert_eq!(other.to_words(), "PLAINTEXT://[::1]:9092\t");
    }
}

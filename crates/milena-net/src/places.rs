//! Limits the number of unauthenticated connections.
//!
//! At the limit, a new connection evicts the oldest connection from the IP address that has the most. Idle
//! connections therefore cannot lock other clients out.

use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    sync::Arc,
};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The set of connections that have not authenticated yet.
#[derive(Debug, Default)]
pub struct Places(Arc<Mutex<Taken>>);

#[derive(Debug, Default)]
struct Taken {
    next: u64,
    oldest_first: BTreeMap<u64, (IpAddr, Arc<Notify>)>,
    by_ip: HashMap<IpAddr, usize>,
}

/// A guard that keeps one connection in the set until it is dropped or evicted.
#[derive(Debug)]
pub struct Place {
    places: Arc<Mutex<Taken>>,
    number: u64,
    lost: Arc<Notify>,
}

impl Places {
    /// Adds a connection from `ip`, evicting others as needed to keep the total at or below `most`.
    pub fn enter(&self, most: usize, ip: IpAddr) -> Place {
        // Count an IPv4-mapped IPv6 address as the IPv4 address.
        let ip = ip.to_canonical();
        let mut taken = self.0.lock();
        while taken.oldest_first.len() >= most.max(1) && taken.make_room() {}
        let (number, lost) = (taken.next, Arc::new(Notify::new()));
        taken.next += 1;
        taken.oldest_first.insert(number, (ip, lost.clone()));
        *taken.by_ip.entry(ip).or_default() += 1;
        Place { places: self.0.clone(), number, lost }
    }

    /// Returns the number of connections in the set.
    pub fn count(&self) -> usize {
        self.0.lock().oldest_first.len()
    }
}

impl Taken {
    /// Evicts one connection. Returns `false` if there was none.
    fn make_room(&mut self) -> bool {
        let most = self.by_ip.values().max();
        let oldest = self.oldest_first.iter().find(|(_, (ip, _))| self.by_ip.get(ip) == most);
        let oldest = oldest.map(|(number, (_, lost))| (*number, lost.clone()));
        if let Some((number, lost)) = &oldest {
            self.leave(*number);
            lost.notify_one();
        }
        oldest.is_some()
    }

    fn leave(&mut self, number: u64) {
        let Some((ip, _)) = self.oldest_first.remove(&number) else { return };
        if let Some(count) = self.by_ip.get_mut(&ip) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                self.by_ip.remove(&ip);
            }
        }
    }
}

impl Place {
    /// Completes when this connection has been evicted.
    pub async fn lost(&self) {
        self.lost.notified().await;
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.places.lock().leave(self.number);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn ip(last: u8) -> IpAddr {
        [10, 0, 0, last].into()
    }

    fn is_lost(place: &Place) -> bool {
        place.lost().now_or_never().is_some()
    }

    #[test]
    fn one_more_takes_the_place_of_the_oldest() {
        let places = Places::default();
        let [first, second] = [places.enter(2, ip(1)), places.enter(2, ip(1))];
        assert!(!is_lost(&first));
        let third = places.enter(2, ip(1));
        assert!(is_lost(&first) && !is_lost(&second) && !is_lost(&third));
        drop(second);
        assert_eq!(places.count(), 1);
        let fourth = places.enter(2, ip(1));
        assert!(!is_lost(&third) && !is_lost(&fourth));
        drop(first);
        assert_eq!(places.count(), 2);
        drop(places.enter(0, ip(1)));
        assert_eq!(places.count(), 0);
        assert!(places.0.lock().by_ip.is_empty());
    }

    #[test]
    fn whoever_takes_most_places_loses_them_first() {
        let places = Places::default();
        let probe = places.enter(4, ip(1));
        let flood: Vec<Place> = (0..1000).map(|_| places.enter(4, ip(2))).collect();
        assert!(!is_lost(&probe) && is_lost(&flood[0]) && !is_lost(&flood[999]));
        let another = places.enter(4, "::ffff:10.0.0.3".parse().unwrap());
        assert!(!is_lost(&probe) && is_lost(&flood[997]) && !is_lost(&another));
        assert_eq!(places.count(), 4);
    }
}

//! One-time watches on nodes.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    ops::Bound,
    sync::Arc,
};

use crate::tree::Event;

/// A connection ID, assigned by the caller.
pub type ConnectionId = u64;

/// The kind of a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WatchKind {
    /// Watches the node's existence and data.
    Data,
    /// Watches the node's existence and children.
    Children,
}

/// All watches. A watch belongs to a connection and is removed when the connection closes.
#[derive(Debug, Default)]
pub(crate) struct Watches {
    by_path: BTreeMap<(Arc<str>, WatchKind), BTreeSet<ConnectionId>>,
    by_connection: HashMap<ConnectionId, BTreeSet<(Arc<str>, WatchKind)>>,
    bytes: usize,
}

/// Overhead per watch in bytes, excluding the path.
const WATCH_OVERHEAD: usize = 160;

impl Watches {
    /// Returns the number of watches.
    pub(crate) fn len(&self) -> usize {
        self.by_connection.values().map(BTreeSet::len).sum()
    }

    /// Returns the number of watching connections and the number of watched nodes.
    pub(crate) fn count_connections_and_paths(&self) -> (usize, usize) {
        (self.by_connection.len(), self.by_path.len())
    }

    /// Returns the memory usage of all watches in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether there are no watches.
    pub(crate) fn is_empty(&self) -> bool {
        self.by_path.is_empty()
    }

    /// Adds a watch.
    pub(crate) fn add(&mut self, connection: ConnectionId, path: &str, of: WatchKind) {
        let path = match self.by_path.range((Arc::from(path), of)..).next() {
            Some(((known, _), _)) if **known == *path => known.clone(),
            _ => Arc::from(path),
        };
        if self.by_connection.entry(connection).or_default().insert((path.clone(), of)) {
            self.bytes += WATCH_OVERHEAD + path.len();
            self.by_path.entry((path, of)).or_default().insert(connection);
        }
    }

    /// Removes the watches that an event triggers, and returns the connections to notify.
    pub(crate) fn take(&mut self, path: &str, event: Event) -> BTreeSet<ConnectionId> {
        let all: &[WatchKind] = match event {
            Event::Created | Event::Changed => &[WatchKind::Data],
            Event::Children => &[WatchKind::Children],
            Event::Deleted => &[WatchKind::Data, WatchKind::Children],
        };
        let mut notified = BTreeSet::new();
        for of in all {
            let watch = (Arc::from(path), *of);
            for connection in self.by_path.remove(&watch).unwrap_or_default() {
                self.forget(connection, &watch);
                notified.insert(connection);
            }
        }
        notified
    }

    /// Removes all watches of a connection.
    pub(crate) fn end(&mut self, connection: ConnectionId) {
        for watch in self.by_connection.remove(&connection).unwrap_or_default() {
            self.bytes = self.bytes.saturating_sub(WATCH_OVERHEAD + watch.0.len());
            if let Some(connections) = self.by_path.get_mut(&watch) {
                connections.remove(&connection);
                if connections.is_empty() {
                    self.by_path.remove(&watch);
                }
            }
        }
    }

    /// Returns the watched paths at or below `path`.
    pub(crate) fn under(&self, path: &str) -> Vec<Arc<str>> {
        let from = (Bound::Included((Arc::from(path), WatchKind::Data)), Bound::Unbounded);
        let mut found: Vec<Arc<str>> = Vec::new();
        for (watched, _) in self.by_path.range::<(Arc<str>, WatchKind), _>(from).map(|(watch, _)| watch) {
            let Some(rest) = watched.strip_prefix(path) else { break };
            // Skip siblings such as `/a-b`, which sorts between `/a` and `/a/b`.
            if (rest.is_empty() || rest.starts_with('/')) && found.last() != Some(watched) {
                found.push(watched.clone());
            }
        }
        found
    }

    fn forget(&mut self, connection: ConnectionId, watch: &(Arc<str>, WatchKind)) {
        self.bytes = self.bytes.saturating_sub(WATCH_OVERHEAD + watch.0.len());
        if let Some(watches) = self.by_connection.get_mut(&connection) {
            watches.remove(watch);
            if watches.is_empty() {
                self.by_connection.remove(&connection);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watch_triggers_once() {
        let mut watches = Watches::default();
        watches.add(1, "/a", WatchKind::Data);
        watches.add(1, "/a", WatchKind::Data);
        watches.add(1, "/a", WatchKind::Children);
        watches.add(2, "/a", WatchKind::Children);
        assert_eq!((watches.len(), watches.count_connections_and_paths()), (3, (2, 2)));
        assert_eq!(watches.take("/a", Event::Changed), [1].into());
        assert_eq!(watches.take("/a", Event::Changed), [].into());
        assert_eq!(watches.take("/a", Event::Deleted), [1, 2].into());
        assert_eq!((watches.is_empty(), watches.bytes(), watches.by_connection.len()), (true, 0, 0));
    }

    #[test]
    fn watches_are_removed_with_their_connection() {
        let mut watches = Watches::default();
        for path in ["/a", "/a/b", "/a-b", "/ab", "/b"] {
            watches.add(1, path, WatchKind::Data);
            watches.add(2, path, WatchKind::Children);
        }
        let names =
            |watches: &Watches| watches.under("/a").iter().map(|path| path.to_string()).collect::<Vec<_>>();
        assert_eq!(names(&watches), ["/a", "/a/b"]);
        watches.end(1);
        assert_eq!((names(&watches).len(), watches.len()), (2, 5));
        watches.end(2);
        assert_eq!((watches.is_empty(), watches.bytes()), (true, 0));
    }
}

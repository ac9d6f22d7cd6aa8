//! Merges the znodes that clients created and the znodes generated from Kafka metadata into one tree.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use bytes::Bytes;

use super::{Server, requests::Requester};
use crate::{
    acl::{self, Acl},
    cluster::{Client, Cluster},
    error::Code,
    stat::{Stat, count},
    tree::Event,
    view::{self, GeneratedNode, NodeKind},
};

impl<C: Cluster> Server<C> {
    /// Returns the data and `Stat` of a znode, whether a client created it or it is generated from Kafka
    /// metadata.
    pub(super) fn node(&self, path: &str, client: &Client) -> Option<(Option<Bytes>, Stat)> {
        match NodeKind::of(path) {
            NodeKind::ClientNode => self.tree.get(path).map(|(content, stat)| (content.data.clone(), stat)),
            NodeKind::Root => {
                let (content, stat) = self.tree.get(path)?;
                let children = stat.children.saturating_add(count(view::TOP.len()));
                Some((content.data.clone(), Stat { children, ..stat }))
            }
            place => {
                let seen = view::generate(&self.cluster, place, client, self.first.1).or_else(|| {
                    let NodeKind::TopicConfig(topic) = place else { return None };
                    let data = Some(view::config(self.drafts.get(topic)?));
                    Some(GeneratedNode { data, ..GeneratedNode::default() })
                })?;
                let stat = self.stat(&seen);
                Some((seen.data.map(Bytes::from), stat))
            }
        }
    }

    /// Builds the `Stat` of a znode that is generated from Kafka metadata. Unless the cluster tracks a
    /// version for it, the version is a hash of the data, so that a conditional write succeeds only if the
    /// data is unchanged.
    fn stat(&self, seen: &GeneratedNode) -> Stat {
        let (first, first_ms) = self.first;
        let version = || {
            let mut hasher = DefaultHasher::new();
            seen.data.hash(&mut hasher);
            i32::try_from(hasher.finish() >> 33).unwrap_or_default()
        };
        Stat {
            created: first,
            modified: self.metadata_zxid,
            created_ms: first_ms,
            modified_ms: first_ms,
            version: seen.version.unwrap_or_else(|| seen.data.as_ref().map_or(0, |_| version())),
            children_version: count(seen.children),
            acl_version: 0,
            // Any nonzero session ID marks the node as ephemeral.
            owner: i64::from(seen.is_ephemeral),
            data_length: count(seen.data.as_ref().map_or(0, Vec::len)),
            children: count(seen.children),
            children_modified: self.metadata_zxid,
        }
    }

    pub(super) fn children(&self, path: &str) -> Vec<String> {
        let place = NodeKind::of(path);
        let own = self.tree.children(path).into_iter().flatten().map(str::to_owned);
        match place {
            NodeKind::ClientNode => own.collect(),
            NodeKind::Root => {
                let mut all: Vec<String> = own.chain(view::TOP.map(str::to_owned)).collect();
                all.sort_unstable();
                all
            }
            _ => view::children(&self.cluster, place).unwrap_or_default(),
        }
    }

    /// Checks a client's permission on a node. Everyone may read generated nodes.
    pub(super) fn check(&self, path: &str, requester: &Requester, permission: i32) -> Result<(), Code> {
        let list: Option<&[Acl]> = self.tree.get(path).map(|(content, _)| &*content.acl);
        list.map_or(Ok(()), |list| acl::check(list, &requester.names, permission))
    }

    /// Returns the watch events for a generated znode between the metadata snapshot `before` and the current
    /// snapshot.
    pub(super) fn differences(&self, before: &C, path: &str) -> Vec<Event> {
        // A broker's znode holds advertised addresses, which depend on the client. Generate the old and the
        // new znode for the same placeholder client, so that they are comparable.
        let unspecified = ([0, 0, 0, 0], 0).into();
        let client = Client { remote: unspecified, local: unspecified };
        let place = NodeKind::of(path);
        let generate = |cluster: &C| view::generate(cluster, place, &client, self.first.1);
        match (generate(before), generate(&self.cluster)) {
            (None, Some(_)) => vec![Event::Created],
            (Some(_), None) => vec![Event::Deleted],
            (Some(old), Some(new)) => {
                let children = view::children(before, place) != view::children(&self.cluster, place);
                let changed = (old.data != new.data).then_some(Event::Changed);
                changed.into_iter().chain(children.then_some(Event::Children)).collect()
            }
            (None, None) => Vec::new(),
        }
    }
}

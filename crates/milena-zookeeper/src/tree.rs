//! The size-limited in-memory store for client-created nodes.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use bytes::Bytes;

use crate::{
    acl::{self, Acl, Id, perms},
    error::Code,
    path,
    stat::{Stat, count},
};

/// Limits on the data that clients can store.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum number of nodes.
    pub nodes: usize,
    /// Maximum total size of paths, data and ACLs in bytes.
    pub bytes: usize,
}

/// Overhead per node in bytes: two table entries and the `Stat`.
const NODE_OVERHEAD: usize = 256;

/// A watch event type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// The node was created.
    Created,
    /// The node was deleted.
    Deleted,
    /// The node's data was written.
    Changed,
    /// A child was created or deleted.
    Children,
}

/// The client, zxid and time of a write to a znode.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Change<'a> {
    /// The client's identities.
    pub client: &'a [Id],
    /// The transaction ID.
    pub zxid: i64,
    /// The time of the write, in milliseconds since the Unix epoch.
    pub ms: i64,
}

/// A znode's data, ACL and metadata, without its list of children.
#[derive(Clone, Debug)]
pub(crate) struct Content {
    /// The data, or `None` if it is null.
    pub data: Option<Bytes>,
    /// The ACL.
    pub acl: Arc<[Acl]>,
    stat: Stat,
    /// Number of children ever created, which is also the next sequence number.
    children_created: i32,
}

#[derive(Clone, Debug)]
struct Node {
    content: Content,
    children: BTreeSet<Arc<str>>,
}

/// An undo log entry, which reverses one change if a transaction fails.
#[derive(Debug)]
enum Undo {
    Created(Arc<str>),
    Deleted(Arc<str>, Node),
    Was(Arc<str>, Content),
}

/// All client-created nodes.
#[derive(Debug)]
pub(crate) struct Tree {
    nodes: HashMap<Arc<str>, Node>,
    /// Paths of ephemeral nodes, by session.
    owned: HashMap<i64, BTreeSet<Arc<str>>>,
    bytes: usize,
    limits: Limits,
    undo: Vec<Undo>,
    events: Vec<(Arc<str>, Event)>,
}

impl Tree {
    /// Creates a tree that has only the root node.
    pub(crate) fn new(limits: Limits, zxid: i64, ms: i64) -> Tree {
        let mut tree = Tree {
            nodes: HashMap::new(),
            owned: HashMap::new(),
            bytes: 0,
            limits,
            undo: Vec::new(),
            events: Vec::new(),
        };
        let change = Change { client: &[], zxid, ms };
        let root =
            Node { content: content(Some(Bytes::new()), acl::open(), 0, change), children: BTreeSet::new() };
        tree.put(Arc::from("/"), root);
        tree
    }

    /// Returns the number of nodes.
    pub(crate) fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Returns the memory usage of all nodes in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the number of ephemeral nodes.
    pub(crate) fn owned(&self) -> usize {
        self.owned.values().map(BTreeSet::len).sum()
    }

    /// Returns a node's data, ACL and `Stat`.
    pub(crate) fn get(&self, path: &str) -> Option<(&Content, Stat)> {
        let node = self.nodes.get(path)?;
        Some((&node.content, node.stat()))
    }

    /// Returns the names of a node's children.
    pub(crate) fn children(&self, path: &str) -> Option<impl Iterator<Item = &str>> {
        self.nodes.get(path).map(|node| node.children.iter().map(|name| &**name))
    }

    /// Creates a node and returns its path. `owner` is the session of an ephemeral node, or 0. If
    /// `sequential` is set, a sequence number is appended to the name.
    ///
    /// # Errors
    /// Returns the same error codes as ZooKeeper, or `SystemError` if a limit is reached.
    pub(crate) fn create(
        &mut self,
        requested: &str,
        data: Option<Bytes>,
        acl: Vec<Acl>,
        (owner, sequential): (i64, bool),
        change: Change<'_>,
    ) -> Result<Arc<str>, Code> {
        let (parent, _) = path::split(requested);
        let above = self.nodes.get(parent).ok_or(Code::NoNode)?;
        acl::check(&above.content.acl, change.client, perms::CREATE)?;
        let path = match sequential {
            true => numbered(requested, above.content.children_created),
            false => Arc::from(requested),
        };
        path::check(&path)?;
        let acl = acl::resolve(acl, change.client)?;
        if self.nodes.contains_key(&path) {
            return Err(Code::NodeExists);
        }
        if above.content.stat.owner != 0 {
            return Err(Code::NoChildrenForEphemerals);
        }
        let node = Node { content: content(data, acl, owner, change), children: BTreeSet::new() };
        let bytes = self.bytes.saturating_add(size(&path, &node.content));
        if self.nodes.len() >= self.limits.nodes || bytes > self.limits.bytes {
            return Err(Code::SystemError);
        }
        let parent: Arc<str> = Arc::from(parent);
        self.change(&parent, |content| {
            content.children_created = content.children_created.wrapping_add(1);
            content.stat.children_modified = change.zxid;
        });
        self.put(path.clone(), node);
        self.undo.push(Undo::Created(path.clone()));
        self.events.extend([(path.clone(), Event::Created), (parent, Event::Children)]);
        Ok(path)
    }

    /// Deletes a node if it has this version. Version -1 matches any version.
    ///
    /// # Errors
    /// Returns the same error codes as ZooKeeper.
    pub(crate) fn delete(&mut self, path: &str, version: i32, change: Change<'_>) -> Result<(), Code> {
        let (parent, _) = path::split(path);
        let above = self.nodes.get(parent).ok_or(Code::NoNode)?;
        let node = self.nodes.get(path).ok_or(Code::NoNode)?;
        if path == "/" {
            return Err(Code::BadArguments);
        }
        acl::check(&above.content.acl, change.client, perms::DELETE)?;
        check_version(version, node.content.stat.version)?;
        if !node.children.is_empty() {
            return Err(Code::NotEmpty);
        }
        self.remove(path, change.zxid);
        Ok(())
    }

    /// Writes a node's data.
    ///
    /// # Errors
    /// Returns the same error codes as ZooKeeper, or `SystemError` if a limit is reached.
    pub(crate) fn set_data(
        &mut self,
        path: &str,
        data: Option<Bytes>,
        version: i32,
        change: Change<'_>,
    ) -> Result<Stat, Code> {
        let content = &self.nodes.get(path).ok_or(Code::NoNode)?.content;
        acl::check(&content.acl, change.client, perms::WRITE)?;
        check_version(version, content.stat.version)?;
        let (before, after) = (length(content.data.as_ref()), length(data.as_ref()));
        if after > before && self.bytes.saturating_add(after - before) > self.limits.bytes {
            return Err(Code::SystemError);
        }
        let path: Arc<str> = Arc::from(path);
        self.change(&path, |content| {
            content.data = data;
            content.stat.version = content.stat.version.wrapping_add(1);
            content.stat.modified = change.zxid;
            content.stat.modified_ms = change.ms;
        });
        let stat = self.nodes.get(&path).map(Node::stat).unwrap_or_default();
        self.events.push((path, Event::Changed));
        Ok(stat)
    }

    /// Writes a node's ACL.
    ///
    /// # Errors
    /// Returns the same error codes as ZooKeeper, or `SystemError` if a limit is reached.
    pub(crate) fn set_acl(
        &mut self,
        path: &str,
        acl: Vec<Acl>,
        version: i32,
        change: Change<'_>,
    ) -> Result<Stat, Code> {
        let acl = acl::resolve(acl, change.client)?;
        let content = &self.nodes.get(path).ok_or(Code::NoNode)?.content;
        acl::check(&content.acl, change.client, perms::ADMIN)?;
        check_version(version, content.stat.acl_version)?;
        if self.bytes.saturating_add(acl.iter().map(Acl::size).sum()) > self.limits.bytes {
            return Err(Code::SystemError);
        }
        let path: Arc<str> = Arc::from(path);
        self.change(&path, |content| {
            content.acl = acl.into();
            content.stat.acl_version = content.stat.acl_version.wrapping_add(1);
        });
        Ok(self.nodes.get(&path).map(Node::stat).unwrap_or_default())
    }

    /// Checks a node's version within a transaction.
    ///
    /// # Errors
    /// Returns the same error codes as ZooKeeper.
    pub(crate) fn check(&self, path: &str, version: i32, client: &[Id]) -> Result<(), Code> {
        let content = &self.nodes.get(path).ok_or(Code::NoNode)?.content;
        acl::check(&content.acl, client, perms::READ)?;
        check_version(version, content.stat.version)
    }

    /// Deletes a session's ephemeral nodes.
    pub(crate) fn end_session(&mut self, session: i64, zxid: i64) {
        for path in self.owned.remove(&session).unwrap_or_default() {
            self.remove(&path, zxid);
        }
    }

    /// Commits the current transaction and returns its events in order.
    pub(crate) fn commit(&mut self) -> Vec<(Arc<str>, Event)> {
        self.undo.clear();
        std::mem::take(&mut self.events)
    }

    /// Undoes all changes since the last commit.
    pub(crate) fn roll_back(&mut self) {
        self.events.clear();
        while let Some(undo) = self.undo.pop() {
            match undo {
                Undo::Created(path) => {
                    self.take(&path);
                }
                Undo::Deleted(path, node) => self.put(path, node),
                Undo::Was(path, content) => {
                    if let Some(node) = self.nodes.get_mut(&path) {
                        self.bytes =
                            self.bytes.saturating_sub(size(&path, &node.content)) + size(&path, &content);
                        node.content = content;
                    }
                }
            }
        }
    }

    /// Deletes a node without children.
    fn remove(&mut self, path: &str, zxid: i64) {
        let Some((path, node)) = self.take(path) else { return };
        self.undo.push(Undo::Deleted(path.clone(), node));
        let parent: Arc<str> = Arc::from(path::split(&path).0);
        self.change(&parent, |content| content.stat.children_modified = zxid);
        self.events.extend([(path, Event::Deleted), (parent, Event::Children)]);
    }

    fn change(&mut self, path: &Arc<str>, change: impl FnOnce(&mut Content)) {
        let Some(node) = self.nodes.get_mut(path) else { return };
        self.undo.push(Undo::Was(path.clone(), node.content.clone()));
        let before = size(path, &node.content);
        change(&mut node.content);
        self.bytes = self.bytes.saturating_sub(before) + size(path, &node.content);
    }

    /// Inserts a znode into the tree and its indexes.
    fn put(&mut self, path: Arc<str>, node: Node) {
        let (parent, name) = path::split(&path);
        if !name.is_empty()
            && let Some(above) = self.nodes.get_mut(parent)
        {
            above.children.insert(Arc::from(name));
        }
        if node.content.stat.owner != 0 {
            self.owned.entry(node.content.stat.owner).or_default().insert(path.clone());
        }
        self.bytes += size(&path, &node.content);
        self.nodes.insert(path, node);
    }

    /// Removes a znode from the tree and its indexes.
    fn take(&mut self, path: &str) -> Option<(Arc<str>, Node)> {
        let (path, node) = self.nodes.remove_entry(path)?;
        let (parent, name) = path::split(&path);
        if let Some(above) = self.nodes.get_mut(parent) {
            above.children.remove(name);
        }
        if let Some(owned) = self.owned.get_mut(&node.content.stat.owner) {
            owned.remove(&path);
            if owned.is_empty() {
                self.owned.remove(&node.content.stat.owner);
            }
        }
        self.bytes = self.bytes.saturating_sub(size(&path, &node.content));
        Some((path, node))
    }
}

impl Node {
    fn stat(&self) -> Stat {
        let children = count(self.children.len());
        Stat {
            data_length: count(length(self.content.data.as_ref())),
            children,
            // ZooKeeper's `cversion` is creations plus deletions of children, and deletions equal creations
            // minus the current children.
            children_version: self.content.children_created.wrapping_mul(2).wrapping_sub(children),
            ..self.content.stat
        }
    }
}

fn content(data: Option<Bytes>, acl: Vec<Acl>, owner: i64, change: Change<'_>) -> Content {
    let (zxid, ms) = (change.zxid, change.ms);
    let stat = Stat {
        created: zxid,
        modified: zxid,
        created_ms: ms,
        modified_ms: ms,
        owner,
        children_modified: zxid,
        ..Stat::default()
    };
    Content { data, acl: acl.into(), stat, children_created: 0 }
}

/// Appends a 10-digit sequence number to a path.
pub(crate) fn numbered(path: &str, number: i32) -> Arc<str> {
    Arc::from(format!("{path}{number:010}"))
}

fn length(data: Option<&Bytes>) -> usize {
    data.map_or(0, Bytes::len)
}

fn size(path: &str, content: &Content) -> usize {
    NODE_OVERHEAD
        + 2 * path.len()
        + length(content.data.as_ref())
        + content.acl.iter().map(Acl::size).sum::<usize>()
}

/// Checks a node's version against the version that a client expects. An expected version of -1 always
/// matches.
///
/// # Errors
/// Returns `BadVersion` on a mismatch.
pub(crate) fn check_version(named: i32, version: i32) -> Result<(), Code> {
    if named == -1 || named == version { Ok(()) } else { Err(Code::BadVersion) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHANGE: Change<'static> = Change { client: &[], zxid: 9, ms: 5 };

    fn tree() -> Tree {
        Tree::new(Limits { nodes: 10, bytes: 8000 }, 1, 1)
    }

    fn make(tree: &mut Tree, path: &str, owner: i64, sequential: bool) -> Result<Arc<str>, Code> {
        tree.create(path, Some(Bytes::from_static(b"x")), acl::open(), (owner, sequential), CHANGE)
    }

    #[test]
    fn create_and_delete_match_zookeeper() {
        let mut tree = tree();
        assert_eq!(make(&mut tree, "/a/b", 0, false), Err(Code::NoNode));
        make(&mut tree, "/a", 0, false).unwrap();
        assert_eq!(make(&mut tree, "/a", 0, false), Err(Code::NodeExists));
        assert_eq!(&*make(&mut tree, "/a/n-", 7, true).unwrap(), "/a/n-0000000000");
        assert_eq!(&*make(&mut tree, "/a/n-", 7, true).unwrap(), "/a/n-0000000001");
        assert_eq!(make(&mut tree, "/a/n-0000000001/x", 0, false), Err(Code::NoChildrenForEphemerals));
        assert_eq!(tree.delete("/a", -1, CHANGE), Err(Code::NotEmpty));
        assert_eq!(tree.set_data("/a", None, 3, CHANGE), Err(Code::BadVersion));
        assert_eq!(tree.set_data("/a", None, 0, CHANGE).unwrap().version, 1);
        assert_eq!((tree.owned(), tree.get("/a").unwrap().1.children_version), (2, 2));
        tree.commit();
        tree.end_session(7, 10);
        let gone = tree.commit();
        assert_eq!(
            gone.iter().filter(|(path, event)| &**path == "/a" && *event == Event::Children).count(),
            2
        );
        let stat = tree.get("/a").unwrap().1;
        assert_eq!(
            (stat.children, stat.children_version, stat.children_modified, tree.owned()),
            (0, 4, 10, 0)
        );
        assert_eq!(&*make(&mut tree, "/a/n-", 7, true).unwrap(), "/a/n-0000000002");
    }

    #[test]
    fn rollback_restores_the_tree() {
        let mut tree = tree();
        make(&mut tree, "/a", 0, false).unwrap();
        make(&mut tree, "/b", 3, false).unwrap();
        tree.commit();
        let before = (tree.bytes, tree.len(), tree.get("/").unwrap().1, tree.get("/a").unwrap().1);
        make(&mut tree, "/a/c", 3, false).unwrap();
        tree.set_data("/a", Some(Bytes::from_static(b"much more")), -1, CHANGE).unwrap();
        tree.delete("/b", -1, CHANGE).unwrap();
        tree.delete("/a/c", -1, CHANGE).unwrap();
        tree.delete("/a", -1, CHANGE).unwrap();
        tree.roll_back();
        assert_eq!(before, (tree.bytes, tree.len(), tree.get("/").unwrap().1, tree.get("/a").unwrap().1));
        assert_eq!((tree.owned(), tree.commit().len()), (1, 0));
        assert_eq!(tree.children("/").unwrap().collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!(tree.get("/a").unwrap().0.data.as_deref(), Some(&b"x"[..]));
    }

    #[test]
    fn node_and_byte_limits_are_enforced() {
        let mut tree = tree();
        let large =
            |tree: &mut Tree, length| tree.set_data("/0", Some(Bytes::from(vec![0; length])), -1, CHANGE);
        (0..9).for_each(|number| drop(make(&mut tree, &format!("/{number}"), 0, false).unwrap()));
        assert_eq!(make(&mut tree, "/9", 0, false), Err(Code::SystemError));
        assert_eq!(large(&mut tree, 8000), Err(Code::SystemError));
        assert!(large(&mut tree, 100).is_ok() && tree.bytes() <= 8000);
    }
}

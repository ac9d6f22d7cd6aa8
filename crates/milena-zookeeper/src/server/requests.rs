//! Request handlers.

use std::sync::Arc;

use bytes::Bytes;

use super::{Now, ResponseKind, Server};
use crate::{
    acl::{self, Id, perms},
    cluster::{Client, Cluster, ClusterChange},
    error::Code,
    path,
    reply::{Reply, Step},
    request::Request,
    stat::Stat,
    tree::{Change, check_version, numbered},
    view::NodeKind,
    watches::{ConnectionId, WatchKind},
    writes::{self, Effect},
};

/// The client that sent a request.
pub(super) struct Requester {
    pub connection: ConnectionId,
    pub session: i64,
    pub ends: Client,
    pub names: Vec<Id>,
}

/// The outcome of a request: an immediate response, or a cluster change to wait for.
pub(super) enum Outcome {
    Reply(Reply),
    Wait(ClusterChange, ResponseKind),
}

impl<C: Cluster> Server<C> {
    pub(super) fn handle(
        &mut self,
        requester: &Requester,
        request: Request<'_>,
        now: Now,
    ) -> Result<Outcome, Code> {
        let reply = match request {
            Request::Create { .. }
            | Request::Delete { .. }
            | Request::SetData { .. }
            | Request::SetAcl { .. } => {
                return self.write(requester, request, now);
            }
            Request::Exists { path, watch } => {
                if path.contains('\0') {
                    return Err(Code::BadArguments);
                }
                self.watch(requester, watch, path, WatchKind::Data)?;
                Reply::Stat(self.node(path, &requester.ends).ok_or(Code::NoNode)?.1)
            }
            Request::GetData { path, watch } => {
                let (data, stat) = self.node(path, &requester.ends).ok_or(Code::NoNode)?;
                self.check(path, requester, perms::READ)?;
                self.watch(requester, watch, path, WatchKind::Data)?;
                Reply::Data(data, stat)
            }
            Request::GetChildren { path, watch, wants_stat } => {
                let (_, stat) = self.node(path, &requester.ends).ok_or(Code::NoNode)?;
                self.check(path, requester, perms::READ)?;
                self.watch(requester, watch, path, WatchKind::Children)?;
                Reply::Children(self.children(path), wants_stat.then_some(stat))
            }
            Request::GetAcl { path } => {
                let (_, stat) = self.node(path, &requester.ends).ok_or(Code::NoNode)?;
                let own = self.tree.get(path).map(|(content, _)| content.acl.clone());
                Reply::Acl(own.unwrap_or_else(|| acl::open().into()), stat)
            }
            Request::Sync { path } => Reply::Path(Arc::from(path), None),
            Request::Ping => Reply::Done,
            Request::Multi(steps) => Reply::Steps(self.transaction(requester, steps, now)),
            Request::Auth { scheme, credentials } => {
                let name = acl::identify(scheme, credentials)?;
                if let Some(client) = self.connections.get_mut(&requester.connection)
                    && !client.names.contains(&name)
                {
                    if client.names.len() >= acl::MAX_IDENTITIES {
                        return Err(Code::AuthFailed);
                    }
                    client.names.push(name);
                }
                Reply::Done
            }
            Request::SetWatches { since, data, missing, children } => {
                self.restore_watches(requester, since, (data, missing, children))?;
                Reply::Done
            }
            Request::Close => {
                self.end_session(requester.session);
                Reply::Done
            }
            Request::Check { .. } | Request::Unknown => return Err(Code::Unimplemented),
        };
        Ok(Outcome::Reply(reply))
    }

    /// Handles a write outside a transaction.
    fn write(&mut self, requester: &Requester, request: Request<'_>, now: Now) -> Result<Outcome, Code> {
        let path = written(&request).unwrap_or_default();
        let place = NodeKind::of(path);
        if matches!(place, NodeKind::ClientNode | NodeKind::Root) {
            self.zxid += 1;
            let step = self.step(requester, request, now);
            // Commit before checking the operation's result. A failed operation changes no znodes, so there
            // is nothing to roll back.
            self.commit_and_notify();
            return Ok(Outcome::Reply(match step? {
                Step::Created(path, stat) => Reply::Path(path, stat),
                Step::Written(stat) => Reply::Stat(stat),
                Step::Deleted | Step::Checked | Step::Failed(_) => Reply::Done,
            }));
        }
        path::check(path)?;
        let there = self.node(path, &requester.ends);
        let (effect, wants) = match request {
            Request::Create { data, flags, wants_stat, .. } => {
                let data = data.unwrap_or_default();
                let effect = writes::create(&self.cluster, &mut self.drafts, place, there.is_some(), data)?;
                if place == NodeKind::ConfigChange && flags == 2 {
                    self.notices = self.notices.wrapping_add(1);
                    let path = numbered(path, self.notices.wrapping_sub(1));
                    return Ok(Outcome::Reply(Reply::Path(path, wants_stat.then(Stat::default))));
                }
                (effect, if wants_stat { ResponseKind::PathAndStat } else { ResponseKind::Path })
            }
            Request::SetData { data, version, .. } => {
                check_version(version, there.ok_or(Code::NoNode)?.1.version)?;
                let data = data.unwrap_or_default();
                (writes::set(&self.cluster, &mut self.drafts, place, data)?, ResponseKind::Stat)
            }
            _ => return Err(if there.is_some() { Code::NoAuth } else { Code::NoNode }),
        };
        let stat = || self.node(path, &requester.ends).map(|(_, stat)| stat).unwrap_or_default();
        Ok(match (effect, wants) {
            (Effect::ClusterChange(change), wants) => Outcome::Wait(change, wants),
            (Effect::Done, ResponseKind::Path) => Outcome::Reply(Reply::Path(Arc::from(path), None)),
            (Effect::Done, ResponseKind::PathAndStat) => {
                Outcome::Reply(Reply::Path(Arc::from(path), Some(stat())))
            }
            (Effect::Done, ResponseKind::Stat) => Outcome::Reply(Reply::Stat(stat())),
        })
    }

    /// Runs the operations of a `multi` request atomically.
    fn transaction(&mut self, requester: &Requester, steps: Vec<Request<'_>>, now: Now) -> Vec<Step> {
        self.zxid += 1;
        let all = steps.len();
        let mut done = Vec::new();
        for step in steps {
            match self.step(requester, step, now) {
                Ok(step) => done.push(step),
                Err(code) => {
                    self.tree.roll_back();
                    let after = all.saturating_sub(done.len() + 1);
                    let before = done.iter().map(|_| Step::Failed(None));
                    let after = (0..after).map(|_| Step::Failed(Some(Code::RuntimeInconsistency)));
                    return before.chain([Step::Failed(Some(code))]).chain(after).collect();
                }
            }
        }
        self.commit_and_notify();
        done
    }

    /// Applies one operation to client-created nodes, alone or within a transaction.
    fn step(&mut self, requester: &Requester, request: Request<'_>, now: Now) -> Result<Step, Code> {
        let change = Change { client: &requester.names, zxid: self.zxid, ms: now.unix_ms };
        let path = written(&request).unwrap_or_default();
        if !matches!(NodeKind::of(path), NodeKind::ClientNode | NodeKind::Root) {
            let Request::Check { version, .. } = request else { return Err(Code::Unimplemented) };
            let (_, stat) = self.node(path, &requester.ends).ok_or(Code::NoNode)?;
            return check_version(version, stat.version).map(|()| Step::Checked);
        }
        match request {
            Request::Create { path, data, acl, flags, wants_stat } => {
                let (owned, sequential) = match flags {
                    0 => (false, false),
                    1 => (true, false),
                    2 => (false, true),
                    3 => (true, true),
                    _ => return Err(Code::BadArguments),
                };
                self.check_byte_limit()?;
                let data = data.map(Bytes::copy_from_slice);
                let owner = if owned { requester.session } else { 0 };
                let path = self.tree.create(path, data, acl, (owner, sequential), change)?;
                let stat = wants_stat.then(|| self.tree.get(&path).map(|(_, stat)| stat).unwrap_or_default());
                Ok(Step::Created(path, stat))
            }
            Request::Delete { path, version } => {
                self.tree.delete(path, version, change).map(|()| Step::Deleted)
            }
            Request::SetData { path, data, version } => {
                self.check_byte_limit()?;
                let data = data.map(Bytes::copy_from_slice);
                self.tree.set_data(path, data, version, change).map(Step::Written)
            }
            Request::SetAcl { path, acl, version } => {
                self.tree.set_acl(path, acl, version, change).map(Step::Written)
            }
            Request::Check { path, version } => {
                self.tree.check(path, version, change.client).map(|()| Step::Checked)
            }
            _ => Err(Code::Unimplemented),
        }
    }
}

/// Returns the path that a request writes or checks.
pub(super) fn written<'a>(request: &Request<'a>) -> Option<&'a str> {
    match request {
        Request::Create { path, .. }
        | Request::Delete { path, .. }
        | Request::SetData { path, .. }
        | Request::SetAcl { path, .. }
        | Request::Check { path, .. } => Some(path),
        _ => None,
    }
}

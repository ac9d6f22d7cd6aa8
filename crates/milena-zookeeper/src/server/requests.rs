//! Request handlers.

use std::sync::Arc;

use bytes::Bytes;

use super::{Now, Server, Wants};
use crate::{
    acl::{self, Id, may},
    cluster::{Client, Cluster, Wish},
    error::Code,
    path,
    reply::{Reply, Step},
    request::Request,
    stat::Stat,
    tree::{Change, check_version, numbered},
    view::Place,
    watches::{ConnectionId, Of},
    wishes::{self, Effect},
};

/// The client that sent a request.
pub(super) struct Asker {
    pub connection: ConnectionId,
    pub session: i64,
    pub ends: Client,
    pub names: Vec<Id>,
}

/// The outcome of a request: an immediate response, or a cluster change to wait for.
pub(super) enum Next {
    Reply(Reply),
    Wait(Wish, Wants),
}

impl<C: Cluster> Server<C> {
    pub(super) fn handle(&mut self, asker: &Asker, request: Request<'_>, now: Now) -> Result<Next, Code> {
        let reply = match request {
            Request::Create { .. }
            | Request::Delete { .. }
            | Request::SetData { .. }
            | Request::SetAcl { .. } => {
                return self.write(asker, request, now);
            }
            Request::Exists { path, watch } => {
                if path.contains('\0') {
                    return Err(Code::BadArguments);
                }
                self.watch(asker, watch, path, Of::Data)?;
                Reply::Stat(self.node(path, &asker.ends).ok_or(Code::NoNode)?.1)
            }
            Request::GetData { path, watch } => {
                let (data, stat) = self.node(path, &asker.ends).ok_or(Code::NoNode)?;
                self.check(path, asker, may::READ)?;
                self.watch(asker, watch, path, Of::Data)?;
                Reply::Data(data, stat)
            }
            Request::GetChildren { path, watch, wants_stat } => {
                let (_, stat) = self.node(path, &asker.ends).ok_or(Code::NoNode)?;
                self.check(path, asker, may::READ)?;
                self.watch(asker, watch, path, Of::Children)?;
                Reply::Children(self.children(path), wants_stat.then_some(stat))
            }
            Request::GetAcl { path } => {
                let (_, stat) = self.node(path, &asker.ends).ok_or(Code::NoNode)?;
                let own = self.tree.get(path).map(|(content, _)| content.acl.clone());
                Reply::Acl(own.unwrap_or_else(|| acl::open().into()), stat)
            }
            Request::Sync { path } => Reply::Path(Arc::from(path), None),
            Request::Ping => Reply::Done,
            Request::Multi(steps) => Reply::Steps(self.transaction(asker, steps, now)),
            Request::Auth { scheme, credentials } => {
                let name = acl::identify(scheme, credentials)?;
                if let Some(client) = self.connections.get_mut(&asker.connection)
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
                self.watch_again(asker, since, (data, missing, children))?;
                Reply::Done
            }
            Request::Close => {
                self.end_session(asker.session);
                Reply::Done
            }
            Request::Check { .. } | Request::Unknown => return Err(Code::Unimplemented),
        };
        Ok(Next::Reply(reply))
    }

    /// Handles a write outside a transaction.
    fn write(&mut self, asker: &Asker, request: Request<'_>, now: Now) -> Result<Next, Code> {
        let path = written(&request).unwrap_or_default();
        let place = Place::of(path);
        if matches!(place, Place::General | Place::Root) {
            self.zxid += 1;
            let step = self.step(asker, request, now);
            // Committing is safe after a failure, because a failed operation changes nothing.
            self.tell_all();
            return Ok(Next::Reply(match step? {
                Step::Created(path, stat) => Reply::Path(path, stat),
                Step::Written(stat) => Reply::Stat(stat),
                Step::Deleted | Step::Checked | Step::Failed(_) => Reply::Done,
            }));
        }
        path::check(path)?;
        let there = self.node(path, &asker.ends);
        let (effect, wants) = match request {
            Request::Create { data, flags, wants_stat, .. } => {
                let data = data.unwrap_or_default();
                let effect = wishes::create(&self.cluster, &mut self.drafts, place, there.is_some(), data)?;
                if place == Place::Notice && flags == 2 {
                    self.notices = self.notices.wrapping_add(1);
                    let path = numbered(path, self.notices.wrapping_sub(1));
                    return Ok(Next::Reply(Reply::Path(path, wants_stat.then(Stat::default))));
                }
                (effect, if wants_stat { Wants::PathAndStat } else { Wants::Path })
            }
            Request::SetData { data, version, .. } => {
                check_version(version, there.ok_or(Code::NoNode)?.1.version)?;
                let data = data.unwrap_or_default();
                (wishes::set(&self.cluster, &mut self.drafts, place, data)?, Wants::Stat)
            }
            _ => return Err(if there.is_some() { Code::NoAuth } else { Code::NoNode }),
        };
        let stat = || self.node(path, &asker.ends).map(|(_, stat)| stat).unwrap_or_default();
        Ok(match (effect, wants) {
            (Effect::Wish(wish), wants) => Next::Wait(wish, wants),
            (Effect::Done, Wants::Path) => Next::Reply(Reply::Path(Arc::from(path), None)),
            (Effect::Done, Wants::PathAndStat) => Next::Reply(Reply::Path(Arc::from(path), Some(stat()))),
            (Effect::Done, Wants::Stat) => Next::Reply(Reply::Stat(stat())),
        })
    }

    /// Runs the operations atomically.
    fn transaction(&mut self, asker: &Asker, steps: Vec<Request<'_>>, now: Now) -> Vec<Step> {
        self.zxid += 1;
        let all = steps.len();
        let mut done = Vec::new();
        for step in steps {
            match self.step(asker, step, now) {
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
        self.tell_all();
        done
    }

    /// Applies one operation to client-created nodes, alone or within a transaction.
    fn step(&mut self, asker: &Asker, request: Request<'_>, now: Now) -> Result<Step, Code> {
        let change = Change { client: &asker.names, zxid: self.zxid, ms: now.unix_ms };
        let path = written(&request).unwrap_or_default();
        if !matches!(Place::of(path), Place::General | Place::Root) {
            let Request::Check { version, .. } = request else { return Err(Code::Unimplemented) };
            let (_, stat) = self.node(path, &asker.ends).ok_or(Code::NoNode)?;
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
                self.make_room()?;
                let data = data.map(Bytes::copy_from_slice);
                let owner = if owned { asker.session } else { 0 };
                let path = self.tree.create(path, data, acl, (owner, sequential), change)?;
                let stat = wants_stat.then(|| self.tree.get(&path).map(|(_, stat)| stat).unwrap_or_default());
                Ok(Step::Created(path, stat))
            }
            Request::Delete { path, version } => {
                self.tree.delete(path, version, change).map(|()| Step::Deleted)
            }
            Request::SetData { path, data, version } => {
                self.make_room()?;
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

//! What clients are told, as it is on the wire.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;

use crate::{acl::Acl, error::Code, jute::Frame, stat::Stat, tree::Event};

/// The content of an answer.
#[derive(Clone, Debug)]
pub enum Reply {
    /// It is done.
    Done,
    /// Numbers of a node.
    Stat(Stat),
    /// Its data.
    Data(Option<Bytes>, Stat),
    /// The names of its children, and its own numbers where they are wanted.
    Children(Vec<String>, Option<Stat>),
    /// Its access list.
    Acl(Arc<[Acl]>, Stat),
    /// Its path, and its numbers where they are wanted.
    Path(Arc<str>, Option<Stat>),
    /// Each step of a transaction.
    Steps(Vec<Step>),
}

/// What a step of a transaction came to.
#[derive(Clone, Debug)]
pub enum Step {
    /// A node was made.
    Created(Arc<str>, Option<Stat>),
    /// A node was deleted.
    Deleted,
    /// A node was written.
    Written(Stat),
    /// A node has the version that was named.
    Checked,
    /// It failed; without an error of its own where a later one did.
    Failed(Option<Code>),
}

impl Reply {
    fn write(&self, frame: &mut Frame) {
        match self {
            Reply::Done => {}
            Reply::Stat(stat) => stat.write(frame),
            Reply::Data(data, stat) => stat.write(frame.buffer(data.as_deref())),
            Reply::Children(names, stat) => {
                frame.list(names, |frame, name| {
                    frame.text(name);
                });
                stat.iter().for_each(|stat| stat.write(frame));
            }
            Reply::Acl(acl, stat) => stat.write(frame.list(acl, |frame, acl| acl.write(frame))),
            Reply::Path(path, stat) => {
                frame.text(path);
                stat.iter().for_each(|stat| stat.write(frame));
            }
            Reply::Steps(steps) => {
                steps.iter().for_each(|step| step.write(frame));
                frame.int(-1).bool(true).int(-1);
            }
        }
    }
}

impl Step {
    fn write(&self, frame: &mut Frame) {
        let head = |frame: &mut Frame, kind: i32, error: i32| {
            frame.int(kind).bool(false).int(error);
        };
        match self {
            Step::Created(path, stat) => {
                head(frame, if stat.is_some() { 15 } else { 1 }, 0);
                frame.text(path);
                stat.iter().for_each(|stat| stat.write(frame));
            }
            Step::Deleted => head(frame, 2, 0),
            Step::Written(stat) => {
                head(frame, 5, 0);
                stat.write(frame);
            }
            Step::Checked => head(frame, 13, 0),
            Step::Failed(code) => {
                let error = code.map_or(0, Code::number);
                head(frame, -1, error);
                frame.int(error);
            }
        }
    }
}

/// The answer to a request. `zxid`: the last transaction.
pub fn answer(xid: i32, zxid: i64, outcome: &Result<Reply, Code>) -> Bytes {
    let mut frame = Frame::new();
    frame.int(xid).long(zxid);
    match outcome {
        Ok(reply) => reply.write(frame.int(0)),
        Err(code) => {
            frame.int(code.number());
        }
    }
    frame.finish()
}

/// What a client is told that watches.
pub fn event(path: &str, event: Event) -> Bytes {
    let kind = match event {
        Event::Created => 1,
        Event::Deleted => 2,
        Event::Changed => 3,
        Event::Children => 4,
    };
    // Number, transaction and error of an event; then that the client is connected.
    let mut frame = Frame::new();
    frame.int(-1).long(-1).int(0).int(kind).int(3).text(path);
    frame.finish()
}

/// The answer to a client that connects: its session, or none, which tells that the one that it had is over.
pub fn connected(session: Option<(i64, Duration, [u8; 16])>, knows_read_only: bool) -> Bytes {
    let (id, timeout, password) = session.unwrap_or_default();
    let mut frame = Frame::new();
    frame.int(0).int(i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX)).long(id).buffer(Some(&password));
    if knows_read_only {
        frame.bool(false);
    }
    frame.finish()
}

//! Encodes responses and watch events.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;

use crate::{acl::Acl, error::Code, jute::Frame, stat::Stat, tree::Event};

/// The body of a response.
#[derive(Clone, Debug)]
pub(crate) enum Reply {
    /// Success, with an empty body.
    Done,
    /// A node's `Stat`.
    Stat(Stat),
    /// A node's data and `Stat`.
    Data(Option<Bytes>, Stat),
    /// The names of a node's children, and its `Stat` if requested.
    Children(Vec<String>, Option<Stat>),
    /// A node's ACL and `Stat`.
    Acl(Arc<[Acl]>, Stat),
    /// A node's path, and its `Stat` if requested.
    Path(Arc<str>, Option<Stat>),
    /// The result of each operation in a transaction.
    Steps(Vec<Step>),
}

/// The result of one operation in a transaction.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    /// A node was created.
    Created(Arc<str>, Option<Stat>),
    /// A node was deleted.
    Deleted,
    /// A node was written.
    Written(Stat),
    /// The node has the expected version.
    Checked,
    /// The operation failed with this error code. The code is `None` if the operation itself succeeded, but
    /// was rolled back because a later operation in the same transaction failed.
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

/// Encodes a response. `zxid` is the ID of the latest transaction.
pub(crate) fn encode_response(xid: i32, zxid: i64, outcome: &Result<Reply, Code>) -> Bytes {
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

/// Encodes a watch event.
pub(crate) fn event(path: &str, event: Event) -> Bytes {
    let kind = match event {
        Event::Created => 1,
        Event::Deleted => 2,
        Event::Changed => 3,
        Event::Children => 4,
    };
    // The fields are xid, zxid, error, event type, state (3 is `SyncConnected`) and path.
    let mut frame = Frame::new();
    frame.int(-1).long(-1).int(0).int(kind).int(3).text(path);
    frame.finish()
}

/// Encodes a connect response. A `session` of `None` tells the client that its session has expired.
pub(crate) fn connected(session: Option<(i64, Duration, [u8; 16])>, knows_read_only: bool) -> Bytes {
    let (id, timeout, password) = session.unwrap_or_default();
    let mut frame = Frame::new();
    frame.int(0).int(i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX)).long(id).buffer(Some(&password));
    if knows_read_only {
        frame.bool(false);
    }
    frame.finish()
}

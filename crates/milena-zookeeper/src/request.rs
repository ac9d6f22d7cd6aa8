//! Decodes client requests.

use crate::{
    acl::Acl,
    jute::{Malformed, Reader},
};

/// The xid of a ping, which a client sends as a keepalive even while other requests are pending.
pub const PING: i32 = -2;

/// A request to create or resume a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Connect<'a> {
    /// The requested session timeout in milliseconds.
    pub timeout_ms: i32,
    /// The session ID, or 0 for a new session.
    pub session: i64,
    /// The password that the server issued for the session.
    pub password: &'a [u8],
    /// Whether the client expects the read-only flag in the response, as clients since ZooKeeper 3.4 do.
    pub knows_read_only: bool,
}

impl<'a> Connect<'a> {
    /// Decodes the first frame of a connection.
    pub(crate) fn read(frame: &'a [u8]) -> Result<Connect<'a>, Malformed> {
        let mut reader = Reader::new(frame);
        // The protocol version has always been 0. The client's last seen zxid is irrelevant, because sessions
        // do not survive a server restart.
        let (_version, _seen) = (reader.int()?, reader.long()?);
        let (timeout_ms, session) = (reader.int()?, reader.long()?);
        let password = reader.buffer()?.unwrap_or_default();
        Ok(Connect { timeout_ms, session, password, knows_read_only: reader.bool().is_ok() })
    }
}

/// A request header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RequestHeader {
    /// The client's correlation ID.
    pub xid: i32,
    /// The request type (`ZooDefs.OpCode`).
    pub kind: i32,
}

impl RequestHeader {
    /// Decodes the header, and returns it with the request body.
    pub(crate) fn read(frame: &[u8]) -> Result<(RequestHeader, &[u8]), Malformed> {
        let mut reader = Reader::new(frame);
        let head = RequestHeader { xid: reader.int()?, kind: reader.int()? };
        Ok((head, reader.rest()))
    }
}

/// A request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Request<'a> {
    /// Creates a node. `flags` selects ephemeral and sequential mode.
    Create { path: &'a str, data: Option<&'a [u8]>, acl: Vec<Acl>, flags: i32, wants_stat: bool },
    /// Deletes a node.
    Delete { path: &'a str, version: i32 },
    /// Checks whether a node exists.
    Exists { path: &'a str, watch: bool },
    /// Reads a node's data.
    GetData { path: &'a str, watch: bool },
    /// Writes a node's data.
    SetData { path: &'a str, data: Option<&'a [u8]>, version: i32 },
    /// Reads a node's ACL.
    GetAcl { path: &'a str },
    /// Writes a node's ACL.
    SetAcl { path: &'a str, acl: Vec<Acl>, version: i32 },
    /// Lists a node's children.
    GetChildren { path: &'a str, watch: bool, wants_stat: bool },
    /// Waits until all earlier writes are visible.
    Sync { path: &'a str },
    /// Keeps the session alive.
    Ping,
    /// Checks a node's version within a transaction.
    Check { path: &'a str, version: i32 },
    /// Runs several operations atomically.
    Multi(Vec<Request<'a>>),
    /// Adds an identity to the connection.
    Auth { scheme: &'a str, credentials: &'a [u8] },
    /// Restores watches after a reconnect. `since` is the last zxid that the client saw.
    SetWatches { since: i64, data: Vec<&'a str>, missing: Vec<&'a str>, children: Vec<&'a str> },
    /// Ends the session.
    Close,
    /// An unsupported request type.
    Unknown,
}

impl<'a> Request<'a> {
    /// Decodes a request body of the given type.
    pub(crate) fn read(kind: i32, body: &'a [u8]) -> Result<Request<'a>, Malformed> {
        let mut reader = Reader::new(body);
        let from = &mut reader;
        Ok(match kind {
            9 => Request::Sync { path: from.text()? },
            3 => Request::Exists { path: from.text()?, watch: from.bool()? },
            4 => Request::GetData { path: from.text()?, watch: from.bool()? },
            6 => Request::GetAcl { path: from.text()? },
            7 => Request::SetAcl { path: from.text()?, acl: from.list(Acl::read)?, version: from.int()? },
            8 | 12 => {
                Request::GetChildren { path: from.text()?, watch: from.bool()?, wants_stat: kind == 12 }
            }
            11 => Request::Ping,
            14 => Request::Multi(steps(from)?),
            100 => {
                let _kind = from.int()?;
                Request::Auth { scheme: from.text()?, credentials: from.buffer()?.unwrap_or_default() }
            }
            101 => Request::SetWatches {
                since: from.long()?,
                data: from.list(Reader::text)?,
                missing: from.list(Reader::text)?,
                children: from.list(Reader::text)?,
            },
            -11 => Request::Close,
            _ => Request::step(kind, from)?.unwrap_or(Request::Unknown),
        })
    }

    /// Decodes an operation that is allowed in a transaction. Returns `None` for other types.
    fn step(kind: i32, from: &mut Reader<'a>) -> Result<Option<Request<'a>>, Malformed> {
        Ok(Some(match kind {
            1 | 15 => Request::Create {
                path: from.text()?,
                data: from.buffer()?,
                acl: from.list(Acl::read)?,
                flags: from.int()?,
                wants_stat: kind == 15,
            },
            2 => Request::Delete { path: from.text()?, version: from.int()? },
            5 => Request::SetData { path: from.text()?, data: from.buffer()?, version: from.int()? },
            13 => Request::Check { path: from.text()?, version: from.int()? },
            _ => return Ok(None),
        }))
    }
}

/// Decodes the operations of a transaction. Each has its own header, and a final header marks the end.
fn steps<'a>(from: &mut Reader<'a>) -> Result<Vec<Request<'a>>, Malformed> {
    let mut steps = Vec::new();
    loop {
        let (kind, done, _error) = (from.int()?, from.bool()?, from.int()?);
        if done {
            return Ok(steps);
        }
        steps.push(Request::step(kind, from)?.ok_or(Malformed)?);
    }
}

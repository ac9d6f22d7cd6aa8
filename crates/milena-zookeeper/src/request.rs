//! What clients ask, as it is on the wire.

use crate::{
    acl::Acl,
    jute::{Malformed, Reader},
};

/// Number of a request that is sent while others wait for their answer, to say that the client lives.
pub const PING: i32 = -2;

/// How a client begins: a new session, or one that it had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connect<'a> {
    /// After how many silent milliseconds its session is to end.
    pub timeout_ms: i32,
    /// The session; 0 for a new one.
    pub session: i64,
    /// What it was told with that session.
    pub password: &'a [u8],
    /// Whether it expects to be told that the server takes writes: clients since ZooKeeper 3.4 do.
    pub knows_read_only: bool,
}

impl<'a> Connect<'a> {
    /// Reads the first frame of a connection.
    pub fn read(frame: &'a [u8]) -> Result<Connect<'a>, Malformed> {
        let mut reader = Reader::new(frame);
        // The protocol's version has always been 0. The last transaction that it has seen says nothing here, where a server
        // that starts anew has no old sessions.
        let (_version, _seen) = (reader.int()?, reader.long()?);
        let (timeout_ms, session) = (reader.int()?, reader.long()?);
        let password = reader.buffer()?.unwrap_or_default();
        Ok(Connect { timeout_ms, session, password, knows_read_only: reader.bool().is_ok() })
    }
}

/// What is before every request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// The client's number of it.
    pub xid: i32,
    /// What is asked (`ZooDefs.OpCode`).
    pub kind: i32,
}

impl Head {
    /// Reads it, and leaves the request.
    pub fn read(frame: &[u8]) -> Result<(Head, &[u8]), Malformed> {
        let mut reader = Reader::new(frame);
        let head = Head { xid: reader.int()?, kind: reader.int()? };
        Ok((head, reader.rest()))
    }
}

/// A request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request<'a> {
    /// Make a node. `flags`: whether it goes with the session, and whether it gets a number.
    Create { path: &'a str, data: Option<&'a [u8]>, acl: Vec<Acl>, flags: i32, wants_stat: bool },
    /// Delete a node.
    Delete { path: &'a str, version: i32 },
    /// Whether there is a node.
    Exists { path: &'a str, watch: bool },
    /// A node's data.
    GetData { path: &'a str, watch: bool },
    /// Write a node's data.
    SetData { path: &'a str, data: Option<&'a [u8]>, version: i32 },
    /// A node's access list.
    GetAcl { path: &'a str },
    /// Write it.
    SetAcl { path: &'a str, acl: Vec<Acl>, version: i32 },
    /// The names of a node's children.
    GetChildren { path: &'a str, watch: bool, wants_stat: bool },
    /// Answer once all is known here that was written before.
    Sync { path: &'a str },
    /// The client lives.
    Ping,
    /// Whether a node has that version: a step of a transaction.
    Check { path: &'a str, version: i32 },
    /// All of these or none.
    Multi(Vec<Request<'a>>),
    /// Who the client is.
    Auth { scheme: &'a str, credentials: &'a [u8] },
    /// What a client watched before its connection broke, and the last transaction that it has seen.
    SetWatches { since: i64, data: Vec<&'a str>, missing: Vec<&'a str>, children: Vec<&'a str> },
    /// End the session.
    Close,
    /// Something that is not done here.
    Unknown,
}

impl<'a> Request<'a> {
    /// Reads a request of that kind.
    pub fn read(kind: i32, body: &'a [u8]) -> Result<Request<'a>, Malformed> {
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

    /// Reads what may also be a step of a transaction; none for all else.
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

/// Each step has a header of its own, and the last header says that it is the last.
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

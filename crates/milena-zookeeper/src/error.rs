//! Why something is refused, in ZooKeeper's codes (`KeeperException.Code`). Those of ZooKeeper 3.4 alone: an older client
//! fails on one that it does not know.

/// ZooKeeper's error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{self:?}")]
pub enum Code {
    /// The server cannot do it now: what clients may keep is used up, for one.
    SystemError,
    /// An earlier step of the same transaction failed.
    RuntimeInconsistency,
    /// The request cannot be read.
    MarshallingError,
    /// There is no such request here.
    Unimplemented,
    /// It was not done in time, and may still be.
    OperationTimeout,
    /// A path or a value that cannot be.
    BadArguments,
    /// There is no such node.
    NoNode,
    /// The node is not for this client to read or write.
    NoAuth,
    /// The node has another version than the one that was named.
    BadVersion,
    /// Nodes that go with their session have no children.
    NoChildrenForEphemerals,
    /// There is such a node already.
    NodeExists,
    /// A node with children is not deleted.
    NotEmpty,
    /// An access list that cannot be.
    InvalidAcl,
    /// There is no such scheme of authentication here.
    AuthFailed,
}

impl Code {
    /// The number on the wire.
    pub fn number(self) -> i32 {
        match self {
            Code::SystemError => -1,
            Code::RuntimeInconsistency => -2,
            Code::MarshallingError => -5,
            Code::Unimplemented => -6,
            Code::OperationTimeout => -7,
            Code::BadArguments => -8,
            Code::NoNode => -101,
            Code::NoAuth => -102,
            Code::BadVersion => -103,
            Code::NoChildrenForEphemerals => -108,
            Code::NodeExists => -110,
            Code::NotEmpty => -111,
            Code::InvalidAcl => -114,
            Code::AuthFailed => -115,
        }
    }
}

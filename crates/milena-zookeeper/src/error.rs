//! ZooKeeper error codes (`KeeperException.Code`). Only codes from ZooKeeper 3.4 are used, because older
//! clients fail on unknown codes.

/// A ZooKeeper error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{self:?}")]
pub enum Code {
    /// The server cannot handle the request now, for example because a storage limit is reached.
    SystemError,
    /// An earlier operation in the same transaction failed.
    RuntimeInconsistency,
    /// The request is malformed.
    MarshallingError,
    /// The request type is not supported.
    Unimplemented,
    /// The operation timed out and may still complete.
    OperationTimeout,
    /// A path or value is invalid.
    BadArguments,
    /// The node does not exist.
    NoNode,
    /// The client lacks the required permission.
    NoAuth,
    /// The node's version differs from the expected version.
    BadVersion,
    /// Ephemeral nodes cannot have children.
    NoChildrenForEphemerals,
    /// The node already exists.
    NodeExists,
    /// The node has children and cannot be deleted.
    NotEmpty,
    /// The ACL is invalid.
    InvalidAcl,
    /// Authentication failed, for example because the scheme is not supported.
    AuthFailed,
}

impl Code {
    /// Returns the code's value on the wire.
    pub(crate) fn number(self) -> i32 {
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

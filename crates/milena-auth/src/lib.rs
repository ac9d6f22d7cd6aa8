//! Which user is at the other end of a connection, and what that user may do. Pure: no I/O, clock or async.

pub mod acl;
mod allowance;
pub mod certificate;
mod denied;
pub mod jwt;
pub mod listener;
pub mod oauth_bearer;
pub mod plain;
mod principal;
pub mod scram;

pub use allowance::Allowance;
pub use denied::Denied;
pub use principal::Principal;

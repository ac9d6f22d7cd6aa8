//! Authentication, authorization and quota logic.
//!
//! - [`scram`], [`plain`] and [`oauth_bearer`] implement the server side of the SASL mechanisms.
//! - [`jwt`] validates bearer tokens, and [`certificate`] maps client certificates to user names.
//! - [`acl`] evaluates ACLs for a [`Principal`] and caches Kubernetes RBAC decisions.
//! - [`SampledRate`] and [`TokenBucket`] compute quota throttle times.
//!
//! The crate has no I/O, clock or async code: callers pass in the time and random bytes. A [`Denied`] error
//! never contains a secret, and does not reveal to the client whether a user exists.

pub mod acl;
pub mod certificate;
mod denied;
pub mod jwt;
pub mod listener;
pub mod oauth_bearer;
pub mod plain;
mod principal;
mod sampled_rate;
pub mod scram;
mod token_bucket;

pub use denied::Denied;
pub use principal::Principal;
pub use sampled_rate::SampledRate;
pub use token_bucket::TokenBucket;

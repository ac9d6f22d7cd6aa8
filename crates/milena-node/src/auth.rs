//! What the user at the other end of a connection may do, and how much of the broker that user may take.

mod api_client;
pub mod bindings;
pub mod quotas;
mod requester;
pub mod rights;

pub use api_client::ApiClient;
pub use requester::Requester;

//! Authorization and quotas for client connections.

mod api_client;
pub mod authorization;
pub mod bindings;
pub mod quotas;
mod requester;

pub use api_client::ApiClient;
pub use requester::Requester;

//! Routes for client connections, open transactions and quotas.

use milena_admin::ConnectedClient;
use serde_json::json;

use crate::{
    call::ApiRequest,
    response::{self, ApiResult},
    sessions::Session,
};

/// Handles `/api/clients`: one page of the client connections.
pub(crate) async fn connected(session: &Session, call: &ApiRequest) -> ApiResult {
    let (from, count) = call.window()?;
    let wanted = call.get("search").unwrap_or_default().trim().to_lowercase();
    let mut clients = session.cluster().await?.connected_clients().await?.unwrap_or_default();
    clients.retain(|it| {
        [&it.address, &it.login]
            .into_iter()
            .chain(&it.client)
            .any(|text| text.to_lowercase().contains(&wanted))
    });
    match call.get("sort") {
        Some("address") => clients.sort_by(|one, other| one.address.cmp(&other.address)),
        Some("client") => clients.sort_by(|one, other| one.client.cmp(&other.client)),
        Some("login") => clients.sort_by(|one, other| one.login.cmp(&other.login)),
        _ => {}
    }
    if call.get("up") == Some("0") {
        clients.reverse();
    }
    let visible: Vec<&ConnectedClient> = clients.iter().skip(from).take(count).collect();
    response::json(&json!({ "found": clients.len(), "clients": visible }))
}

/// Handles `/api/transactions`: the open transactions.
pub(crate) async fn transactions(session: &Session) -> ApiResult {
    let transactions = session.cluster().await?.open_transactions().await?;
    response::json(&json!({ "transactions": transactions }))
}

/// Handles `/api/quotas`: the client quotas.
pub(crate) async fn quotas(session: &Session) -> ApiResult {
    let quotas = session.cluster().await?.quotas().await?;
    response::json(&json!({ "quotas": quotas }))
}

//! The schema registry's listener in standalone mode.

use std::net::Ipv4Addr;

use milena_control::MetadataSource as _;
use milena_crds::{listeners::ServedListener, names::SCHEMAS_PORT};
use milena_net::{Listener, ListenerState};
use milena_standalone::Standalone;

use super::{ServeError, banner::display_address};
use crate::{cli::Cli, run::listen_schemas};

/// Binds the schema registry's address and stores it in `cli`. The address comes from the command line, else
/// from the KafkaCluster, else it is the default port on localhost. A busy default port is not an error,
/// because a machine may run several brokers.
pub(crate) async fn listen(
    cli: &mut Cli,
    standalone: &Standalone,
    first: i32,
) -> Result<Option<Listener>, ServeError> {
    if let Some(requested) = standalone.cluster().spec.schema_registry {
        cli.schemas_listen = cli.schemas_listen.or(Some((cli.listen.ip(), requested.port).into()));
        cli.schemas_listener = cli.schemas_listener.take().or(requested.listener);
    }
    let names: Vec<String> =
        kafka_listeners(standalone, first).into_iter().map(|listener| listener.name).collect();
    if let Some(name) = cli.schemas_listener.as_ref().filter(|name| !names.contains(name)) {
        return Err(format!(
            "the schema registry's listener '{name}' does not exist; the listeners are: {}",
            names.join(", ")
        )
        .into());
    }
    let listener = match listen_schemas(cli).await? {
        Some(listener) => Some(listener),
        None => Listener::bind((Ipv4Addr::LOCALHOST, SCHEMAS_PORT).into(), "--schemas-listen").await.ok(),
    };
    cli.schemas_listen = listener.as_ref().map(Listener::address);
    Ok(listener)
}

/// Returns the registry's URL, or `None` if it is not listening.
pub(crate) fn url(cli: &Cli, standalone: &Standalone, first: i32) -> Option<String> {
    let address = display_address(cli.schemas_listen?);
    let is_taken =
        |listener: &ServedListener| cli.schemas_listener.as_ref().is_none_or(|only| *only == listener.name);
    let has_plain = kafka_listeners(standalone, first).iter().any(|it| is_taken(it) && it.tls.is_none());
    let scheme = if has_plain { "http" } else { "https" };
    Some(format!("{scheme}://{address}"))
}

pub(crate) fn kafka_listeners(standalone: &Standalone, broker: i32) -> Vec<ServedListener> {
    let served = standalone.listeners(broker).borrow().served.clone();
    served.map_or_else(|| vec![ListenerState::plain(0)], |served| served.listeners.clone())
}

//! The REST API's listener in standalone mode.

use milena_net::Listener;
use milena_standalone::Standalone;

use super::{ServeError, schemas::kafka_listeners};
use crate::{cli::Cli, run::listen_rest};

/// Binds the listener if a flag or `spec.restApi` enables it. Flags take precedence.
pub(crate) async fn listen(
    cli: &mut Cli,
    standalone: &Standalone,
    first_broker: i32,
) -> Result<Option<Listener>, ServeError> {
    if let Some(api) = standalone.cluster().spec.rest_api {
        cli.rest_listen.get_or_insert((cli.listen.ip(), api.port).into());
        cli.rest_listener = cli.rest_listener.take().or(api.listener);
    }
    if let Some(name) = &cli.rest_listener
        && kafka_listeners(standalone, first_broker).iter().all(|listener| listener.name != *name)
    {
        return Err(format!("the REST API's listener '{name}' does not exist").into());
    }
    Ok(listen_rest(cli).await?)
}

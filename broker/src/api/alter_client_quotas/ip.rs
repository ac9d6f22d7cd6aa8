//! Changes IP quotas, which are stored in a cluster-wide broker config.

use std::{collections::BTreeMap, net::IpAddr};

use kafka_protocol::{ResponseError, messages::alter_client_quotas_request::OpData};
use milena_control::Refusal;
use milena_crds::configs::connection_rates::{self, CONFIG, DEFAULT_ADDRESS};
use tokio::sync::Mutex;

use crate::api::{Call, config_changes::apply_to_brokers, describe_client_quotas::CONNECTION_RATE};

/// Serializes changes, because each one rewrites the whole config value, which the brokers of a standalone
/// process share.
static CHANGING: Mutex<()> = Mutex::const_new(());

/// Changes the quota of an address, or the default if `address` is `None`.
pub(crate) async fn alter(
    call: &Call,
    address: Option<&str>,
    operations: &[OpData],
    validate_only: bool,
) -> Result<(), Refusal> {
    let invalid = |message: &str| Err(Refusal::new(ResponseError::InvalidRequest, message.to_owned()));
    if address.is_some_and(|address| address.parse::<IpAddr>().is_err()) {
        return invalid("The entity name is not an IP address");
    }
    let rate = match operations {
        [] => return Ok(()),
        [only] if &*only.key == CONNECTION_RATE => (!only.remove).then_some(only.value),
        _ => return invalid("The only quota of an IP address is connection_creation_rate"),
    };
    let _turn = CHANGING.lock().await;
    // The config's own validation rejects a rate that is not a positive integer.
    apply_to_brokers(call, "", validate_only, |_| {
        let config = call.node.config();
        let current = connection_rates::parse(&config.connection_rates_per_ip);
        let mut rates: BTreeMap<_, _> = current.map(|(ip, rate)| (ip, Some(f64::from(rate)))).collect();
        rates.insert(address.unwrap_or(DEFAULT_ADDRESS), rate);
        let items: Vec<_> =
            rates.into_iter().filter_map(|(ip, rate)| Some(format!("{ip}={}", rate?))).collect();
        // An empty value is needed only to override a static config.
        let is_needed = !items.is_empty() || !config.layers.start.text(CONFIG).is_empty();
        Ok([(CONFIG.to_owned(), is_needed.then(|| items.join(",")))].into())
    })
    .await
}

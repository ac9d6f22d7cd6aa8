//! Problems that brokers report about themselves, and that partition metadata does not show.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};
use milena_protocol::tags::CONDITIONS_TAG;
use milena_reasons::BrokerCondition;
use tokio::time::timeout;

use crate::{Cluster, Error};

/// Time to wait for each broker, so that an unreachable broker does not hold up the report.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);

impl Cluster {
    /// Returns the conditions that these brokers report. A broker reports none if it does not respond or does
    /// not support conditions. A user who may not describe the cluster gets only those that affect writes.
    pub async fn broker_conditions(&self, brokers: &[i32]) -> Vec<BrokerCondition> {
        join_all(brokers.iter().map(|broker| self.probe(*broker)))
            .await
            .into_iter()
            .flatten()
            .flatten()
            .collect()
    }

    /// Returns the conditions of the broker behind the bootstrap address.
    pub(crate) async fn bootstrap_conditions(&self) -> Vec<BrokerCondition> {
        match timeout(TIMEOUT, self.ask_any(&conditions_request(), i16::MAX)).await {
            Ok(Ok(response)) => decode_conditions(&response),
            _ => Vec::new(),
        }
    }

    /// Returns a broker's conditions, or the reason why it does not respond.
    pub(crate) async fn probe(&self, broker: i32) -> Result<Vec<BrokerCondition>, String> {
        let request = conditions_request();
        let mut result = timeout(TIMEOUT, self.ask(broker, &request, i16::MAX)).await;
        if matches!(result, Err(_) | Ok(Err(Error::Lost { .. }))) {
            // The shared connection may be stale, or busy with a slow request.
            let retry = async { self.dedicated_connection(broker).await?.ask(&request, i16::MAX).await };
            result = timeout(TIMEOUT, retry).await;
        }
        match result {
            Ok(Ok(response)) => Ok(decode_conditions(&response)),
            Ok(Err(Error::Unsupported { .. })) => Ok(Vec::new()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err("the request timed out".to_owned()),
        }
    }
}

fn conditions_request() -> DescribeClusterRequest {
    DescribeClusterRequest::default().with_unknown_tagged_field(CONDITIONS_TAG, Bytes::new())
}

fn decode_conditions(response: &DescribeClusterResponse) -> Vec<BrokerCondition> {
    let json = response.unknown_tagged_fields.get(&CONDITIONS_TAG);
    json.and_then(|json| serde_json::from_slice(json).ok()).unwrap_or_default()
}

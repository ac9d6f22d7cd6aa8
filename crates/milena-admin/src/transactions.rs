//! Lists open transactions.

use std::collections::BTreeMap;

use futures::future::join_all;
use kafka_protocol::messages::{DescribeTransactionsRequest, ListTransactionsRequest, TransactionalId};
use serde::Serialize;

use crate::{Cluster, Error, Result};

/// The states of unfinished transactions, which block `read_committed` consumers.
const OPEN_TRANSACTION_STATES: [&str; 3] = ["Ongoing", "PrepareCommit", "PrepareAbort"];

/// An open transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Transaction {
    /// The producer's `transactional.id`.
    pub transactional_id: String,
    /// The state, such as `Ongoing`.
    pub state: String,
    /// The producer id.
    pub producer_id: i64,
    /// The start time, in milliseconds since the Unix epoch.
    pub start: Option<i64>,
    /// The timeout after which the coordinator aborts the transaction, in milliseconds.
    pub timeout: i32,
    /// The partitions in the transaction, by topic.
    pub partitions: BTreeMap<String, Vec<i32>>,
}

impl Cluster {
    /// Returns all open transactions, oldest first.
    ///
    /// # Errors
    /// Fails if any broker does not respond, because its transactions would be missing.
    pub async fn open_transactions(&self) -> Result<Vec<Transaction>> {
        let mut shares = Vec::new();
        for (broker, response) in self.ask_all(&ListTransactionsRequest::default(), i16::MAX).await? {
            let response = response?;
            Error::check(response.error_code, None, || format!("transactions of broker {broker}"))?;
            let mut listed = response.transaction_states;
            listed.retain(|listed| OPEN_TRANSACTION_STATES.contains(&listed.transaction_state.as_str()));
            if !listed.is_empty() {
                shares.push((broker, listed.into_iter().map(|listed| listed.transactional_id).collect()));
            }
        }
        let describe = |(broker, ids)| self.transactions_at(broker, ids);
        let mut open = Vec::new();
        for found in join_all(shares.into_iter().map(describe)).await {
            open.extend(found?);
        }
        open.sort_by_key(|transaction| transaction.start);
        Ok(open)
    }

    async fn transactions_at(&self, coordinator: i32, ids: Vec<TransactionalId>) -> Result<Vec<Transaction>> {
        let request = DescribeTransactionsRequest::default().with_transactional_ids(ids);
        let mut states = self.ask(coordinator, &request, i16::MAX).await?.transaction_states;
        // Skip transactions that ended after they were listed.
        states.retain(|state| {
            state.error_code == 0 && OPEN_TRANSACTION_STATES.contains(&state.transaction_state.as_str())
        });
        let transactions = states.into_iter().map(|state| Transaction {
            transactional_id: state.transactional_id.to_string(),
            state: state.transaction_state.to_string(),
            producer_id: state.producer_id.0,
            start: Some(state.transaction_start_time_ms).filter(|start| *start >= 0),
            timeout: state.transaction_timeout_ms,
            partitions: state.topics.into_iter().map(|it| (it.topic.to_string(), it.partitions)).collect(),
        });
        Ok(transactions.collect())
    }
}

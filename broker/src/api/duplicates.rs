//! Finds the topics that a request names more than once. Their changes would race.

use std::{collections::HashMap, hash::Hash};

use kafka_protocol::ResponseError;
use milena_control::Refusal;

/// Returns the first item for each key, together with `INVALID_REQUEST` if other items have the same key.
pub(crate) fn reject_duplicates<T, K: Eq + Hash>(
    items: impl IntoIterator<Item = T>,
    key: impl Fn(&T) -> K,
) -> Vec<(T, Result<(), Refusal>)> {
    let mut positions = HashMap::new();
    let mut distinct: Vec<(T, Result<(), Refusal>)> = Vec::new();
    for item in items {
        let position = *positions.entry(key(&item)).or_insert(distinct.len());
        match distinct.get_mut(position) {
            Some((_, result)) => {
                let message = "The topic is named more than once in the request.";
                *result = Err(Refusal::new(ResponseError::InvalidRequest, message));
            }
            None => distinct.push((item, Ok(()))),
        }
    }
    distinct
}

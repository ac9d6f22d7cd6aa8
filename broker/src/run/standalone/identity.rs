//! Handles `node.id` and `cluster.id`, which set the IDs of a new data directory.

use std::collections::BTreeSet;

use milena_storage::ids;
use tracing::warn;

use crate::cli::Cli;

/// Maximum ID of the first broker, which leaves room for consecutive IDs after it.
const LARGEST_NODE_ID: i32 = i32::MAX - 1000;

/// The broker IDs and the cluster ID for a new data directory, from `node.id` and `cluster.id`.
pub(crate) struct NewIds {
    /// The values of `node.id`: either only the first broker's ID, or the IDs of all brokers.
    nodes: Vec<i32>,
    cluster: Option<String>,
}

impl NewIds {
    /// Removes `node.id` and `cluster.id` from the configuration and parses them.
    ///
    /// # Errors
    /// An ID is invalid.
    pub(crate) fn take_from(cli: &mut Cli) -> Result<NewIds, String> {
        let node = |text: &str| {
            let id = text.trim().parse().ok().filter(|id| (0..=LARGEST_NODE_ID).contains(id));
            id.ok_or_else(|| {
                format!("--config node.id: '{text}' is not a number from 0 to {LARGEST_NODE_ID}")
            })
        };
        let nodes = cli.take_setting("node.id").map(|text| text.split(',').map(node).collect());
        let cluster = cli.take_setting("cluster.id").map(|text| {
            ids::decode(&text).map(ids::encode).ok_or_else(|| {
                format!(
                    "--config cluster.id: '{text}' is not a valid cluster ID (22 letters, digits, - or _); \
                     omit it to get a random ID"
                )
            })
        });
        Ok(NewIds { nodes: nodes.transpose()?.unwrap_or_default(), cluster: cluster.transpose()? })
    }

    /// Returns the first broker's ID and the cluster ID to set. For a new data directory, they come from
    /// `node.id` and `cluster.id`. If the directory already stores a broker ID (`known`), that ID is kept and
    /// the returned cluster ID is `None`.
    pub(crate) fn unless_known(&self, known: Option<i32>) -> (i32, Option<String>) {
        let requested = self.nodes.first().copied();
        let Some(known) = known else { return (requested.unwrap_or(0), self.cluster.clone()) };
        if let Some(requested) = requested.filter(|requested| *requested != known) {
            warn!(
                "node.id is {requested}, but the data directory belongs to broker {known}; keeping that ID"
            );
        }
        (known, None)
    }

    /// Returns how many broker IDs `node.id` lists, or `None` if it lists fewer than 2.
    pub(crate) fn named_brokers(&self) -> Option<i32> {
        i32::try_from(self.nodes.len()).ok().filter(|count| *count > 1)
    }

    /// Returns the IDs of all `brokers` brokers, in the order of their ports. If `node.id` lists several IDs,
    /// those are used. Otherwise the data directory's `known` IDs come first, and new IDs count up from the first.
    ///
    /// # Errors
    /// The list has duplicates or the wrong length.
    pub(crate) fn of_brokers(&self, known: &[i32], brokers: i32) -> Result<Vec<i32>, String> {
        let first = known.first().copied().unwrap_or_default();
        let Some(named) = self.named_brokers() else {
            let new = (first..i32::MAX).filter(|id| !known.contains(id));
            return Ok(known
                .iter()
                .copied()
                .chain(new)
                .take(usize::try_from(brokers).unwrap_or(1))
                .collect());
        };
        let ids: Vec<i32> = [first].into_iter().chain(self.nodes.iter().copied().skip(1)).collect();
        if named != brokers || BTreeSet::from_iter(&ids).len() < ids.len() {
            return Err(format!(
                "--config node.id: {brokers} broker(s) cannot have the ids {ids:?}; give the first broker's id, or a distinct \
                 id for each broker"
            ));
        }
        Ok(ids)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    fn ids(setting: &str, known: Option<i32>, brokers: i32) -> Result<Vec<i32>, String> {
        let mut cli = Cli::parse_from(["milena-broker", "--config", &format!("node.id={setting}")]);
        let requested = NewIds::take_from(&mut cli)?;
        requested.of_brokers(&[requested.unless_known(known).0], brokers)
    }

    #[test]
    fn broker_ids_are_consecutive_or_listed() {
        assert_eq!(ids("4", None, 3), Ok(vec![4, 5, 6]));
        assert_eq!(ids("5, 0,101", None, 3), Ok(vec![5, 0, 101]));
        assert_eq!(ids("5,0", Some(7), 2), Ok(vec![7, 0]));
        for (setting, known, brokers) in
            [("5,0", None, 3), ("5,5", None, 2), ("5,0", Some(0), 2), ("5,", None, 2)]
        {
            assert!(ids(setting, known, brokers).unwrap_err().starts_with("--config node.id: "), "{setting}");
        }
    }
}

//! Leader elections requested through the KafkaTopic annotation `milena.dev/elect-leaders`.
//!
//! Text form `preferred:0@3,unclean:5`: the election type, the partition and, optionally, the leader epoch at
//! the time of the request. In any other leader epoch, the request is done or obsolete. A `#` suffix
//! distinguishes repeated requests (see [`crate::topic::requests`]).

use std::fmt;
use std::str::FromStr;

use crate::topic::MAX_PARTITIONS;
use crate::topic::requests::plain;

/// Maximum number of elections in one annotation.
pub const MAX_ELECTIONS: usize = 10_000;

/// Kafka's election types (KIP-460).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ElectionType {
    /// Elects the first replica if it is in sync.
    Preferred,
    /// Elects a leader for an offline partition, even if that loses records.
    Unclean,
}

/// A request for one leader election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ElectionRequest {
    /// Election type.
    pub kind: ElectionType,
    /// Partition number.
    pub partition: i32,
    /// The leader epoch that the request applies to, or `None` for any.
    pub leader_epoch: Option<i32>,
}

/// The error for an invalid election request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid election '{0}': expected comma-separated preferred:PARTITION or unclean:PARTITION entries, at most \
     {MAX_ELECTIONS}"
)]
pub struct InvalidElectionRequest(String);

impl fmt::Display for ElectionRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            ElectionType::Preferred => "preferred",
            ElectionType::Unclean => "unclean",
        };
        write!(f, "{kind}:{}", self.partition)?;
        self.leader_epoch.map_or(Ok(()), |epoch| write!(f, "@{epoch}"))
    }
}

impl FromStr for ElectionRequest {
    type Err = InvalidElectionRequest;

    fn from_str(text: &str) -> Result<Self, InvalidElectionRequest> {
        let read = || {
            let (kind, rest) = plain(text).split_once(':')?;
            let kind = match kind {
                "preferred" => ElectionType::Preferred,
                "unclean" => ElectionType::Unclean,
                _ => return None,
            };
            let (partition, leader_epoch) = match rest.split_once('@') {
                Some((partition, epoch)) => (partition, Some(epoch.parse().ok()?)),
                None => (rest, None),
            };
            let partition = partition.parse().ok().filter(|number| (0..MAX_PARTITIONS).contains(number))?;
            Some(Self { kind, partition, leader_epoch })
        };
        read().ok_or_else(|| InvalidElectionRequest(text.chars().take(64).collect()))
    }
}

/// Parses the annotation value.
///
/// # Errors
/// Returns the first invalid entry.
pub fn parse(text: &str) -> Result<Vec<ElectionRequest>, InvalidElectionRequest> {
    let requests: Result<Vec<ElectionRequest>, _> =
        text.split(',').take(MAX_ELECTIONS + 1).map(str::parse).collect();
    let requests = requests?;
    if requests.len() > MAX_ELECTIONS {
        Err(InvalidElectionRequest(format!("more than {MAX_ELECTIONS}")))
    } else {
        Ok(requests)
    }
}

/// Formats the requests as an annotation value.
pub fn text<'a>(requests: impl IntoIterator<Item = &'a ElectionRequest>) -> String {
    requests.into_iter().map(ElectionRequest::to_string).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_round_trips() {
        let requests = [
            ElectionRequest { kind: ElectionType::Preferred, partition: 0, leader_epoch: Some(3) },
            ElectionRequest { kind: ElectionType::Unclean, partition: 9999, leader_epoch: None },
        ];
        assert_eq!(text(&requests), "preferred:0@3,unclean:9999");
        assert_eq!(parse(&text(&requests)).unwrap(), requests);
        assert_eq!(parse(" unclean:1 , preferred:2").unwrap().len(), 2, "whitespace is allowed");
        assert_eq!(parse("unclean:1#2").unwrap(), parse("unclean:1").unwrap());
    }

    #[test]
    fn invalid_requests_are_rejected() {
        for text in
            ["", "clean:0", "unclean", "unclean:", "unclean:-1", "unclean:10000", "unclean:0@x", "unclean:0,"]
        {
            assert!(parse(text).is_err(), "{text}");
        }
        assert!(parse(&vec!["unclean:0"; MAX_ELECTIONS].join(",")).is_ok());
        assert!(parse(&vec!["unclean:0"; MAX_ELECTIONS + 1].join(",")).is_err());
    }
}

//! The KafkaTopic annotation through which a broker passes a client's reassignment request to the operator.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use crate::partition::MAX_REPLICAS;
use crate::topic::MAX_PARTITIONS;
use crate::topic::requests::plain;

/// Maximum length of the annotation value in bytes, which is Kubernetes' limit for annotations.
const MAX_TEXT: usize = 256 * 1024;

/// Target replicas by partition, in order of preference as leader.
///
/// Text form `0=1,2,3;7=2,3,4`, in ascending partition order. A `#` suffix distinguishes repeated requests
/// (see [`crate::topic::requests`]).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Moves(pub BTreeMap<i32, Vec<i32>>);

/// The error for an invalid replica assignment.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a replica assignment such as 0=1,2;1=2,3, got {0:?}")]
pub struct ParseMovesError(String);

impl fmt::Display for Moves {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (partition, replicas)) in self.0.iter().enumerate() {
            let replicas: Vec<String> = replicas.iter().map(i32::to_string).collect();
            let between = if at == 0 { "" } else { ";" };
            write!(f, "{between}{partition}={}", replicas.join(","))?;
        }
        Ok(())
    }
}

impl FromStr for Moves {
    type Err = ParseMovesError;

    fn from_str(text: &str) -> Result<Self, ParseMovesError> {
        let wrong = || ParseMovesError(text.chars().take(100).collect());
        if text.len() > MAX_TEXT {
            return Err(wrong());
        }
        let mut moves = BTreeMap::new();
        for one in plain(text).split(';') {
            let (partition, replicas) = read(one).ok_or_else(wrong)?;
            moves.insert(partition, replicas);
        }
        Ok(Self(moves))
    }
}

fn read(text: &str) -> Option<(i32, Vec<i32>)> {
    let (partition, replicas) = text.split_once('=')?;
    let partition = partition.trim().parse().ok().filter(|number| (0..MAX_PARTITIONS).contains(number))?;
    let replicas: Vec<i32> =
        replicas.split(',').take(MAX_REPLICAS + 1).map(|id| id.trim().parse().ok()).collect::<Option<_>>()?;
    let distinct: std::collections::BTreeSet<_> = replicas.iter().collect();
    let fits = replicas.len() <= MAX_REPLICAS && distinct.len() == replicas.len();
    (fits && replicas.iter().all(|id| *id >= 0)).then_some((partition, replicas))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_round_trips() {
        let moves = Moves([(0, vec![1, 2, 3]), (7, vec![4])].into());
        assert_eq!(moves.to_string(), "0=1,2,3;7=4");
        assert_eq!(moves.to_string().parse(), Ok(moves));
        assert_eq!(" 0 = 1, 2".parse(), Ok(Moves([(0, vec![1, 2])].into())));
        assert_eq!("0=1,2#again".parse(), Ok(Moves([(0, vec![1, 2])].into())));
    }

    #[test]
    fn invalid_assignments_are_rejected() {
        for text in
            ["", "0", "0=", "0=1,1", "-1=0", "0=-1", "x=1", "0=1;;1=2", "10000=1", "0=1,", "99999999999=1"]
        {
            assert!(text.parse::<Moves>().is_err(), "{text}");
        }
        let long = format!("0={}", "1,".repeat(MAX_TEXT));
        assert!(long.parse::<Moves>().unwrap_err().to_string().len() < 250);
    }
}

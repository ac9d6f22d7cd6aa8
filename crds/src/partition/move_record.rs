//! Why and when a reassignment began, which decides whether its new replicas may skip history (safety rule 25).
//!
//! This is stored in the map `spec.moves` of the partition's KafkaPartitions object, in the same write as the state
//! that starts the move. Earlier releases reject a state with an unknown field, but they drop an unknown map.

use std::{fmt, str::FromStr};

use super::{
    ParseError, PartitionKey, PartitionState,
    text::{number, parse_error},
};
use crate::KafkaPartitionsSpec;

/// The reason why a partition gets new replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveCause {
    /// A new broker receives its share.
    Join,
    /// A broker is drained.
    Drain,
    /// A user requested a reassignment or a rebalance.
    Request,
    /// The operator evens out load or placement by itself.
    Balancing,
    /// The replication factor rises.
    ReplicationFactor,
}

impl MoveCause {
    const ALL: [Self; 5] = [Self::Join, Self::Drain, Self::Request, Self::Balancing, Self::ReplicationFactor];

    /// Returns whether such a move may cost the partition its local history.
    #[must_use]
    pub fn may_skip_history(self) -> bool {
        matches!(self, Self::Join | Self::Drain | Self::Request)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Join => "join",
            Self::Drain => "drain",
            Self::Request => "request",
            Self::Balancing => "balancing",
            Self::ReplicationFactor => "replication-factor",
        }
    }
}

/// The start of a reassignment that adds replicas.
///
/// Text form: `cause=join adding=3,4 startedMs=1800000000000`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveRecord {
    /// The reason for the move.
    pub cause: MoveCause,
    /// The replicas that the move adds.
    pub adding: Vec<i32>,
    /// The operator's time at the start, in milliseconds since the Unix epoch.
    pub started_ms: i64,
}

impl MoveRecord {
    /// Returns whether the move is still running in `state`. A record can outlast its move, because the leader ends it.
    #[must_use]
    pub fn is_running_in(&self, state: &PartitionState) -> bool {
        self.adding == state.adding
    }
}

impl KafkaPartitionsSpec {
    /// Replaces a partition's record with that of the reassignment that `state` starts or redirects.
    pub fn record_move(&mut self, key: PartitionKey, state: &PartitionState, cause: MoveCause, now_ms: i64) {
        if state.adding.is_empty() {
            self.moves.remove(&key.to_string());
            return;
        }
        let is_growing = state.target().len() > state.original().len();
        let cause = if is_growing { MoveCause::ReplicationFactor } else { cause };
        let record = MoveRecord { cause, adding: state.adding.clone(), started_ms: now_ms };
        self.moves.insert(key.to_string(), record.to_string());
    }

    /// Removes the records of moves that have ended.
    pub fn remove_ended_moves(&mut self) {
        self.moves.retain(|key, text| {
            let state = self.partitions.get(key).and_then(|state| state.parse().ok());
            let record = text.parse::<MoveRecord>().ok();
            record.zip(state).is_some_and(|(record, state)| record.is_running_in(&state))
        });
    }
}

impl fmt::Display for MoveRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let adding: Vec<String> = self.adding.iter().map(i32::to_string).collect();
        write!(f, "cause={} adding={} startedMs={}", self.cause.name(), adding.join(","), self.started_ms)
    }
}

impl FromStr for MoveRecord {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let read = || {
            let (cause, rest) = text.strip_prefix("cause=")?.split_once(" adding=")?;
            let (adding, started_ms) = rest.split_once(" startedMs=")?;
            Some(Self {
                cause: MoveCause::ALL.into_iter().find(|known| known.name() == cause)?,
                adding: adding.split(',').map(number).collect::<Option<_>>()?,
                started_ms: number(started_ms)?,
            })
        };
        read().ok_or_else(|| parse_error("not a move record", text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_round_trips() {
        for cause in ["join", "drain", "request", "balancing", "replication-factor"] {
            let text = format!("cause={cause} adding=3,4 startedMs=1800000000000");
            assert_eq!(text.parse::<MoveRecord>().unwrap().to_string(), text);
        }
        for text in
            ["", "cause=later adding=3 startedMs=1", "cause=join adding= startedMs=1", "cause=join adding=3"]
        {
            assert!(text.parse::<MoveRecord>().is_err(), "{text}");
        }
    }
}

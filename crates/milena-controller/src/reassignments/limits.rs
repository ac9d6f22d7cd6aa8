//! Limits the concurrent moves of each broker, by count and by bytes.
//!
//! The brokers' throttles limit the rate, so more moves at once do not copy faster. They help if logs are small,
//! because a move then mostly waits for state changes. If logs are large, they only prolong the time for which each
//! leader sends its new records to an extra replica.

use std::collections::BTreeMap;

/// Number of moves that a broker may send, and that it may receive, whatever their size. Several moves are needed to
/// use the rates of several leaders.
const MIN_MOVES: usize = 8;
/// Maximum number of moves that a broker sends, and that it receives.
const MAX_MOVES: usize = 64;
/// Size of a broker's moves, in bytes, from which it gets no more than [`MIN_MOVES`].
const MAX_BYTES: i64 = 1 << 30;

/// The running moves of each broker.
#[derive(Debug, Default)]
pub(super) struct RunningMoves {
    sent: BTreeMap<i32, Total>,
    received: BTreeMap<i32, Total>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Total {
    moves: usize,
    bytes: i64,
}

impl RunningMoves {
    /// Returns whether another move from `leader` to `receivers` may start. Its size does not matter, so that
    /// small moves cannot starve a large one.
    pub(super) fn allows(&self, leader: i32, receivers: &[i32]) -> bool {
        let can_send = !self.sent.get(&leader).is_some_and(Total::is_full);
        let can_receive = |id| !self.received.get(id).is_some_and(Total::is_full);
        receivers.is_empty() || can_send && receivers.iter().all(can_receive)
    }

    /// Counts a move that copies `bytes` from `leader` to each of `receivers`.
    pub(super) fn add(&mut self, leader: i32, receivers: &[i32], bytes: i64) {
        if receivers.is_empty() {
            return;
        }
        let sent = self.sent.entry(leader).or_default();
        sent.moves += 1;
        for id in receivers {
            sent.bytes = sent.bytes.saturating_add(bytes);
            let received = self.received.entry(*id).or_default();
            received.moves += 1;
            received.bytes = received.bytes.saturating_add(bytes);
        }
    }
}

impl Total {
    fn is_full(&self) -> bool {
        self.moves >= MAX_MOVES || self.moves >= MIN_MOVES && self.bytes >= MAX_BYTES
    }
}

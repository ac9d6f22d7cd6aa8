//! A leader that none of its followers can reach: producers wait for in-sync replicas that hear nothing, and as long as
//! its Lease is renewed no other broker knows. It asks to be relieved, as one with a full disk does. What follows is an
//! election like any other (rule 7).

use std::collections::BTreeSet;

use milena_replicas::View;
use milena_replication::PeerHealth;
use tokio::sync::watch;
use tracing::{info, warn};

use super::health::Health;

/// Where fewer follow, a leader cannot tell which side of a cut the others are on.
const FEWEST: usize = 2;
/// A leader asks for so many rounds, whatever comes: when it is willing again, others have seen that it does not hear them.
const ASKS: u32 = 20;
/// Silent followers stay in sync for so many of them: an election needs them there.
const WAITS: u32 = 4;
/// A leader asks again after so many more at the earliest, unless it has heard a follower meanwhile: cut off from each other,
/// brokers would hand leadership around.
const RESTS: u32 = 120;

/// What a leader hears of its in-sync followers, each of which is up by its Lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Heard {
    /// One at least.
    One,
    /// None of them, where there are enough to tell by that which side of a cut this is.
    Nothing,
    /// Neither can be said.
    Unclear,
}

/// Whether this broker asks to be relieved of all that it leads.
#[derive(Debug, Default)]
pub struct Relief {
    /// Rounds since it began to ask.
    rounds: Option<u32>,
    asks: watch::Sender<bool>,
}

impl Relief {
    /// Makes known by `asks` whether this broker asks for relief.
    pub fn new(asks: watch::Sender<bool>) -> Relief {
        Relief { rounds: None, asks }
    }

    /// Another round has gone by. Answers whether silent followers are to stay in sync for now.
    pub fn count_round(&mut self, listen: impl FnOnce() -> Heard) -> bool {
        self.rounds = match self.rounds {
            Some(rounds) if rounds < ASKS => Some(rounds + 1),
            rounds => match (listen(), rounds) {
                (Heard::One, _) => None,
                (_, Some(rounds)) if rounds < ASKS + RESTS => Some(rounds + 1),
                (hears, _) => (hears == Heard::Nothing).then_some(0),
            },
        };
        let asks = self.rounds.is_some_and(|rounds| rounds < ASKS);
        self.asks.send_if_modified(|before| std::mem::replace(before, asks) != asks);
        match self.rounds {
            Some(0) => warn!("no follower is heard: others are to lead what is led here"),
            Some(ASKS) => info!("willing to lead again"),
            _ => {}
        }
        self.rounds.is_some_and(|rounds| rounds < WAITS)
    }
}

/// What is heard of the in-sync followers of everything that is led here.
pub fn followers_heard(view: &View, health: &Health, me: i32) -> Heard {
    let mut silent = BTreeSet::new();
    for partition in view.hosted.replicas().filter(|replica| replica.is_leader()) {
        let key = partition.key();
        for member in partition.state().isr.iter().filter(|member| member.broker != me) {
            match health.belief(member.broker, &key) {
                PeerHealth::Silent { .. } => silent.insert(member.broker),
                PeerHealth::Well => return Heard::One,
                PeerHealth::Dead => return Heard::Unclear,
            };
        }
    }
    if silent.len() >= FEWEST { Heard::Nothing } else { Heard::Unclear }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn relief() -> (Relief, watch::Receiver<bool>) {
        let (asks, asked) = watch::channel(false);
        (Relief::new(asks), asked)
    }

    #[test]
    fn it_asks_for_a_while_and_then_rests() {
        let (mut relief, asked) = relief();
        assert!(!relief.count_round(|| Heard::Unclear));
        assert!(!*asked.borrow());
        let waits: u32 =
            (0..ASKS).map(|_| u32::from(relief.count_round(|| Heard::Nothing) && *asked.borrow())).sum();
        assert_eq!(waits, WAITS);
        assert!(*asked.borrow());
        for _ in 0..=RESTS {
            assert!(!relief.count_round(|| Heard::Nothing), "others are not waited for");
            assert!(!*asked.borrow());
        }
        assert!(relief.count_round(|| Heard::Nothing) && *asked.borrow(), "and asks anew");
    }

    #[test]
    fn a_leader_that_has_heard_a_follower_since_asks_again_at_once() {
        let (mut relief, asked) = relief();
        relief.count_round(|| Heard::Nothing);
        for _ in 0..ASKS {
            assert!(*asked.borrow(), "whatever it hears meanwhile");
            relief.count_round(|| Heard::One);
        }
        relief.count_round(|| Heard::Unclear);
        relief.count_round(|| Heard::One);
        assert!(!*asked.borrow());
        assert!(relief.count_round(|| Heard::Nothing) && *asked.borrow());
    }
}

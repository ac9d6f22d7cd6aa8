//! Which of the operator's clusters take a new image just now. A cluster needs its turn for each restart, so a new operator has
//! nothing to learn from the last one.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The clusters that have their turn; a clone is the same thing.
#[derive(Clone, Debug, Default)]
pub struct Turns(Arc<Mutex<BTreeSet<String>>>);

/// One cluster's turn, until it is dropped.
#[derive(Debug)]
pub struct Turn {
    turns: Turns,
    cluster: String,
}

impl Turns {
    /// A turn for the cluster, if fewer than `most` have one.
    ///
    /// # Errors
    /// The clusters that have theirs.
    pub fn take(&self, cluster: String, most: u32) -> Result<Turn, Vec<String>> {
        let mut all = self.lock();
        if u32::try_from(all.len()).unwrap_or(u32::MAX) >= most {
            return Err(all.iter().cloned().collect());
        }
        all.insert(cluster.clone());
        Ok(Turn { turns: self.clone(), cluster })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.turns.lock().remove(&self.cluster);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cluster_waits_by_its_own_number() {
        let turns = Turns::default();
        let first = turns.take("a".to_owned(), 1).unwrap();
        assert_eq!(turns.take("b".to_owned(), 1).unwrap_err(), ["a"]);
        let second = turns.take("c".to_owned(), 2).unwrap();
        drop(first);
        assert_eq!(turns.take("b".to_owned(), 1).unwrap_err(), ["c"]);
        drop(second);
        assert!(turns.take("b".to_owned(), 1).is_ok());
    }
}

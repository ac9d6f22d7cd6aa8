//! The transitions that start and stop mirroring a partition (rule 15).

use std::sync::Arc;

use super::{PartitionState, TransitionError};

impl PartitionState {
    /// Returns this state with `mirror=` set or cleared. The leader epoch is unchanged, so clients see no
    /// error.
    ///
    /// # Errors
    /// [`TransitionError::Nothing`] if the state already has that value.
    pub fn with_mirror(&self, mirror: Option<Arc<str>>) -> Result<Self, TransitionError> {
        if self.mirror == mirror {
            return Err(TransitionError::Nothing);
        }
        Self { mirror, ..self.bump()? }.checked()
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Generation, check_transition};
    use super::*;

    fn following() -> PartitionState {
        "replicas=0,1 leader=0 leaderEpoch=3 partitionEpoch=5 isr=0.0000000a-0,1.0000000b-0 elr= mirror=old"
            .parse()
            .unwrap()
    }

    #[test]
    fn the_mirror_changes_in_a_step_of_its_own() {
        let old = following();
        let cut = old.with_mirror(None).unwrap();
        assert_eq!((cut.leader_epoch, cut.partition_epoch, &cut.mirror), (3, 6, &None));
        check_transition(&old, &cut, 1).unwrap();
        check_transition(&cut, &cut.with_mirror(Some("old".into())).unwrap(), 1).unwrap();
        assert_eq!(cut.with_mirror(None), Err(TransitionError::Nothing));
        let elected = PartitionState { mirror: None, ..old.elect(1).unwrap() };
        assert!(check_transition(&old, &elected, 1).is_err());
    }

    #[test]
    fn other_changes_keep_the_mirror() {
        let old = following();
        let renewed = Generation { disk: 0xb, unclean_starts: 1 };
        for next in [
            old.elect(1),
            old.offline(),
            old.change_isr(3, old.isr[..1].to_vec(), 1),
            old.recover(1, renewed, 3),
            old.elect_unclean(1, renewed),
            old.restore_above([]),
        ] {
            assert_eq!(next.unwrap().mirror, old.mirror);
        }
    }
}

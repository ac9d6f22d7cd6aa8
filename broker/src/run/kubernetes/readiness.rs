//! When a broker that has started is ready: once it is in sync again with all that it follows. Until then the next one is
//! not to be restarted or drained, or too few would be in sync.

use std::time::{Duration, Instant};

use milena_node::node::Node;
use milena_replicas::Partition;
use parking_lot::Mutex;

/// One that gets no further for so long is taken for ready: a roll may be what mends it.
const STALLED_CATCH_UP_TIMEOUT: Duration = Duration::from_secs(300);

/// How far a broker has caught up since its start.
#[derive(Debug, Default)]
pub struct CatchUp(Mutex<Stage>);

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Begun,
    Behind {
        got: Got,
        since: Instant,
    },
    Done,
}

/// Partitions that are not in sync, and the bytes that they have.
type Got = (usize, i64);

impl CatchUp {
    /// With how many partitions the broker is not in sync, while that is to be waited for. What was in sync once since the
    /// start is waited for no more.
    pub fn behind(&self, node: &Node) -> Option<usize> {
        let mut stage = self.0.lock();
        if matches!(*stage, Stage::Done) {
            return None;
        }
        *stage = std::mem::take(&mut *stage).next(behind(node), Instant::now());
        match &*stage {
            Stage::Behind { got, .. } => Some(got.0),
            Stage::Begun | Stage::Done => None,
        }
    }
}

impl Stage {
    fn next(self, now_got: Got, now: Instant) -> Stage {
        match self {
            _ if now_got.0 == 0 => Stage::Done,
            Stage::Behind { got, since } if got == now_got => {
                if now.duration_since(since) < STALLED_CATCH_UP_TIMEOUT {
                    return Stage::Behind { got, since };
                }
                tracing::warn!(
                    partitions = got.0,
                    "not in sync, and no nearer to it: taken for ready all the same"
                );
                Stage::Done
            }
            Stage::Done => Stage::Done,
            Stage::Begun | Stage::Behind { .. } => Stage::Behind { got: now_got, since: now },
        }
    }
}

/// What has a leader elsewhere that is up, and lacks this broker. Replicas that move here are not waited for.
fn behind(node: &Node) -> Got {
    let view = node.view();
    let lacks = |partition: &&std::sync::Arc<Partition>| {
        let state = partition.state();
        let led = state.leader.is_some_and(|id| id != node.id && view.image.live_broker(id).is_some());
        led && state.in_isr(node.id).is_none()
            && state.replicas.contains(&node.id)
            && !state.adding.contains(&node.id)
    };
    let lacking = view.hosted.replicas().filter(lacks);
    lacking.fold((0, 0), |(count, bytes), partition| {
        (count + 1, bytes.saturating_add(partition.size_in_bytes()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_waited_for_as_long_as_it_gets_further() {
        let begun = Instant::now();
        let after = |stage: Stage, got, seconds| stage.next(got, begun + Duration::from_secs(seconds));
        let is_done = |stage: &Stage| matches!(stage, Stage::Done);
        let mut stage = after(Stage::Begun, (3, 100), 0);
        for (got, seconds) in [((3, 200), 200), ((2, 150), 400), ((2, 150), 690)] {
            stage = after(stage, got, seconds);
            assert!(!is_done(&stage), "at {seconds} s");
        }
        stage = after(stage, (2, 150), 700);
        assert!(is_done(&stage), "no further for five minutes");
        assert!(is_done(&after(stage, (9, 9), 701)), "for good");
        assert!(is_done(&after(Stage::Begun, (0, 0), 0)));
    }
}

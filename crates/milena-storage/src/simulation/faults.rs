//! Chooses the faults to inject.

use rand::{Rng, rngs::StdRng};
use rustix::io::Errno;

use crate::fs::faulty::{Failure, Op, Plan};

/// How a broker run ends: by a process crash or a power loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Crash {
    Process,
    Machine,
}

pub(super) fn crash(rng: &mut StdRng) -> Crash {
    if rng.random() { Crash::Process } else { Crash::Machine }
}

/// Chooses the faults for one operation. Most operations get none.
pub(super) fn plan(rng: &mut StdRng) -> Plan {
    let mut plan = Plan { short_io: rng.random_bool(0.1), ..Plan::default() };
    match rng.random_range(0..24) {
        0 => plan.dies_after = Some(rng.random_range(0..16)),
        1 | 2 => {
            let op = Op::ALL[rng.random_range(0..Op::ALL.len())];
            plan.failure = Some(Failure { op, after: rng.random_range(0..4), errno: errno(op, rng) });
        }
        3 => plan.full = true,
        _ => {}
    }
    plan
}

/// Chooses an error that the operating system can return for `op`.
fn errno(op: Op, rng: &mut StdRng) -> Errno {
    let possible: &[Errno] = match op {
        Op::Open => &[Errno::IO, Errno::MFILE],
        Op::Create => &[Errno::IO, Errno::MFILE, Errno::NOSPC, Errno::DQUOT],
        Op::Read | Op::SetLen | Op::Remove => &[Errno::IO],
        Op::Write | Op::Extend | Op::Sync | Op::WriteBack => &[Errno::IO, Errno::NOSPC],
        Op::Allocate => &[Errno::NOSPC, Errno::OPNOTSUPP],
        Op::Rename => &[Errno::IO, Errno::NOSPC],
    };
    possible[rng.random_range(0..possible.len())]
}

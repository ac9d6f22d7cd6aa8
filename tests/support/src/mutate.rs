//! Seeded random mutations of valid input.
//!
//! A failure prints its seed. `MILENA_FAULT_SEED=SEED` repeats it, and `MILENA_FAULT_CASES=N` runs N new
//! cases.

#![allow(clippy::cast_possible_truncation, reason = "any part of a random number is random")]

pub use crate::random::Random;

struct SeedReporter(u64);

impl Drop for SeedReporter {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the case of MILENA_FAULT_SEED={} failed", self.0);
        }
    }
}

/// Runs `case` with each seed below `count`, unless the environment asks for other seeds.
pub fn cases(count: u64, case: impl Fn(&mut Random)) {
    let run_seed = |seed| {
        let _reporter = SeedReporter(seed);
        case(&mut Random(seed));
    };
    let number = |variable| std::env::var(variable).ok().map(|text: String| text.parse::<u64>().unwrap());
    if let Some(seed) = number("MILENA_FAULT_SEED") {
        return run_seed(seed);
    }
    let Some(fresh) = number("MILENA_FAULT_CASES") else { return (0..count).for_each(run_seed) };
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    let mut seeds = Random(now.as_nanos() as u64);
    (0..fresh).for_each(|_| run_seed(seeds.next_u64() >> 16));
}

const INTERESTING: [i64; 12] =
    [0, 1, -1, i64::MAX, i64::MIN, 0x7fff_ffff, -0x8000_0000, 0xffff, 127, 128, 61, 1 << 40];

/// Applies 1 to 4 mutations: changes to bits, bytes, or integers, and deleted, duplicated, or swapped ranges.
pub fn mutate(random: &mut Random, bytes: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for _ in 0..=random.below(4) {
        if bytes.is_empty() {
            bytes.push(random.next_u64() as u8);
        }
        let at = random.below(bytes.len());
        let end = at + random.below((bytes.len() - at).min(40) + 1);
        match random.below(9) {
            0 => bytes[at] ^= 1 << random.below(8),
            1 => bytes[at] = random.next_u64() as u8,
            2 => bytes.truncate(at),
            3 => drop(bytes.drain(at..end)),
            4 => bytes.extend_from_within(at..end),
            5 => {
                let part = bytes[at..end].to_vec();
                let to = random.below(bytes.len());
                bytes.splice(to..to, part);
            }
            6 => bytes[at..end].fill(if random.below(2) == 0 { 0 } else { 0xff }),
            7 => bytes[at] = b"0123456789 -\n:=\0{}[]\"".as_slice()[random.below(21)],
            _ => {
                let number = INTERESTING[random.below(INTERESTING.len())].to_be_bytes();
                let width = [1, 2, 4, 8][random.below(4)].min(bytes.len() - at);
                bytes[at..at + width].copy_from_slice(&number[8 - width..]);
            }
        }
    }
    bytes
}

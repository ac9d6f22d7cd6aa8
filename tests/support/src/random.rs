//! The random number generator of seeded tests. Unlike with `rand`, a seed gives the same sequence in every release.

/// A SplitMix64 generator.
#[derive(Clone, Debug)]
pub struct Random(pub(crate) u64);

impl Random {
    pub fn new(seed: u64) -> Random {
        // Spreads consecutive seeds far apart.
        Random(seed.wrapping_mul(0xd134_2543_de82_ef95) ^ 0x1405_7b7e_f767_814f)
    }

    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number below `bound`, or 0 if `bound` is 0.
    pub fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.next_u64() % bound.max(1) as u64).unwrap()
    }

    /// Returns a number in `low..=high`.
    pub fn within(&mut self, low: i64, high: i64) -> i64 {
        low + i64::try_from(self.next_u64() % u64::try_from(high - low + 1).unwrap()).unwrap()
    }

    /// Returns true with a probability of `chance` percent.
    pub fn percent(&mut self, chance: u32) -> bool {
        self.next_u64() % 100 < u64::from(chance)
    }

    pub fn one_of<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }
}

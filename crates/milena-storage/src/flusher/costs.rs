//! Chooses whether a round syncs each file or the whole file system. Syncing each file is faster for few
//! files, and `syncfs` for many. However, `syncfs` can have much unrelated data to write, so both costs are
//! measured.

use std::time::Duration;

/// How a round is synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    /// `fdatasync` of each file.
    EachFile,
    /// One `syncfs`.
    WholeFileSystem,
}

/// Moving averages of recent sync durations.
#[derive(Clone, Copy, Debug)]
pub(super) struct Costs {
    /// Duration of syncing one file.
    file: Duration,
    /// Duration of syncing the file system.
    whole: Duration,
}

/// Initial estimates, measured on an SSD. Measurements at run time replace them.
const FILE: Duration = Duration::from_micros(230);
const WHOLE: Duration = Duration::from_micros(1700);

impl Default for Costs {
    fn default() -> Costs {
        Costs { file: FILE, whole: WHOLE }
    }
}

impl Costs {
    /// Returns the cheaper method for syncing `files` files. `whole_is_safe` says whether `syncfs` is durable
    /// and reports lost writes on this file system.
    pub(super) fn way(&self, files: usize, whole_is_safe: bool) -> Way {
        let files = u32::try_from(files).unwrap_or(u32::MAX);
        if whole_is_safe && files > 1 && self.file.saturating_mul(files) > self.whole {
            Way::WholeFileSystem
        } else {
            Way::EachFile
        }
    }

    /// Records the duration of a round.
    pub(super) fn note(&mut self, way: Way, files: usize, took: Duration) {
        let files = u32::try_from(files).unwrap_or(u32::MAX);
        match way {
            Way::EachFile if files == 0 => {}
            Way::EachFile => {
                self.file = nearer(self.file, took / files);
                // Decay the estimate, so that `syncfs` is eventually retried after one slow call.
                self.whole = nearer(self.whole, WHOLE);
            }
            Way::WholeFileSystem => self.whole = nearer(self.whole, took),
        }
    }
}

/// Moves `from` one eighth of the way toward `to`.
fn nearer(from: Duration, to: Duration) -> Duration {
    from.saturating_sub(from / 8).saturating_add(to / 8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_files_go_one_by_one_and_many_together() {
        let costs = Costs::default();
        assert_eq!(costs.way(1, true), Way::EachFile);
        assert_eq!(costs.way(5, true), Way::EachFile);
        assert_eq!(costs.way(100, true), Way::WholeFileSystem);
        assert_eq!(costs.way(100, false), Way::EachFile);
    }

    #[test]
    fn a_file_system_with_much_to_write_is_left_alone_for_a_while() {
        let mut costs = Costs::default();
        costs.note(Way::WholeFileSystem, 100, Duration::from_secs(4));
        assert_eq!(costs.way(100, true), Way::EachFile);
        for _ in 0..50 {
            costs.note(Way::EachFile, 100, Duration::from_millis(23));
        }
        assert_eq!(costs.way(100, true), Way::WholeFileSystem);
    }
}

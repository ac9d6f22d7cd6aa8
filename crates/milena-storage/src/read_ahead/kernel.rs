//! Decides which files are left to the kernel's own read-ahead.

use std::fs::File;

use crate::device;

/// Smallest window that is left to the kernel, in bytes. At its lowest depth, the loader is slower than such a window.
const LARGE_WINDOW: u64 = 1 << 20;

/// A device's `read_ahead_kb`, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KernelWindow(u64);

impl KernelWindow {
    /// Returns the window of the device that holds `file`, or an empty one if it is unknown.
    pub(crate) fn of(file: &File) -> KernelWindow {
        KernelWindow(device::read_ahead_bytes(file).unwrap_or(0))
    }

    /// Returns whether the kernel reads a file of this size faster alone, because hints would replace its larger
    /// requests. A file that does not fill the window still gains from overlapping with other files.
    pub(crate) fn is_faster_for(self, file_bytes: u64) -> bool {
        (LARGE_WINDOW..=file_bytes).contains(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_that_fill_a_large_window_are_left_to_the_kernel() {
        let is_faster =
            |(window_kib, file_kib): (u64, u64)| KernelWindow(window_kib << 10).is_faster_for(file_kib << 10);
        let cases = [(0, 1 << 20), (512, 1 << 20), (4096, 4095), (4096, 4096), (1024, 1 << 20)];
        assert_eq!(cases.map(is_faster), [false, false, false, true, true]);
    }
}

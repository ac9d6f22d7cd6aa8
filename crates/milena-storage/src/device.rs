//! Reads the kernel's settings for the device that holds a file.

use std::fs::File;

use rustix::fs::{fstat, major, minor};

/// Returns a numeric setting of the device's page cache, if the system shows it.
pub(crate) fn setting(file: &File, name: &str) -> Option<u64> {
    let device = fstat(file).ok()?.st_dev;
    let path = format!("/sys/class/bdi/{}:{}/{name}", major(device), minor(device));
    std::fs::read_to_string(path).ok()?.trim().parse().ok()
}
